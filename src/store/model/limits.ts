// The limits and thresholds that apply when the state machine executes commands.
//
// Warning: changing a limit needs a new command version (`features.ts`). The limits decide the outcomes of
// commands, so members with different limits would diverge. Changing a threshold (`defaultThresholds`) needs
// no new version.
//
// All values are in one file, so that tests can shrink them and reach each limit with a few keys.

import { maxReadBytes, maxScriptKeys } from './bounds.ts'
import { leaseLimits } from './leases.ts'

const mebibyte = 1024 * 1024

/** The limits that decide outcomes or replicated rows. All members of a cluster must use the same values. */
export type Limits = { readonly [Name in keyof typeof replicatedLimits]: number } & {
  readonly leases: { readonly [Name in keyof typeof leaseLimits]: number }
}

/** Changing any of these values needs a new command version, because they decide the outcomes of commands. */
const replicatedLimits = {
  /** The most conditions in a transaction, and the most operations in one branch. */
  operations: 1000,
  /** The most keys that one command may delete by range or prefix. */
  rangeKeys: 100_000,
  /**
   * The largest total size of the keys in one range delete, in bytes. The limit bounds memory, because a
   * LevelDB batch keeps about a dozen copies of each key. It also applies to the range conditions of one
   * transaction.
   */
  rangeKeyBytes: 32 * mebibyte,
  /**
   * A range delete with more keys or bytes than these counts as large. A large delete only hides its rows
   * behind a tombstone, and later commands remove the rows.
   */
  smallRangeKeys: 2000,
  smallRangeBytes: 8 * mebibyte,
  /**
   * The most range tombstones that may exist at once. At this limit a large range delete removes its rows
   * immediately, like a small delete.
   */
  tombstones: 16,
  /**
   * The most keys of locks that a stored tombstone leaves out of its ranges, because each of them makes its row
   * longer. A delete that spares more removes its rows immediately.
   */
  tombstoneGaps: 1000,
  /** The most bytes of values that one branch of a transaction may read. */
  readBytes: maxReadBytes,
  /** The most keys in all listings of one script, or in all range conditions of one transaction. */
  listedKeys: maxScriptKeys,
  /**
   * The most records that one garbage collection command examines. `collect` removes the records of a dropped
   * store, and also stops once their values total `collectedBytes`. `collectRange` removes the records of a
   * deleted range, and also stops once their values total `smallRangeBytes`.
   */
  collectedKeys: 1000,
  collectedBytes: 64 * mebibyte,
  /**
   * The most secrets that one team (a token and all tokens that it has minted) may have, including secrets
   * that a rotation has replaced. Before command version 8 the limit applies to the whole cluster.
   */
  tokens: 100_000,
  clusterTokens: 120_000,
  /** The most secrets of one token. */
  tokenSecrets: 32,
  /**
   * The most logged-in identities (subjects) that may have a token, per login rule and per cluster. Each
   * subject also counts as one secret against `tokens` and `clusterTokens`.
   */
  ruleLogins: 50_000,
  clusterLogins: 100_000,
  /** The most bytes of grants (`grantBytesOf`) over all secrets, per team and per cluster. */
  teamGrantBytes: 32 * mebibyte,
  clusterGrantBytes: 64 * mebibyte,
  /** A session expires if it is unused for this many milliseconds of log time. */
  sessionMs: 10 * 60_000,
  /** The command `openSession` is refused if its token has this many open sessions. */
  tokenSessions: 10_000,
  /** The same limit for a session that its first write opens. It allows 166 new clients a second. */
  tokenLazySessions: 100_000,
  /** A write's sequence number may be at most this far above the last acknowledged number of its session. */
  sessionWrites: 1024,
  /**
   * The most outcomes that are stored for retries in all sessions of one token. These outcomes take about 64
   * MB of memory at most.
   */
  tokenWrites: 1_000_000,
  /**
   * The most bytes of outcomes that are stored for retries, per session and per token. Only transactions with
   * many operations come near these limits. The write that crosses a limit is still accepted.
   */
  sessionOutcomeBytes: mebibyte,
  tokenOutcomeBytes: 64 * mebibyte,
  /**
   * The most memory that sessions and their outcomes may take, per team and per cluster, in estimated bytes.
   */
  teamSessionBytes: 128 * mebibyte,
  clusterSessionBytes: 192 * mebibyte,
  /** How long an idempotency key is remembered, in milliseconds of log time. */
  idempotencyMs: 10 * 60_000,
  /**
   * The most idempotency keys per token, team and cluster. At a limit, new keys are refused instead of
   * evicting old keys, because a retry under an evicted key would be applied twice.
   */
  tokenIdempotencyKeys: 100_000,
  teamIdempotencyKeys: 1_000_000,
  clusterIdempotencyKeys: 1_500_000,
  /**
   * Applying one log entry also removes the rows of expired sessions and idempotency keys, but at most this
   * many rows.
   */
  forgottenPerEntry: 1000,
  /**
   * The size limits of the audit log, in bytes. The log has one pool of entries for admins and one for other
   * tokens. Within a pool, each entry counts against its token's account. Both limits must be larger than any
   * single row.
   */
  auditPoolBytes: 2 * mebibyte,
  auditAccountBytes: 512 * 1024,
  /**
   * A store's history packs consecutive changes into one row, called a chunk. A chunk is closed when it
   * reaches this size in bytes, and at the end of each log entry.
   */
  timelineChunkBytes: 8192,
  /** One trim or purge of a history stops after this many changes, or after it has read this many bytes. */
  historyStepChanges: 8192,
  historyStepBytes: 4 * mebibyte,
  /**
   * The keys that implement the SDK's locks may exceed their store's quotas `maxKeys` and `maxBytes` by this
   * many keys and bytes.
   */
  lockKeys: 64,
  lockBytes: 64 * 1024,
  /** The most named stores, and the most stores of apps. */
  stores: 10_000,
  apps: 10_000,
  /**
   * At every log index that is a multiple of this number, the state records its digest, so that members can
   * compare their digests at the same index.
   */
  digestInterval: 1024,
}

