// Decides a transaction. Each operation sees the changes of the earlier operations, and nothing changes if
// any operation fails.

import assert from 'node:assert/strict'
import {
  type Command,
  type Condition,
  isRangeCondition,
  keyOrPrefixOf,
  type Operation,
  type TransactionCondition,
} from '../../model/commands.ts'
import { permits, permitsOperation } from '../../model/grants.ts'
import {
  type CurrentRecord,
  isMet,
  type KeyOperation,
  type NewRecord,
  operations,
  type Refusal,
  withExpiry,
} from '../../model/operations.ts'
import { type OperationResult, rangeDeleted } from '../../model/outcomes.ts'
import type { Principal } from '../../model/tokens.ts'
import { isLockRecord, sparesLocks } from '../../rows/lock-rows.ts'
import { type DeletedRange, largeValueBytes, type Mutation } from '../changes.ts'
import { type DecisionGenerator, type HandlerContext, refused } from '../commit.ts'
import type { FetchedRows } from '../record-fetch.ts'
import { type LocatedKey, locateKey, type ReadContext } from '../steps.ts'
import type { PreviousRecord } from '../stored-values.ts'
import { decideOperation, undefinedIfExpired } from './key-checks.ts'
import { refuseIfOverQuota } from './quotas.ts'
import { refuseIfTooLarge } from './range-delete.ts'

export type Transaction = Extract<Command, { type: 'transaction' }>

/** The number of keys that the delete of a prefix handles before it yields. */
const keysPerStep = 512

const noConditions: readonly Condition[] = []

/**
 * Decides a transaction, in the order that the API documents: the grants for both branches, the conditions,
 * then the operations of one branch until an operation fails. The generator yields between steps, because a
 * transaction may delete many keys. Nothing changes until the decision is committed.
 */
export function* decideTransaction(transaction: Transaction, context: HandlerContext): DecisionGenerator {
  const { state, fetchedRows, token } = context
  const { if: conditions, then, else: elseBranch } = transaction
  if (!permitsBranches(token.principal, transaction) || !permitsConditions(token.principal, conditions))
    return refused('access-denied')
  const limit = state.limits.operations
  if ([conditions, then, elseBranch].some(({ length }) => length > limit))
    return refused('invalid-request', { limit })
  const { partLocations } = fetchedRows
  assert(partLocations !== undefined, 'A transaction must be fetched before it is decided')
  if (partLocations.conditions.includes(undefined)) return refused('no-such-store')
  if (fetchedRows.rangeComparison === 'too-large')
    return refused('range-too-large', { limit: state.limits.listedKeys, field: 'if' })
  const succeeded = areConditionsMet(transaction, state, fetchedRows)
  const branch = succeeded ? then : elseBranch
  const locations = succeeded ? partLocations.onSuccess : partLocations.onFailure
  const view = new TransactionView(transaction, context)
  // The revision increases only if an operation needs a new revision. Reading keys and extending TTLs do not.
  let { revision } = state
  const results: OperationResult[] = []
  for (let index = 0; index < branch.length; index++) {
    const operation = branch[index] as Operation
    const result =
      operation.type === 'deletePrefix'
        ? yield* view.deletePrefix(operation)
        : view.runOperation(operation, locations[index])
    if (result.type === 'refused') return { outcome: { ...result, index } }
    if (operations[operation.type].alwaysIncreasesRevision || 'revision' in result)
      revision = state.revision + 1
    results.push(sharedWith(results[index - 1], result))
    if (!isSmallWrite(operation) || (index + 1) % state.thresholds.recordsPerStep === 0) yield
  }
  const { mutationsByRowName, ranges } = view
  const mutations = [...mutationsByRowName.values()].filter(
    ({ before, after }) => (before ?? after) !== undefined,
  )
  const quotaRefusal = refuseIfOverQuota(mutations, context, ranges)
  if (quotaRefusal !== undefined) return { outcome: quotaRefusal }
  return {
    outcome: { type: 'transaction', revision, succeeded, results },
    revision,
    changesPerRevision: [{ mutations, mutationsByRowName, ranges }],
  }
}

