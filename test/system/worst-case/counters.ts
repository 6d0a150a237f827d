// Counts the work that a node's process does, by wrapping LevelDB, the value files and JavaScript's
// collections.

import { AsyncLocalStorage } from 'node:async_hooks'
import { setTimeout as delay } from 'node:timers/promises'
import { Level } from 'level'
import { ExpiryProposer } from '../../../src/node/maintenance/expiry-proposer.ts'
import { DeletedRowCollector } from '../../../src/node/maintenance/row-collector.ts'
import { Replica } from '../../../src/node/replica/replica.ts'
import { pageLimits } from '../../../src/protocol/rest.ts'
import { asBuffer } from '../../../src/runtime/bytes.ts'
import { realClock } from '../../../src/runtime/clock.ts'
import { yieldThreshold } from '../../../src/service/scripts/evaluation.ts'
import { Overlay } from '../../../src/store/engine/overlay.ts'
import { SlowReadDetector } from '../../../src/store/engine/slow-read-detector.ts'
import { defaultThresholds } from '../../../src/store/model/limits.ts'
import { StateMachine, type StateMachineOptions } from '../../../src/store/state-machine.ts'
import { SortedSet } from '../../../src/store/tables/sorted-set.ts'
import { TokenTable } from '../../../src/store/tables/tokens.ts'
import { ValueFiles } from '../../../src/store/values/value-files.ts'
import { ChangeFeed } from '../../../src/store/watch-log/change-feed.ts'

/**
 * The work so far. `rows` and `bytes` were read from LevelDB and value files, `visits` counts the visited
 * entries of collections, and `events` counts the published changes.
 */
export const counted = { rows: 0, bytes: 0, visits: 0, events: 0, applied: 0 }

/**
 * The most apply work that a write of the key `bystander` had to wait for. A row, an event and a KiB each
 * count as one.
 */
export const bystander = { waited: 0 }

/** While `isPaused` is true, the rows of expired keys are not deleted. */
export const expiry = { isPaused: false }

let state: StateMachine | undefined
let collector: DeletedRowCollector | undefined

/**
 * Marks the reads that belong to apply. Their timing cannot tell, because other reads run between the steps
 * of an apply.
 */
const inApply = new AsyncLocalStorage<true>()

/**
 * The work that counts as one millisecond. The store's clock follows the counted work instead of real time,
 * so that the store yields at the same places on every machine.
 */
const perMs = { rows: 100, bytes: 128 * 1024, visits: 500, events: 50 }

type Method = (this: never, ...args: never[]) => unknown

function wrap<Real extends Method>(owner: object, name: PropertyKey, wrapped: (real: Real) => Method): void {
  const real: Real = Reflect.get(owner, name)
  // The type checker does not check the name. After a rename, the counter would silently count nothing.
  if (typeof real !== 'function') throw new TypeError(`There is no method ${String(name)} to wrap`)
  Object.defineProperty(owner, name, { value: wrapped(real), writable: true, configurable: true })
}

type AnyMethod = (this: unknown, ...args: unknown[]) => unknown

/** Wraps a method, so that `count` is called with the object and the result of each call. */
function after<Self, Result>(
  owner: object,
  name: PropertyKey,
  count: (self: Self, result: Result) => void,
): void {
  wrap(
    owner,
    name,
    (real: AnyMethod) =>
      function (this: Self, ...args: unknown[]) {
        const result = Reflect.apply(real, this, args)
        count(this, result as Result)
        return result
      },
  )
}

/** Like `after`, for a method that returns a promise. */
function afterRead<Result>(owner: object, name: string, count: (result: Result) => void): void {
  wrap(
    owner,
    name,
    (real: AnyMethod) =>
      async function (this: unknown, ...args: unknown[]) {
        const result = await Reflect.apply(real, this, args)
        count(result as Result)
        return result
      },
  )
}

function countRow(row: Uint8Array | undefined | [Uint8Array, Uint8Array]): void {
  const bytes = (Array.isArray(row) ? row[1] : row)?.length ?? 0
  counted.rows += 1
  counted.bytes += bytes
  if (inApply.getStore()) counted.applied += 1 + bytes / 1024
}

function countRows(rows: readonly Parameters<typeof countRow>[0][]): void {
  for (let at = 0; at < rows.length; at++) countRow(rows[at])
}

function countReads(): void {
  const level = Level.prototype
  afterRead(level, 'get', countRow)
  afterRead(level, 'getMany', countRows)
  after(level, 'getSync', (_, row: Uint8Array | undefined) => countRow(row))
  for (const name of ['iterator', 'keys']) {
    after(level, name, (_, iterator: object) => {
      afterRead(iterator, 'next', countRow)
      afterRead(iterator, 'nextv', countRows)
      afterRead(iterator, 'all', countRows)
    })
  }
  afterRead(ValueFiles.prototype, 'read', countRow)
  after(ValueFiles.prototype, 'readBlocking', (_, row: Uint8Array) => countRow(row))
}

