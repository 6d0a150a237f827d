// The values of the field `event` in a node's log lines. Tools recognize a line by this field, because the
// message text may be reworded.

export const logEvents = {
  /** The node has opened its log, and begins to take part in Raft. */
  takingPart: 'taking-part',
  ready: 'ready',
  /** The diagnosis has found a problem, whose code is in the field `problem`. */
  finding: 'finding',
  findingEnded: 'finding-ended',
  /** An empty node has joined an existing cluster as a learner. */
  joined: 'joined',
  /** The leader has proposed a membership change. */
  membersChanging: 'members-changing',
  /**
   * The leader has proposed a configuration that records a member's latest restart, so that older copies of
   * the member's log can be recognized.
   */
  startRegistered: 'start-registered',
  slowDiskHandover: 'slow-disk-handover',
  slowLinksHandover: 'slow-links-handover',

  /** A follower has dropped an append, because one of its entries failed its check. */
  appendGarbled: 'append-garbled',
  /** The log was corrupt or missing, and the node has begun a new log. */
  logLost: 'log-lost',
  /**
   * This node runs on an older copy of its Raft log. Either a member knows of a later restart of this node,
   * or this node is the only voter and lacks entries that a member has committed.
   */
  logOlderCopy: 'log-older-copy',
  /** The cluster's configuration records a different Raft log for this node than the log on its disk. */
  logOutOfDate: 'log-out-of-date',
  /** The cluster has accepted the new log that this node began after losing its old log. */
  logAdmitted: 'log-admitted',
  /** The label given to `--restored` was already used at an earlier start, so it has no effect. */
  labelSpent: 'label-spent',
  /**
   * The leader has found that a member's log lacks entries which that member had acknowledged, for example
   * because its data directory was restored from a copy.
   */
  memberWentBack: 'member-went-back',

  stateCorrupt: 'state-corrupt',
  /** The digest of the state differs from the majority's. */
  stateDiverged: 'state-diverged',
  stateReopened: 'state-reopened',
  snapshotStarted: 'snapshot-started',
  /** A received snapshot is complete and synced, but not yet installed. */
  snapshotReceived: 'snapshot-received',
  snapshotInstalled: 'snapshot-installed',
} as const

export type LogEvent = (typeof logEvents)[keyof typeof logEvents]
