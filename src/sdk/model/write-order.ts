// Keeps a client's writes of each key in the order of its calls (`safety.md`, rule 18).
//
// When a write is called, it takes a place in a queue, behind the unfinished writes that overlap its keys.
// The write may be sent when those writes have ended, or behind them in one batch, because a node keeps the
// order within a batch. A write that has waited too long fails. It is never sent ahead of an earlier write.
// A write that waits directly for another write is a dependent of that write.

import type { TrivetError } from '../../protocol/errors.ts'
import { queueTimeoutMessage, unsentWriteError } from '../support/failures.ts'
import type { TimeoutHandler, Timeouts } from '../support/timeouts.ts'
import { isRangeCondition, isWrite, type KeyBounds, type Operation } from './operations.ts'
import { RangeMap, sortableKey, sortableRange } from './range-map.ts'
import type { TransactionRequest } from './results.ts'
import type { CallOptions } from './types.ts'

/** A key or a range of keys that a write may change. */
export type WriteTarget =
  KeyTarget | { readonly store: string; readonly bounds: KeyBounds; readonly op?: never }

/** An operation on one key is its own target. */
export type KeyTarget = {
  readonly store: string
  readonly key: string
  readonly bounds?: never
  readonly op?: Operation['op'] | undefined
  readonly ifRevision?: number | undefined
  readonly ifAbsent?: boolean | undefined
  /** True if a condition of the write's transaction names the key, or any range. */
  readonly isChecked?: boolean
}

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
 * The newest unfinished write of each key of a store. A new write needs to wait only for that write, which
 * already waits for all earlier ones. An entry of `byKey` is newer than any range that contains its key.
 */
type LastWrites = {
  readonly byKey: Map<string, PlaceInWriteOrder | Increments>
  readonly byRange: RangeMap<PlaceInWriteOrder>
}

/** Tracks the unfinished writes of one client, by store name and key. */
export class WriteOrder implements WriteOrdering {
  readonly #writesByStore = new Map<string, LastWrites>()
  readonly #ordersIncrementsBySecret: boolean

  /** With `ordersIncrementsBySecret`, an increment waits until `setSecret` is called on its place. */
  constructor({ ordersIncrementsBySecret = false } = {}) {
    this.#ordersIncrementsBySecret = ordersIncrementsBySecret
  }

  enter(writeTargets: readonly WriteTarget[]): PlaceInWriteOrder {
    const place: PlaceInWriteOrder = new PlaceInWriteOrder(() => this.#remove(place, writeTargets))
    for (const target of writeTargets) {
      const writes = this.#writesOfStore(target.store)
      if (target.bounds !== undefined) enqueueRangeDelete(writes, target.bounds, place)
      else if (this.#ordersIncrementsBySecret && isUnconditionalIncrement(target))
        enqueueIncrement(writes, target.key, place)
      else enqueueKeyWrite(writes, target.key, place)
    }
    return place
  }

  #writesOfStore(name: string): LastWrites {
    let writes = this.#writesByStore.get(name)
    if (writes === undefined) {
      writes = { byKey: new Map(), byRange: new RangeMap() }
      this.#writesByStore.set(name, writes)
    }
    return writes
  }

  #remove(place: PlaceInWriteOrder, writeTargets: readonly WriteTarget[]): void {
    for (const target of writeTargets) {
      const { byKey, byRange } = this.#writesOfStore(target.store)
      if (target.bounds !== undefined) byRange.delete(sortableRange(target.bounds), place)
      else {
        const lastWrite = byKey.get(target.key)
        if (lastWrite instanceof Increments) lastWrite.remove(place)
        if (lastWrite instanceof Increments ? lastWrite.isEmpty : lastWrite === place)
          byKey.delete(target.key)
      }
      if (byKey.size === 0 && byRange.isEmpty) this.#writesByStore.delete(target.store)
    }
  }
}

function isUnconditionalIncrement({ op, ifRevision, ifAbsent, isChecked }: KeyTarget): boolean {
  return op === 'increment' && ifRevision === undefined && !ifAbsent && !isChecked
}

function lastWriteOf(
  { byKey, byRange }: LastWrites,
  key: string,
): PlaceInWriteOrder | Increments | undefined {
  return byKey.get(key) ?? (byRange.isEmpty ? undefined : byRange.get(sortableKey(key)))
}

function enqueueKeyWrite(writes: LastWrites, key: string, place: PlaceInWriteOrder): void {
  lastWriteOf(writes, key)?.addDependent(place)
  writes.byKey.set(key, place)
}