/** The limits that every real node uses. Only tests use other values. */
export const formatLimits: Limits = { ...replicatedLimits, leases: leaseLimits }

/**
 * The thresholds that only decide how a node splits its work. Members may use different values, so no outcome
 * or replicated row may depend on them.
 */
export type Thresholds = Readonly<typeof defaultThresholds>

export const defaultThresholds = {
  /**
   * Before apply executes commands, it fetches the rows for a group of commands together. A group names at
   * most `groupKeys` keys. It fetches at most `groupBytes`, assuming that each value is as large as its store
   * allows.
   */
  groupKeys: 1024,
  groupBytes: 128 * mebibyte,
  /** The most keys and bytes in one read of LevelDB. */
  readKeys: 256,
  readBytes: 32 * mebibyte,
  /**
   * A read in the thread pool must wait while a LevelDB batch is being written, but a synchronous read need
   * not. So during a batch, up to this many rows are read synchronously on the event loop. A group of commands
   * that needs more rows always uses the thread pool.
   */
  syncReadKeys: 64,
  /**
   * While reads are fast, up to this many rows are read synchronously on the event loop, because handing them
   * to the thread pool would take longer.
   */
  warmReadKeys: 1024,
  /**
   * When apply fetches a record, it also reads a value of up to this many bytes, without checking whether a
   * command needs the value. A larger value is read only if a command needs it.
   */
  eagerValueBytes: 64 * 1024,
  /**
   * A deleted range can contain rows that are not deleted, such as keys that were written after the delete.
   * The node tracks up to this many such rows for each tombstone. While the node knows them all, a scan can
   * jump between them and skip the deleted rows.
   */
  tombstoneSurvivors: 1000,
  /**
   * A listing merges at most this many rows that are not in LevelDB yet. If its range has more such rows, the
   * listing waits until they are written to LevelDB.
   */
  listedUnwritten: 10_000,
  /**
   * The most memory of the key index, in estimated bytes. Three quarters of it hold the largest range that one
   * command may delete. With 0 there is no index.
   */
  keyIndexBytes: 64 * mebibyte,
  /** The most keys in one leaf of the key index. The sizes of the pages that it loads follow from this. */
  keyIndexLeafKeys: 128,
  /** The key index does not load a page whose range has more unflushed rows, because it cannot yield in a page. */
  keyIndexUnflushedRows: 10_000,
  /**
   * Limits the expensive commands, such as range deletes, that one node has in the log at a time. Admission
   * control delays the next such command while the node's pending commands would read this many rows or
   * bytes. Applying that much takes about 0.1 s.
   */
  admittedRows: 10_000,
  admittedBytes: 16 * mebibyte,
  /** A large command changes this many records in one step, and can then yield to the event loop. */
  recordsPerStep: 128,
  /** The overlay caches at most this many rows that are already in LevelDB. */
  cachedRows: 64 * 1024,
  /** The cache of users' usage starts again empty above this size, which fits about 150,000 prefixes. */
  prefixUsageBytes: 32 * mebibyte,
  /**
   * The first entry in each period of this much log time gets a timed digest. A period lasts for two status
   * messages, so a member reports every such digest.
   */
  digestPeriodMs: 1000,
}

export type LimitsAndThresholds = { readonly limits: Limits; readonly thresholds: Thresholds }
