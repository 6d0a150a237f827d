// The schemas of requests for keys and members. They validate, and `/openapi.json` is made from them. Responses are in `src/protocol`.

import * as Type from '../../protocol/json-schema.ts'
import { delimiterLimits } from '../../protocol/levels.ts'
import { pageLimits } from '../../protocol/rest.ts'

/** The largest integer that JavaScript represents exactly. */
const maxRevision = Number.MAX_SAFE_INTEGER

export const StoreParams = Type.Object({ store: Type.String({ description: 'The name of a store' }) })

const seen = (header: string) =>
  Type.Optional(
    Type.Integer({
      minimum: 0,
      maximum: maxRevision,
      description: `With maxStale: the highest ${header} that the client has seen. A node that is behind it does a linearizable read`,
    }),
  )

const stalenessParameters = {
  maxStale: Type.Optional(
    Type.String({
      description:
        'A duration such as 100ms. The read reflects every write acknowledged more than that long ago',
    }),
  ),
  seenIndex: seen('Trivet-Index'),
  seenRevision: seen('Trivet-Revision'),
}

/** The parameters of every read. */
const readParameters = {
  ...stalenessParameters,
  consistency: Type.Optional(
    Type.Enum(['linearizable', 'stale'], {
      title: 'Consistency',
      description:
        'linearizable (the default) reflects every write acknowledged before; stale answers from this node alone, even without a leader',
    }),
  ),
  minRevision: Type.Optional(
    Type.Integer({
      minimum: 0,
      maximum: maxRevision,
      description: 'Wait until this node has applied that revision',
    }),
  ),
}

const closed = { additionalProperties: false } as const

export const ReadQuery = Type.Object(readParameters, closed)

export const StalenessQuery = Type.Object(stalenessParameters, closed)

const at = Type.Optional(
  Type.String({ description: 'Read the store as it was at this revision or time (ISO 8601 with a zone)' }),
)

export const KeyReadQuery = Type.Object({ ...readParameters, at }, closed)

export const NoQuery = Type.Object({}, closed)

const Ttl = Type.String({
  description: 'A duration such as 500ms, 30s, 15m, 24h or 7d, from 1ms to 3650d; none; or for a set keep',
})

/** How long a written key lasts. Without any, a set uses the store's default; a touch needs one. */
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

export const LifetimeQuery = Type.Object(lifetime, closed)

export const LeaseQuery = Type.Object({ lease: lifetime.lease }, closed)

export const IncrementRequest = Type.Object(
  {
    delta: Type.Optional(
      Type.Union(
        [
          Type.Integer({ minimum: Number.MIN_SAFE_INTEGER, maximum: maxRevision }),
          Type.String({ pattern: '^(0|-?[1-9][0-9]{0,18})$' }),
        ],
        { description: 'The amount to add, 1 by default; beyond 2^53 as decimal text. Signed, 64 bits' },
      ),
    ),
    ...lifetime,
  },
  { title: 'IncrementRequest', ...closed },
)

const bounds = {
  prefix: Type.Optional(Type.String({ description: 'Only keys that begin with this' })),
  start: Type.Optional(Type.String({ description: 'Only keys from this one on, by bytes' })),
  end: Type.Optional(Type.String({ description: 'Only keys before this one, by bytes' })),
}

export const RangeQuery = Type.Object(
  {
    ...bounds,
    all: Type.Optional(
      Type.Boolean({ description: 'Deletes all keys of the store; excludes prefix, start and end' }),
    ),
  },
  closed,
)

export const ListQuery = Type.Object(
  {
    ...bounds,
    delimiter: Type.Optional(
      Type.Array(Type.String({ minLength: 1 }), {
        maxItems: delimiterLimits.count,
        description:
          'Group the keys that contain this after the prefix into `prefixes`; may be given several times',
      }),
    ),
    reverse: Type.Optional(Type.Boolean({ description: 'From the last key to the first' })),
    limit: Type.Optional(
      Type.Integer({
        minimum: 1,
        maximum: pageLimits.keys,
        description: `The maximum number of keys; ${pageLimits.defaultKeys} by default. Pages are bounded by bytes too`,
      }),
    ),
    cursor: Type.Optional(Type.String({ description: 'From the previous page, with the same query' })),
    values: Type.Optional(Type.Boolean({ description: 'With the value of each key, in base64' })),
    ...readParameters,
    at,
  },
  closed,
)

export const ForceQuery = Type.Object(
  {
    force: Type.Optional(
      Type.Boolean({ description: 'Even if the remaining voters may be too few for a quorum' }),
    ),
  },
  closed,
)

export const MemberParams = Type.Object({ id: Type.String({ description: 'The id of a member' }) })

export const NewMember = Type.Object(
  {
    id: Type.String({ minLength: 1, description: 'Its name: `n4`' }),
    http: Type.String({ minLength: 1, description: 'Where clients reach it: `http://10.0.0.4:7001`' }),
    p2p: Type.String({
      minLength: 1,
      description: 'Where peers reach it, a multiaddr: `/ip4/10.0.0.4/tcp/7101`',
    }),
    peer: Type.String({
      pattern: '^12D3KooW[1-9A-HJ-NP-Za-km-z]{44}$',
      description: 'Its peer id, as `trivet keygen` prints it',
    }),
    readOnly: Type.Optional(
      Type.Boolean({
        description:
          'As a read replica, which never votes. Default: as the member that it replaces, otherwise false',
      }),
    ),
    replaces: Type.Optional(
      Type.String({ minLength: 1, description: 'The id of a member to remove in the same change' }),
    ),
  },
  { title: 'NewMember', ...closed },
)

export const HandoverRequest = Type.Object(
  { to: Type.String({ minLength: 1, description: 'The id of the new leader' }) },
  { title: 'HandoverRequest', ...closed },
)
