// Transactions in the reference model.

import type {
  Command,
  ExpectedExpiry,
  KeyCondition,
  Operation,
  RangeCondition,
} from '../../../src/store/model/commands.ts'
import type { OperationResult, Outcome } from '../../../src/store/model/outcomes.ts'
import { asWallTime } from '../../../src/store/model/times.ts'
import type { Token } from '../../../src/store/model/tokens.ts'
import { mayAccess } from './access.ts'
import { applyOperation, enforceQuotas, keysIn, refuseRange, scanRange } from './keys.ts'
import { leaseIn, refuseLease } from './leases.ts'
import type { Refused } from './limits.ts'
import {
  copyRecords,
  findStore,
  isExpired,
  liveRecord,
  type ModelRecord,
  recordChanges,
  text,
} from './records.ts'
import type { Model } from './state.ts'

export function transact(
  model: Model,
  command: Extract<Command, { type: 'transaction' }>,
  token: Token,
): Outcome {
  const { principal } = token
  const mayRead = command.if.every((one) =>
    mayAccess(principal, one.store, 'read', text(one.type === 'range' ? one.prefix : one.key)),
  )
  const mayRunOperations = [...command.then, ...command.else].every((operation) => {
    const reads = ['get', 'head', 'exists'].includes(operation.type)
    const within = operation.type === 'deletePrefix' ? operation.prefix : operation.key
    return mayAccess(principal, operation.store, reads ? 'read' : 'read-write', text(within))
  })
  if (!mayRead || !mayRunOperations) return { type: 'refused', code: 'access-denied' }
  const limit = model.limits.operations
  if ([command.if, command.then, command.else].some(({ length }) => length > limit))
    return { type: 'refused', code: 'invalid-request', limit }
  if (command.if.some(({ store }) => findStore(model, token, store) === undefined)) {
    return { type: 'refused', code: 'no-such-store' }
  }
  const succeeded =
    command.if.every((one) => one.type === 'range' || isMet(model, one, token)) &&
    compareRanges(
      model,
      command.if.filter((one) => one.type === 'range'),
      token,
    )
  if (typeof succeeded !== 'boolean') return succeeded
  const branch = succeeded ? command.then : command.else
  const before = copyRecords(model)
  const results: OperationResult[] = []
  const unread = unreadRecords(model, command, token)
  const ranges = branch.map((one) => {
    const found = findStore(model, token, one.store)
    return found !== undefined && one.type === 'deletePrefix' ? scanRange(model, found, one) : []
  })
  for (const [index, operation] of branch.entries()) {
    const result =
      refuseRange(model, ranges.slice(0, index + 1).flat(), command.maxKeys) ??
      refuseRead(model, operation, token, unread, results) ??
      applyOperation(model, operation, token, model.revision + 1)
    if (result.type === 'refused') {
      for (const [at, store] of model.stores.entries()) store.records = before[at] ?? new Map()
      return { ...result, index }
    }
    results.push(result)
  }
  const exceeded = enforceQuotas(model, token, before)
  if (exceeded !== undefined) return exceeded
  const writes = branch.some(({ type }) => ['set', 'delete', 'increment', 'deletePrefix'].includes(type))
  if (writes || results.some((one) => one.type === 'touched' && one.revision !== undefined))
    model.revision += 1
  recordChanges(model, before)
  return { type: 'transaction', revision: model.revision, succeeded, results }
}

function recordAt(
  model: Model,
  part: { readonly store: string; readonly key: Uint8Array },
  token: Token,
): ModelRecord | undefined {
  const found = findStore(model, token, part.store)
  return found?.store.records.get(found.within + text(part.key))
}

/**
 * Returns the records that a transaction may not get or touch, because they exceed `readBytes` in their
 * branch, and no other part of the transaction reads them.
 */
function unreadRecords(
  model: Model,
  command: Extract<Command, { type: 'transaction' }>,
  token: Token,
): ReadonlySet<ModelRecord> {
  const beyond = new Set<ModelRecord>()
  const read = new Set<ModelRecord>()
  for (const parts of [command.if, command.then, command.else]) {
    const counted = new Set<ModelRecord>()
    let left = model.limits.readBytes
    for (const part of parts) {
      const record = 'key' in part ? recordAt(model, part, token) : undefined
      if (record === undefined) continue
      const size = record.value.length
      if (('value' in part && part.value.length === size) || (part.type === 'increment' && size <= 20))
        read.add(record)
      if ((part.type !== 'get' && part.type !== 'touch') || counted.has(record)) continue
      counted.add(record)
      left -= size
      ;(left < 0 ? beyond : read).add(record)
    }
  }
  return beyond.difference(read)
}

/**
 * Returns a refusal if a get or touch exceeds the transaction's read limit. `earlier` has the results of the
 * previous operations.
 */
function refuseRead(
  model: Model,
  operation: Operation,
  token: Token,
  unread: ReadonlySet<ModelRecord>,
  earlier: readonly OperationResult[],
): Refused | undefined {
  if (operation.type !== 'get' && operation.type !== 'touch') return undefined
  const record = recordAt(model, operation, token)
  if (record === undefined || (isExpired(model, record) && !model.writtenByCommand.has(record)))
    return undefined
  const tooLarge = { type: 'refused', code: 'result-too-large' } as const
  if (operation.type === 'touch')
    return unread.has(record) ? (refuseLease(model, leaseIn(operation), token) ?? tooLarge) : undefined
  const limit = model.limits.readBytes
  const sizes = earlier.map((one) => (one.type === 'get' ? (one.item?.value.length ?? 0) : 0))
  const returned = sizes.reduce((sum, size) => sum + size, record.value.length)
  return unread.has(record) || returned > limit ? { ...tooLarge, limit } : undefined
}

/** Whether all ranges are as expected. Refuses if the limit comes before the first difference. */
function compareRanges(model: Model, conditions: readonly RangeCondition[], token: Token): boolean | Refused {
  const { listedKeys: limit, rangeKeyBytes } = model.limits
  const scanned: string[] = []
  for (const condition of conditions) {
    const found = findStore(model, token, condition.store)
    if (found === undefined) return false
    const revisions: number[] = []
    for (const key of keysIn(found, condition).sort()) {
      if (scanned.push(key) > limit || scanned.join('').length > rangeKeyBytes)
        return { type: 'refused', code: 'range-too-large', limit, field: 'if' }
      const record = liveRecord(model, found.store, key)
      if (record !== undefined) revisions.push(record.revision)
      if (revisions.length > condition.count || Math.max(...revisions) > condition.maxRevision) return false
    }
    if (revisions.length < condition.count) return false
  }
  return true
}

function isMet(model: Model, condition: KeyCondition, token: Token): boolean {
  const found = findStore(model, token, condition.store)
  const present = found && liveRecord(model, found.store, found.within + text(condition.key))
  if (condition.type === 'revision') {
    if ((present?.revision ?? 0) !== condition.revision) return false
    return condition.expires === undefined || condition.expires === shownExpiry(model, present)
  }
  if (condition.type === 'exists') return (present !== undefined) === condition.exists
  return present?.value === text(condition.value)
}

export function shownExpiry(model: Model, record: ModelRecord | undefined): ExpectedExpiry {
  if (record?.lease !== undefined) return 'lease'
  return record?.expires === undefined ? 'none' : asWallTime(record.expires + model.offset)
}
