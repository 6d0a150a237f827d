// Executes a batch: a list of reads and writes that a client sends in one request. Each operation succeeds or
// fails on its own. Only operations on the same key keep their order.

import { encodedSize, responseCost, resultOverheadBytes } from '../budget/costs.ts'
import type { Reservation } from '../budget/reservation.ts'
import type { StaleReadLimits, WriteTiming } from '../node/node-api.ts'
import { TrivetError } from '../protocol/errors.ts'
import { operationLimits } from '../protocol/rest.ts'
import type { AccessTarget } from '../store/model/grants.ts'
import type { ItemOrMetadata } from '../store/model/items.ts'
import { type BatchIdempotency, idempotencyInBatch } from './idempotency.ts'
import type { InputDialect } from './input/input.ts'
import { checkKey } from './limits.ts'
import {
  type KeyOperation,
  type KeyWrite,
  type Response,
  responseOfRead,
  responseOfResult,
} from './operations.ts'
import {
  isWrite,
  parseList,
  parseStandaloneOperation,
  rawTargetOf,
  type StandaloneOperation,
  targetOf,
} from './parse.ts'
import type { Permit } from './permit.ts'
import { invalid, requireTrivetError, resultTooLarge, withOperationPosition } from './refusals.ts'
import type { Service } from './service.ts'
import type { PermittedWrite, WriteReply } from './writes.ts'

type BatchOptions = {
  readonly dialect: InputDialect
  readonly idempotency: BatchIdempotency | undefined
  /** If true, this node serves the reads from its own state, without asking the leader. */
  readonly allowsStaleReads: boolean
  /**
   * If set, this node serves the reads without asking the leader, provided that its state is at most this
   * stale.
   */
  readonly staleness?: StaleReadLimits | undefined
  /** Reserves the memory for the values in the results. */
  readonly reservation: Reservation
}

/** The result of one operation. `replayed` is true if the operation is a write that was a retry. */
export type BatchResult = { readonly response: Response | TrivetError; readonly replayed: boolean }

type BatchReply = {
  /** One result for each operation, in the order of the operations. */
  readonly results: readonly BatchResult[]
  /** The longest time that any write spent in each phase; undefined if the batch has no writes. */
  readonly timing: WriteTiming | undefined
  /** True if the batch had writes, and all of them were retries. */
  readonly replayed: boolean
}

/**
 * One operation of the batch. `operationOrError` is the parsed operation, or the error if the operation is
 * malformed. The client gets that error only if its token may access `target`. Otherwise it gets the
 * authorization error.
 */
type BatchItem = {
  readonly position: number
  readonly target: AccessTarget | undefined
  readonly operationOrError: StandaloneOperation | TrivetError
}

type BatchRead = {
  readonly position: number
  readonly permit: Permit
  readonly operation: Exclude<KeyOperation, KeyWrite>
}
type BatchWrite = PermittedWrite & { readonly position: number }

/**
 * Executes a batch, and gives each operation the result that it would have alone. Rejects only if
 * `rawOperations` is not a valid list, or if the client has disconnected.
 */
export function executeBatch(
  service: Service,
  permit: Permit,
  rawOperations: unknown,
  options: BatchOptions,
): Promise<BatchReply> {
  return new BatchExecution(service, permit, options).run(rawOperations)
}

class BatchExecution {
  readonly #service: Service
  readonly #permit: Permit
  readonly #options: BatchOptions
  readonly #results: BatchResult[] = []
  #permitAfterBarrier: Promise<Permit> | undefined
  #longestTiming: WriteTiming | undefined
  /**
   * The timing of the last write that was merged into `#longestTiming`. All writes of one log entry share one timing
   * object, which needs to be merged only once.
   */
  #lastMergedTiming: WriteTiming | undefined
  #hasNonRetryWrite = false
  /**
   * The total size of the values in the results so far, in bytes. The next field, `#encodedBytes`, is the
   * size of the same values after they are encoded for the response.
   */
  #valueBytes = 0
  #encodedBytes = 0
  /**
   * The end of a promise chain that runs one group of reads at a time. The groups must not overlap, because
   * they all resize the same memory reservation. If a group rejects, no later group runs, and the whole batch
   * fails. A `Mutex` would allocate more objects for every batch.
   */
  #readQueue: Promise<void> = Promise.resolve()

  constructor(service: Service, permit: Permit, options: BatchOptions) {
    this.#service = service
    this.#permit = permit
    this.#options = options
  }

