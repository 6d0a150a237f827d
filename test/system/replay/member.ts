// A member that applies a log under a random schedule: its thresholds, the speed of its disk and background
// work, and when it flushes, restarts or installs a snapshot. Time passes in turns of the event loop, so a
// seed repeats exactly.

import assert from 'node:assert/strict'
import { setImmediate as turn } from 'node:timers/promises'
import type { Clock } from '../../../src/runtime/clock.ts'
import { realClock } from '../../../src/runtime/clock.ts'
import type { Disk } from '../../../src/store/disk/disk.ts'
import type { StateLevel } from '../../../src/store/engine/level.ts'
import type { BootstrapRecord } from '../../../src/store/model/bootstrap-record.ts'
import type { Limits } from '../../../src/store/model/limits.ts'
import { StateLoader } from '../../../src/store/snapshots/loader.ts'
import { readMeta } from '../../../src/store/snapshots/verify.ts'
import { StateMachine } from '../../../src/store/state-machine.ts'
import type { Random } from '../../../src/testing/simulator/random.ts'
import { MemoryDisk } from '../../../src/testing/simulator/storage/memory-disk.ts'
import { MemoryState } from '../../../src/testing/simulator/storage/memory-state.ts'
import { withValueFiles } from '../../../src/testing/simulator/storage/value-files.ts'
import { transfer } from '../../support/state-fixtures.ts'
import { drawThresholds } from './limits.ts'

/** The settings that all members of a cluster share. */
export type Cluster = { readonly bootstrapRecord: BootstrapRecord; readonly limits: Limits }

type Disks = { readonly rows: MemoryState; readonly files: MemoryDisk | undefined }

type MemberOptions = {
  /** The `StateMachine` class of a released version. Default: the current class. */
  readonly Machine?: typeof StateMachine
  /**
   * If true, the member may switch to the current version after a power loss. It always does if the power
   * loss interrupted a range delete.
   */
  readonly upgrades?: boolean
  /** Collects the name of each power loss, restart and snapshot. */
  readonly happened: string[]
}

/** One run of a member's process. After a power loss, none of its waits ever ends. */
type Incarnation = { hasPower: boolean }

export class Member {
  readonly #cluster: Cluster
  readonly #random: Random
  readonly #options: MemberOptions
  /** The longest wait for the disk or at a yield, in turns of the event loop. */
  readonly #maxWaitTurns: number
  /**
   * How many milliseconds each reading of the clock advances it. With the larger step, long work yields at
   * every chance.
   */
  readonly #clockStep: number
  #incarnation: Incarnation = { hasPower: true }
  #disks: Disks
  #Machine: typeof StateMachine
  #state: StateMachine | undefined

  constructor(cluster: Cluster, random: Random, options: MemberOptions) {
    this.#options = options
    this.#Machine = options.Machine ?? StateMachine
    this.#cluster = cluster
    this.#random = random
    this.#maxWaitTurns = random.pick([0, 3, 20, 100])
    this.#clockStep = random.pick([0, 10])
    this.#disks = this.#emptyDisks()
  }

  get state(): StateMachine {
    if (this.#state === undefined) throw new Error('The member is not open')
    return this.#state
  }

  get isReleased(): boolean {
    return this.#options.Machine !== undefined
  }

  /** Opens the state machine, with newly drawn thresholds each time. */
  async open(level?: StateLevel): Promise<void> {
    const random = this.#random
    const clock = this.#clock()
    this.#state = await this.#Machine.open({
      ...this.#cluster,
      level: level ?? (await this.#openLevel()),
      clock,
      // A released state machine expects its clock under the name `time`, with a method `now`.
      ...{ time: { ...clock, now: clock.monotonic } },
      thresholds: drawThresholds(random),
      flushEveryMs: random.pick([0, 5, 60_000]),
      overlayBytes: random.pick([1, 4096, 2 ** 25, 2 ** 25]),
      watchLog: { ageMs: random.pick([10, 600_000]), bytes: random.pick([1024, 2 ** 20]) },
      // A failure needs no handler, because `apply` and `flush` reject with the same error.
      onFailure: () => undefined,
    })
    if (random.happens(0.5)) this.#state.follow({ isWatchingStore: () => true })
  }

  async close(): Promise<void> {
    await this.#state?.close()
  }

