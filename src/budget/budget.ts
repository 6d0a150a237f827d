// The budget: the pools that limit the memory and the connections that clients can make a node use. REST and
// Redis share one budget across all threads.
//
// A request may wait for the pools `bodies`, `answers` and `scripts`, but only in this order, which prevents
// deadlocks. Requests never wait for the other pools.

import type { QueueLevel } from '../node/status-api.ts'
import { ConnectionLimiter, maxConnections } from './connection-limit.ts'
import { Pool, type PoolLimits } from './pool.ts'
import { SharedCounters } from './shared-counters.ts'

const KiB = 1024
const MiB = 1024 * KiB

/**
 * A request or response up to this size reserves no memory, so it never waits. The memory of all such
 * requests is still bounded, because the number of connections is limited.
 */
export const maxUnreservedBytes = 16 * KiB

/** The maximum size of the values in one response, in bytes. */
export const maxResponseBytes = 128 * MiB

export function defaultLimits() {
  const connectionLimit = maxConnections()
  const bytePoolDefaults = { unit: 'bytes', free: maxUnreservedBytes, overdraft: 0 } as const
  const slotPoolDefaults = { unit: 'requests', free: 0, overdraft: 0 } as const
  return {
    /** The memory of request bodies and Redis commands, until they are answered. */
    bodies: {
      ...bytePoolDefaults,
      name: 'bodies',
      capacity: 64 * MiB,
      share: 48 * MiB,
      overdraft: 64 * MiB,
      maxWaiting: 1024,
    },
    /** The memory of values in responses, from before they are read until they are written to the socket. */
    answers: {
      ...bytePoolDefaults,
      name: 'answers',
      capacity: 128 * MiB,
      share: 96 * MiB,
      overdraft: maxResponseBytes,
    },
    /**
     * The memory for the values that scripts read and write, until their writes are applied. This pool is
     * separate from `answers`, because a client keeps its reservation in `answers` while it waits for this
     * memory. With a single pool, such clients could deadlock.
     */
    scripts: {
      ...bytePoolDefaults,
      name: 'programs',
      capacity: 64 * MiB,
      share: 48 * MiB,
      overdraft: maxResponseBytes,
    },
    /**
     * The memory that Redis connections keep between commands: watched keys, subscriptions and unread
     * messages.
     */
    sessions: {
      ...bytePoolDefaults,
      name: 'redis state',
      capacity: 64 * MiB,
      share: 48 * MiB,
      free: 4 * KiB,
    },
    /**
     * The memory for tracking the keys that Redis clients cache. This pool is separate from `sessions`,
     * because a client's cache grows until it has used all the memory that its token may reserve. In a shared
     * pool, nothing would be left for subscriptions and watched keys.
     */
    tracking: {
      ...bytePoolDefaults,
      name: 'redis tracking',
      capacity: 64 * MiB,
      share: 48 * MiB,
      free: 4 * KiB,
    },
    unauthenticated: {
      ...bytePoolDefaults,
      name: 'unauthenticated input',
      capacity: 64 * MiB,
      share: 64 * MiB,
      free: 4 * KiB,
    },
    /**
     * Limits how many listings of keys are streamed at once, because each stream pins memory and the files
     * of an earlier state.
     */
    keyStreams: { ...slotPoolDefaults, name: 'key streams', capacity: 80, share: 64 },
    connections: {
      ...slotPoolDefaults,
      name: 'connections',
      capacity: connectionLimit,
      share: connectionLimit,
    },
    /**
     * One slot for each authenticated connection. A connection with such a slot is never evicted in favour of
     * a new connection.
     */
    authenticatedConnections: {
      ...slotPoolDefaults,
      name: 'authenticated connections',
      capacity: connectionLimit,
      share: Math.ceil(connectionLimit * 0.875),
    },
  } satisfies Record<string, PoolLimits>
}

type PoolName = keyof ReturnType<typeof defaultLimits>

/**
 * The shared memory with the budget's counters for all threads of one node. It can be posted to a worker
 * thread.
 */
export type BudgetMemory = {
  readonly pools: Readonly<Record<string, SharedArrayBuffer>>
  readonly lastClientId: SharedArrayBuffer
}

export type BudgetOptions = {
  /** The shared counters from `Budget.allocateMemory`. Without them the budget covers only this thread. */
  readonly memory?: BudgetMemory
  /** The number of this thread, from 0. */
  readonly thread?: number
  /** Overrides the default limits of pools. Only tests use it. */
  readonly limits?: { readonly [Name in PoolName]?: Partial<PoolLimits> }
}

export class Budget {
  readonly bodies: Pool
  readonly answers: Pool
  readonly scripts: Pool
  readonly sessions: Pool
  readonly tracking: Pool
  readonly keyStreams: Pool
  readonly connectionLimiter: ConnectionLimiter
  readonly #pools: Pool[] = []
  readonly #lastClientId: BigInt64Array
  #shareGroupOf = (tokenHash: string): string => tokenHash

  static allocateMemory(threads: number): BudgetMemory {
    const pools = Object.keys(defaultLimits()).map((name) => [name, SharedCounters.allocateMemory(threads)])
    return { pools: Object.fromEntries(pools), lastClientId: new SharedArrayBuffer(8) }
  }

  constructor({ memory = Budget.allocateMemory(1), thread = 0, limits = {} }: BudgetOptions = {}) {
    const defaults = defaultLimits()
    const createPool = (name: PoolName): Pool => {
      const counters = new SharedCounters(memory.pools[name], thread)
      const pool = new Pool({ ...defaults[name], ...limits[name] }, counters, (owner) =>
        this.#shareGroupOf(owner),
      )
      this.#pools.push(pool)
      return pool
    }
    this.bodies = createPool('bodies')
    this.answers = createPool('answers')
    this.scripts = createPool('scripts')
    this.sessions = createPool('sessions')
    this.tracking = createPool('tracking')
    this.keyStreams = createPool('keyStreams')
    this.connectionLimiter = new ConnectionLimiter({
      all: createPool('connections'),
      authenticated: createPool('authenticatedConnections'),
      unauthenticatedInput: createPool('unauthenticated'),
    })
    this.#lastClientId = new BigInt64Array(memory.lastClientId)
  }

  /**
   * Lets several tokens count against one share of each pool. `shareGroupOf` maps a token's hash to a group
   * name, and all tokens with the same group name use the same share.
   */
  groupTokensBy(shareGroupOf: (tokenHash: string) => string): void {
    this.#shareGroupOf = shareGroupOf
  }

  get queueLevels(): readonly QueueLevel[] {
    return this.#pools.map(({ queueLevel: level }) => level)
  }

  /** Returns a client id that is unique across all threads of this node. */
  nextClientId(): number {
    return Number(Atomics.add(this.#lastClientId, 0, 1n)) + 1
  }
}
