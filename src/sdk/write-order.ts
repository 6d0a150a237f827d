// Keeps a client's writes of each key in the order of its calls (`safety.md`, rule 18).
//
// When a write is called, it takes a place in a queue, behind the unfinished writes that overlap its keys.
// The write may be sent when those writes have ended. It may also be sent in one batch request with the write
// directly ahead of it, because a node keeps the order within a batch. A write that has waited too long
// fails. It is never sent ahead of an earlier write.

import { TrivetError } from '../protocol/errors.ts'
import { keyId } from './conflicts.ts'
import { isWrite, type KeyBounds, type Operation, type SingleOperation } from './operations.ts'
import type { Transaction } from './results.ts'
import type { TimeoutHandler, Timeouts } from './transport/timeouts.ts'
import type { CallOptions } from './types.ts'

/**
 * The types of writes that do not wait for other writes of the same type. Such writes cannot share a batch
 * request, so if they waited for each other, a busy key would take only one of them per round trip.
 * - `lone-increment`: an increment without conditions that cannot be batched. Every order gives the same sum.
 * - `contender`: the commit of a read-modify-write. If two such commits conflict, the conditions of one fail.
 * - `creator`: sets a key if the key is absent. It still waits for an earlier contender, because that write
 *   may delete the key, which decides whether this write succeeds.
 */
type ParallelType = 'lone-increment' | 'contender' | 'creator'

/**
 * A key that a write may change. `type` says which earlier writes of the key the write must wait for. A
 * `write` waits for all of them. An `increment` has no conditions and can be batched. It does not wait for a
 * `lone-increment`, because increments give the same sum in any order.
 */
type KeyLockScope = {
  readonly type: 'write' | 'increment' | ParallelType
  readonly store: string
  readonly key: string
}

/**
 * A key range that a write deletes. Range deletes do not wait for each other, because either order deletes
 * the same keys.
 */
type RangeClaim = { readonly type: 'range'; readonly store: string; readonly bounds: KeyBounds }

export type Claim = KeyLockScope | RangeClaim

/**
 * Decides which earlier writes a new write must wait for. `enter` gives the write its place in the queue. The
 * caller must call `leave` on that place when the write has ended.
 */
export type Order = { enter(claims: readonly Claim[]): Place }

/**
 * The name of an internal option of writes. The option's value is a `WriteOrdering`, which orders this write
 * instead of the client's own ordering.
 */
export const orderOption = Symbol('order')

export type OrderOptions = CallOptions & { readonly [orderOption]?: Order }

/**
 * The newest unfinished writes of one key. A new write needs to wait only for these, because they already
 * wait for all earlier writes.
 */
type KeyWrites = {
  readonly store: StoreWrites
  readonly key: string
  /**
   * The latest write of the key that does not run in parallel with others. Every later write waits for it.
   */
  last: Place | undefined
  /**
   * The unfinished writes of the key that may run in parallel with each other. They all have the same `type`,
   * and `last` does not wait for them. Undefined if there are none.
   */
  parallel: { readonly type: ParallelType; readonly places: Set<Place> } | undefined
}

type StoreWrites = {
  readonly name: string
  readonly keys: Map<string, KeyWrites>
  readonly ranges: Map<Place, KeyBounds[]>
}

/** Tracks the unfinished writes of one client, by store name and key. */
export class WriteOrder implements Order {
  readonly #stores = new Map<string, StoreWrites>()
  #lastPlaceNumber = 0

  enter(claims: readonly Claim[]): Place {
    this.#lastPlaceNumber += 1
    const keys: KeyWrites[] = []
    const place: Place = new Place(this.#lastPlaceNumber, () => this.#remove(place, claims, keys))
    for (const claim of claims) {
      const store = this.#store(claim.store)
      if (claim.type === 'range') claimRange(store, claim.bounds, place)
      else keys.push(claimKey(store, claim, { place, isOnlyClaim: claims.length === 1 }))
    }
    return place
  }

  #store(name: string): StoreWrites {
    let store = this.#stores.get(name)
    if (store === undefined) {
      store = { name, keys: new Map(), ranges: new Map() }
      this.#stores.set(name, store)
    }
    return store
  }

