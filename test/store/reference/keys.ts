// Operations on keys and ranges in the reference model.

import type { Command, FixedExpiry, KeyCommand, Operation, Ttl } from '../../../src/store/model/commands.ts'
import type { Item } from '../../../src/store/model/items.ts'
import type { LeaseExpiry } from '../../../src/store/model/leases.ts'
import type { OperationResult, Outcome } from '../../../src/store/model/outcomes.ts'
import type { Token } from '../../../src/store/model/tokens.ts'
import { mayAccess } from './access.ts'
import { leaseIn, refuseLease } from './leases.ts'
import { type Refused, refuseLeased, refuseQuota } from './limits.ts'
import {
  asReadersSee,
  copyRecords,
  findStore,
  liveRecord,
  type ModelRecord,
  type ModelStore,
  recordChanges,
  text,
} from './records.ts'
import type { Model } from './state.ts'
import { refuseOverTokenQuota } from './token-quotas.ts'

export function changeKey(model: Model, command: KeyCommand, token: Token): Outcome {
  if (!mayAccess(token.principal, command.store, 'read-write', text(command.key))) {
    return { type: 'refused', code: 'access-denied' }
  }
  const found = findStore(model, token, command.store)
  if (found === undefined) return { type: 'refused', code: 'no-such-store' }
  const limit = found.store.definition.maxValueBytes ?? model.valueBytes
  if (command.type === 'set' && command.value.length > limit) {
    return { type: 'refused', code: 'value-too-large', limit }
  }
  const refusal = refuseLease(model, leaseIn(command), token)
  if (refusal !== undefined) return refusal
  const present = liveRecord(model, found.store, found.within + text(command.key))
  for (const one of command.conditions) {
    const wrong =
      one.type === 'absent'
        ? present !== undefined
        : present === undefined || (one.type === 'revision' && !one.revisions.includes(present.revision))
    if (wrong) return { type: 'refused', code: 'condition-failed', revision: present?.revision ?? 0 }
  }
  const before = copyRecords(model)
  const result = applyOperation(model, command, token, model.revision + 1)
  if (result.type === 'refused') return result
  const exceeded = enforceQuotas(model, token, before)
  if (exceeded !== undefined) return exceeded
  if (result.type === 'touched' && result.revision === undefined) return result
  model.revision += 1
  recordChanges(model, before)
  return { ...result, revision: model.revision } as Outcome
}

type FoundStore = { readonly store: ModelStore; readonly within: string }
type KeyRange = { readonly prefix: Uint8Array; readonly start?: Uint8Array; readonly end?: Uint8Array }

/** A key in a range. `deletedId` is set if the range's delete removes it, and is the same in every range. */
type ScannedKey = { readonly key: string; readonly deletedId: string | undefined }

export function scanRange(model: Model, found: FoundStore, range: KeyRange): ScannedKey[] {
  const { gone } = splitRange(model, found, range)
  return keysIn(found, range)
    .sort()
    .map((key) => ({ key, deletedId: gone.includes(key) ? `${found.store.number} ${key}` : undefined }))
}

/** Names the limit that a scan of these keys exceeds first. */
export function refuseRange(
  model: Model,
  keys: readonly ScannedKey[],
  maxKeys = Number.POSITIVE_INFINITY,
): Refused | undefined {
  const { rangeKeys: limit, rangeKeyBytes } = model.limits
  const deletedIds = new Set<string>()
  let keyBytes = 0
  for (const [at, { key, deletedId }] of keys.entries()) {
    keyBytes += key.length
    if (at >= limit || (model.version >= 8 && keyBytes > rangeKeyBytes))
      return { type: 'refused', code: 'range-too-large', limit }
    if (deletedId !== undefined && deletedIds.add(deletedId).size > maxKeys)
      return { type: 'refused', code: 'range-too-large', limit: maxKeys, field: 'atomicKeys' }
  }
  return undefined
}

/** Returns the keys in a range, including expired keys. */
export function keysIn({ store, within }: FoundStore, { prefix, start, end }: KeyRange): string[] {
  return [...store.records.keys()].filter(
    (key) =>
      key.startsWith(within + text(prefix)) &&
      (start === undefined || key >= within + text(start)) &&
      (end === undefined || key < within + text(end)),
  )
}

