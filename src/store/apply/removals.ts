// Removes the rows of deleted ranges, in parallel with later commands (`safety.md`, rule 22).
//
// The rows of a large range do not fit into memory, so they reach LevelDB in several interim batches. The first row of each names the ranges,
// and a start goes on with them.

import type { Clock } from '../../runtime/clock.ts'
import { TimeSlice } from '../../runtime/time-slice.ts'
import type { Ledger } from '../engine/digest.ts'
import type { StateLevel } from '../engine/level.ts'
import type { RowLocation } from '../engine/overlay.ts'
import type { StateGuard } from '../engine/state-guard.ts'
import type { StateWriter } from '../engine/writer.ts'
import { checkRecord, RecordView, rowName, StateDamagedError } from '../rows/record.ts'
import { type RemovalRow, wasDeleted } from '../rows/unfinished.ts'
import type { AppliedState } from './apply.ts'
import { headOf, recordsWithin, storedWithin } from './ranges.ts'
import { keysPerRead } from './record-fetch.ts'
import { Removal } from './removal.ts'

type RemovalsOptions = {
  readonly level: StateLevel
  readonly ledger: Ledger
  readonly writer: StateWriter
  readonly guard: StateGuard
  readonly clock: Clock
  readonly applied: AppliedState
  /** About how many bytes of memory wait for LevelDB. */
  readonly waitingBytes: () => number
  /** After it has added so many, the work waits for a batch. */
  readonly batchBytes: number
}

export class Removals {
  readonly #options: RemovalsOptions
  /** Resolves when the last removal is done. They run one after the other. */
  #done: Promise<void> = Promise.resolve()
  /** Begins the removals that `resume` has found. */
  #start: (() => void) | undefined
  /** The bytes that were added since the last wait for a batch. */
  #addedBytes = 0
  /** While an entry waits for the removals they wait for no batch, because none is written within an entry. */
  #isEntryWaiting = false
  #stopWaiting: (() => void) | undefined

  constructor(options: RemovalsOptions) {
    this.#options = options
  }

  /** About how many of the bytes that wait for LevelDB come from removals. */
  get addedBytes(): number {
    return this.#addedBytes
  }

  /** In the order of their commands. */
  get all(): readonly Removal[] {
    return this.#options.applied.records.removals
  }

  /** Resolves when the rows of all deleted ranges are removed. Within an entry use `finishWithinEntry`. */
  done(): Promise<void> {
    this.start()
    return this.#done
  }

  /** Like `done`. All remaining rows then wait in memory for one batch. */
  async finishWithinEntry(): Promise<void> {
    this.#isEntryWaiting = true
    this.#stopWaiting?.()
    await this.done()
    this.#isEntryWaiting = false
  }

  /** Call it after the command that has deleted these ranges. */
  add(removal: Removal): void {
    const { writer, applied } = this.#options
    writer.beginWork()
    this.#done = this.#done.then(async () => {
      if (!(await this.#removeRows(removal))) return
      applied.records.endRemoval(removal)
      writer.endWork()
    })
  }

  /** Hides the rows that the last process has left. Nothing is written before `start`, because a full disk needs `makeRoom` first. */
  async resume(rows: readonly RemovalRow[]): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<void>()
    this.#done = promise
    this.#start = resolve
    for (const row of rows) {
      const removal = await this.#removalOf(row)
      this.#options.applied.records.beginRemoval(removal)
      this.add(removal)
    }
  }

  /** Whether `resume` has found work that has not begun. */
  get isPaused(): boolean {
    return this.#start !== undefined
  }

  start(): void {
    this.#start?.()
    this.#start = undefined
  }

  /** Removes at once those of these rows that lie in a deleted range, so that a command can use their keys. */
  async removeAhead(locations: readonly RowLocation[]): Promise<void> {
    const { level, guard, applied } = this.#options
    const taken = locations.filter(({ name }) => this.all.some((removal) => removal.takes(name)))
    const count = keysPerRead(applied.known)
    for (let from = 0; from < taken.length; from += count) {
      const some = taken.slice(from, from + count)
      // In one turn, because a batch could otherwise remove a row between the read and the look at the overlay.
      const remove = async () => {
        const stored = await level.getMany(some.map(({ key }) => key))
        for (const [at, location] of some.entries()) this.#removeAhead(location, stored[at])
      }
      await guard.reading(() => level.lock.read(remove))
    }
  }

  #removeAhead({ key, name }: RowLocation, stored: Uint8Array | undefined): void {
    const newest = this.#options.ledger.overlay.under(name)
    const row = newest === undefined ? stored : newest.value
    const gone = this.all.find((removal) => removal.takes(name))
    for (const removal of this.all) removal.passOver(name)
    if (gone !== undefined && row !== undefined)
      this.#options.applied.records.removeRow(gone, { key, name }, checkRecord(key, row))
  }

  /** Returns false if the state machine has failed. Never rejects. */
  async #removeRows(removal: Removal): Promise<boolean> {
    const { level, ledger, guard, clock, applied, waitingBytes, batchBytes } = this.#options
    try {
      const slice = new TimeSlice(clock)
      for (const { bounds } of removal.ranges) {
        for await (const page of recordsWithin({ level, overlay: ledger.overlay }, bounds)) {
          for (const record of page) {
            if (this.#addedBytes > batchBytes) await this.#waitForBatch()
            if (guard.failure !== undefined) return false
            const { key } = record
            const name = rowName(key)
            // Before the value is used, because a deferred row cannot be read any more once its record was replaced.
            if (!removal.takes(name)) continue
            const { value } = record
            const before = waitingBytes()
            applied.records.removeRow(removal, { key, name }, value)
            this.#addedBytes += waitingBytes() - before
            if (slice.isOverAfter(value.length)) await slice.pause()
          }
        }
      }
      if (this.all.length === 1) this.#addedBytes = 0
      return true
    } catch (error) {
      guard.fail(error)
      return false
    }
  }

  async #waitForBatch(): Promise<void> {
    if (this.#isEntryWaiting) return
    await new Promise<void>((resolve, reject) => {
      this.#stopWaiting = resolve
      this.#options.writer.flushSoFar().then(resolve, reject)
    })
    this.#addedBytes = 0
  }

  async #removalOf(row: RemovalRow): Promise<Removal> {
    const { level, ledger, applied } = this.#options
    const spared = new Set<string>()
    let rows = 0
    const ranges = row.ranges.map(({ store: number, from, to, isKept }) => {
      const store = applied.stores.numbered(number)
      if (store === undefined)
        throw new StateDamagedError(
          `The state on this disk is corrupt: the store ${number} of a deleted range is missing.`,
        )
      return { store, isKept, bounds: { gte: Buffer.from(from, 'latin1'), lt: Buffer.from(to, 'latin1') } }
    })
    for (const { bounds } of ranges) {
      for await (const page of storedWithin({ level, overlay: ledger.overlay }, bounds)) {
        for (const { key, value } of page) {
          const head = headOf(key, value) ?? new RecordView(checkRecord(key, level.getSync(key) ?? value))
          if (wasDeleted(row, head)) rows += 1
          else spared.add(rowName(key))
        }
      }
    }
    const removal = new Removal({ ...row, ranges, spared, rows })
    for (const { store, isKept } of ranges) if (isKept) removal.keeping.add(store)
    return removal
  }
}