function countVisits(): void {
  const visit = (entries: number) => {
    counted.visits += entries
  }
  const array = Array.prototype
  for (const collection of [new Map(), new Set(), []])
    after(Object.getPrototypeOf(collection[Symbol.iterator]()), 'next', () => visit(1))
  after(SortedSet.prototype, 'from', (_, items: object) => after(items, 'next', () => visit(1)))
  for (const { prototype } of [Map, Set]) after(prototype, 'forEach', ({ size }: Set<unknown>) => visit(size))
  for (const name of [
    'map',
    'filter',
    'forEach',
    'flatMap',
    'reduce',
    'sort',
    'toSorted',
    'toSpliced',
    'with',
  ])
    after(array, name, ({ length }: unknown[]) => visit(length))
  for (const name of ['slice', 'concat', 'flat'])
    after(array, name, (_, { length }: unknown[]) => visit(length))
  after(array, 'indexOf', ({ length }: unknown[], at: number) => visit(at < 0 ? length : at))
  after(array, 'includes', ({ length }: unknown[]) => visit(length))
  // These methods may stop early, so each call of their predicate counts.
  for (const name of ['some', 'every', 'find', 'findIndex', 'findLast', 'findLastIndex']) {
    wrap(
      array,
      name,
      (real: AnyMethod) =>
        function (this: unknown, test: AnyMethod, self: unknown) {
          return real.call(this, (item: unknown, at: number, all: unknown) => {
            visit(1)
            return test.call(self, item, at, all)
          })
        },
    )
  }
}

function countApply(): void {
  wrap(
    StateMachine.prototype,
    'apply',
    (real: AnyMethod) =>
      function (this: unknown, ...args: unknown[]) {
        return inApply.run(true, () => Reflect.apply(real, this, args))
      },
  )
  after(ChangeFeed.prototype, 'add', () => {
    counted.events += 1
    counted.applied += 1
  })
  after(TokenTable.prototype, 'mergeRows', () => {
    counted.applied += 1
  })
  // The wait is counted inside the node, because a busy machine would delay the client while more work
  // passes.
  wrap(
    Replica.prototype,
    'executeEncoded',
    (real: Replica['executeEncoded']) =>
      function (this: Replica, ...args: Parameters<Replica['executeEncoded']>) {
        const [command] = args[0]
        const before = counted.applied
        const results = real.apply(this, args)
        if (!(command instanceof Uint8Array) || !asBuffer(command).subarray(0, 100).includes('bystander'))
          return results
        return results.finally(() => {
          bystander.waited = Math.max(bystander.waited, counted.applied - before)
        })
      },
  )
}

function steerLeaderTasks(): void {
  for (const { prototype } of [ExpiryProposer, DeletedRowCollector]) {
    wrap(
      prototype,
      'tick',
      (real: ExpiryProposer['tick']) =>
        async function (this: ExpiryProposer | DeletedRowCollector) {
          if (this instanceof DeletedRowCollector) collector = this
          if (!expiry.isPaused) await real.call(this)
        },
    )
  }
}

/** Removes the rows of all deleted ranges now. The leader would begin with that only at its next tick. */
export async function collectRanges(): Promise<void> {
  while ((state?.garbage.tombstoneCount ?? 0) > 0 && !expiry.isPaused)
    await Promise.all([collector?.tick(), delay(5)])
}

/**
 * Excludes periodic work from the counts, because its amount depends on how long a request takes in real
 * time. The benchmark measures it instead.
 */
function skipPeriodicWork(): void {
  let isTick = false
  const uncounted = (run: AnyMethod) => () => {
    const { visits } = counted
    run()
    counted.visits = visits
  }
  wrap(globalThis, 'setInterval', (real: AnyMethod) => (run: AnyMethod, ms: number, ...args: unknown[]) => {
    const tick = () => {
      isTick = true
      run(...args)
      isTick = false
    }
    return real(uncounted(tick), ms)
  })
  // A node defers each tick with `setImmediate` until it has read its sockets, so that callback is excluded
  // too.
  wrap(
    globalThis,
    'setImmediate',
    (real: AnyMethod) =>
      (run: AnyMethod, ...args: unknown[]) =>
        real(isTick ? uncounted(() => run(...args)) : run, ...args),
  )
}

/** Installs the counters. That cannot be undone, so call it only in a separate process. */
export function startCounting(): void {
  countReads()
  countVisits()
  countApply()
  skipPeriodicWork()
  steerLeaderTasks()
  // Lowers these thresholds, and the overlay's limit below, so that the small test sizes exceed them too.
  Object.assign(defaultThresholds, { readBytes: 128 * 1024, groupBytes: 256 * 1024 })
  Object.assign(defaultThresholds, { admittedRows: 50, admittedBytes: 64 * 1024 })
  Object.assign(pageLimits, { bytes: 256 * 1024 })
  Object.assign(yieldThreshold, { keys: 100 })
  const now = () =>
    counted.rows / perMs.rows +
    counted.bytes / perMs.bytes +
    counted.visits / perMs.visits +
    counted.events / perMs.events
  // Long work yields by the counted work. Deadlines still use the node's own clock.
  Object.assign(realClock, { monotonic: now })
  wrap(StateMachine, 'open', (real: typeof StateMachine.open) => async (options: StateMachineOptions) => {
    state = await real({ ...options, clock: realClock, overlayBytes: 128 * 1024 })
    return state
  })
  // Disables the row cache, as if the state were far larger than the cache.
  wrap(Overlay.prototype, 'offerToCache', () => () => {})
  wrap(
    Overlay.prototype,
    'put',
    (real: Overlay['put']) =>
      function (this: Overlay, ...[name, value, hash]: Parameters<Overlay['put']>) {
        return real.call(this, name, value, hash, false)
      },
  )
  // A fast disk is the worst case, because rows are then read on the event loop.
  Object.defineProperty(SlowReadDetector.prototype, 'prefersThreadPool', { value: false })
}
