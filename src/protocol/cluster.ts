// The responses about the cluster, its members and their health.

import * as Type from './json-schema.ts'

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

export const Handover = Type.Object(
  { leader: Type.String() },
  { title: 'Handover', description: 'Leadership was handed over' },
)

export const Health = Type.Object({ status: Type.Literal('ok') }, { title: 'Health', description: 'It is' })

export const MetricsText = Type.String({ description: 'Prometheus text, version 0.0.4' })
