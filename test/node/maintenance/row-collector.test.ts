// The leader removes the rows of deleted ranges and dropped stores in steps. The speed of apply limits the
// removal, not the network's round trip (rule 22).

import { pino } from 'pino'
import { expect, it } from 'vitest'
import { DeletedRowCollector } from '../../../src/node/maintenance/row-collector.ts'
import type { CommandResult } from '../../../src/node/node-api.ts'
import { TrivetError } from '../../../src/protocol/errors.ts'
import { realClock } from '../../../src/runtime/clock.ts'
import type { Command } from '../../../src/store/model/commands.ts'
import { inVirtualTime } from '../../support/virtual-time.ts'

const applyMs = 10

function sleep(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms))
}

/**
 * A fake leader that commits each command after `commitMs` milliseconds, and applies one command at a time.
 */
class Leader {
  readonly raft = { role: 'leader' }
  readonly clusterView = { maxLag: 0 }
  readonly proposed: Command['type'][] = []
  dropped: number[] = []
  mostInLog = 0
  tombstones = 1
  writtenKeyCount = 0
  /** How long the state needs to flush its backlog before the next steps, in milliseconds. */
  flushMs = 0
  /** Called when a command is applied. */
  onApplied = (): void => {}
  #stepsLeft: number
  #inLog = 0
  #busyUntil = 0
  readonly #commitMs: number
  readonly #collector: DeletedRowCollector = new DeletedRowCollector({
    replica: this,
    clusterView: this.clusterView,
    clock: { ...realClock, monotonic: () => performance.now(), sleep },
    logger: pino({ level: 'silent' }),
  })

  constructor({ steps, commitMs }: { readonly steps: number; readonly commitMs: number }) {
    this.#stepsLeft = steps
    this.#commitMs = commitMs
  }

  get machine() {
    const tombstoneCount = this.#stepsLeft > 0 ? this.tombstones : 0
    const awaitBacklogCapacity = async (): Promise<void> => {
      if (this.flushMs > 0) await sleep(this.flushMs)
    }
    const { writtenKeyCount } = this
    return {
      garbage: {
        tombstoneCount,
        writtenKeyCount,
        droppedStoreNumbers: () => this.dropped,
        awaitBacklogCapacity,
      },
    }
  }

  async execute({ type }: Command): Promise<CommandResult> {
    const proposedAt = performance.now()
    const begunAt = Math.max(proposedAt + this.#commitMs, this.#busyUntil)
    const apply = type === 'collect' || this.#stepsLeft > this.#inLog ? applyMs : 0
    this.proposed.push(type)
    this.mostInLog = Math.max(this.mostInLog, ++this.#inLog)
    this.#busyUntil = begunAt + apply
    await sleep(this.#busyUntil - proposedAt)
    this.#inLog -= 1
    if (type === 'collect') this.dropped.shift()
    else this.#stepsLeft -= 1
    this.onApplied()
    const timing = { forward: 0, queue: 0, fsync: 0, quorum: begunAt - proposedAt, apply }
    return { outcome: { type: 'done' }, revision: 0, timing }
  }

  /** Runs one round, and returns its duration in milliseconds. */
  async collect(): Promise<number> {
    const begunAt = performance.now()
    await this.#collector.tick()
    return performance.now() - begunAt
  }
}

it(
  'garbage-collects the rows of a deleted range before the rows of a dropped store',
  inVirtualTime(async () => {
    const leader = new Leader({ steps: 3, commitMs: 2 })
    leader.dropped = [7]
    await leader.collect()
    await leader.collect()
    expect([leader.proposed, leader.mostInLog]).toEqual([[...Array(3).fill('collectRange'), 'collect'], 1])
  }),
)

it.each([
  [20, 3],
  [100, 11],
  [300, 31],
])(
  'pipelines more commands to garbage-collect deleted rows when commits are slower: %i ms a commit, %i commands',
  (commitMs, window) =>
    inVirtualTime(async () => {
      const leader = new Leader({ steps: 100, commitMs })
      expect(await leader.collect()).toBeLessThanOrEqual(100 * applyMs + 3 * commitMs + 20)
      expect(leader.mostInLog).toBe(window)
    })(),
)

it(
  'keeps at most 32 commands in flight while it garbage-collects deleted rows',
  inVirtualTime(async () => {
    const leader = new Leader({ steps: 100, commitMs: 2000 })
    await leader.collect()
    expect(leader.mostInLog).toBe(32)
  }),
)

it.each([
  [2, 110],
  [3, 310],
])(
  'slows the garbage collection of deleted rows only if a member lags by more than two entries: lag %i',
  (maxLag, tookMs) =>
    inVirtualTime(async () => {
      const leader = new Leader({ steps: 10, commitMs: 1 })
      leader.clusterView.maxLag = maxLag
      expect(await leader.collect()).toBeCloseTo(tookMs, -1)
    })(),
)

it(
  "does not slow the garbage collection of deleted rows if a member lags only by the collection's own commands",
  inVirtualTime(async () => {
    const leader = new Leader({ steps: 100, commitMs: 100 })
    leader.clusterView.maxLag = 12
    expect(await leader.collect()).toBeLessThan(100 * applyMs + 400)
  }),
)

it(
  'waits for pending writes to reach LevelDB before each step of garbage-collecting deleted rows',
  inVirtualTime(async () => {
    const leader = new Leader({ steps: 3, commitMs: 0 })
    leader.dropped = [7]
    leader.flushMs = 100
    expect(await leader.collect()).toBeCloseTo(4 * (100 + applyMs), -1)
  }),
)

it.each(['steps down', 'is refused'])(
  'stops garbage-collecting deleted rows when the leader steps down or a command fails: the leader %s',
  (end) =>
    inVirtualTime(async () => {
      const leader = new Leader({ steps: 100, commitMs: 50 })
      leader.onApplied = () => {
        if (leader.proposed.length === 1) return
        if (end === 'is refused') throw new TrivetError('outcome-unknown', 'Too late')
        leader.raft.role = 'follower'
      }
      await leader.collect()
      await sleep(1000)
      expect(leader.proposed).toHaveLength(1 + 6)
    })(),
)

it(
  'keeps several commands in flight while it garbage-collects the rows of a dropped store',
  inVirtualTime(async () => {
    const leader = new Leader({ steps: 0, commitMs: 100 })
    leader.dropped = Array(100).fill(7)
    expect(await leader.collect()).toBeLessThan(2 * 100 * applyMs)
  }),
)

it.each([
  { keysPerSecond: 999, tombstones: 1, seconds: 0 },
  { keysPerSecond: 1000, tombstones: 4, seconds: 5 },
  { keysPerSecond: 1000, tombstones: 5, seconds: 0 },
])(
  'lets $keysPerSecond writes a second delay the removal of $tombstones ranges by $seconds s',
  ({ keysPerSecond, tombstones, seconds }) =>
    inVirtualTime(async () => {
      const leader = new Leader({ steps: 10, commitMs: 1 })
      const write = () => {
        leader.writtenKeyCount += keysPerSecond
      }
      leader.tombstones = tombstones
      leader.onApplied = write
      for (let second = 0; second <= seconds; second++) {
        expect(leader.proposed).toEqual([])
        write()
        await leader.collect()
        await sleep(1000)
      }
      expect(leader.proposed).toHaveLength(10)
    })(),
)

it(
  'interrupts the removal of deleted rows for a burst of writes, and continues in the next round',
  inVirtualTime(async () => {
    const leader = new Leader({ steps: 10, commitMs: 1 })
    leader.onApplied = () => {
      if (leader.proposed.length === 2) leader.writtenKeyCount += 1000
    }
    await leader.collect()
    expect(leader.proposed).toHaveLength(2)
    await leader.collect()
    expect(leader.proposed).toHaveLength(10)
  }),
)

it(
  'proposes no more steps after a burst of writes, while earlier steps leave the log',
  inVirtualTime(async () => {
    const leader = new Leader({ steps: 100, commitMs: 100 })
    leader.onApplied = () => {
      if (leader.proposed.length > 1) leader.writtenKeyCount = 1000
    }
    await leader.collect()
    expect(leader.proposed).toHaveLength(1 + leader.mostInLog)
  }),
)