  #remove(place: Place, claims: readonly Claim[], keys: readonly KeyWrites[]): void {
    for (const writes of keys) {
      if (writes.last === place) writes.last = undefined
      writes.parallel?.places.delete(place)
      if (writes.parallel?.places.size === 0) writes.parallel = undefined
      if (writes.last === undefined && writes.parallel === undefined) writes.store.keys.delete(writes.key)
      this.#dropIfEmpty(writes.store)
    }
    for (const claim of claims) {
      const store = claim.type === 'range' ? this.#stores.get(claim.store) : undefined
      if (store?.ranges.delete(place)) this.#dropIfEmpty(store)
    }
  }

  #dropIfEmpty(store: StoreWrites): void {
    if (store.keys.size === 0 && store.ranges.size === 0) this.#stores.delete(store.name)
  }
}

function claimKey(
  store: StoreWrites,
  { type, key }: KeyLockScope,
  { place, isOnlyClaim }: { readonly place: Place; readonly isOnlyClaim: boolean },
): KeyWrites {
  let writes = store.keys.get(key)
  if (writes === undefined) {
    writes = { store, key, last: undefined, parallel: undefined }
    store.keys.set(key, writes)
  }
  const { last, parallel } = writes
  const runsInParallel =
    parallel === undefined || parallel.type === (type === 'increment' ? 'lone-increment' : type)
  const isParallel =
    runsInParallel && (type === 'lone-increment' || type === 'contender' || type === 'creator')
  if (last !== undefined) place.waitFor(last, { isFollower: isOnlyClaim && !isParallel })
  if (store.ranges.size > 0) waitForRanges(store, key, { place, after: last?.number ?? 0 })
  if (!runsInParallel) {
    for (const earlierPlace of parallel.places) place.waitFor(earlierPlace)
    writes.parallel = undefined
  }
  if (isParallel) {
    writes.parallel ??= { type, places: new Set() }
    writes.parallel.places.add(place)
  } else writes.last = place
  return writes
}

/**
 * Makes a write of a key wait for the unfinished range deletes that cover the key. `after` is the place
 * number of the key's previous write. Range deletes before that place are skipped, because the previous write
 * already waits for them.
 */
function waitForRanges(
  store: StoreWrites,
  key: string,
  { place, after }: { readonly place: Place; readonly after: number },
): void {
  for (const [range, deletedRanges] of store.ranges)
    if (range.number > after && deletedRanges.some((bounds) => contains(bounds, key))) place.waitFor(range)
}

function claimRange(store: StoreWrites, bounds: KeyBounds, place: Place): void {
  for (const { key, last, parallel } of store.keys.values()) {
    if (!contains(bounds, key)) continue
    if (last !== undefined) place.waitFor(last)
    for (const earlierPlace of parallel?.places ?? []) place.waitFor(earlierPlace)
  }
  const deletedRanges = store.ranges.get(place) ?? []
  deletedRanges.push(bounds)
  store.ranges.set(place, deletedRanges)
}

function contains({ prefix, start, end }: KeyBounds, key: string): boolean {
  return key.startsWith(prefix) && !isBefore(key, start) && (end === '' || isBefore(key, end))
}

/**
 * Whether one key sorts before another in the cluster's order, which is that of UTF-8 bytes. Code points have
 * the same order. The operator `<` would be wrong above U+FFFF, because it compares UTF-16 units.
 */
function isBefore(one: string, other: string): boolean {
  let at = 0
  while (at < other.length && one.charCodeAt(at) === other.charCodeAt(at)) at += 1
  return (one.codePointAt(at) ?? -1) < (other.codePointAt(at) ?? -1)
}

/**
 * One write's place in the queue of writes of its keys. If a write is aborted while it waits, its place stays
 * in the queue until the earlier writes have ended. A later write may wait only for this place, and must not
 * be sent before those earlier writes.
 */
