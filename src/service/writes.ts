// Validates writes of one key or one range, and turns them into commands for the log.

import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import type { NodeApi } from '../node/node-api.ts'
import type { RangeDeleteGuards } from '../protocol/keys.ts'
import type { Condition, KeyCommand } from '../store/model/commands.ts'
import { supports } from '../store/model/features.ts'
import { identityOf, teamOf } from '../store/model/identity.ts'
import { lazySessionId, sessionIdRandomBytes } from '../store/model/session-id.ts'
import { type ServiceContext, ServicePart } from './context.ts'
import { type DataCommand, type Idempotency, keyCommandOf, withRequestId } from './idempotency.ts'
import { checkBounds, checkKey, checkValueSize, type KeyRangeBounds } from './limits.ts'
import { type KeyWrite, operations } from './operations.ts'
import { type Permit, requireRole } from './permit.ts'
import type { RangeDeleteLimit } from './range-limit.ts'
import { type CommandSender, invalid } from './refusals.ts'
import { Reply } from './reply.ts'

export type Write<Type extends KeyWrite['type'] = KeyWrite['type']> = {
  readonly operation: KeyWrite<Type>
  readonly conditions?: readonly Condition[] | undefined
  readonly idempotency?: Idempotency | undefined
}

export type WriteReply<Type extends KeyWrite['type'] = KeyWrite['type']> = Reply<
  (typeof operations)[Type]['resultType']
>

export type RangeToDelete = KeyRangeBounds & RangeDeleteGuards

/**
 * An id from a state that is older than a session's lifetime may count as expired (`tables/sessions.ts`). So a node
 * that was cut off for minutes gives out none.
 */
const sessionIdStaleness = { maxMs: 5 * 60_000, seenIndex: 0, seenRevision: 0 }

/**
 * Executes writes. The methods reject if authorization or validation fails, and with the errors of
 * `NodeApi.execute`. If the state machine refuses a write, the returned `Reply` has the refusal.
 */
export class Writes extends ServicePart {
  readonly #rangeLimit: RangeDeleteLimit

  constructor(context: ServiceContext, rangeLimit: RangeDeleteLimit) {
    super(context)
    this.#rangeLimit = rangeLimit
  }

  /** Writes one key. The permit must be for the operation's store. */
  async write<Type extends KeyWrite['type']>(
    initialPermit: Permit,
    write: Write<Type>,
  ): Promise<WriteReply<Type>> {
    // Before a refusal, the write is checked again after a read barrier. This node may not have applied a new
    // grant or a raised limit yet (`safety.md`, rule 20).
    const permit = initialPermit.seemsToRefuse(write.operation)
      ? await this.auth.reauthorizeAfterBarrier(initialPermit)
      : initialPermit
    const result = await this.node.execute(this.commandOf(permit, write), permit)
    const type: Type = write.operation.type
    return new Reply(result, operations[type].resultType, senderOf(permit, write))
  }

  /** See `NodeApi.waitForBulkRoom`. */
  waitForBulkRoom({ deadline, signal, token }: Permit): Promise<void> {
    return this.node.waitForBulkRoom({ deadline, signal, team: teamOf(token) })
  }

  /** Proposes commands that this class or `Transactions.prepare` has built. */
  executeCommands(...call: Parameters<NodeApi['executeMany']>): ReturnType<NodeApi['executeMany']> {
    return this.node.executeMany(...call)
  }

  /** Deletes a range of the permit's store atomically. Without bounds, it deletes all keys of the store. */
  async deleteRange(
    permit: Permit,
    range: RangeToDelete,
    idempotency?: Idempotency,
  ): Promise<Reply<'rangeDeleted'>> {
    const { command } = await this.prepareRangeDelete(permit, range, idempotency)
    return new Reply(await this.node.execute(command, permit), 'rangeDeleted', permit)
  }

  /** Authorizes and validates a range delete, and builds its command. */
  async prepareRangeDelete(
    initialPermit: Permit,
    { keepHistory, locks, ...bounds }: RangeToDelete,
    idempotency: Idempotency | undefined,
  ): Promise<{ readonly command: DataCommand }> {
    const { prefix = new Uint8Array(0), start, end } = bounds
    const permit = initialPermit.hasGrant('read-write', prefix)
      ? initialPermit
      : await this.auth.reauthorizeAfterBarrier(initialPermit)
    permit.requireGrant('read-write', prefix)
    checkBounds(bounds, this.limits)
    const newField = keepHistory ? 'keepHistory' : locks && 'locks'
    if (newField && !supports(this.node.state.versionInForce, 'guardedRangeDeletes'))
      await this.#refuseUntilUpgraded(permit, newField)
    const rangeLimit =
      this.#rangeLimit.isStricterThanLogFormat && (await this.#rangeLimit.limitRange(permit, bounds))
    this.auth.tokenLoad.countWrites(permit, 1, 0)
    const { tokenHash: token, store } = permit
    const command = {
      type: 'deleteRange',
      token,
      store,
      prefix,
      ...(start && { start }),
      ...(end && { end }),
      ...rangeLimit,
      ...(keepHistory && { keepsHistory: true as const }),
    } as const
    return { command: withRequestId(command, idempotency) }
  }

  /** Refuses a field as a node of the previous release does, so that clients handle both alike. */
  async #refuseUntilUpgraded({ deadline, signal }: Permit, field: string): Promise<void> {
    // The upgrade may have finished in an entry that this node has not applied yet.
    await this.node.barrier({ deadline, signal })
    if (supports(this.node.state.versionInForce, 'guardedRangeDeletes')) return
    throw invalid(field, `${field} needs a finished upgrade of all nodes: finish it, or leave ${field} out`)
  }

  /**
   * Returns the id of a new session, in which a client numbers its writes. That takes a commit, whose result
   * is `reply`, only until the cluster has lazy sessions.
   */
  async openSession(
    permit: Permit,
  ): Promise<{ readonly session: string; readonly reply?: Reply<'sessionOpened'> }> {
    requireRole(permit.token, 'data')
    const { state } = this.node
    if (supports(state.versionInForce, 'lazySessions')) {
      // An id grants nothing, so the state need not be the latest. Apply checks the token of each write.
      const { token } = await this.auth.authorize({ ...permit, mode: 'read', staleness: sessionIdStaleness })
      const scope = { clusterId: state.clusterId, identity: identityOf(token) }
      return { session: lazySessionId(scope, state.lastApplied, randomBytes(sessionIdRandomBytes)) }
    }
    // The session id is random. A counter could repeat an id from an earlier cluster, and a client that still
    // has that id would then share this session.
    const session = randomBytes(16).toString('base64url')
    const result = await this.node.execute({ type: 'openSession', token: permit.tokenHash, session }, permit)
    return { session, reply: new Reply(result, 'sessionOpened', permit) }
  }

  /** Authorizes and validates the write of one key, and builds its command. */
  commandOf(permit: Permit, { operation, conditions = [], idempotency }: Write): KeyCommand {
    assert(operation.store === permit.store, 'the permit is for another store')
    permit.requireGrant('read-write', operation.key)
    if (operation.key !== permit.key) checkKey(operation.key, this.limits)
    if ('value' in operation) checkValueSize(operation.value.length, permit.maxValueBytes)
    this.auth.tokenLoad.countWrites(permit, 1, 'value' in operation ? operation.value.length : 0)
    return keyCommandOf(permit.tokenHash, operation, conditions, idempotency)
  }
}

function senderOf({ token, store }: Permit, { operation }: Write): CommandSender {
  return { token, store, key: operation.key }
}