  async run(rawOperations: unknown): Promise<BatchReply> {
    const items = parseList(rawOperations, 'operations').map((rawOperation, position) =>
      this.#parseItem(rawOperation, position),
    )
    if (this.#permit.at !== undefined && items.some(({ target }) => target?.access === 'read-write'))
      throw invalid('at', 'A batch with at must have only reads')
    const localReadPermit = this.#authorizeLocalReads(items)
    const permit = localReadPermit === undefined ? this.#permit : await localReadPermit
    for (const step of splitIntoSteps(items)) {
      // Some operations are deferred until this node has caught up with the leader (a read barrier).
      // Linearizable reads always are. So is an operation that this node's grants refuse, because those
      // grants may be outdated. All other operations start at once.
      const canRunNow = ({ target }: BatchItem) => localReadPermit !== undefined || target?.access !== 'read'
      const [immediateItems, deferredItems] = step.every(canRunNow)
        ? [step, [] as BatchItem[]]
        : [step.filter(canRunNow), step.filter((item) => !canRunNow(item))]
      const immediateExecution = this.#execute(permit, immediateItems, (item) => deferredItems.push(item))
      await Promise.all([immediateExecution, this.#executeAfterBarrier(deferredItems)])
    }
    const timing = this.#longestTiming
    return { results: this.#results, timing, replayed: timing !== undefined && !this.#hasNonRetryWrite }
  }

  /**
   * Authorizes the reads of a batch that allows stale results. Returns undefined if the reads must be
   * linearizable.
   */
  #authorizeLocalReads(items: readonly BatchItem[]): Promise<Permit> | undefined {
    const { allowsStaleReads, staleness } = this.#options
    const { auth } = this.#service
    if (allowsStaleReads) return auth.authorize({ ...this.#permit, mode: 'stale' })
    if (staleness === undefined || !items.some(({ target }) => target?.access === 'read')) return undefined
    return auth.authorize({ ...this.#permit, mode: 'read', staleness })
  }

  #parseItem(rawOperation: unknown, position: number): BatchItem {
    try {
      const parsed = parseStandaloneOperation(rawOperation, this.#options.dialect)
      // The key of a read is checked here, because reads are executed in groups, and one invalid key must not
      // fail its group.
      if (!isWrite(parsed.operation)) checkKey(parsed.operation.key, this.#service.limits)
      return { position, target: targetOf(parsed.operation), operationOrError: parsed }
    } catch (error) {
      return { position, target: rawTargetOf(rawOperation), operationOrError: requireTrivetError(error) }
    }
  }

  async #executeAfterBarrier(items: readonly BatchItem[]): Promise<void> {
    if (items.length === 0) return
    this.#permitAfterBarrier ??= this.#service.auth.reauthorizeAfterBarrier(this.#permit)
    const permit = await this.#permitAfterBarrier.catch(requireTrivetError)
    if (permit instanceof TrivetError) for (const { position } of items) this.#recordError(position, permit)
    else await this.#execute(permit, items, ({ position }, refusal) => this.#recordError(position, refusal))
  }

  /**
   * Authorizes and executes the items. Every call of `onRefused` happens synchronously, before this method
   * returns its promise.
   */
  #execute(
    batchPermit: Permit,
    items: readonly BatchItem[],
    onRefused: (item: BatchItem, refusal: TrivetError) => void,
  ): Promise<unknown> {
    const authorize = this.#service.auth.authorizerForTargets(batchPermit)
    const reads: BatchRead[] = []
    const writes: BatchWrite[] = []
    for (const item of items) {
      const { position, target, operationOrError: parsed } = item
      let permit: Permit | undefined
      try {
        permit = target === undefined ? batchPermit : authorize(target)
        if (parsed instanceof TrivetError) throw parsed
        const { operation, conditions, seq } = parsed
        if (isWrite(operation)) {
          const idempotency = idempotencyInBatch(this.#options.idempotency, { position, seq })
          writes.push({ position, permit, operation, conditions, idempotency })
        } else reads.push({ position, permit, operation })
      } catch (error) {
        if (permit === undefined) onRefused(item, requireTrivetError(error))
        else this.#recordError(position, error)
      }
    }
    if (reads.length > 0) this.#readQueue = this.#readQueue.then(() => this.#executeReads(reads))
    return Promise.all([this.#readQueue, this.#executeWrites(writes)])
  }

  async #executeReads(reads: readonly BatchRead[]): Promise<void> {
    for (const [permit, storeReads] of Map.groupBy(reads, ({ permit }) => permit)) {
      for (const [isGet, group] of Map.groupBy(storeReads, ({ operation }) => operation.type === 'get')) {
        const keys = group.map(({ operation }) => operation.key)
        try {
          const items = await (isGet
            ? this.#readValues(permit, keys)
            : this.#service.reads.getMetadata(permit, keys))
          this.#recordReads(group, items)
        } catch (error) {
          // A read at a past revision fails if the key's old value was purged. The keys are then read one by
          // one, so that only this key gets the error.
          const { code, field } = requireTrivetError(error)
          if (code === 'compacted' && field === 'key' && group.length > 1)
            for (const read of group) await this.#executeReads([read])
          else for (const { position } of group) this.#recordError(position, error)
        }
      }
    }
  }

  #readValues(permit: Permit, keys: readonly Uint8Array[]): Promise<(ItemOrMetadata | undefined)[]> {
    const { dialect, reservation } = this.#options
    const remainingBytes = Math.max(
      0,
      operationLimits.answerBytes - this.#encodedBytes - keys.length * resultOverheadBytes,
    )
    return this.#service.reads.getMany(permit, keys, {
      reservation,
      maxBytes: dialect.base64 ? Math.floor(remainingBytes * 0.75) : remainingBytes,
      costOf: (bytes) => responseCost(this.#valueBytes + bytes),
    })
  }

  #recordReads(reads: readonly BatchRead[], items: readonly (ItemOrMetadata | undefined)[]): void {
    let index = 0
    for (const read of reads) this.#recordRead(read, items[index++])
  }

  #recordRead({ position, operation: { type } }: BatchRead, item: ItemOrMetadata | undefined): void {
    if (type === 'get' && item !== undefined) {
      if (item.value === undefined) {
        this.#recordError(position, resultTooLarge())
        return
      }
      this.#valueBytes += item.value.length
      this.#encodedBytes += encodedSize(item.value.length, this.#options.dialect.base64)
    }
    this.#results[position] = { response: responseOfRead(type, item), replayed: false }
  }

  async #executeWrites(writes: readonly BatchWrite[]): Promise<void> {
    if (writes.length === 0) return
    this.#recordWrites(writes, await this.#service.writes.writeEach(writes, this.#permit))
  }

  /**
   * Stores the result of each write. The loop has its own method, because inside the async `#executeWrites`
   * it would allocate memory on every iteration.
   */
  #recordWrites(writes: readonly BatchWrite[], replies: readonly (WriteReply | TrivetError)[]): void {
    let index = 0
    for (const { position } of writes) {
      const reply = replies[index++]
      if (reply instanceof TrivetError) this.#recordError(position, reply)
      else if (reply !== undefined) this.#recordWrite(position, reply)
    }
  }

  #recordWrite(position: number, reply: WriteReply): void {
    const { timing, replayed } = reply
    if (timing !== this.#lastMergedTiming)
      this.#longestTiming = longestPhasesOf(this.#longestTiming ?? timing, timing)
    this.#lastMergedTiming = timing
    this.#hasNonRetryWrite ||= !replayed
    try {
      this.#results[position] = { response: responseOfResult(reply.unwrap()), replayed }
    } catch (error) {
      this.#recordError(position, error, replayed)
    }
  }

  #recordError(position: number, error: unknown, replayed = false): void {
    this.#results[position] = {
      response: withOperationPosition(requireTrivetError(error), position),
      replayed,
    }
  }
}

/**
 * The last operation on a key among those assigned so far: whether it is a write, and the index of its step.
 */
type LatestOperation = { readonly isWriteOperation: boolean; readonly stepIndex: number }

/**
 * Splits the operations into steps that run one after another. The operations within a step run in parallel.
 * A read and a write of the same key go into different steps, which keeps their order. Two writes of a key
 * may share a step, because the node keeps them in order.
 */
function splitIntoSteps(items: readonly BatchItem[]): readonly (readonly BatchItem[])[] {
  const firstAccess = items[0]?.target?.access
  if (items.every(({ target }) => target?.access === firstAccess)) return [items]
  const steps: BatchItem[][] = [[]]
  const latestByKey = new Map<string, LatestOperation>()
  for (const item of items) {
    const step =
      item.operationOrError instanceof TrivetError ? 0 : assignStep(item.operationOrError, latestByKey)
    const stepItems = steps[step]
    if (stepItems === undefined) steps[step] = [item]
    else stepItems.push(item)
  }
  return steps
}

function assignStep({ operation }: StandaloneOperation, latestByKey: Map<string, LatestOperation>): number {
  const { store, key } = operation
  const storeAndKey = `${store}/${Buffer.from(key.buffer, key.byteOffset, key.byteLength).toString('latin1')}`
  const isWriteOperation = isWrite(operation)
  const previousOperation = latestByKey.get(storeAndKey)
  if (previousOperation?.isWriteOperation === isWriteOperation) return previousOperation.stepIndex
  const step = previousOperation === undefined ? 0 : previousOperation.stepIndex + 1
  latestByKey.set(storeAndKey, { isWriteOperation, stepIndex: step })
  return step
}

function longestPhasesOf(one: WriteTiming, other: WriteTiming): WriteTiming {
  return {
    forward: Math.max(one.forward, other.forward),
    queue: Math.max(one.queue, other.queue),
    fsync: Math.max(one.fsync, other.fsync),
    quorum: Math.max(one.quorum, other.quorum),
    apply: Math.max(one.apply, other.apply),
  }
}