/** Splits the live keys of a range into those that its delete removes, and the locks that it spares. */
function splitRange(model: Model, found: FoundStore, range: KeyRange) {
  const sparesLocks = model.version >= 12 && !text(range.prefix).includes('/.lock/')
  const { gone = [], spared = [] } = Object.groupBy(keysIn(found, range), (key) => {
    const record = liveRecord(model, found.store, key)
    if (record === undefined) return 'expired'
    return sparesLocks && key.includes('/.lock/') && record.expires !== undefined ? 'spared' : 'gone'
  })
  return { gone, spared }
}

/** Refuses a delete with `keepsHistory` that a trim could cut. The model has no budget of histories. */
export function refuseNotUndoable(
  model: Model,
  found: FoundStore,
  range: KeyRange,
  token: Token,
): Refused | undefined {
  const { definition, records } = found.store
  const { history, historyBytes = 2 ** 31 } = definition
  if (history === undefined) return undefined
  // Each deleted key repeats the names of its author, the author's minter and the first minter.
  const names = [token.name]
  for (let one: Token | undefined = token; one?.mintedBy !== undefined;) {
    const { mintedBy }: Token = one
    names[Math.min(2, names.length)] = mintedBy
    one = model.tokens.find(({ name }) => name === mintedBy)
  }
  const used = splitRange(model, found, range).gone.reduce((sum, key) => {
    const { contentType = '', value = '' } = records.get(key) ?? {}
    return sum + 150 + 3 * key.length + contentType.length + value.length + names.join('\n').length
  }, 0)
  const limit = Math.floor((historyBytes * 127) / 128)
  return used > limit
    ? { type: 'refused', code: 'quota-exceeded', field: 'historyBytes', limit, used }
    : undefined
}

export function deleteRange(model: Model, found: FoundStore, range: KeyRange) {
  const { gone, spared } = splitRange(model, found, range)
  for (const key of gone) found.store.records.delete(key)
  return {
    type: 'rangeDeleted',
    deleted: gone.length,
    ...(spared.length > 0 && { sparedLocks: spared.length }),
  } as const
}

export function applyOperation(
  model: Model,
  operation: Operation,
  token: Token,
  revision: number,
): OperationResult | Refused {
  const found = findStore(model, token, operation.store)
  if (found === undefined) return { type: 'refused', code: 'no-such-store' }
  if (operation.type === 'deletePrefix') return deleteRange(model, found, operation)
  const { store, within } = found
  const { records, definition } = store
  const key = within + text(operation.key)
  const present = liveRecord(model, store, key)
  const limit = definition.maxValueBytes ?? model.valueBytes
  if (operation.type === 'set' && operation.value.length > limit)
    return { type: 'refused', code: 'value-too-large', limit }
  const lease = leaseIn(operation)
  const refusal = refuseLease(model, lease, token)
  if (refusal !== undefined) return refusal
  switch (operation.type) {
    case 'get':
      return { type: 'get', item: present && itemOf(operation.key, present) }
    case 'head': {
      if (present === undefined) return { type: 'head', item: undefined }
      const { value, ...rest } = itemOf(operation.key, present)
      return { type: 'head', item: { ...rest, size: value.length } }
    }
    case 'exists':
      return { type: 'exists', exists: present !== undefined }
    case 'set': {
      const { contentType } = operation
      const value = text(operation.value)
      const changed = present?.value !== value || present.contentType !== contentType
      const createdRevision = present?.createdRevision ?? revision
      const { ttl = definition.ttl } = operation
      const kept = present === undefined ? expiryOf(model, definition.ttl) : present.expires
      const expires = ttl === 'keep' ? kept : expiryOf(model, ttl)
      put(model, records, key, {
        value,
        contentType,
        revision,
        createdRevision,
        expires,
        lease: ttl === 'keep' ? present?.lease : lease,
      })
      return { type: 'set', revision, created: present === undefined, changed }
    }
    case 'delete':
      return { type: 'deleted', deleted: present !== undefined && records.delete(key) }
    case 'increment': {
      const digits = present?.value ?? '0'
      if (!/^-?[0-9]{1,19}$/.test(digits) || !fits(BigInt(digits))) {
        return { type: 'refused', code: 'not-a-number' }
      }
      if (operation.strict && String(BigInt(digits)) !== digits)
        return { type: 'refused', code: 'not-a-number' }
      const value = BigInt(digits) + operation.delta
      if (!fits(value)) return { type: 'refused', code: 'overflow' }
      if (String(value).length > limit) return { type: 'refused', code: 'value-too-large', limit }
      const fresh = {
        contentType: 'text/plain',
        createdRevision: revision,
        expires: expiryOf(model, operation.ttl ?? definition.ttl),
      }
      put(model, records, key, {
        ...(present ?? fresh),
        ...(lease && { lease, expires: undefined }),
        value: String(value),
        revision,
      })
      return { type: 'incremented', value }
    }
    case 'touch': {
      if (present === undefined) return { type: 'refused', code: 'no-such-key' }
      const wanted = expiryOf(model, operation.ttl)
      const expires = wanted && definition.history ? Math.max(wanted, model.time) : wanted
      const shortens = expires !== undefined && (present.expires === undefined || expires < present.expires)
      const attaches = lease !== undefined && lease !== present.lease
      const recorded = model.version >= 8 && definition.history && (shortens || attaches) ? { revision } : {}
      put(model, records, key, { ...present, expires, lease, ...recorded })
      return { type: 'touched', ...(expires === undefined ? {} : { expires }), ...recorded }
    }
  }
}

