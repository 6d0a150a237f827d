// Authentication, sessions and idempotency keys in the reference model.

import assert from 'node:assert/strict'
import type { Command, RequestId, RetryableCommand } from '../../../src/store/model/commands.ts'
import type { OperationResult, Outcome } from '../../../src/store/model/outcomes.ts'
import { indexOfLazySession } from '../../../src/store/model/session-id.ts'
import type { Token } from '../../../src/store/model/tokens.ts'
import { holderOf, identityOf, mayAccess } from './access.ts'
import { administer, collect } from './administration.ts'
import { changeKey, deleteRange, expire, refuseNotUndoable, refuseRange, scanRange } from './keys.ts'
import { decideLease } from './leases.ts'
import { type Ownership, ownershipOf, refuseKey, refuseSession, refuseWrite, type Sender } from './limits.ts'
import { appStore, copyRecords, findStore, isExpired, recordChanges, storeNamed, text } from './records.ts'
import type { Model } from './state.ts'
import { isPastWallExpiry } from './token-ends.ts'
import { transact } from './transactions.ts'
import { applyWriteSet } from './write-set.ts'

export type ModelSession = Ownership & {
  readonly isLazy: boolean
  usedIndex: number
  used: number
  acked: number
  outcomes: Map<number, Outcome>
}

export type ModelKey = Ownership & { readonly at: number; readonly digest: string; readonly outcome: Outcome }

const rememberedCodes = new Set([
  'condition-failed',
  'not-a-number',
  'overflow',
  'quota-exceeded',
  'token-exists',
  'store-exists',
  'store-protected',
])

export function execute(model: Model, command: Command): Outcome {
  if (command.type === 'expire') return expire(model, command)
  if (command.type === 'evaluate' || command.type === 'limitHistory' || command.type === 'collectRange')
    return { type: 'done' }
  if (command.type === 'raiseValueLimit') {
    model.valueBytes = Math.max(model.valueBytes, command.valueBytes)
    return { type: 'done' }
  }
  if (command.type === 'trimHistory') {
    const store = model.stores.find(({ number }) => number === command.store)
    if (store !== undefined)
      model.historyOf(store.number).trim(store.definition, model.time, command.maxBytes)
    return { type: 'done' }
  }
  if (command.type === 'collect') return collect(model, command.store)
  assert(command.type !== 'restore', 'The model has no restore. Tests compare a restore with its backup')
  const token = model.tokens.find(({ hash }) => hash === command.token)
  if (token === undefined || isExpired(model, token) || isPastWallExpiry(model, token))
    return { type: 'refused', code: 'unauthenticated' }
  model.author = token.name
  if (command.type === 'purgeHistory') {
    if (token.principal.type !== 'admin') return { type: 'refused', code: 'access-denied' }
    const { owner } = command
    const store = owner === undefined ? storeNamed(model, command.store) : appStore(model, owner.app)
    if (store === undefined) return { type: 'refused', code: owner ? 'not-found' : 'no-such-store' }
    model
      .historyOf(store.number)
      .purge((owner ? holderOf({ type: 'app', ...owner }) : '') + text(command.purgedKey))
    return { type: 'purged', revision: 0, purged: 0 }
  }
  if (command.type === 'openSession') {
    if (token.principal.type === 'monitor') return { type: 'refused', code: 'access-denied' }
    const { session } = command
    if (model.sessions.has(session)) return { type: 'refused', code: 'invalid-request' }
    return openSession(model, token, session, false)
  }
  if (command.type === 'audit')
    return model.audit.decide(command, token, (store, prefix) =>
      mayAccess(token.principal, store, 'read-write', text(prefix)),
    )
  if (command.type === 'writeSet') return applyWriteSet(model, command, token)
  const { requestId } = command
  if (requestId === undefined) return decide(model, command, token)
  return requestId.type === 'session'
    ? inSession(model, token, requestId, command)
    : underKey(model, token, requestId, command)
}

function openSession(model: Model, token: Token, id: string, isLazy: boolean): Outcome {
  const limit = isLazy ? model.limits.tokenLazySessions : model.limits.tokenSessions
  const limitRefusal = refuseSession(senderOf(model, token), liveSessions(model), limit)
  if (limitRefusal !== undefined) return limitRefusal
  const use = { used: model.time, usedIndex: model.index }
  model.sessions.set(id, {
    ...ownershipOf(token, model.version),
    ...use,
    isLazy,
    acked: 0,
    outcomes: new Map(),
  })
  return { type: 'sessionOpened' }
}

function opensLazySession(model: Model, token: Token, id: string): boolean {
  if (model.version < 11 || token.principal.type === 'monitor' || model.sessions.has(id)) return false
  const index = indexOfLazySession(id, { clusterId: model.clusterId, identity: identityOf(token) })
  if (index === undefined || index >= model.index) return false
  return ![...model.sessions.values()].some(
    (one) => one.isLazy && !isAlive(model, one) && one.usedIndex > index,
  )
}

