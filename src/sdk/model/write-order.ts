// Keeps a client's writes of each key in the order of its calls (`safety.md`, rule 18).
//
// When a write is called, it takes a place in a queue, behind the unfinished writes that overlap its keys.
// The write may be sent when those writes have ended. It may also be sent in one batch request with the write
// directly ahead of it, because a node keeps the order within a batch. A write that has waited too long
// fails. It is never sent ahead of an earlier write.

import { TrivetError } from '../../protocol/errors.ts'
import type { TimeoutHandler, Timeouts } from '../support/timeouts.ts'
import { isWrite, type KeyBounds, keyId, type Operation, type SingleOperation } from './operations.ts'
import type { TransactionRequest } from './results.ts'
import type { CallOptions } from './types.ts'

/**
 * The types of writes that do not wait for other writes of the same type. Such writes cannot share a batch
 * request, so if they waited for each other, a busy key would take only one of them per round trip.
 * - `lone-increment`: an increment without conditions that cannot be batched. Every order gives the same sum.
 * - `contender`: the commit of a read-modify-write. If two such commits conflict, the conditions of one fail.
 * - `creator`: sets a key if the key is absent. It still waits for an earlier contender, because that write
 *   may delete the key, which decides whether this write succeeds.
 */
type ParallelWriteType = 'lone-increment' | 'contender' | 'creator'

/**
 * A key that a write may change. `type` says which earlier writes of the key the write must wait for. A
 * `write` waits for all of them. An `increment` has no conditions and can be batched. It does not wait for a
 * `lone-increment`, because increments give the same sum in any order.
 */
type KeyWriteTarget = {
  readonly type: 'write' | 'increment' | ParallelWriteType
  readonly store: string
  readonly key: string
}

/**
 * A key range that a write deletes. Range deletes do not wait for each other, because either order deletes
 * the same keys.
 */
type RangeWriteTarget = { readonly type: 'range'; readonly store: string; readonly bounds: KeyBounds }

export type WriteTarget = KeyWriteTarget | RangeWriteTarget

/**
 * Decides which earlier writes a new write must wait for. `enter` gives the write its place in the queue. The
 * caller must call `leave` on that place when the write has ended.
 */
export type WriteOrdering = { enter(writeTargets: readonly WriteTarget[]): PlaceInWriteOrder }

/**
 * The name of an internal option of writes. The option's value is a `WriteOrdering`, which orders this write
 * instead of the client's own ordering.
 */
export const writeOrderOption = Symbol('order')

export type WriteOrderOptions = CallOptions & { readonly [writeOrderOption]?: WriteOrdering }

/**
 * The newest unfinished writes of one key. A new write needs to wait only for these, because they already
 * wait for all earlier writes.
 */
type UnfinishedKeyWrites = {
  readonly storeWrites: UnfinishedStoreWrites
  readonly key: string
  /**
   * The latest write of the key that does not run in parallel with others. Every later write waits for it.
   */
  lastWrite: PlaceInWriteOrder | undefined
  /**
   * The unfinished writes of the key that may run in parallel with each other. They all have the same `type`,
   * and `lastWrite` does not wait for them. Undefined if there are none.
   */
  parallelWrites: { readonly type: ParallelWriteType; readonly places: Set<PlaceInWriteOrder> } | undefined
}

type UnfinishedStoreWrites = {
  readonly storeName: string
  readonly writesByKey: Map<string, UnfinishedKeyWrites>
  readonly rangesByRangeDelete: Map<PlaceInWriteOrder, KeyBounds[]>
}

/** Tracks the unfinished writes of one client, by store name and key. */
export class WriteOrder implements WriteOrdering {
  readonly #writesByStore = new Map<string, UnfinishedStoreWrites>()
  #lastPlaceNumber = 0

  enter(writeTargets: readonly WriteTarget[]): PlaceInWriteOrder {
    this.#lastPlaceNumber += 1
    const writesOfKeys: UnfinishedKeyWrites[] = []
    const place: PlaceInWriteOrder = new PlaceInWriteOrder(this.#lastPlaceNumber, () =>
      this.#remove(place, writeTargets, writesOfKeys),
    )
    for (const target of writeTargets) {
      const storeWrites = this.#writesOfStore(target.store)
      if (target.type === 'range') enqueueRangeDelete(storeWrites, target.bounds, place)
      else
        writesOfKeys.push(
          enqueueKeyWrite(storeWrites, target, { place, isOnlyTarget: writeTargets.length === 1 }),
        )
    }
    return place
  }

