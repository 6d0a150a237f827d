// Takes entries through their steps: fetches their rows, applies them, and waits while too much is in memory (`safety.md`, rule 22).

import assert from 'node:assert/strict'
import { TrivetError } from '../../protocol/errors.ts'
import type { Entry } from '../../raft/types.ts'
import type { Clock } from '../../runtime/clock.ts'
import { TimeSlice } from '../../runtime/time-slice.ts'
import { deletesRange } from '../commands/commands.ts'
import { decodeEntryData } from '../commands/entry-data.ts'
import { rememberedForm } from '../commands/outcome-bytes.ts'
import type { Ledger } from '../engine/digest.ts'
import type { StateLevel } from '../engine/level.ts'
import type { RowLocation } from '../engine/overlay.ts'
import { SlowReadDetector } from '../engine/slow-read-detector.ts'
import type { StateGuard } from '../engine/state-guard.ts'
import type { StateWriter } from '../engine/writer.ts'
import type { AppliedCommand, CommandId } from '../model/types.ts'
import { checkRecord, rowName } from '../rows/record.ts'
import type { WatchLog } from '../watch-log/watch-log.ts'
import type { AppliedState } from './apply.ts'
import { recordsOf } from './command-handlers.ts'
import { type FetchedRows, fetchFor } from './fetch.ts'
import { recordsWithin } from './ranges.ts'
import type { BegunRemoval } from './record-commands.ts'
import { keysPerRead } from './record-fetch.ts'
import type { Removal } from './removal.ts'
import { type CommandStep, commandGroups, FetchBound, type Step, workOf } from './steps.ts'
import type { StoredValues } from './stored-values.ts'

/** About how much memory a removed row takes until its batch is written, in bytes. */
const perRemovedRow = 2000

/** A larger entry, in bytes, does not begin while the rows of a large command are being written. */
const smallEntryBytes = 256 * 1024

type EntryApplierOptions = {
  readonly level: StateLevel
  readonly ledger: Ledger
  readonly writer: StateWriter
  readonly guard: StateGuard
  readonly clock: Clock
  readonly applied: AppliedState
  readonly watchLog: WatchLog
  readonly values: StoredValues
  readonly overlayBytes: number
}

export class EntryApplier {
  readonly #level: StateLevel
  readonly #ledger: Ledger
  readonly #writer: StateWriter
  readonly #guard: StateGuard
  readonly #clock: Clock
  readonly #applied: AppliedState
  readonly #watchLog: WatchLog
  readonly #values: StoredValues
  readonly #overlayBytes: number
  readonly #slowReads: SlowReadDetector
  readonly #fetchBound = new FetchBound()
  /** The deleted ranges whose rows are being removed, one after the other. `#removed` resolves when the last one is done. */
  readonly #removals = new Set<Removal>()
  #removed: Promise<void> = Promise.resolve()
  /** The number of rows in these ranges. */
  #removingRows = 0
  /** The part of the waiting bytes that one large command has added. Its batch takes seconds, and small writes do not wait for it. */
  #largeBytes = 0
  #applying = false

  constructor(options: EntryApplierOptions) {
    this.#level = options.level
    this.#ledger = options.ledger
    this.#writer = options.writer
    this.#guard = options.guard
    this.#clock = options.clock
    this.#slowReads = new SlowReadDetector(options.clock)
    this.#applied = options.applied
    this.#watchLog = options.watchLog
    this.#values = options.values
    this.#overlayBytes = options.overlayBytes
  }

  /** How many more bytes may wait in memory for the next batch. */
  get freeBytes(): number {
    return this.#overlayBytes - this.#waitingBytes
  }

  /** Resolves when the rows of all deleted ranges are removed. */
  get removed(): Promise<void> {
    return this.#removed
  }

