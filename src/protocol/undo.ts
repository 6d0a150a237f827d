// The responses of a revert and of a partial restore, which the server and its clients share.

import * as Type from './json-schema.ts'

/**
 * The text that identifies the keys of the SDK's locks. Reverts and restores skip these keys. If a revert
 * deleted the key of a held lock, a second client could acquire the same lock.
 */
export const lockKeyMarker = '/.lock/'

/** The most prefixes of one revert. */
export const maxRevertPrefixes = 64

const undoActions = ['create', 'overwrite', 'delete', 'skip'] as const

/** The reasons why a revert or restore leaves a key unchanged. */
const skipReasons = [
  'changed',
  'exists',
  'expired',
  'leased',
  'purged',
  'value-too-large',
  'quota-exceeded',
] as const

export type SkipReason = (typeof skipReasons)[number]

/**
 * What the transaction of a skipped key has to do with the skip. These are not further values of `reason`,
 * because released clients refuse a reason that they do not know.
 */
const ties = ['tied', 'outside', 'split'] as const

/** The most exact cause of a skip, by which skipped keys are counted. */
export type SkipCause = SkipReason | (typeof ties)[number]

export const skipCauses: readonly SkipCause[] = [...skipReasons, ...ties]

/** Undefined for a key that was not skipped. */
export function skipCauseOf({ reason, tie }: Pick<KeyAction, 'reason' | 'tie'>): SkipCause | undefined {
  return tie ?? reason
}

/** The text that people see for each cause. */
export const skipDescriptions: Readonly<Record<SkipCause, string>> = {
  changed: 'changed meanwhile',
  exists: 'already exists',
  expired: 'it has expired',
  leased: 'belongs to a lease or lock',
  purged: 'its earlier value was purged',
  'value-too-large': 'too large for the store',
  'quota-exceeded': 'over a quota',
  tied: 'written together with a key that stays',
  outside: 'written together with a key outside this revert',
  split: 'left out of a transaction that was reverted in steps',
}

/** The text that people see for `inSteps`. */
export const inStepsDescription =
  'Too many keys were written together to revert them at once. A write or an interruption between the steps can split their transactions.'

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
    /**
     * In a revert: the key is skipped only because it was written together with a key that stays (`tied`), or
     * with a key that the revert does not cover (`outside`). `reason` is then `changed`. `split` means the
     * opposite: the key stays for its own `reason`, but the keys that were written with it go back in steps.
     */
    tie: Type.Optional(
      Type.Enum(ties, {
        title: 'Tie',
        description:
          'Skipped because it was written together with a key that stays (tied) or that the revert does not cover (outside). With split, the keys written with it were reverted nevertheless',
      }),
    ),
    /** The key that holds this key back. Absent if it is in another store, or the token may not read it. */
    tiedTo: optionalString(
      'The key that holds this key back, unless it is in another store or outside the grants',
    ),
    /** In a revert: more keys are tied to this key than one transaction can write. */
    inSteps: Type.Optional(
      Type.Boolean({ description: 'More keys are tied to this key than one transaction can write' }),
    ),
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
