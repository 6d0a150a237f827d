// The responses of a revert and of a partial restore, which the server and its clients share.

import * as Type from './json-schema.ts'

/**
 * The text that identifies the keys of the SDK's locks. Reverts and restores skip these keys. If a revert
 * deleted the key of a held lock, a second client could acquire the same lock.
 */
export const lockKeyMarker = '/.lock/'

const undoActions = ['create', 'overwrite', 'delete', 'skip'] as const

/** The reasons why a revert or restore leaves a key unchanged. */
export const skipReasons = [
  'changed',
  'exists',
  'expired',
  'leased',
  'purged',
  'value-too-large',
  'quota-exceeded',
] as const

export type SkipReason = (typeof skipReasons)[number]

/** The text that people see for each reason. */
export const skipDescriptions: Readonly<Record<SkipReason, string>> = {
  changed: 'changed meanwhile',
  exists: 'already exists',
  expired: 'it has expired',
  leased: 'belongs to a lease or lock',
  purged: 'its earlier value was purged',
  'value-too-large': 'too large for the store',
  'quota-exceeded': "over the store's quota",
}

/** The text that people see for `keepsEarlierChanges`. */
export const earlierChangesDescription = "back to another token's last write, so earlier changes stay"

const optionalString = (description: string) => Type.Optional(Type.String({ description }))

const revisionField = (description: string) =>
  Type.Integer({ minimum: 0, maximum: Number.MAX_SAFE_INTEGER, description })

const KeyAction = Type.Object(
  {
    key: Type.String(),
    action: Type.Enum(undoActions, { title: 'UndoAction' }),
    /** Why the key was skipped. Present only for the action `skip`. */
    reason: Type.Optional(Type.Enum(skipReasons, { title: 'SkipReason' })),
    /** In a revert: the token that changed the key last, if known. */
    by: optionalString('The token that changed the key last'),
    /**
     * In a revert with `by`: the key returns only to what another token wrote last. The selected token's
     * changes before that write stay.
     */
    keepsEarlierChanges: Type.Optional(
      Type.Boolean({
        description:
          'With by: the key returns to the last write of another token, and the changes before it stay',
      }),
    ),
  },
  { title: 'KeyAction' },
)

/** What a revert or restore did to a key. In a dry run, what it would do. */
export type KeyAction = Type.Static<typeof KeyAction>

const pageFields = {
  keys: Type.Array(KeyAction),
  unchanged: Type.Integer({ minimum: 0, description: 'How many other keys needed no change' }),
}

export const RestoredKeys = Type.Object(
  {
    ...pageFields,
    asOf: Type.Optional(revisionField('In a dry run: pass that of the first response to the real run')),
    cursor: optionalString('For the next request of a dry run, if the store has a quota'),
  },
  { title: 'RestoredKeys', description: 'What happened to each key' },
)

export type UndoPage = Type.Static<typeof RestoredKeys>

export const RevertedKeys = Type.Object(
  {
    to: revisionField('The revision that the keys return to'),
    asOf: revisionField('Keys that changed after this revision are skipped'),
    ...pageFields,
    cursor: optionalString('Present until the revert is complete'),
  },
  { title: 'RevertedKeys', description: 'What happened to each key of this page' },
)

export type RevertPage = Type.Static<typeof RevertedKeys>