  /** See `StateMachine.apply`. */
  async apply(
    entries: readonly Entry[],
    isAwaited: (id: CommandId) => boolean,
  ): Promise<readonly AppliedCommand[]> {
    assert(!this.#applying, 'One apply at a time')
    this.#guard.checkUsable()
    this.#applying = true
    const applied: AppliedCommand[] = []
    try {
      const slice = new TimeSlice(this.#clock)
      const { known } = this.#applied
      for (const steps of commandGroups(entries, known, this.#fetchBound)) {
        if (this.#removals.size > 0) await this.#makeWay(steps)
        const found = await this.#guard.reading(() =>
          fetchFor(steps, {
            level: this.#level,
            overlay: this.#ledger.overlay,
            known,
            slowReads: this.#slowReads,
            removals: [...this.#removals],
            keepsRow: (record) => this.#watchLog.wants(record),
            values: this.#values,
            histories: this.#applied.histories,
            clock: this.#clock,
          }),
        )
        this.#fetchBound.fetched(found.rows.values())
        for (const step of steps) {
          if (step.type === 'begin') {
            if (this.#mustFlushBefore(step.entry)) await this.#writer.flush()
            this.#guard.checkUsable()
            this.#writer.hold()
          }
          const work = workOf(step, found.rows)
          const response =
            step.type === 'command' && step.needsOwnFetch
              ? await this.#applyAlone(step, found, slice)
              : this.#applied.take(step, found)
          if (response !== undefined) applied.push(withAwaitedItems(response, isAwaited))
          const begun = this.#applied.records.takeRemoval()
          if (begun !== undefined) this.#remove(begun)
          if (step.type === 'end') await this.#ended()
          if (slice.isOverAfter(work)) await slice.pause()
        }
        // Otherwise these rows would stay in memory while the next ones are fetched.
        found.rows.clear()
      }
    } catch (error) {
      // A closed state is noticed only between entries. Any other error may leave an entry half applied, and neither LevelDB nor a reader
      // may see half an entry.
      throw error instanceof TrivetError ? error : this.#guard.fail(error)
    } finally {
      this.#applying = false
    }
    return applied
  }

  async #applyAlone(
    step: CommandStep,
    found: FetchedRows,
    slice: TimeSlice,
  ): Promise<AppliedCommand | undefined> {
    const before = this.#ledger.overlay.bytes
    const response = await slice.through(this.#applied.applyInSlices(step, found))
    const added = this.#ledger.overlay.bytes - before
    if (this.#largeBytes === 0 && added > 0) {
      this.#largeBytes += added
      this.#discountUntilWritten(added)
    }
    return response
  }

  /** Takes the bytes of a command out of `#largeBytes`: at once if they are few, and otherwise after their batch. */
  #discountUntilWritten(bytes: number): void {
    const end = (): void => {
      this.#largeBytes -= bytes
    }
    if (bytes <= this.#overlayBytes / 2) end()
    // The writer reports its failure itself.
    else this.#writer.flush().then(end, end)
  }

  /** Called when an entry is applied as a whole. */
  async #ended(): Promise<void> {
    this.#writer.release()
    if (this.#waitingBytes > this.overlayBound) await this.#writer.flush()
  }

  /** A large command is written before a range or a large entry begins, so that their rows are not in memory together. */
  #mustFlushBefore(entry: Entry): boolean {
    const bytes = this.#waitingBytes + this.#removingRows * perRemovedRow
    if (bytes <= this.#overlayBytes || entry.type !== 'commands') return false
    if (this.#removals.size === 0 && this.#largeBytes > 0 && entry.data.length > smallEntryBytes) return true
    return decodeEntryData(entry.data).batches.some(({ commands }) =>
      commands.some((one) => deletesRange(one.bytes)),
    )
  }

  /**
   * The bound is larger while ranges are removed. No batch is written meanwhile, so applying would otherwise wait until all their rows are
   * removed.
   */
  get overlayBound(): number {
    return this.#largeBytes + (this.#removals.size > 0 ? 4 : 1) * this.#overlayBytes
  }

  /** Removes the rows of a deleted range, in parallel with everything else. No batch is written until they are removed. */
  #remove({ removal, uncover, keys }: BegunRemoval): void {
    this.#writer.hold()
    this.#removals.add(removal)
    this.#removingRows += keys
    this.#removed = this.#removed.then(async () => {
      const added = await this.#removeRows(removal)
      if (added === undefined) return
      uncover()
      this.#removingRows -= keys
      this.#removals.delete(removal)
      this.#writer.release()
      this.#discountUntilWritten(added)
    })
  }

  /** Returns how many bytes it has added to `#largeBytes`; undefined if the state machine has failed. Never rejects. */
  async #removeRows(removal: Removal): Promise<number | undefined> {
    const { bounds } = removal
    let all = 0
    try {
      const slice = new TimeSlice(this.#clock)
      for await (const page of recordsWithin({ level: this.#level, overlay: this.#ledger.overlay }, bounds)) {
        for (const { key, value } of page) {
          if (this.#guard.failure !== undefined) return undefined
          const before = this.#ledger.overlay.bytes
          if (removal.takes(rowName(key))) this.#applied.records.removeRow(removal, key, value)
          const added = this.#ledger.overlay.bytes - before
          this.#largeBytes += added
          all += added
          if (slice.isOverAfter(value.length)) await slice.pause()
        }
      }
      return all
    } catch (error) {
      this.#guard.fail(error)
      return undefined
    }
  }

  /**
   * Called before steps are applied. If they concern rows of a deleted range, these rows are removed first. Some steps must wait until all
   * ranges are removed.
   */
  async #makeWay(steps: readonly Step[]): Promise<void> {
    const locations = recordsOf(steps, this.#applied.known)
    if (locations === undefined || [...this.#removals].some((one) => one.mayDecideQuota(steps, locations)))
      await this.#removed
    else {
      const isCovered = this.#ledger.overlay.covered()
      const covered = locations.filter(({ name }) => isCovered(name))
      const count = keysPerRead(this.#applied.known)
      for (let from = 0; from < covered.length; from += count) {
        const some = covered.slice(from, from + count)
        const keys = some.map(({ key }) => key)
        const stored = await this.#guard.reading(() => this.#level.lock.read(() => this.#level.getMany(keys)))
        for (const [at, location] of some.entries()) this.#removeAhead(location, stored[at])
      }
    }
    this.#guard.checkUsable()
  }

  #removeAhead({ key, name }: RowLocation, stored: Uint8Array | undefined): void {
    const newest = this.#ledger.overlay.under(name)
    const row = newest === undefined ? stored : newest.value
    const gone = [...this.#removals].find((removal) => removal.takes(name))
    for (const removal of this.#removals) removal.passOver(name)
    if (gone !== undefined && row !== undefined) {
      this.#applied.records.removeRow(gone, key, checkRecord(key, row))
    }
  }

  /** About how many bytes of memory wait for LevelDB. */
  get #waitingBytes(): number {
    return this.#ledger.overlay.bytes + this.#watchLog.waitingBytes
  }
}

function withAwaitedItems(applied: AppliedCommand, isAwaited: (id: CommandId) => boolean): AppliedCommand {
  const { id, outcome } = applied
  // The reply lies in the buffer of the entry, and a slow client keeps it for long.
  if (outcome.type === 'committed' && outcome.reply !== undefined && isAwaited(id))
    return { ...applied, outcome: { ...outcome, reply: Buffer.from(outcome.reply) } }
  return outcome.type !== 'transaction' || isAwaited(id)
    ? applied
    : { ...applied, outcome: rememberedForm(outcome) }
}