  #writesOfStore(name: string): UnfinishedStoreWrites {
    let storeWrites = this.#writesByStore.get(name)
    if (storeWrites === undefined) {
      storeWrites = { storeName: name, writesByKey: new Map(), rangesByRangeDelete: new Map() }
      this.#writesByStore.set(name, storeWrites)
    }
    return storeWrites
  }

  #remove(
    place: PlaceInWriteOrder,
    writeTargets: readonly WriteTarget[],
    writesOfKeys: readonly UnfinishedKeyWrites[],
  ): void {
    for (const keyWrites of writesOfKeys) {
      if (keyWrites.lastWrite === place) keyWrites.lastWrite = undefined
      keyWrites.parallelWrites?.places.delete(place)
      if (keyWrites.parallelWrites?.places.size === 0) keyWrites.parallelWrites = undefined
      if (keyWrites.lastWrite === undefined && keyWrites.parallelWrites === undefined)
        keyWrites.storeWrites.writesByKey.delete(keyWrites.key)
      this.#dropStoreIfIdle(keyWrites.storeWrites)
    }
    for (const target of writeTargets) {
      const storeWrites = target.type === 'range' ? this.#writesByStore.get(target.store) : undefined
      if (storeWrites?.rangesByRangeDelete.delete(place)) this.#dropStoreIfIdle(storeWrites)
    }
  }

  #dropStoreIfIdle(storeWrites: UnfinishedStoreWrites): void {
    if (storeWrites.writesByKey.size === 0 && storeWrites.rangesByRangeDelete.size === 0)
      this.#writesByStore.delete(storeWrites.storeName)
  }
}

function enqueueKeyWrite(
  storeWrites: UnfinishedStoreWrites,
  { type, key }: KeyWriteTarget,
  { place, isOnlyTarget }: { readonly place: PlaceInWriteOrder; readonly isOnlyTarget: boolean },
): UnfinishedKeyWrites {
  let keyWrites = storeWrites.writesByKey.get(key)
  if (keyWrites === undefined) {
    keyWrites = { storeWrites, key, lastWrite: undefined, parallelWrites: undefined }
    storeWrites.writesByKey.set(key, keyWrites)
  }
  const { lastWrite, parallelWrites } = keyWrites
  const isCompatibleWithParallelWrites =
    parallelWrites === undefined || parallelWrites.type === (type === 'increment' ? 'lone-increment' : type)
  const joinsParallelWrites =
    isCompatibleWithParallelWrites &&
    (type === 'lone-increment' || type === 'contender' || type === 'creator')
  if (lastWrite !== undefined)
    place.waitFor(lastWrite, { mayShareBatch: isOnlyTarget && !joinsParallelWrites })
  if (storeWrites.rangesByRangeDelete.size > 0)
    waitForRangeDeletes(storeWrites, key, { place, after: lastWrite?.placeNumber ?? 0 })
  if (!isCompatibleWithParallelWrites) {
    for (const earlierPlace of parallelWrites.places) place.waitFor(earlierPlace)
    keyWrites.parallelWrites = undefined
  }
  if (joinsParallelWrites) {
    keyWrites.parallelWrites ??= { type, places: new Set() }
    keyWrites.parallelWrites.places.add(place)
  } else keyWrites.lastWrite = place
  return keyWrites
}

/**
 * Makes a write of a key wait for the unfinished range deletes that cover the key. `after` is the place
 * number of the key's previous write. Range deletes before that place are skipped, because the previous write
 * already waits for them.
 */
function waitForRangeDeletes(
  storeWrites: UnfinishedStoreWrites,
  key: string,
  { place, after }: { readonly place: PlaceInWriteOrder; readonly after: number },
): void {
  for (const [rangeDeletePlace, deletedRanges] of storeWrites.rangesByRangeDelete)
    if (rangeDeletePlace.placeNumber > after && deletedRanges.some((bounds) => rangeContainsKey(bounds, key)))
      place.waitFor(rangeDeletePlace)
}

