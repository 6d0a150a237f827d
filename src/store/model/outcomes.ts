// The outcomes of commands, including their refusals.

import type { ErrorCode } from '../../protocol/errors.ts'
import type { AuditRecord } from './audit.ts'
import type { CommandId } from './commands.ts'
import type { PurgeOutcome } from './history.ts'
import type { Item, ItemMetadata } from './items.ts'
import { type LeaseOutcome, leaseLimitNames } from './leases.ts'
import type { WriteSetOutcome } from './scripts.ts'
import type { LogTime, WallTime } from './times.ts'

/**
 * Names the limit that was reached, or the invalid part of the request. A refusal has it only if its error
 * code alone is ambiguous.
 */
type RefusedField = (typeof refusedFields)[number]

export const refusedFields = [
  'sessions of a principal',
  'open writes of a session',
  'open writes of a principal',
  'bytes of outcomes of a session',
  'bytes of outcomes of a principal',
  'idempotency keys of a principal',
  'trivet-session',
  'stores',
  'apps',
  'tokens',
  'maxKeys',
  'maxBytes',
  'lease',
  ...leaseLimitNames,
  'tokens of a team',
  'bytes of grants of a team',
  'bytes of grants of a cluster',
  'bytes of sessions of a team',
  'bytes of sessions of a cluster',
  'idempotency keys of a team',
  'idempotency keys of a cluster',
  'secrets of a token',
  'logins of a rule',
  'logins of a cluster',
  'grants',
  'ttl',
  'quota',
  'changed grants',
  'removed grants',
  'grants of a token',
  'grants with a quota',
  'grants with a quota of minters',
  'minters under a quota',
  'keys of a minter',
  'bytes of a minter',
  'leases of a subject',
  'leased keys of a subject',
  'leased key bytes of a subject',
  'leased value bytes of a subject',
  'bytes of sessions of a subject',
  'idempotency keys of a subject',
  'keys of a user',
  'bytes of a user',
  'atomicKeys',
  'if',
  'historyBytes',
  'budget of histories',
  'keepGrants',
  'maxValueBytes',
] as const

/** `sparedLocks` counts the keys of locks that have stayed in the range, and is absent instead of 0. */
export type RangeDeleted = {
  readonly type: 'rangeDeleted'
  readonly deleted: number
  readonly sparedLocks?: number
}

export function rangeDeleted(deleted: number, sparedLocks: number): RangeDeleted {
  return { type: 'rangeDeleted', deleted, ...(sparedLocks > 0 && { sparedLocks }) }
}

/** The result of one operation of a transaction. */
export type OperationResult =
  | { readonly type: 'get'; readonly item: Item | undefined }
  | { readonly type: 'head'; readonly item: ItemMetadata | undefined }
  | { readonly type: 'exists'; readonly exists: boolean }
  | { readonly type: 'set'; readonly revision: number; readonly created: boolean; readonly changed: boolean }
  | { readonly type: 'deleted'; readonly deleted: boolean }
  | { readonly type: 'incremented'; readonly value: bigint }
  | { readonly type: 'touched'; readonly expires?: LogTime; readonly revision?: number }
  | RangeDeleted
  /**
   * Stands in for the result of a `get` or `head` in the response to a retried transaction, because the state
   * does not store the items that the first attempt read. `revision` is 0 if the key did not exist.
   */
  | { readonly type: 'recalled'; readonly found: boolean; readonly revision: number }

/**
 * The outcome of a command. The node that received the request may send the command again, and must then get
 * the same outcome. So the state keeps the outcome until that node has acknowledged it.
 */
export type Outcome = (
  | { readonly type: 'set'; readonly revision: number; readonly created: boolean; readonly changed: boolean }
  | { readonly type: 'deleted'; readonly revision: number; readonly deleted: boolean }
  | { readonly type: 'sessionOpened' }
  | WriteSetOutcome
  | PurgeOutcome
  | LeaseOutcome
  | { readonly type: 'incremented'; readonly revision: number; readonly value: bigint }
  /**
   * `expires` is undefined if the key no longer expires. `revision` is set if the store's history records the
   * touch.
   */
  | { readonly type: 'touched'; readonly expires?: LogTime; readonly revision?: number }
  | (RangeDeleted & { readonly revision: number })
  /**
   * `succeeded` is true if the branch `then` ran. `revision` is the revision of the writes, or the state's
   * current revision if the transaction wrote nothing.
   */
  | {
      readonly type: 'transaction'
      readonly revision: number
      readonly succeeded: boolean
      readonly results: readonly OperationResult[]
    }
  | { readonly type: 'storeCreated' | 'storeDropped' | 'tokenMinted' | 'tokenRevoked' | 'appRemoved' }
  /** The settings of a store or an app were changed. */
  | { readonly type: 'storeUpdated' }
  /**
   * The previous secret stays valid until `expires`. If `expires` is undefined, the previous secret is
   * already invalid.
   */
  | { readonly type: 'tokenRotated'; readonly expires?: WallTime }
  /** `expires` is the token's new expiry time, or undefined if the token never expires. */
  | { readonly type: 'tokenUpdated'; readonly expires?: WallTime }
  /** `expires` is the expiry time of the new secret. */
  | { readonly type: 'loggedIn'; readonly expires: WallTime }
  /** The whole backup is visible from now on. `revision` is the state's revision after the restore. */
  | { readonly type: 'restored'; readonly revision: number }
  /** An internal command or a step of a restore succeeded. It may have had nothing to do. */
  | { readonly type: 'done' }
  /**
   * The command was refused and changed nothing. For `condition-failed`, `revision` is the key's current
   * revision, or 0 if the key does not exist.
   */
  | {
      readonly type: 'refused'
      readonly code: ErrorCode
      readonly revision?: number
      readonly limit?: number
      readonly field?: RefusedField
      /** In a transaction: the position of the refused operation within the branch that ran. */
      readonly index?: number
      /** How much of a user's quota is in use. Absent if the user already has more keys than the quota. */
      readonly used?: number
    }
) & {
  /**
   * Set if this is the stored outcome of an earlier attempt of the same write. A stored outcome lacks the
   * items that the first attempt has read.
   */
  readonly replayed?: true
}

/** Whether an outcome has the type that the caller expects. */
export function isOutcome<Type extends Outcome['type']>(
  outcome: Outcome,
  type: Type,
): outcome is Extract<Outcome, { type: Type }> {
  return outcome.type === type
}

/** The result of applying one command. */
export type AppliedCommand = {
  readonly id: CommandId
  readonly index: number
  readonly outcome: Outcome
  readonly audit?: readonly AuditRecord[]
}
