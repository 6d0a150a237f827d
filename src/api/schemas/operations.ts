// The schemas of operations and their results, for the OpenAPI document. `operations.ts` reads and checks them itself.

import type { TSchema } from 'typebox'
import { operationLimits } from '../../protocol/rest.ts'
import { Type } from '../../runtime/json-schema.ts'
import type { KeyCommand, OperationResult } from '../../store/model/types.ts'
import { Incremented, KeyEntry, Problem, Touched, Written } from './keys.ts'

const closed = { additionalProperties: false } as const

const Bytes = Type.String({ description: 'Base64; in MessagePack a byte string' })
const Ttl = Type.String({ description: 'A duration such as 30s; none; or for a set keep' })
const Delta = Type.Union([Type.Integer(), Type.String()], {
  description: 'Signed, 64 bits; beyond 2^53 decimal text, or in MessagePack such an integer',
})

const key = {
  store: Type.String({ description: 'The name of a store' }),
  key: Type.String({ description: 'Up to 4,096 bytes of UTF-8; it may be empty' }),
}

const lifetime = {
  ttl: Type.Optional(Ttl),
  lease: Type.Optional(
    Type.String({ description: 'The id of a lease to attach the key to, instead of a ttl' }),
  ),
  expires: Type.Optional(
    Type.String({
      description: 'The time of expiry, instead of a ttl: 2027-01-31T12:00:00.000Z',
    }),
  ),
}

const content = {
  value: Type.Optional(Bytes),
  text: Type.Optional(Type.String({ description: 'Stored as text/plain; charset=utf-8' })),
  json: Type.Optional(
    Type.Unknown({
      description: 'Stored as application/json, as written but without whitespace between tokens',
    }),
  ),
  contentType: Type.Optional(Type.String()),
  ...lifetime,
}

/** The fields of each write besides its key. A set has exactly one of `value`, `text` and `json`. */
const writes = {
  set: content,
  delete: {},
  increment: { delta: Type.Optional(Delta), ...lifetime },
  touch: lifetime,
} satisfies Record<KeyCommand['type'], Readonly<Record<string, TSchema>>>

const batchOptions = {
  ifRevision: Type.Optional(Type.Integer({ minimum: 1, description: 'Only if the key is at this revision' })),
  ifAbsent: Type.Optional(Type.Boolean({ description: 'true: only if the key does not exist' })),
  seq: Type.Optional(Type.Integer({ minimum: 1, description: 'Its number in the session of the batch' })),
}

function operations(besides: Readonly<Record<string, TSchema>>): TSchema[] {
  const reads = (['get', 'head', 'exists'] as const).map((op) =>
    Type.Object({ op: Type.Literal(op), ...key }, closed),
  )
  const changes = Object.entries(writes).map(([op, fields]) =>
    Type.Object({ op: Type.Literal(op), ...key, ...fields, ...besides }, closed),
  )
  return [...reads, ...changes]
}

const maxItems = operationLimits.operations

export const BatchRequest = Type.Object(
  { operations: Type.Array(Type.Union(operations(batchOptions)), { maxItems }) },
  closed,
)

const DeletePrefix = Type.Object(
  { op: Type.Literal('deletePrefix'), store: key.store, prefix: Type.String({ minLength: 1 }) },
  closed,
)

const Condition = Type.Union([
  Type.Object({ ...key, revision: Type.Integer({ minimum: 0, description: '0: absent' }) }, closed),
  Type.Object({ ...key, exists: Type.Boolean() }, closed),
  Type.Object({ ...key, value: Bytes }, closed),
])

const branch = Type.Optional(Type.Array(Type.Union([...operations({}), DeletePrefix]), { maxItems }))

export const TransactionRequest = Type.Object(
  {
    if: Type.Optional(Type.Array(Condition, { maxItems })),
    // biome-ignore lint/suspicious/noThenProperty: the contract's name for it; a schema is never awaited.
    then: branch,
    else: branch,
  },
  closed,
)

const Found = Type.Object({
  found: Type.Boolean(),
  revision: Type.Optional(Type.Integer({ minimum: 1 })),
  value: Type.Optional(Bytes),
  contentType: Type.Optional(Type.String()),
  expires: Type.Optional(Type.String({ format: 'date-time' })),
  leased: Type.Optional(Type.Boolean({ description: 'Set if the key is attached to a lease' })),
})

const Removed = Type.Object({
  revision: Type.Optional(Type.Integer()),
  deleted: Type.Union([Type.Boolean(), Type.Integer()]),
})

const resultsOf = {
  get: [Found],
  head: [Found],
  recalled: [Found],
  exists: [Type.Object({ exists: Type.Boolean() })],
  set: [Written],
  deleted: [Removed],
  rangeDeleted: [Removed],
  incremented: [
    Incremented,
    Type.Object({ value: Type.String({ description: 'Decimal text; in MessagePack an integer' }) }),
  ],
  touched: [Touched],
} satisfies Record<OperationResult['type'], readonly TSchema[]>

const results = [...new Set(Object.values(resultsOf).flat())]

const status = Type.Object({
  status: Type.Integer({ description: 'The status that the operation would have alone' }),
  replayed: Type.Optional(Type.Literal(true, { description: 'The write was a retry' })),
})

export const BatchResponse = Type.Object({
  results: Type.Array(Type.Intersect([status, Type.Union([...results, Problem])])),
})

export const TransactionResponse = Type.Object({
  succeeded: Type.Boolean({ description: 'Whether all of `if` held, and `then` was executed' }),
  revision: Type.Integer({ minimum: 0 }),
  results: Type.Array(Type.Union(results)),
})

/** One line of a stream of keys. */
export const KeyLine = Type.Union([
  KeyEntry,
  Type.Object({ prefix: Type.String() }),
  Type.Object({ end: Type.Literal(true), revision: Type.Integer(), count: Type.Integer() }),
  Type.Object({ error: Problem }),
])