function enqueueRangeDelete(
  storeWrites: UnfinishedStoreWrites,
  bounds: KeyBounds,
  place: PlaceInWriteOrder,
): void {
  for (const { key, lastWrite, parallelWrites } of storeWrites.writesByKey.values()) {
    if (!rangeContainsKey(bounds, key)) continue
    if (lastWrite !== undefined) place.waitFor(lastWrite)
    for (const earlierPlace of parallelWrites?.places ?? []) place.waitFor(earlierPlace)
  }
  const deletedRanges = storeWrites.rangesByRangeDelete.get(place) ?? []
  deletedRanges.push(bounds)
  storeWrites.rangesByRangeDelete.set(place, deletedRanges)
}

function rangeContainsKey({ prefix, start, end }: KeyBounds, key: string): boolean {
  return key.startsWith(prefix) && !sortsBefore(key, start) && (end === '' || sortsBefore(key, end))
}

/**
 * Whether one key sorts before another in the cluster's order, which is that of UTF-8 bytes. Code points have
 * the same order. The operator `<` would be wrong above U+FFFF, because it compares UTF-16 units.
 */
function sortsBefore(one: string, other: string): boolean {
  let index = 0
  while (index < other.length && one.charCodeAt(index) === other.charCodeAt(index)) index += 1
  return (one.codePointAt(index) ?? -1) < (other.codePointAt(index) ?? -1)
}

/**
 * One write's place in the queue of writes of its keys. If a write is aborted while it waits, its place stays
 * in the queue until the earlier writes have ended. A later write may wait only for this place, and must not
 * be sent before those earlier writes.
 */
export class PlaceInWriteOrder {
  /** The position of this write among all writes of the client. Later writes have higher numbers. */
  readonly placeNumber: number
  /**
   * The backend's object for this write, such as its `Call`. The backend looks up that object for a
   * neighbouring write of the key, in order to send both writes in one batch.
   */
  backendCall: unknown
  /** Called once, in a microtask, when all writes that this write waits for have ended. */
  onFirstInWriteOrder: (() => void) | undefined
  readonly #removeFromWriteOrder: () => void
  /** The number of earlier writes that this write still waits for directly. */
  #awaitedWriteCount = 0
  #placesWaitingForThis: PlaceInWriteOrder[] | undefined
  #previousPlace: PlaceInWriteOrder | undefined
  #nextPlace: PlaceInWriteOrder | undefined
  #hasEnded = false

  constructor(number: number, remove: () => void) {
    this.placeNumber = number
    this.#removeFromWriteOrder = remove
  }

  /** Whether all earlier writes of this write's keys have ended, so that it may be sent. */
  get isFirstInWriteOrder(): boolean {
    return this.#awaitedWriteCount === 0
  }

  /**
   * The previous write of the key, if this write may be sent in the same batch. That requires that this write
   * has only one key, and waits for no other write.
   */
  get previousBatchableWrite(): PlaceInWriteOrder | undefined {
    return this.#awaitedWriteCount === 1 ? this.#previousPlace : undefined
  }

  /**
   * The next write of the key, if it may be sent in the same batch as this write. That requires that it waits
   * for no other write.
   */
  get nextBatchableWrite(): PlaceInWriteOrder | undefined {
    return this.#nextPlace?.previousBatchableWrite === this ? this.#nextPlace : undefined
  }