export class Place {
  /** The position of this write among all writes of the client. Later writes have higher numbers. */
  readonly number: number
  /**
   * The backend's object for this write, such as its `Call`. The backend looks up that object for a
   * neighbouring write of the key, in order to send both writes in one batch.
   */
  carrier: unknown
  /** Called once, in a microtask, when all writes that this write waits for have ended. */
  onFirst: (() => void) | undefined
  readonly #remove: () => void
  /** The number of earlier writes that this write still waits for directly. */
  #awaitedWriteCount = 0
  #laterPlaces: Place[] | undefined
  #previousPlace: Place | undefined
  #nextPlace: Place | undefined
  #hasEnded = false

  constructor(number: number, remove: () => void) {
    this.number = number
    this.#remove = remove
  }

  /** Whether all earlier writes of this write's keys have ended, so that it may be sent. */
  get isFirst(): boolean {
    return this.#awaitedWriteCount === 0
  }

  /**
   * The previous write of the key, if this write may be sent in the same batch. That requires that this write
   * has only one key, and waits for no other write.
   */
  get ahead(): Place | undefined {
    return this.#awaitedWriteCount === 1 ? this.#previousPlace : undefined
  }

  /**
   * The next write of the key, if it may be sent in the same batch as this write. That requires that it waits
   * for no other write.
   */
  get follower(): Place | undefined {
    return this.#nextPlace?.ahead === this ? this.#nextPlace : undefined
  }

