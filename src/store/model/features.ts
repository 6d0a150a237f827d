// The command versions that added a feature to an existing command. `commandVersion` in `commands/commands.ts` lists all versions.

/** The empty key; increment and touch until a fixed time; deleteRange between two keys. */
export const emptyKeyVersion = 5

/** Programs; a set that keeps the key's lifetime; the strict increment. */
export const programVersion = 6

/** Tokens that may only back up. */
export const backupTokenVersion = 6

/** Members that are read replicas. */
export const readReplicaVersion = 7

/**
 * History, audit, quotas and leases. None of them may reach a replicated row before the state has this version: from its founding, or after
 * the first command of this version. The leader proposes such a command as soon as every member understands it.
 */
export const historyVersion = 7

/**
 * The newest version that an `expire` puts in force. Its rules hold for every later command of any version, so apply tests them against the
 * version of the state. Each of its features has a name of its own below.
 */
export const newestRulesVersion = 8

/** In a store with history, a touch that shortens a life or attaches a lease takes a revision. */
export const recordedTouchVersion = 8

/** New tokens get an identity. Leases, tokens, sessions and idempotency keys count by team. */
export const identityVersion = 8

/** The keys of locks may exceed the quotas of their store by a little. */
export const lockAllowanceVersion = 8

/** The command `limitHistory`: on a disk that is short of space, a history gives way to deletes. */
export const historyRoomVersion = 8

/** The limit on the bytes of the keys that one command deletes by range or prefix. */
export const rangeKeyBytesVersion = 8

/** The audit has promotions of read replicas. */
export const promotionAuditVersion = 8