  waitFor(earlierPlace: PlaceInWriteOrder, { mayShareBatch = false } = {}): void {
    if (earlierPlace === this || earlierPlace.#placesWaitingForThis?.at(-1) === this) return
    earlierPlace.#placesWaitingForThis ??= []
    earlierPlace.#placesWaitingForThis.push(this)
    this.#awaitedWriteCount += 1
    if (!mayShareBatch) return
    this.#previousPlace = earlierPlace
    earlierPlace.#nextPlace = this
  }

  /** Must be called when the write has succeeded or failed. Calling it again is harmless. */
  leave(): void {
    if (this.#hasEnded) return
    this.#hasEnded = true
    this.backendCall = undefined
    this.onFirstInWriteOrder = undefined
    if (!this.isFirstInWriteOrder) return
    // Releasing this place also releases the aborted writes that wait behind it, and so on. That is done in a
    // loop, because a recursion over thousands of aborted writes would overflow the stack.
    const placesToRelease: PlaceInWriteOrder[] = [this]
    for (const place of placesToRelease) place.#release(placesToRelease)
  }

  #release(placesToRelease: PlaceInWriteOrder[]): void {
    this.#removeFromWriteOrder()
    if (this.#placesWaitingForThis === undefined) return
    for (const laterPlace of this.#placesWaitingForThis) {
      laterPlace.#awaitedWriteCount -= 1
      if (laterPlace.#previousPlace === this) laterPlace.#previousPlace = undefined
      if (!laterPlace.isFirstInWriteOrder) continue
      if (laterPlace.#hasEnded) placesToRelease.push(laterPlace)
      // The next write is notified in a microtask. This write may have been part of a batch, and the other
      // writes of that batch should get their responses first.
      else if (laterPlace.onFirstInWriteOrder !== undefined)
        queueMicrotask(() => laterPlace.onFirstInWriteOrder?.())
    }
    this.#placesWaitingForThis = undefined
    this.#nextPlace = undefined
  }
}

type WriteOrderWaitOptions = {
  /**
   * When the wait fails, as a value of `performance.now()`, and the timer to use for that. Without a
   * deadline, the wait has no time limit.
   */
  readonly deadline?: { readonly at: number; readonly timeouts: Timeouts }
  readonly signal: AbortSignal | undefined
  readonly onFirstInWriteOrder: () => void
  /** Called with the signal's reason, or with `deadline-exceeded`. */
  readonly onFailure: (error: unknown) => void
}

/**
 * Waits until a write may be sent, which is when all earlier writes of its keys have ended. Calls either
 * `onFirstInWriteOrder` or `onFailure`, once. After `cancel`, it calls neither.
 */
export class WriteOrderWait implements TimeoutHandler {
  timerIndex = -1
  readonly #place: PlaceInWriteOrder
  readonly #options: WriteOrderWaitOptions
  readonly #onAbort: (() => void) | undefined

  /** The write must still have an earlier write to wait for, and the signal must not be aborted. */
  constructor(place: PlaceInWriteOrder, options: WriteOrderWaitOptions) {
    const { deadline, signal, onFirstInWriteOrder } = options
    this.#place = place
    this.#options = options
    place.onFirstInWriteOrder = () => {
      this.cancel()
      onFirstInWriteOrder()
    }
    deadline?.timeouts.set(this, deadline.at, performance.now())
    if (signal === undefined) return
    this.#onAbort = () => this.#fail(signal.reason)
    signal.addEventListener('abort', this.#onAbort)
  }

  onTimeout(): void {
    this.#fail(writeOrderTimeoutError())
  }

  cancel(): void {
    const { deadline, signal } = this.#options
    this.#place.onFirstInWriteOrder = undefined
    deadline?.timeouts.clear(this)
    if (this.#onAbort !== undefined) signal?.removeEventListener('abort', this.#onAbort)
  }

  #fail(error: unknown): void {
    this.cancel()
    this.#options.onFailure(error)
  }
}

/** The error of a write that timed out while it waited for an earlier write. */
export function writeOrderTimeoutError(): TrivetError {
  return new TrivetError(
    'deadline-exceeded',
    'The write was not sent: it timed out behind an earlier write of the same key from this client',
  )
}

/**
 * Runs a write that consists of several requests, as one unit in the client's order of writes. Waits until
 * all earlier writes of its keys have ended, calls `write`, and then leaves the place. `write` must use the
 * options that it is given for its requests. With other options the requests would queue behind this place,
 * and deadlock.
 */
export async function runInWriteOrder<Options extends WriteOrderOptions, Result>(
  place: PlaceInWriteOrder,
  options: Options,
  write: (options: Options) => Promise<Result>,
): Promise<Result> {
  const { signal } = options
  try {
    signal?.throwIfAborted()
    if (!place.isFirstInWriteOrder)
      await new Promise<void>(
        (onFirstInWriteOrder, onFailure) =>
          new WriteOrderWait(place, { signal, onFirstInWriteOrder, onFailure }),
      )
    return await write(withoutWriteOrder(options))
  } finally {
    place.leave()
  }
}

/**
 * Returns options that exempt a write from the client's order of writes. The write neither waits for the
 * client's other writes nor delays them. Several writes that share the returned options are still ordered
 * among themselves.
 */
export function withoutWriteOrder<Options extends CallOptions>(options: Options): Options {
  return { ...options, [writeOrderOption]: new WriteOrder() }
}

/** Returns options that make a write use a place in the order that was reserved for it earlier. */
export function withReservedPlace<Options extends CallOptions>(
  place: PlaceInWriteOrder,
  options: Options,
): Options {
  return { ...options, [writeOrderOption]: { enter: () => place } }
}

/**
 * Returns the options for the commit of `transact`. With them the commit waits for earlier plain writes of
 * its keys, but not for other commits of `transact`. Those commits need no order, because their conditions
 * detect a conflict.
 */
export function withContenderWriteOrder<Options extends CallOptions>(
  order: WriteOrdering,
  options: Options,
): Options {
  const asContenderTarget = (target: WriteTarget): WriteTarget =>
    target.type === 'write' || target.type === 'creator' ? { ...target, type: 'contender' } : target
  return {
    ...options,
    [writeOrderOption]: {
      enter: (writeTargets: readonly WriteTarget[]) => order.enter(writeTargets.map(asContenderTarget)),
    },
  }
}

/**
 * Returns the key that an operation writes, and the type of the write, which decides what it must wait for.
 * `isUnbatchable` is true if the write cannot be sent in a batch.
 */
export function writeTargetOf(
  operation: SingleOperation,
  { isUnbatchable }: { readonly isUnbatchable: boolean },
): WriteTarget {
  const { op, store, key, ifRevision, ifAbsent } = operation
  if (op !== 'increment' || ifRevision !== undefined || ifAbsent !== undefined)
    return { type: 'write', store, key }
  return { type: isUnbatchable ? 'lone-increment' : 'increment', store, key }
}

/**
 * Lists the keys and ranges that a transaction may write. Both branches count, because either branch may run.
 */
export function writeTargetsOf({ conditions, onSuccess, onFailure }: TransactionRequest): WriteTarget[] {
  const keysWithConditions = new Set(conditions.map(({ key }) => key))
  const keysWithRequiredRevision = new Set(
    conditions.filter((condition) => 'revision' in condition && condition.revision > 0).map(keyId),
  )
  const keysRequiredAbsent = new Set(
    conditions.filter((condition) => 'exists' in condition && !condition.exists).map(keyId),
  )
  const targetOf = (operation: Operation, isInSuccessBranch: boolean): WriteTarget => {
    const { store } = operation
    if (operation.op === 'deletePrefix')
      return { type: 'range', store, bounds: { prefix: operation.prefix, start: '', end: '' } }
    const { op, key } = operation
    if (op === 'increment' && !keysWithConditions.has(key)) return { type: 'lone-increment', store, key }
    // A write that is conditional on its key's revision is a `contender`: it need not wait for other
    // contenders. The first one to succeed changes the revision, so the others fail. A touch is no contender,
    // because it keeps the revision, so the others could succeed too.
    const replacesCheckedKey =
      op !== 'touch' && keysWithRequiredRevision.size > 0 && keysWithRequiredRevision.has(keyId(operation))
    if (isInSuccessBranch && replacesCheckedKey) return { type: 'contender', store, key }
    const createsAbsentKey =
      op === 'set' && keysRequiredAbsent.size > 0 && keysRequiredAbsent.has(keyId(operation))
    return { type: isInSuccessBranch && createsAbsentKey ? 'creator' : 'write', store, key }
  }
  return [
    ...onSuccess.filter(isWrite).map((operation) => targetOf(operation, true)),
    ...onFailure.filter(isWrite).map((operation) => targetOf(operation, false)),
  ]
}
