// The shapes (encoder and decoder pairs, see `shape.ts`) of the parts of commands. `command-table.ts`
// combines them into whole commands.

import assert from 'node:assert/strict'
import { type AuditReport, minVersionForAction, permissionByReportedAction } from '../model/audit.ts'
import { maxKeyBytes } from '../model/bounds.ts'
import type {
  Condition,
  DueRecord,
  ExpectedExpiry,
  RequestId,
  RestoreStep,
  TransactionCondition,
} from '../model/commands.ts'
import { featureVersions, supports } from '../model/features.ts'
import { maxGrantsOfToken } from '../model/grant-changes.ts'
import type { KeyOwner } from '../model/history.ts'
import { isName } from '../model/names.ts'
import type { AppChanges, StoreChanges, StoreDefinition } from '../model/stores.ts'
import { asWallTime } from '../model/times.ts'
import type { Grant, GrantRemoval, Principal, TokenDefinition, TokenHolder } from '../model/tokens.ts'
import { isUserQuota, type UserQuota } from '../model/user-quota.ts'
import { maxStoreNumber } from '../rows/row-keys.ts'
import {
  anyLength,
  bytes,
  checkedShape,
  count,
  countUpTo,
  enumShape,
  type Fields,
  fieldsOf,
  flattened,
  isCount,
  listOf,
  optional,
  type Shape,
  sinceFeature,
  text,
  tuple,
  variants,
  withCheck,
  withSpecialValue,
} from './shape.ts'

// Conditions and request ids have handwritten encoders, because nearly every write contains some
// of them, and an encoder built from `shape.ts` is slower.
const conditionTypeCodes = { exists: 1, absent: 2, revision: 3 } as const
const requestIdTypeCodes = { session: 1, key: 2 } as const

export function packCondition(condition: Condition): readonly number[] {
  return condition.type === 'revision'
    ? [conditionTypeCodes.revision, ...condition.revisions]
    : [conditionTypeCodes[condition.type]]
}

const noConditions: readonly Condition[] = []

export function unpackConditions(conditions: unknown): readonly Condition[] {
  const encodedConditions = fieldsOf(conditions)
  return encodedConditions.length === 0 ? noConditions : encodedConditions.map(unpackCondition)
}

function unpackCondition(condition: unknown): Condition {
  const [type, ...revisions] = fieldsOf(condition)
  if (type === conditionTypeCodes.exists && revisions.length === 0) return { type: 'exists' }
  if (type === conditionTypeCodes.absent && revisions.length === 0) return { type: 'absent' }
  assert(
    type === conditionTypeCodes.revision && revisions.every((revision) => typeof revision === 'number'),
    'A condition is one of three kinds',
  )
  return { type: 'revision', revisions }
}

function packRequestId(requestId: RequestId): Fields {
  return requestId.type === 'session'
    ? [requestIdTypeCodes.session, requestId.session, requestId.seq, requestId.acked]
    : [requestIdTypeCodes.key, requestId.key, requestId.digest]
}

function unpackRequestId(requestId: unknown): RequestId {
  const fields = fieldsOf(requestId)
  const type = fields[0]
  if (type === requestIdTypeCodes.session) {
    const { 1: session, 2: seq, 3: acked } = fields
    assert(fields.length === 4 && typeof session === 'string', 'A request id must name its session')
    assert(
      isCount(seq) && isCount(acked) && acked < seq,
      'seq and acked must be whole numbers, and acked below seq',
    )
    return { type: 'session', session, seq, acked }
  }
  const { 1: key, 2: digest } = fields
  assert(
    type === requestIdTypeCodes.key && fields.length === 3,
    'A request id must be a session or an idempotency key',
  )
  assert(
    typeof key === 'string' && /^[\x21-\x7e]{1,128}$/.test(key),
    'An idempotency key must be 1 to 128 visible ASCII characters',
  )
  assert(digest instanceof Uint8Array && digest.length === 32, 'A digest is SHA-256')
  return { type: 'key', key, digest }
}

export const requestId: Shape<RequestId> = { pack: packRequestId, unpack: unpackRequestId }

/** A condition without an expiry has the same bytes in every version. */
const expectedExpiryShape = flattened<ExpectedExpiry | undefined>({
  pack: (expires) => (expires === undefined ? [] : [expires]),
  unpack(packed, version) {
    const fields = fieldsOf(packed)
    if (fields.length === 0) return undefined
    assert(fields.length === 1 && supports(version, 'expiryConditions'), 'A condition has too many fields')
    const [expires] = fields
    if (expires === 'none' || expires === 'lease') return expires
    assert(isCount(expires), 'expires must be a time, none or lease')
    return asWallTime(expires)
  },
})