function inSession(
  model: Model,
  token: Token,
  requestId: Extract<RequestId, { type: 'session' }>,
  command: RetryableCommand,
): Outcome {
  const { seq, acked } = requestId
  if (opensLazySession(model, token, requestId.session)) {
    const opening = openSession(model, token, requestId.session, true)
    if (opening.type === 'refused') return opening
  }
  const session = model.sessions.get(requestId.session)
  if (session === undefined || session.owner !== identityOf(token) || !isAlive(model, session)) {
    return { type: 'refused', code: 'session-expired' }
  }
  session.used = model.time
  session.usedIndex = model.index
  model.sessions.delete(requestId.session)
  model.sessions.set(requestId.session, session)
  session.acked = Math.max(session.acked, acked)
  for (const number of session.outcomes.keys()) if (number <= acked) session.outcomes.delete(number)
  if (seq <= session.acked) return { type: 'refused', code: 'invalid-request', field: 'trivet-session' }
  const limit = model.limits.sessionWrites
  if (seq > session.acked + limit)
    return { type: 'refused', code: 'overloaded', limit, field: 'open writes of a session' }
  const known = session.outcomes.get(seq)
  if (known !== undefined) return { ...known, replayed: true }
  const limitRefusal = refuseWrite(senderOf(model, token), session, liveSessions(model))
  if (limitRefusal !== undefined) return limitRefusal
  const outcome = decide(model, command, token)
  session.outcomes.set(seq, withoutItems(outcome))
  return outcome
}

function underKey(
  model: Model,
  token: Token,
  requestId: Extract<RequestId, { type: 'key' }>,
  command: RetryableCommand,
): Outcome {
  const id = `${identityOf(token)} ${requestId.key}`
  const digest = Buffer.from(requestId.digest).toString('hex')
  const isLive = ({ at }: ModelKey) => at + model.limits.idempotencyMs > model.time
  const known = model.keys.get(id)
  if (known !== undefined && isLive(known)) {
    if (known.digest !== digest) return { type: 'refused', code: 'idempotency-key-reused' }
    return { ...known.outcome, replayed: true }
  }
  // The real state machine first checks for a refusal that it would not remember. The order does not affect
  // the state, because neither refusal changes anything.
  const limitRefusal = refuseKey(senderOf(model, token), [...model.keys.values()].filter(isLive))
  if (limitRefusal !== undefined) return limitRefusal
  const outcome = decide(model, command, token)
  if (outcome.type !== 'refused' || rememberedCodes.has(outcome.code)) {
    model.keys.set(id, {
      ...ownershipOf(token, model.version),
      at: model.time,
      digest,
      outcome: withoutItems(outcome),
    })
  }
  return outcome
}

export function isAlive(model: Model, { used }: ModelSession): boolean {
  return used + model.limits.sessionMs > model.time
}

function liveSessions(model: Model): readonly ModelSession[] {
  return [...model.sessions.values()].filter((session) => isAlive(model, session))
}

function senderOf(model: Model, token: Token): Sender {
  const hasShare = model.version >= 8 && token.principal.type !== 'admin'
  return { ...ownershipOf(token, model.version), hasShare, share: token.share, limits: model.limits }
}

function decide(model: Model, command: RetryableCommand, token: Token): Outcome {
  model.writtenByCommand.clear()
  switch (command.type) {
    case 'set':
    case 'delete':
    case 'increment':
    case 'touch':
      return changeKey(model, command, token)
    case 'deleteRange': {
      const { store: name, prefix } = command
      if (!mayAccess(token.principal, name, 'read-write', text(prefix))) {
        return { type: 'refused', code: 'access-denied' }
      }
      const found = findStore(model, token, name)
      if (found === undefined) return { type: 'refused', code: 'no-such-store' }
      const refusal =
        refuseRange(model, scanRange(model, found, command), command.maxKeys) ??
        (command.keepsHistory && refuseNotUndoable(model, found, command, token))
      if (refusal !== undefined) return refusal
      const before = copyRecords(model)
      const result = deleteRange(model, found, command)
      model.revision += 1
      recordChanges(model, before)
      return { ...result, revision: model.revision }
    }
    case 'transaction':
      return transact(model, command, token)
    case 'grantLease':
    case 'renewLease':
    case 'revokeLease':
      return decideLease(model, command, token)
    default:
      return administer(model, command, token)
  }
}

export function withoutItems(outcome: Outcome): Outcome {
  if (outcome.type !== 'transaction') return outcome
  let hasOmittedItems = false
  const results = outcome.results.map((result): OperationResult => {
    if (result.type !== 'get' && result.type !== 'head') return result
    hasOmittedItems = true
    return { type: 'recalled', found: result.item !== undefined, revision: result.item?.revision ?? 0 }
  })
  return hasOmittedItems ? { ...outcome, results, replayed: true } : outcome
}