function enqueueIncrement(writes: LastWrites, key: string, place: PlaceInWriteOrder): void {
  const lastWrite = lastWriteOf(writes, key)
  const increments = lastWrite instanceof Increments ? lastWrite : new Increments(lastWrite)
  increments.add(place)
  writes.byKey.set(key, increments)
}

function enqueueRangeDelete(
  { byKey, byRange }: LastWrites,
  bounds: KeyBounds,
  place: PlaceInWriteOrder,
): void {
  const range = sortableRange(bounds)
  for (const [key, lastWrite] of byKey) {
    if (!key.startsWith(bounds.prefix) || sortableKey(key) < range.from || sortableKey(key) >= range.to)
      continue
    lastWrite.addDependent(place)
    byKey.delete(key)
  }
  for (const lastWrite of byRange.set(range, place)) lastWrite.addDependent(place)
}

/**
 * Consecutive unconditional increments of one key. An increment waits for the earlier increments that have the
 * same secret, and not for the others. Writes with different secrets cannot share a batch. So in a strict order,
 * a counter that many users share would advance only once in each round trip.
 */
class Increments {
  readonly #earlierWrite: PlaceInWriteOrder | undefined
  readonly #places = new Set<PlaceInWriteOrder>()
  /**
   * The increments that are not ordered yet, oldest first. An increment stays here until its own secret and the
   * secrets of all earlier increments are known. The map's value is the function that releases the increment.
   */
  readonly #held = new Map<PlaceInWriteOrder, () => void>()
  readonly #lastBySecret = new Map<string | undefined, PlaceInWriteOrder>()

  constructor(earlierWrite: PlaceInWriteOrder | undefined) {
    this.#earlierWrite = earlierWrite
  }

  get isEmpty(): boolean {
    return this.#places.size === 0
  }