  /** Runs the work, and sometimes cuts the power in the middle of it. Returns whether the power was cut. */
  async mayLosePower(work: () => Promise<void>): Promise<boolean> {
    const random = this.#random
    const working = work().then(() => false)
    if (!random.happens(this.#options.upgrades ? 0.4 : 0.12)) return working
    const cut = this.wait(random.below(random.pick([5, 30, 5 * this.#maxWaitTurns + 5]))).then(() => true)
    if (!(await Promise.race([working, cut]))) return false
    await this.#losePower('a power cut within an apply')
    return true
  }

  /**
   * Sometimes flushes, restarts, loses power or installs a snapshot, none of which may change the state.
   * Returns whether the state's digest is up to date.
   */
  async disturb(): Promise<boolean> {
    const event = this.#random.pick(events)
    switch (event) {
      case 'nothing':
        return false
      case 'wait':
        await this.wait(0)
        return false
      case 'flush':
        await this.state.flush()
        return true
      case 'a snapshot':
        await this.#replaceBySnapshot()
        this.#recordEvent(event)
        return true
      case 'a power cut':
        await this.#losePower(event)
        return true
      case 'a restart':
        await this.state.close()
        this.#disks = { ...this.#disks, rows: await this.#disks.rows.restart() }
        await this.open()
        this.#recordEvent(event)
        return true
    }
  }

  async wait(atLeast: number, incarnation = this.#incarnation): Promise<void> {
    const more =
      incarnation.hasPower && this.#random.happens(0.3) ? this.#random.below(this.#maxWaitTurns + 1) : 0
    for (let left = atLeast + more; left > 0 && incarnation.hasPower; left--) await turn()
    if (!incarnation.hasPower) await new Promise(() => {})
  }

  async #losePower(event: string): Promise<void> {
    const { rows, files } = this.#disks
    const { durableIndex } = this.state
    this.#incarnation.hasPower = false
    this.#state = undefined
    // These turns let the old process's remaining work run until its next wait, where it stops for ever.
    for (let left = 3; left > 0; left--) await turn()
    files?.losePower()
    this.#disks = { files, rows: await rows.afterPowerLoss(this.#random.below(2 ** 31)) }
    this.#incarnation = { hasPower: true }
    if (this.#options.upgrades && this.#Machine !== StateMachine) {
      const { unfinished } = await readMeta(this.#disks.rows)
      if (unfinished !== undefined) this.#options.happened.push('an upgrade within the removal of a range')
      if (unfinished !== undefined || this.#random.happens(0.1)) this.#Machine = StateMachine
    }
    await this.open()
    assert(this.state.lastApplied >= durableIndex, `${event} has lost entries up to ${durableIndex}`)
    this.#recordEvent(event)
  }

  #recordEvent(event: string): void {
    this.#options.happened.push(this.state.garbage.tombstoneCount > 0 ? `${event} with a tombstone` : event)
  }

  #clock(): Clock {
    const incarnation = this.#incarnation
    let now = 0
    return {
      ...realClock,
      monotonic: () => (now += this.#clockStep),
      turn: () => this.wait(1, incarnation),
      after: (ms, run) => {
        let isCancelled = false
        if (ms < 1000) void this.wait(Math.min(ms, 10), incarnation).then(() => isCancelled || run())
        return () => {
          isCancelled = true
        }
      },
    }
  }

  async #replaceBySnapshot(): Promise<void> {
    const sender = this.state
    const snapshot = await sender.copies.snapshot()
    this.#disks = this.#emptyDisks()
    const level = await this.#openLevel()
    const loader = await StateLoader.open({ level, expected: snapshot, clock: this.#clock() })
    await transfer(snapshot, loader, this.#random.pick([4096, 2 ** 20]))
    await loader.finish()
    await snapshot.close()
    await sender.close()
    await this.open(level)
  }

  #emptyDisks(): Disks {
    const pause = () => this.wait(0)
    const files = this.#random.happens(0.5) ? new MemoryDisk({ seed: 1, pause }) : undefined
    return { rows: new MemoryState({ pause }), files }
  }

  async #openLevel(): Promise<StateLevel> {
    const { rows, files: disk } = this.#disks
    await rows.open()
    const incarnation = this.#incarnation
    const read = rows.lock.read.bind(rows.lock)
    rows.lock.read = (run) => this.wait(0, incarnation).then(() => read(run))
    if (disk === undefined) return rows
    await disk.makeDirectory('/values')
    await disk.syncDirectory('/')
    return withValueFiles(rows, {
      disk: withBoundMethods(disk),
      directory: '/values',
      clock: this.#clock(),
      limits: { largeBytes: this.#random.pick([32, 128, 700]), fullBytes: 4096 },
      onViolation: (facts) => {
        throw new Error(facts)
      },
    })
  }
}

/** Binds the methods of a disk, because `withValueFiles` copies them to another object. */
function withBoundMethods(disk: MemoryDisk): Disk {
  const names = Object.getOwnPropertyNames(MemoryDisk.prototype) as (keyof MemoryDisk)[]
  const methods = names.flatMap((name) =>
    typeof disk[name] === 'function' ? [[name, disk[name].bind(disk)]] : [],
  )
  return Object.fromEntries(methods)
}

const events = [
  ...Array.from({ length: 14 }, () => 'nothing' as const),
  ...(['wait', 'wait', 'flush', 'flush', 'flush', 'a restart', 'a power cut', 'a snapshot'] as const),
]