  waitFor(earlier: Place, { isFollower = false } = {}): void {
    if (earlier === this || earlier.#laterPlaces?.at(-1) === this) return
    earlier.#laterPlaces ??= []
    earlier.#laterPlaces.push(this)
    this.#awaitedWriteCount += 1
    if (!isFollower) return
    this.#previousPlace = earlier
    earlier.#nextPlace = this
  }

  /** Must be called when the write has succeeded or failed. Calling it again is harmless. */
  leave(): void {
    if (this.#hasEnded) return
    this.#hasEnded = true
    this.carrier = undefined
    this.onFirst = undefined
    if (!this.isFirst) return
    // Releasing this place also releases the aborted writes that wait behind it, and so on. That is done in a
    // loop, because a recursion over thousands of aborted writes would overflow the stack.
    const placesToRelease: Place[] = [this]
    for (const place of placesToRelease) place.#release(placesToRelease)
  }

  #release(placesToRelease: Place[]): void {
    this.#remove()
    if (this.#laterPlaces === undefined) return
    for (const laterPlace of this.#laterPlaces) {
      laterPlace.#awaitedWriteCount -= 1
      if (laterPlace.#previousPlace === this) laterPlace.#previousPlace = undefined
      if (!laterPlace.isFirst) continue
      if (laterPlace.#hasEnded) placesToRelease.push(laterPlace)
      // The next write is notified in a microtask. This write may have been part of a batch, and the other
      // writes of that batch should get their responses first.
      else if (laterPlace.onFirst !== undefined) queueMicrotask(() => laterPlace.onFirst?.())
    }
    this.#laterPlaces = undefined
    this.#nextPlace = undefined
  }
}

type WaitOptions = {
  /**
   * When the wait fails, as a value of `performance.now()`, and the timer to use for that. Without a
   * deadline, the wait has no time limit.
   */
  readonly deadline?: { readonly at: number; readonly timeouts: Timeouts }
  readonly signal: AbortSignal | undefined
  readonly onFirst: () => void
  /** Called with the signal's reason, or with `deadline-exceeded`. */
  readonly onFailure: (error: unknown) => void
}

/**
 * Waits until a write may be sent, which is when all earlier writes of its keys have ended. Calls either
 * `onFirst` or `onFailure`, once. After `cancel`, it calls neither.
 */
export class OrderWait implements TimeoutHandler {
  timerIndex = -1
  readonly #place: Place
  readonly #options: WaitOptions
  readonly #onAbort: (() => void) | undefined

  /** The write must still have an earlier write to wait for, and the signal must not be aborted. */
  constructor(place: Place, options: WaitOptions) {
    const { deadline, signal, onFirst } = options
    this.#place = place
    this.#options = options
    place.onFirst = () => {
      this.cancel()
      onFirst()
    }
    deadline?.timeouts.set(this, deadline.at, performance.now())
    if (signal === undefined) return
    this.#onAbort = () => this.#fail(signal.reason)
    signal.addEventListener('abort', this.#onAbort)
  }

  onTimeout(): void {
    this.#fail(orderTimeoutError())
  }

  cancel(): void {
    const { deadline, signal } = this.#options
    this.#place.onFirst = undefined
    deadline?.timeouts.clear(this)
    if (this.#onAbort !== undefined) signal?.removeEventListener('abort', this.#onAbort)
  }

  #fail(error: unknown): void {
    this.cancel()
    this.#options.onFailure(error)
  }
}

/** The error of a write that timed out while it waited for an earlier write. */
export function orderTimeoutError(): TrivetError {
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
export async function inOrder<Options extends OrderOptions, Result>(
  place: Place,
  options: Options,
  write: (options: Options) => Promise<Result>,
): Promise<Result> {
  const { signal } = options
  try {
    signal?.throwIfAborted()
    if (!place.isFirst)
      await new Promise<void>((onFirst, onFailure) => new OrderWait(place, { signal, onFirst, onFailure }))
    return await write(unordered(options))
  } finally {
    place.leave()
  }
}

/**
 * Returns options that exempt a write from the client's order of writes. The write neither waits for the
 * client's other writes nor delays them. Several writes that share the returned options are still ordered
 * among themselves.
 */
export function unordered<Options extends CallOptions>(options: Options): Options {
  return { ...options, [orderOption]: new WriteOrder() }
}

/** Returns options that make a write use a place in the order that was reserved for it earlier. */
export function atPlace<Options extends CallOptions>(place: Place, options: Options): Options {
  return { ...options, [orderOption]: { enter: () => place } }
}

/**
 * Returns the options for the commit of `transact`. With them the commit waits for earlier plain writes of
 * its keys, but not for other commits of `transact`. Those commits need no order, because their conditions
 * detect a conflict.
 */
export function asContender<Options extends CallOptions>(order: Order, options: Options): Options {
  const asContenderClaim = (claim: Claim): Claim =>
    claim.type === 'write' || claim.type === 'creator' ? { ...claim, type: 'contender' } : claim
  return {
    ...options,
    [orderOption]: { enter: (claims: readonly Claim[]) => order.enter(claims.map(asContenderClaim)) },
  }
}

/**
 * Returns the key that an operation writes, and the type of the write, which decides what it must wait for.
 * `isAlone` is true if the write cannot be sent in a batch.
 */
export function claimOf(operation: SingleOperation, { isAlone }: { readonly isAlone: boolean }): Claim {
  const { op, store, key, ifRevision, ifAbsent } = operation
  if (op !== 'increment' || ifRevision !== undefined || ifAbsent !== undefined)
    return { type: 'write', store, key }
  return { type: isAlone ? 'lone-increment' : 'increment', store, key }
}

/**
 * Lists the keys and ranges that a transaction may write. Both branches count, because either branch may run.
 */
export function claimsOf({ conditions, onSuccess, onFailure }: Transaction): Claim[] {
  const keysWithConditions = new Set(conditions.map(({ key }) => key))
  const keysWithRequiredRevision = new Set(
    conditions.filter((condition) => 'revision' in condition && condition.revision > 0).map(keyId),
  )
  const keysRequiredAbsent = new Set(
    conditions.filter((condition) => 'exists' in condition && !condition.exists).map(keyId),
  )
  const claim = (operation: Operation, isSuccess: boolean): Claim => {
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
    if (isSuccess && replacesCheckedKey) return { type: 'contender', store, key }
    const createsAbsentKey =
      op === 'set' && keysRequiredAbsent.size > 0 && keysRequiredAbsent.has(keyId(operation))
    return { type: isSuccess && createsAbsentKey ? 'creator' : 'write', store, key }
  }
  return [
    ...onSuccess.filter(isWrite).map((operation) => claim(operation, true)),
    ...onFailure.filter(isWrite).map((operation) => claim(operation, false)),
  ]
}