/**
 * Rolls the changes back and returns a refusal if a token's prefix, a store or a count of leased keys has grown beyond its
 * limit.
 */
export function enforceQuotas(
  model: Model,
  token: Token,
  before: readonly Map<string, ModelRecord>[],
): Refused | undefined {
  const { lockKeys, lockBytes } = model.limits
  let refusal = refuseOverTokenQuota(model, token, before)
  for (const [at, { definition, records, excess }] of model.stores.entries()) {
    const allowance =
      model.version < 8
        ? { maxKeys: 0, maxBytes: 0 }
        : { maxKeys: lockKeys + (excess?.maxKeys ?? 0), maxBytes: lockBytes + (excess?.maxBytes ?? 0) }
    refusal ??= refuseQuota({ before: before[at] ?? new Map(), after: records }, definition, allowance)
  }
  if (model.leases.size > 0)
    refusal ??= refuseLeased(
      { before, after: model.stores.map(({ records }) => records) },
      model.leases,
      model,
    )
  if (refusal !== undefined)
    for (const [at, store] of model.stores.entries()) store.records = before[at] ?? new Map()
  return refusal
}

export function expire(model: Model, { records, tokens }: Extract<Command, { type: 'expire' }>): Outcome {
  const before = copyRecords(model)
  let hasVisibleChange = false
  for (const { store: number, key, revision } of records) {
    const store = model.stores.find((one) => one.number === number)
    const record = store?.records.get(text(key))
    if (store === undefined || record?.revision !== revision) continue
    if (record.expires === undefined || record.expires > model.time) continue
    store.records.delete(text(key))
    hasVisibleChange ||= !store.dropped
  }
  if (hasVisibleChange) model.revision += 1
  recordChanges(model, before, 'expire')
  const gone = model.tokens.filter(
    ({ hash, expires }) => tokens.includes(hash) && expires !== undefined && expires <= model.time,
  )
  // The secrets of a login's subject are removed together with its token.
  const subjects = gone.filter(({ login, replaced }) => login && !replaced).map(({ name }) => name)
  model.tokens = model.tokens.filter((one) => !gone.includes(one) && !subjects.includes(one.name))
  return { type: 'done' }
}

function put(model: Model, records: Map<string, ModelRecord>, key: string, record: ModelRecord): void {
  records.set(key, record)
  model.writtenByCommand.add(record)
}

function expiryOf(model: Model, ttl: Ttl | FixedExpiry | LeaseExpiry | undefined): number | undefined {
  if (typeof ttl === 'object') return 'until' in ttl ? ttl.until - model.offset : undefined
  return typeof ttl === 'number' ? model.time + ttl : undefined
}

function itemOf(key: Uint8Array, record: ModelRecord): Item {
  return { ...asReadersSee(record), key: Buffer.from(key), value: Buffer.from(record.value, 'latin1') }
}

function fits(number: bigint): boolean {
  return number >= -(2n ** 63n) && number < 2n ** 63n
}
