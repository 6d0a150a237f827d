// The responses to reads and writes of keys.

import * as Type from './json-schema.ts'
import { type Problem, StreamError } from './problem.ts'

const Revision = Type.Integer({ minimum: 1, description: 'Strictly increasing with every write command' })

export const Written = Type.Object(
  {
    revision: Revision,
    created: Type.Boolean(),
    /** False if the key already had the same bytes and content type. */
    changed: Type.Boolean(),
  },
  {
    title: 'Written',
    description: 'Stored. `changed` is false when the key already had these bytes and this type',
  },
)

/**
 * The result of setting a key. `revision` is the key's new revision, and `created` is true if the key was
 * missing.
 */
export type Written = Type.Static<typeof Written>

export const Deleted = Type.Object(
  { revision: Revision, deleted: Type.Boolean() },
  { title: 'Deleted', description: 'Deleted. `deleted` tells whether the key existed' },
)

/** The result of deleting a key. `deleted` is false if the key was missing. */
export type Deleted = Type.Static<typeof Deleted>

export const Incremented = Type.Object(
  { value: Type.String({ description: 'Decimal text' }), revision: Revision },
  { title: 'Incremented', description: 'The sum' },
)

export const Touched = Type.Object(
  { expires: Type.Optional(Type.String({ format: 'date-time' })) },
  { title: 'Touched', description: 'When the key expires; never, if `expires` is absent' },
)

/** The result of a touch. `expires` is ISO 8601, and is absent if the key no longer expires. */
export type Touched = Type.Static<typeof Touched>

export const RangeDeleted = Type.Object(
  {
    revision: Revision,
    deleted: Type.Integer({ minimum: 0 }),
    /** The number of keys that have stayed because they belong to locks. Absent if there are none. */
    sparedLocks: Type.Optional(
      Type.Integer({ minimum: 1, description: 'The keys of locks that have stayed in the range' }),
    ),
  },
  { title: 'RangeDeleted', description: 'How many keys were deleted' },
)

export type RangeDeleted = Type.Static<typeof RangeDeleted>

/** The fields by which a caller has a range delete refused, instead of losing something by it. */
export type RangeDeleteGuards = {
  /** Refuses a delete that the store's history could not keep. */
  readonly keepHistory?: boolean | undefined
  /** Refuses the delete in a cluster that does not spare locks yet, because its upgrade has not finished. */
  readonly locks?: 'spare' | undefined
}

export const Session = Type.Object(
  { session: Type.String({ description: 'Its id, for the header Trivet-Session' }) },
  { title: 'Session', description: 'Opened. It ends when it was not used for ten minutes' },
)

const KeyEntry = Type.Object(
  {
    key: Type.String(),
    revision: Revision,
    size: Type.Integer({ minimum: 0, description: 'The size of the value, in bytes' }),
    contentType: Type.String(),
    expires: Type.Optional(Type.String({ format: 'date-time' })),
    leased: Type.Optional(Type.Boolean({ description: 'Set if the key is attached to a lease' })),
    value: Type.Optional(Type.String({ description: 'Base64; only with values=true' })),
  },
  { title: 'KeyEntry' },
)

export type ListedKey = Type.Static<typeof KeyEntry>

export const KeyPage = Type.Object(
  {
    keys: Type.Array(KeyEntry),
    prefixes: Type.Optional(
      Type.Array(Type.String(), { description: 'With a delimiter: the common prefixes of all other keys' }),
    ),
    cursor: Type.Optional(Type.String({ description: 'Asks for the next page; absent on the last one' })),
    revision: Type.Integer({ minimum: 0, description: 'The revision at which the page was read' }),
  },
  { title: 'KeyPage', description: 'One page of keys in the order of their bytes' },
)

/** One page of a listing, consistent at `revision`. */
export type KeyPage = Type.Static<typeof KeyPage>

const StreamEnd = Type.Object(
  { end: Type.Literal(true), revision: Type.Integer(), count: Type.Integer() },
  { title: 'StreamEnd' },
)

/**
 * The last line of a stream of keys (`Accept: application/x-ndjson`). A stream without this line is
 * incomplete.
 */
export type StreamEnd = Type.Static<typeof StreamEnd> | { readonly error: Problem }

/** One line of a stream of keys. */
export const KeyLine = Type.Union(
  [KeyEntry, Type.Object({ prefix: Type.String() }, { title: 'PrefixLine' }), StreamEnd, StreamError],
  { title: 'KeyLine' },
)