/** Any other operation may have to read, compare or copy a large value. */
function isSmallWrite(operation: Operation): boolean {
  return (
    operation.type === 'delete' || (operation.type === 'set' && operation.value.length <= largeValueBytes)
  )
}

/** Returns the previous result if the two are equal writes, because the state keeps all results for retries. */
function sharedWith(previous: OperationResult | undefined, result: OperationResult): OperationResult {
  if (previous?.type === 'deleted' && result.type === 'deleted')
    return previous.deleted === result.deleted ? previous : result
  if (previous?.type !== 'set' || result.type !== 'set') return result
  return previous.created === result.created && previous.changed === result.changed ? previous : result
}

export function permitsBranches(principal: Principal, { then, else: elseBranch }: Transaction): boolean {
  return [...then, ...elseBranch].every((operation) => permitsOperation(principal, operation))
}

function permitsConditions(principal: Principal, conditions: readonly TransactionCondition[]): boolean {
  return conditions.every((condition) =>
    permits(principal, { store: condition.store, access: 'read', within: keyOrPrefixOf(condition) }),
  )
}

type FetchedConditions = Pick<FetchedRows, 'records' | 'partLocations' | 'rangeComparison'>

/** Whether all conditions are met, so that the branch `then` runs. */
export function areConditionsMet(
  transaction: Transaction,
  readContext: ReadContext,
  fetched: FetchedConditions,
): boolean {
  // Ranges are compared only after all conditions on keys were met.
  if (transaction.if.some(isRangeCondition)) return fetched.rangeComparison === 'met'
  return areKeyConditionsMet(transaction, readContext, fetched)
}

export function areKeyConditionsMet(
  transaction: Transaction,
  readContext: ReadContext,
  { records, partLocations }: FetchedConditions,
): boolean {
  return transaction.if.every((condition, at) => {
    if (isRangeCondition(condition)) return true
    const location = partLocations?.conditions[at]
    const record = undefinedIfExpired(location && records.get(location.name), readContext)
    return isMet(condition, record, readContext.offsets)
  })
}

/**
 * Returns the record that a touch (a change of the expiry) writes within a transaction. `earlierWrite` is the
 * record that the transaction has already written to the key, if any.
 */
function recordAfterExpiryChange(
  record: NewRecord,
  before: PreviousRecord | undefined,
  earlierWrite: NewRecord | undefined,
): NewRecord {
  if (record.revision === before?.revision) return withExpiry(before, record)
  // The touch gets a new revision, so watchers will need its value after the old record is gone. Spreading
  // `record` calls its `value` getter, and so loads the value now. The transaction's limit on read bytes
  // bounds the memory of such values.
  return {
    ...record,
    keepsPreviousValue: earlierWrite === undefined || earlierWrite.keepsPreviousValue === true,
  }
}

/** A record that an operation has written, and its state before the transaction. */
type PendingRecord = Omit<Mutation, 'after'> & { after: NewRecord | undefined }

/** The state as the next operation sees it: the fetched rows with the changes of earlier operations. */
class TransactionView {
  readonly ranges: DeletedRange[] = []
  /** The changed records by row name, in the order of their first change. */
  readonly mutationsByRowName = new Map<string, PendingRecord>()
  readonly #transaction: Transaction
  readonly #context: HandlerContext
  /**
   * The pending changes that set or touch a record. A prefix delete searches only these instead of all
   * pending changes, which may include 100,000 deletes. A change is listed again if it follows a delete.
   */
  readonly #pendingSetsAndTouches: PendingRecord[] = []
  #returnedBytes = 0

  constructor(transaction: Transaction, context: HandlerContext) {
    this.#transaction = transaction
    this.#context = context
  }