export const rangeConditionCode = 4

const conditionVariants = variants<TransactionCondition>({
  revision: [
    1,
    {
      store: text,
      key: bytes,
      revision: checkedShape(isCount, 'revision must be a whole number'),
      expires: expectedExpiryShape,
    },
  ],
  exists: [
    2,
    {
      store: text,
      key: bytes,
      exists: checkedShape((field) => typeof field === 'boolean', 'exists must be a boolean'),
    },
  ],
  value: [3, { store: text, key: bytes, value: bytes }],
  range: [
    rangeConditionCode,
    { store: text, prefix: bytes, start: optional(bytes), end: optional(bytes), count, maxRevision: count },
  ],
})

/** Older members refuse a range condition as malformed, so in their versions every member must do that. */
export const transactionConditionShape = withCheck(
  conditionVariants,
  ({ type }, version) => type !== 'range' || supports(version, 'rangeConditions'),
  'A range condition must have the command version of its feature',
)

export const storeNumberShape = countUpTo(maxStoreNumber, 'A store number is a u32')

export const dueRecordShape = tuple<DueRecord>({ store: storeNumberShape, key: bytes, revision: count })

const extendedSettingShape = sinceFeature('storeSettings', optional(count))

export const storeDefinitionShape = tuple<Omit<StoreDefinition, 'userQuota'>>({
  name: text,
  ttl: optional(count),
  maxValueBytes: optional(count),
  history: extendedSettingShape,
  historyBytes: extendedSettingShape,
  maxBytes: extendedSettingShape,
  maxKeys: extendedSettingShape,
})

/** The change of one setting: a number sets it, null removes it, and false leaves it unchanged. */
const settingChangeShape = withSpecialValue(withSpecialValue(count, null, null), undefined, false)

const settingChangesLayout = {
  ttl: settingChangeShape,
  history: settingChangeShape,
  historyBytes: settingChangeShape,
  maxBytes: settingChangeShape,
  maxKeys: settingChangeShape,
}

export const storeChangesShape = tuple<StoreChanges>({
  ...settingChangesLayout,
  maxValueBytes: sinceFeature('raisedValueLimit', settingChangeShape),
})

export const keepGrantsShape = sinceFeature(
  'droppedStoreNames',
  optional(checkedShape((field) => field === true, 'keepGrants must be true')),
)

export const userQuotaShape = withCheck(
  tuple<UserQuota>({ maxKeys: count, maxBytes: count }),
  isUserQuota,
  "A user's quota must be within its bounds",
)

/** The change of a quota: null removes it, and false leaves it unchanged. */
export const quotaChangeShape = withSpecialValue(
  withSpecialValue(userQuotaShape, null, null),
  undefined,
  false,
)

export const appChangesShape = tuple<AppChanges>({
  ...settingChangesLayout,
  userQuota: sinceFeature('userQuotas', quotaChangeShape),
})

const accessShape = enumShape({ read: 1, 'read-write': 2 }, 'access must be read or read-write')

export const grants = listOf(
  tuple<Grant>({ store: text, access: accessShape, prefix: optional(text) }, anyLength),
)

/** Apply compares each changed grant with each grant of the token, so the length of the list bounds its work. */
function changedGrantsShape<Item>(list: Shape<readonly Item[]>) {
  const message = `An update must add or remove at most ${maxGrantsOfToken} grants`
  return sinceFeature(
    'grantChanges',
    optional(withCheck(list, ({ length }) => length <= maxGrantsOfToken, message)),
  )
}

export const grantChangesLayout = {
  addStores: changedGrantsShape(grants),
  removeStores: changedGrantsShape(
    listOf(tuple<GrantRemoval>({ store: text, access: optional(accessShape), prefix: optional(text) })),
  ),
  mint: sinceFeature(
    'grantChanges',
    optional(checkedShape((field) => typeof field === 'boolean', 'mint must be a boolean')),
  ),
}

export const principal = variants<Principal>(
  {
    admin: [1, {}],
    monitor: [2, {}],
    component: [
      3,
      {
        grants,
        mint: { pack: (mint) => mint === true, unpack: (field) => field === true || undefined },
        backup: flattened<true | undefined>({
          pack: (backup) => (backup ? [true] : []),
          unpack: (fields) => fieldsOf(fields)[0] === true || undefined,
        }),
      },
    ],
    app: [
      4,
      {
        app: text,
        holder: flattened(
          tuple<TokenHolder>(
            { type: enumShape({ user: 1, bot: 2 }, 'An app acts for a user or as its bot'), id: text },
            anyLength,
          ),
        ),
      },
    ],
  },
  anyLength,
)