  add(place: PlaceInWriteOrder): void {
    if (this.#places.has(place)) return
    this.#places.add(place)
    this.#earlierWrite?.addDependent(place)
    this.#held.set(place, place.hold())
    place.onSecret(() => this.#orderBySecret())
  }

  /** Makes a later write wait for all these increments. */
  addDependent(dependent: PlaceInWriteOrder): void {
    for (const place of this.#places) place.addDependent(dependent)
  }

  remove(place: PlaceInWriteOrder): void {
    this.#places.delete(place)
    if (this.#lastBySecret.get(place.secret) === place) this.#lastBySecret.delete(place.secret)
  }

  /** Goes in the order of the calls, because an async token function may return their secrets in any order. */
  #orderBySecret(): void {
    for (const [place, release] of this.#held) {
      if (place.awaitsSecret) return
      this.#lastBySecret.get(place.secret)?.addDependent(place)
      this.#lastBySecret.set(place.secret, place)
      this.#held.delete(place)
      release()
    }
  }
}

let lastPlaceNumber = 0

/**
 * One write's place in the queue of writes of its keys. If a write is aborted while it waits, its place stays
 * in the queue until the earlier writes have ended. A later write may wait only for this place, and must not
 * be sent before those earlier writes.
 */
export class PlaceInWriteOrder {
  /** Later writes have higher numbers. */
  readonly placeNumber = ++lastPlaceNumber
  /**
   * The backend's object for this write, such as its `Call`, by which the backend adds the write to the batch of
   * earlier writes. Undefined while the place is only reserved, and after the write has ended.
   */
  backendCall: unknown
  /** Called once, in a microtask, when all writes that this write waits for have ended. */
  onFirstInWriteOrder: (() => void) | undefined
  readonly #removeFromWriteOrder: () => void
  /** The number of earlier writes that this write still waits for directly. */
  #awaitedWriteCount = 0
  /** The places that wait directly for this one. */
  #dependents: PlaceInWriteOrder[] | undefined
  #hasEnded = false
  #secret: string | undefined
  #secretListeners: (() => void)[] | undefined

  constructor(remove: () => void) {
    this.#removeFromWriteOrder = remove
  }

  /**
   * Collects a batch that begins with `heads`, which wait for nothing. Offers each write that waits only for
   * writes of the batch to `tryAdd`. Returns the batch's places, oldest first, with those of ended writes
   * between them.
   */
  static withDependents(
    heads: readonly PlaceInWriteOrder[],
    tryAdd: (place: PlaceInWriteOrder) => boolean,
  ): PlaceInWriteOrder[] {
    const places = [...heads]
    const awaitedInBatch = new Map<PlaceInWriteOrder, number>()
    for (const place of places) {
      for (const dependent of place.#dependents ?? []) {
        const count = (awaitedInBatch.get(dependent) ?? 0) + 1
        if (count < dependent.#awaitedWriteCount) awaitedInBatch.set(dependent, count)
        else if (dependent.#hasEnded || tryAdd(dependent)) places.push(dependent)
      }
    }
    return places.sort((one, other) => one.placeNumber - other.placeNumber)
  }

  /** Finds the places of a batch, as `withDependents` returned it, that any of `waiters` waits for, also indirectly. */
  static awaitedBy(
    waiters: ReadonlySet<PlaceInWriteOrder>,
    batch: readonly PlaceInWriteOrder[],
  ): Set<PlaceInWriteOrder> {
    const awaited = new Set<PlaceInWriteOrder>()
    for (const place of [...batch].reverse())
      if (place.#dependents?.some((dependent) => waiters.has(dependent) || awaited.has(dependent)))
        awaited.add(place)
    return awaited
  }

  /** Whether all earlier writes of this write's keys have ended, so that it may be sent. */
  get isFirstInWriteOrder(): boolean {
    return this.#awaitedWriteCount === 0
  }

  get hasDependents(): boolean {
    return this.#dependents !== undefined
  }

  get secret(): string | undefined {
    return this.#secret
  }

  get awaitsSecret(): boolean {
    return this.#secretListeners !== undefined
  }

  /** Calls `listener` when the write has its secret, or has ended without a secret. */
  onSecret(listener: () => void): void {
    this.#secretListeners ??= []
    this.#secretListeners.push(listener)
  }

  /** Only the first call counts. */
  setSecret(secret: string | undefined): void {
    const listeners = this.#secretListeners
    if (listeners === undefined) return
    this.#secret = secret
    this.#secretListeners = undefined
    for (const listener of listeners) listener()
  }

  /** Makes a later write wait for this place, unless this place has left the queue. */
  addDependent(dependent: PlaceInWriteOrder): void {
    const hasLeft = this.#hasEnded && this.isFirstInWriteOrder
    if (hasLeft || dependent === this || this.#dependents?.at(-1) === dependent) return
    this.#dependents ??= []
    this.#dependents.push(dependent)
    dependent.#awaitedWriteCount += 1
  }

  /** Makes the write wait, as for one more earlier write, until the returned function is called. */
  hold(): () => void {
    const placeAhead = new PlaceInWriteOrder(() => {})
    placeAhead.addDependent(this)
    return () => placeAhead.leave()
  }

  /** Must be called when the write has succeeded or failed. Calling it again is harmless. */
  leave(): void {
    if (this.#hasEnded) return
    this.setSecret(undefined)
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
    if (this.#dependents === undefined) return
    for (const dependent of this.#dependents) {
      dependent.#awaitedWriteCount -= 1
      if (!dependent.isFirstInWriteOrder) continue
      if (dependent.#hasEnded) placesToRelease.push(dependent)
      // The next write is notified in a microtask. This write may have been part of a batch, and the other
      // writes of that batch should get their responses first.
      else if (dependent.onFirstInWriteOrder !== undefined)
        void Promise.resolve().then(() => dependent.onFirstInWriteOrder?.())
    }
    this.#dependents = undefined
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
  readonly #onFirst = (): void => {
    this.cancel()
    this.#options.onFirstInWriteOrder()
  }

  /** The write must still have an earlier write to wait for, and the signal must not be aborted. */
  constructor(place: PlaceInWriteOrder, options: WriteOrderWaitOptions) {
    const { deadline, signal } = options
    this.#place = place
    this.#options = options
    place.onFirstInWriteOrder = this.#onFirst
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
    // The write may wait again by now, for room in the write window.
    if (this.#place.onFirstInWriteOrder === this.#onFirst) this.#place.onFirstInWriteOrder = undefined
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
  return unsentWriteError(queueTimeoutMessage)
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
 * Lists the keys and ranges that a transaction may write. Both branches count, because either branch may run.
 */
export function writeTargetsOf({ conditions, onSuccess, onFailure }: TransactionRequest): WriteTarget[] {
  const checkedKeys = new Set(conditions.map((condition) => 'key' in condition && condition.key))
  const checksRange = conditions.some(isRangeCondition)
  return [...onSuccess, ...onFailure].filter(isWrite).map((operation) =>
    operation.op === 'deletePrefix'
      ? { store: operation.store, bounds: { prefix: String(operation.prefix), start: '', end: '' } }
      : {
          store: operation.store,
          key: String(operation.key),
          op: operation.op,
          isChecked: checksRange || checkedKeys.has(operation.key),
        },
  )
}