  runOperation(operation: KeyOperation, location: LocatedKey | undefined): OperationResult | Refusal {
    if (location === undefined) return { type: 'refused', code: 'no-such-store' }
    const { store, name } = location
    const pendingRecord = this.mutationsByRowName.get(name)
    const lease =
      pendingRecord === undefined ? this.#context.state.leases.leaseOf(name) : pendingRecord.after?.lease
    const keyState = { store: store.definition, currentRecord: this.#currentRecord(name), lease }
    const decision = decideOperation(operation, noConditions, keyState, this.#context)
    if (decision.type === 'refused') return decision
    if (decision.type !== 'nothing')
      this.#stageRecord(location, decision.type === 'put' ? decision.record : undefined)
    return this.#chargeValueToReadLimit(decision.result)
  }

  #currentRecord(name: string): CurrentRecord | undefined {
    const pendingRecord = this.mutationsByRowName.get(name)
    if (pendingRecord === undefined)
      return undefinedIfExpired(this.#context.fetchedRows.records.get(name), this.#context.state)
    const { before, after } = pendingRecord
    if (after === undefined) return undefined
    const { contentType, revision, createdRevision, expires } = after
    return {
      contentType,
      revision,
      createdRevision,
      expires,
      size: revision === before?.revision ? before.size : after.value.length,
      // The value is a getter, because the value of a renewed record may still be on the disk.
      get value() {
        return after.value
      },
    }
  }

  #chargeValueToReadLimit(result: OperationResult): OperationResult | Refusal {
    if (result.type !== 'get' || result.item === undefined) return result
    const { item } = result
    this.#returnedBytes += item.value.length
    const limit = this.#context.state.limits.readBytes
    if (this.#returnedBytes > limit) return { type: 'refused', code: 'result-too-large', limit }
    if (item.revision <= this.#context.state.revision) return result
    // A value that this transaction wrote is copied, because it is a view of the entry's buffer, and the
    // response lives longer than the entry.
    return { type: 'get', item: { ...item, value: Buffer.from(item.value) } }
  }

  #stageRecord(location: LocatedKey, record: NewRecord | undefined): void {
    const before = this.#context.fetchedRows.records.get(location.name)
    const earlierChange = this.mutationsByRowName.get(location.name)
    const after = record?.keepsPreviousValue
      ? recordAfterExpiryChange(record, before, earlierChange?.after)
      : record
    const pendingRecord = earlierChange ?? { store: location.store, location, before, after }
    if (earlierChange === undefined) this.mutationsByRowName.set(location.name, pendingRecord)
    if (after !== undefined && earlierChange?.after === undefined)
      this.#pendingSetsAndTouches.push(pendingRecord)
    pendingRecord.after = after
  }

  *deletePrefix(
    operation: Extract<Operation, { type: 'deletePrefix' }>,
  ): Generator<void, OperationResult | Refusal> {
    const { state, fetchedRows } = this.#context
    const prefixLocation = locateKey(
      { store: operation.store, key: operation.prefix },
      this.#transaction.token,
      state,
    )
    if (prefixLocation === undefined) return { type: 'refused', code: 'no-such-store' }
    const range = fetchedRows.ranges.get(operation)
    assert(range !== undefined, 'The range of every prefix delete must be fetched')
    const refusal = refuseIfTooLarge(range, this.#transaction, state)
    if (refusal !== undefined) return refusal
    const { store } = prefixLocation
    const isSparing = sparesLocks(operation, state.commandVersion)
    // The scan could not decide about the records that it has loaded, because an earlier operation may have
    // changed their expiry.
    const sparedRowNames = new Set(range.sparedRowNames)
    let deletedKeyCount = range.rowNames.length
    for (const [at, location] of range.locations.entries()) {
      if (at % keysPerStep === keysPerStep - 1) yield
      const record = this.#currentRecord(location.name)
      if (record === undefined) continue
      if (isSparing && isLockRecord(location.name, record)) sparedRowNames.add(location.name)
      else {
        this.#stageRecord({ ...location, store }, undefined)
        deletedKeyCount += 1
      }
    }
    for (const pendingRecord of this.#pendingSetsAndTouches) {
      const { location, after } = pendingRecord
      if (after === undefined || !location.name.startsWith(prefixLocation.name)) continue
      if (isSparing && isLockRecord(location.name, after)) sparedRowNames.add(location.name)
      else {
        pendingRecord.after = undefined
        deletedKeyCount += 1
      }
    }
    if (range.bounds !== undefined && range.rowNames.length > 0)
      this.ranges.push({ ...range, store, bounds: range.bounds, sparedRowNames: [...sparedRowNames].sort() })
    return rangeDeleted(deletedKeyCount, sparedRowNames.size)
  }
}
