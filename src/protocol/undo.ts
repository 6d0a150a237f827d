// The responses of a revert and of a partial restore, which the server and its clients share.

import * as Type from './json-schema.ts'

/** The SDK queues for a lock below this segment. Such keys are skipped, because deleting one would give its lock two holders. */
export const lockSegment = '/.lock/'

export const undoActions = ['create', 'overwrite', 'delete', 'skip'] as const

/** Why a key is left as it is. */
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

/** What happened to a key, or in a dry run what would happen. */
export type KeyAction = {
  readonly key: string
  readonly action: (typeof undoActions)[number]
  /** Only for `skip`. */
  readonly reason?: SkipReason
  /** In a revert: the token that changed the key last, if known. */
  readonly by?: string
}

export type UndoPage = {
  readonly keys: readonly KeyAction[]
  /** How many other keys already were as wanted. */
  readonly unchanged: number
  /** For the next request. A restore has one only in a dry run on a store with a quota. */
  readonly cursor?: string
}

export type RevertPage = UndoPage & {
  /** The revision that the keys return to. */
  readonly to: number
  /** Keys that changed after this revision are skipped. */
  readonly asOf: number
  /** Present if more keys may follow. */
  readonly cursor?: string
}

/** For people. */
export const skipDescriptions: Readonly<Record<SkipReason, string>> = {
  changed: 'changed meanwhile',
  exists: 'already exists',
  expired: 'it has expired',
  leased: 'belongs to a lease or lock',
  purged: 'its earlier value was purged',
  'value-too-large': 'too large for the store',
  'quota-exceeded': "over the store's quota",
}

const text = (description: string) => Type.Optional(Type.String({ description }))

const revision = (description: string) =>
  Type.Integer({ minimum: 0, maximum: Number.MAX_SAFE_INTEGER, description })

const page = {
  keys: Type.Array(
    Type.Object(
      {
        key: Type.String(),
        action: Type.Enum([...undoActions], { title: 'UndoAction' }),
        reason: Type.Optional(Type.Enum([...skipReasons], { title: 'SkipReason' })),
        by: text('The token that changed the key last'),
      },
      { title: 'KeyAction' },
    ),
  ),
  unchanged: Type.Integer({ minimum: 0, description: 'How many other keys already were as wanted' }),
}

export const RestoredKeys = Type.Object(
  { ...page, cursor: text('For the next request of a dry run, if the store has a quota') },
  { title: 'RestoredKeys', description: 'What happened to each key' },
)

export const RevertedKeys = Type.Object(
  {
    to: revision('The revision that the keys return to'),
    asOf: revision('Keys that changed after this revision are skipped'),
    ...page,
    cursor: text('Present until the revert is complete'),
  },
  { title: 'RevertedKeys', description: 'What happened to each key of this page' },
)
