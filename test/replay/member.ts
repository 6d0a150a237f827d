// One member's way to apply a log: its thresholds, how fast its disk and its background work are, and when it flushes, restarts or
// takes a snapshot. Time passes in turns of the event loop, so a seed repeats exactly.

import { setImmediate as turn } from 'node:timers/promises'
import type { Entry } from '../../src/raft/types.ts'
import type { Clock } from '../../src/runtime/clock.ts'
import { realClock } from '../../src/runtime/clock.ts'
import type { Disk } from '../../src/store/disk/disk.ts'
import type { StateLevel } from '../../src/store/engine/level.ts'
import type { Limits } from '../../src/store/model/limits.ts'
import type { AppliedCommand, Founding } from '../../src/store/model/types.ts'
import { StateLoader } from '../../src/store/snapshots/loader.ts'
import { StateMachine } from '../../src/store/state-machine.ts'
import type { Random } from '../../src/testing/simulator/random.ts'
import { MemoryDisk } from '../../src/testing/simulator/storage/memory-disk.ts'
import { MemoryState } from '../../src/testing/simulator/storage/memory-state.ts'
import { withValueFiles } from '../../src/testing/simulator/storage/value-files.ts'
import { transfer } from '../store/fixtures.ts'
import { drawThresholds } from './limits.ts'

/** What all members have in common. */
export type Cluster = { readonly founding: Founding; readonly limits: Limits }

type Disks = { readonly rows: MemoryState; readonly files: MemoryDisk | undefined }

export class Member {
  readonly #cluster: Cluster
  readonly #random: Random
  readonly #Machine: typeof StateMachine
  readonly #clock: Clock
  /** The longest wait for the disk or in a pause, in turns. */
  readonly #slowness: number
  #disks: Disks
  #state: StateMachine | undefined

  constructor(cluster: Cluster, random: Random, Machine = StateMachine) {
    this.#Machine = Machine
    this.#cluster = cluster
    this.#random = random
    this.#slowness = random.pick([0, 3, 20, 200])
    // With the larger step every look at the clock causes a pause.
    const step = random.pick([0, 10])
    let now = 0
    this.#clock = {
      ...realClock,
      monotonic: () => (now += step),
      turn: () => this.#wait(1),
      after: (ms, run) => {
        let isCancelled = false
        if (ms < 1000) void this.#wait(Math.min(ms, 10)).then(() => isCancelled || run())
        return () => {
          isCancelled = true
        }
      },
    }
    this.#disks = this.#emptyDisks()
  }

  get state(): StateMachine {
    if (this.#state === undefined) throw new Error('The member is not open')
    return this.#state
  }

  /** Draws new thresholds each time. */
  async open(level?: StateLevel): Promise<void> {
    const random = this.#random
    this.#state = await this.#Machine.open({
      ...this.#cluster,
      level: level ?? (await this.#openLevel()),
      clock: this.#clock,
      // The name and shape that a released state machine knows.
      ...{ time: { ...this.#clock, now: this.#clock.monotonic } },
      thresholds: drawThresholds(random),
      flushEveryMs: random.pick([0, 5, 60_000]),
      overlayBytes: random.pick([1, 4096, 2 ** 25, 2 ** 25]),
      watchLog: { ageMs: random.pick([10, 600_000]), bytes: random.pick([1024, 2 ** 20]) },
      // `apply` and `flush` reject with the same error.
      onFailure: () => undefined,
    })
    if (random.happens(0.5)) this.#state.follow({ watches: () => true })
  }

  /** Applies the next entries, while a client reads these keys, which fills the cache. */
  async apply(log: readonly Entry[], keys: readonly Uint8Array[]): Promise<readonly AppliedCommand[]> {
    const { state } = this
    const entries = log.slice(state.lastApplied, state.lastApplied + this.#random.pick([1, 1, 2, 5, 100]))
    const reading = this.#random.happens(0.3) && this.#wait(0).then(() => state.getAll('default', keys))
    const [applied] = await Promise.all([state.apply(entries), reading])
    return applied
  }

  /** Now and then does something that must not change the state. Returns whether the state's digest is up to date. */
  async disturb(): Promise<boolean> {
    const event = this.#random.pick(events)
    const { rows, files } = this.#disks
    switch (event) {
      case 'nothing':
        return false
      case 'wait':
        await this.#wait(0)
        return false
      case 'flush':
        await this.state.flush()
        return true
      case 'snapshot':
        await this.#replaceBySnapshot()
        return true
      case 'restart':
      case 'power loss': {
        // The background work of an abandoned state machine would continue in the same value files.
        const isClean = event === 'restart' || files !== undefined
        if (isClean) await this.state.close()
        this.#disks = {
          files,
          rows: await (isClean ? rows.restart() : rows.powerLoss(this.#random.below(2 ** 31))),
        }
        await this.open()
        return true
      }
    }
  }

  async #replaceBySnapshot(): Promise<void> {
    const sender = this.state
    const snapshot = await sender.copies.snapshot()
    this.#disks = this.#emptyDisks()
    const level = await this.#openLevel()
    const loader = await StateLoader.open({ level, expected: snapshot, clock: this.#clock })
    await transfer(snapshot, loader, this.#random.pick([4096, 2 ** 20]))
    await loader.finish()
    await snapshot.close()
    await sender.close()
    await this.open(level)
  }

  #emptyDisks(): Disks {
    const files = this.#random.happens(0.5) ? new MemoryDisk({ seed: 1 }) : undefined
    return { rows: new MemoryState({ pause: () => this.#wait(0) }), files }
  }

  async #openLevel(): Promise<StateLevel> {
    const { rows, files: disk } = this.#disks
    await rows.open()
    const read = rows.lock.read.bind(rows.lock)
    rows.lock.read = (run) => this.#wait(0).then(() => read(run))
    if (disk === undefined) return rows
    await disk.makeDirectory('/values')
    return withValueFiles(rows, {
      disk: bound(disk),
      directory: '/values',
      clock: this.#clock,
      limits: { largeBytes: this.#random.pick([32, 128, 700]), fullBytes: 4096 },
      onViolation: (facts) => {
        throw new Error(facts)
      },
    })
  }

  async #wait(atLeast: number): Promise<void> {
    const more = this.#random.happens(0.3) ? this.#random.below(this.#slowness + 1) : 0
    for (let left = atLeast + more; left > 0; left--) await turn()
  }
}

/** `withValueFiles` copies the methods of its disk. */
function bound(disk: MemoryDisk): Disk {
  const names = Object.getOwnPropertyNames(MemoryDisk.prototype) as (keyof MemoryDisk)[]
  const methods = names.flatMap((name) =>
    typeof disk[name] === 'function' ? [[name, disk[name].bind(disk)]] : [],
  )
  return Object.fromEntries(methods)
}

const events = [
  ...Array.from({ length: 14 }, () => 'nothing' as const),
  ...(['wait', 'wait', 'flush', 'flush', 'flush', 'restart', 'power loss', 'snapshot'] as const),
]
