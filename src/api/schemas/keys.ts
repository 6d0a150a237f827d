// The schemas of requests and responses. They validate, they serialize, and `/openapi.json` is made from them.

import * as Type from '../../protocol/json-schema.ts'
import { delimiterLimits } from '../../protocol/levels.ts'
import { pageLimits } from '../../protocol/rest.ts'
import { settings } from './settings.ts'

const Revision = Type.Integer({ minimum: 1, description: 'Strictly increasing with every write command' })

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

export const Written = Type.Object(
  { revision: Revision, created: Type.Boolean(), changed: Type.Boolean() },
  {
    title: 'Written',
    description: 'Stored. `changed` is false when the key already had these bytes and this type',
  },
)

export const Deleted = Type.Object(
  { revision: Revision, deleted: Type.Boolean() },
  { title: 'Deleted', description: 'Deleted. `deleted` tells whether the key existed' },
)

export const Incremented = Type.Object(
  { value: Type.String({ description: 'Decimal text' }), revision: Revision },
  { title: 'Incremented', description: 'The sum' },
)

export const Touched = Type.Object(
  { expires: Type.Optional(Type.String({ format: 'date-time' })) },
  { title: 'Touched', description: 'When the key expires; never, if `expires` is absent' },
)

export const RangeDeleted = Type.Object(
  { revision: Revision, deleted: Type.Integer({ minimum: 0 }) },
  { title: 'RangeDeleted', description: 'How many keys were deleted' },
)

export const Session = Type.Object(
  { session: Type.String({ description: 'Its id, for the header Trivet-Session' }) },
  { title: 'Session', description: 'Opened. It ends when it was not used for ten minutes' },
)

const Timestamp = Type.String({ format: 'date-time' })

export const KeyEntry = Type.Object(
  {
    key: Type.String(),
    revision: Revision,
    size: Type.Integer({ minimum: 0, description: 'The size of the value, in bytes' }),
    contentType: Type.String(),
    expires: Type.Optional(Timestamp),
    leased: Type.Optional(Type.Boolean({ description: 'Set if the key is attached to a lease' })),
    value: Type.Optional(Type.String({ description: 'Base64; only with values=true' })),
  },
  { title: 'KeyEntry' },
)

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

export const StoreDescription = Type.Object(
  {
    name: Type.String(),
    ...settings,
    maxValueBytes: Type.Integer(),
    keys: Type.Optional(Type.Integer({ description: 'Only for admins and grants of the whole store' })),
    bytes: Type.Optional(
      Type.Integer({ description: 'The size of keys and values; present whenever `keys` is' }),
    ),
    historyFrom: Type.Optional(
      Type.Object(
        { revision: Type.Integer(), time: Timestamp },
        { title: 'HistoryStart', description: 'The oldest point at which the store can be read' },
      ),
    ),
    historyUsedBytes: Type.Optional(Type.Integer({ description: 'The size of its history' })),
  },
  { title: 'StoreDescription', description: 'A store' },
)

export const StoreList = Type.Object(
  { stores: Type.Array(StoreDescription) },
  { title: 'StoreList', description: 'The stores this token may open' },
)

const Count = Type.Integer({ minimum: 0 })

const Load = Type.Object(
  {
    perSecond: Type.Number(),
    p50: Type.Optional(Type.Number()),
    p99: Type.Optional(Type.Number()),
  },
  { title: 'Load', description: 'Keys in the last two seconds, and how long they took, in milliseconds' },
)

export const ClusterDescription = Type.Object(
  {
    cluster: Type.String(),
    id: Type.String(),
    leader: Type.Optional(Type.String()),
    term: Count,
    revision: Count,
    members: Type.Array(
      Type.Object(
        {
          id: Type.String(),
          role: Type.Enum(['follower', 'preCandidate', 'candidate', 'leader', 'learner', 'unknown'], {
            title: 'MemberRole',
          }),
          voter: Type.Boolean(),
          readOnly: Type.Optional(Type.Boolean({ description: 'True for a read replica, otherwise absent' })),
          http: Type.String(),
          p2p: Type.String(),
          peer: Type.String(),
          version: Type.Optional(Type.String()),
          term: Type.Optional(Count),
          commitIndex: Type.Optional(Count),
          lastApplied: Type.Optional(Count),
          lag: Type.Optional(Count),
          digest: Type.Optional(
            Type.Object({ index: Count, digest: Type.String() }, { title: 'StateDigest' }),
          ),
          freeBytes: Type.Optional(Count),
          leader: Type.Optional(Type.String()),
          load: Type.Optional(Type.Object({ reads: Load, writes: Load }, { title: 'MemberLoad' })),
          healthy: Type.Boolean(),
          alarms: Type.Array(Type.String()),
          self: Type.Boolean(),
        },
        { title: 'Member' },
      ),
    ),
  },
  { title: 'ClusterDescription', description: 'The cluster as this node sees it' },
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

export const MemberAdded = Type.Object(
  { id: Type.String(), peer: Type.String() },
  {
    title: 'MemberAdded',
    description: 'It is a learner now, and votes once it has caught up unless it is a read replica',
  },
)

export const MemberPromoted = Type.Object(
  { id: Type.String() },
  { title: 'MemberPromoted', description: 'It votes once it has caught up' },
)

export const MemberRemoved = Type.Object(
  { id: Type.String() },
  { title: 'MemberRemoved', description: 'The member was removed' },
)

export const HandoverRequest = Type.Object(
  { to: Type.String({ minLength: 1, description: 'The id of the new leader' }) },
  { title: 'HandoverRequest', ...closed },
)

export const Handover = Type.Object(
  { leader: Type.String() },
  { title: 'Handover', description: 'Leadership was handed over' },
)

export const Health = Type.Object({ status: Type.Literal('ok') }, { title: 'Health', description: 'It is' })

export const MetricsText = Type.String({ description: 'Prometheus text, version 0.0.4' })

export const Problem = Type.Object(
  {
    type: Type.String(),
    title: Type.String(),
    status: Type.Integer(),
    detail: Type.String(),
    code: Type.String(),
    retryable: Type.Boolean(),
    field: Type.Optional(Type.String()),
    limit: Type.Optional(Type.Number()),
    actual: Type.Optional(Type.Number()),
    index: Type.Optional(Type.Integer()),
    revision: Type.Optional(Type.Integer()),
    reasons: Type.Optional(Type.Array(Type.String())),
  },
  { title: 'Problem', description: 'A refusal or failure' },
)

export const StreamError = Type.Object(
  { error: Problem },
  { title: 'StreamError', description: 'The last line of a stream that has failed' },
)
