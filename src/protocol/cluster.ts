// The responses about the cluster, its members and their health.

import { Finding } from './diagnosis.ts'
import * as Type from './json-schema.ts'
import { UpgradeDescription } from './upgrade.ts'

const Count = Type.Integer({ minimum: 0 })

// The schema accepts any problem, so that today's nodes and clients can read the alarms of a later release.
export const Alarm = Type.Object(
  {
    /** A code such as `disputed` or `disk-low`. Later releases may have other codes. */
    problem: Type.String(),
    /** The ids of the other members that the alarm concerns. Absent if there is none. */
    members: Type.Optional(Type.Array(Type.String())),
    /** The alarm for a person. Its wording may change. */
    text: Type.String(),
  },
  { title: 'Alarm', description: 'A problem that a member reports about itself' },
)

const Load = Type.Object(
  {
    perSecond: Type.Number(),
    /**
     * The median duration in milliseconds. `p99` is the 99th percentile. Both are absent if there were no
     * operations.
     */
    p50: Type.Optional(Type.Number()),
    p99: Type.Optional(Type.Number()),
  },
  { title: 'Load', description: 'Keys in the last two seconds, and how long they took, in milliseconds' },
)

const Member = Type.Object(
  {
    id: Type.String(),
    /** `unknown` if the responding node has not heard from the member lately. */
    role: Type.Enum(['follower', 'preCandidate', 'candidate', 'leader', 'learner', 'unknown'], {
      title: 'MemberRole',
    }),
    voter: Type.Boolean(),
    /** True for a read replica: a learner that only an operator promotes. Otherwise absent. */
    readOnly: Type.Optional(Type.Boolean({ description: 'True for a read replica, otherwise absent' })),
    http: Type.String(),
    p2p: Type.String(),
    peer: Type.String(),
    version: Type.Optional(Type.String()),
    term: Type.Optional(Count),
    commitIndex: Type.Optional(Count),
    lastApplied: Type.Optional(Count),
    /** The number of log entries that the member has not applied yet. */
    lag: Type.Optional(Count),
    /**
     * The digest of the member's state after the log entry `index`. All members have the same digest at the
     * same entry.
     */
    digest: Type.Optional(Type.Object({ index: Count, digest: Type.String() }, { title: 'StateDigest' })),
    /** The free space of the member's data directory, in bytes. */
    freeBytes: Type.Optional(Count),
    /** The leader that this member knows; absent when it knows none. */
    leader: Type.Optional(Type.String()),
    /** The member's reads and writes for clients in the last two seconds. */
    load: Type.Optional(Type.Object({ reads: Load, writes: Load }, { title: 'MemberLoad' })),
    /** The snapshot that the member is receiving. `totalBytes` is absent if the size is unknown. */
    snapshot: Type.Optional(
      Type.Object(
        { index: Count, receivedBytes: Count, totalBytes: Type.Optional(Count), isVerifying: Type.Boolean() },
        { title: 'SnapshotProgress' },
      ),
    ),
    /**
     * False while the member's log is new or restored from a copy, so that the member may not vote. Absent if
     * unknown.
     */
    admitted: Type.Optional(Type.Boolean()),
    healthy: Type.Boolean(),
    /** The texts of the member's alarms, for people. */
    alarms: Type.Array(Type.String()),
    /** The same alarms, for programs. Absent if there is none, or if the responding node runs 0.8.0 or earlier. */
    alarmDetails: Type.Optional(Type.Array(Alarm)),
    /** True for the responding node. */
    self: Type.Boolean(),
  },
  { title: 'MemberDescription' },
)

export type MemberDescription = Type.Static<typeof Member>

const NearLimit = Type.Object(
  {
    /** Whose limit it is: `store`, `app`, `team`, `token` or `cluster`. */
    scope: Type.String(),
    /** A team has the name of its first token. Empty for the cluster. */
    name: Type.String(),
    /** What is limited, such as `keys`, `bytes` or `leases`. */
    resource: Type.String(),
    used: Count,
    limit: Count,
  },
  { title: 'NearLimit', description: 'A quota or limit of which more than 90% is used' },
)

export type NearLimit = Type.Static<typeof NearLimit>

export const ClusterDescription = Type.Object(
  {
    cluster: Type.String(),
    id: Type.String(),
    /** Absent when no leader is known. */
    leader: Type.Optional(Type.String()),
    term: Count,
    revision: Count,
    members: Type.Array(Member),
    /**
     * The cluster's problems and what to do about them, the most serious first. Absent from nodes of earlier
     * releases.
     */
    findings: Type.Optional(Type.Array(Finding)),
    /** The ten fullest quotas and limits above 90% that the token may know. Absent if there is none. */
    nearLimits: Type.Optional(Type.Array(NearLimit)),
    /** The state of an upgrade, and whether the way back is open. */
    upgrade: Type.Optional(UpgradeDescription),
  },
  { title: 'ClusterDescription', description: 'The cluster as this node sees it' },
)

export type ClusterDescription = Type.Static<typeof ClusterDescription>

export const MemberAdded = Type.Object(
  { id: Type.String(), peer: Type.String() },
  {
    title: 'MemberAdded',
    description: 'The member is a learner. Unless it is a read replica, it votes once it has caught up',
  },
)

export const MemberPromoted = Type.Object(
  { id: Type.String() },
  { title: 'MemberPromoted', description: 'The member votes once it has caught up' },
)

export const MemberRemoved = Type.Object(
  { id: Type.String() },
  { title: 'MemberRemoved', description: 'The member was removed' },
)

export const LeadershipTransferred = Type.Object(
  { leader: Type.String() },
  { title: 'Handover', description: 'Leadership was handed over' },
)

export const Health = Type.Object(
  { status: Type.Literal('ok') },
  { title: 'Health', description: 'The node passes this health check' },
)

export const MetricsText = Type.String({ description: 'Prometheus text, version 0.0.4' })