export const tokenDefinitionShape = tuple<TokenDefinition>({
  name: text,
  hash: text,
  principal,
  ttl: optional(count),
  quota: sinceFeature('tokenQuotas', optional(userQuotaShape)),
})

/** The new TTL of a token. In the encoding, null keeps the token's expiry, and false removes it. */
export const tokenTtlShape = optional(withSpecialValue(count, 'none', false))

/**
 * Wraps a shape so that its decoder treats undefined like null. No encoder writes undefined, but released
 * versions accept it, and all members must accept the same commands.
 */
export function withUndefinedAsNull<Value>({ pack, unpack }: Shape<Value>): Shape<Value> {
  return { pack, unpack: (field, version) => unpack(field ?? null, version) }
}

/**
 * The shape of a flag that takes no bytes in the log. The decoder derives the flag from the command's
 * version.
 */
function flagImpliedByVersion(isSet: (version: number) => boolean) {
  return flattened<true | undefined>({
    pack: () => [],
    unpack(fields, version) {
      assert(fieldsOf(fields).length === 0, 'A restore step has too many fields')
      return isSet(version) || undefined
    },
  })
}

export const restoreStepShape = withCheck(
  variants<RestoreStep>(
    {
      begin: [1, { header: bytes }],
      rows: [
        2,
        {
          number: count,
          rows: bytes,
          hasEmptyKey: flagImpliedByVersion((version) => version === featureVersions.emptyKey),
        },
      ],
      link: [
        3,
        {
          rows: count,
          digest: text,
          backupDigest: sinceFeature('auditedBackupDigest', optional(text)),
          keepsBackupTokens: flagImpliedByVersion((version) => supports(version, 'backupTokens')),
        },
      ],
      drop: [4, {}],
      tokens: [5, { number: count, tokens: bytes }],
    },
    (fields, expected, version) =>
      fields.length <= (supports(version, 'auditedBackupDigest') ? 4 : 3) &&
      fields.slice(expected).every((field) => field === undefined),
  ),
  ({ type }, version) =>
    type === 'tokens'
      ? supports(version, 'largeRestores')
      : type === 'rows' || version !== featureVersions.emptyKey,
  'A restore step must exist in its version',
)

/** The shape of a key with at most `maxKeyBytes`. A longer key fails with `message`. */
export function boundedKeyShape(message: string): Shape<Uint8Array> {
  return withCheck(bytes, ({ length }) => length <= maxKeyBytes, message)
}

const ownerShape = tuple<KeyOwner>({
  app: text,
  holder: flattened(
    tuple<TokenHolder>({
      type: checkedShape(
        (type) => type === 'user' || type === 'bot',
        'A key of an app must belong to a user or bot',
      ),
      id: withCheck(text, ({ length }) => length <= maxKeyBytes, 'An app and its user must have ids'),
    }),
  ),
})

export const keyOwnerShape = flattened<KeyOwner | undefined>({
  pack: (owner, version) => (owner === undefined ? [] : ownerShape.pack(owner, version)),
  unpack: (fields, version) =>
    fieldsOf(fields).length === 0 ? undefined : ownerShape.unpack(fields, version),
})

const maxDetails = 12

export const auditReportShape = tuple<AuditReport>({
  action: withCheck(
    checkedShape(isReportableAction, 'action must be one that nodes report'),
    (action, version) => minVersionForAction(action) <= version,
    'action must exist in its version',
  ),
  range: optional(
    tuple(
      {
        store: withCheck(text, isName, 'store must be a name'),
        prefix: boundedKeyShape('prefix must be a key'),
      },
      anyLength,
    ),
  ),
  details: {
    pack: Object.entries,
    unpack(pairs, version) {
      assert(fieldsOf(pairs).length <= maxDetails, 'An audit command has too many fields')
      return Object.fromEntries(fieldsOf(pairs).map((pair) => unpackDetail(fieldsOf(pair), version)))
    },
  },
})

function isReportableAction(action: unknown): action is AuditReport['action'] {
  return typeof action === 'string' && Object.hasOwn(permissionByReportedAction, action)
}

function unpackDetail([name, value]: Fields, version: number): [string, string | number | boolean] {
  const isValidName = typeof name === 'string' && /^(?!prefix$)[a-z][a-zA-Z0-9]{0,31}$/.test(name)
  assert(isValidName, 'A detail must have a short name of its own')
  const isBooleanOrInteger =
    typeof value === 'boolean' || (typeof value === 'number' && Number.isSafeInteger(value))
  return [name, isBooleanOrInteger ? value : text.unpack(value, version)]
}
