// Finds the data that the leader must remove from the state: expired keys and tokens, deleted ranges, dropped
// stores, and history beyond its limits.

import type { Clock } from '../runtime/clock.ts'
import type { AppliedState } from './apply/apply.ts'
import type { RowSource } from './engine/pages.ts'
import type { StateGuard } from './engine/state-guard.ts'
import type { Histories } from './history/histories.ts'
import type { DueRecord, ExpiredItems } from './model/commands.ts'
import type { LogTime } from './model/times.ts'
import { type DueRecordsQuery, dueRecords } from './reads/due-records.ts'
import { findExpiredItems } from './reads/expired-items.ts'

type GarbageFinderOptions = RowSource & {
  readonly appliedState: AppliedState
  readonly guard: StateGuard
  readonly clock: Clock
  /** Returns the fraction of the overlay's limit that is in use. */
  readonly usedOverlayFraction: () => number
  readonly flush: () => Promise<void>
}

/**
 * The commands that remove garbage may fill at most this fraction of the overlay (the write buffer) before
 * the leader waits for a flush.
 */
const maxOverlayFractionForGarbage = 1 / 8

export class GarbageFinder {
  readonly histories: Readonly<
    Pick<
      Histories,
      'isEmpty' | 'largestHistoryBytes' | 'budgetBytes' | 'storesDueForTrim' | 'takeGrowthInTrimCommands'
    >
  >
  readonly #options: GarbageFinderOptions

  constructor(options: GarbageFinderOptions) {
    this.histories = options.appliedState.histories
    this.#options = options
  }

  /**
   * Returns at most `limit` records and tokens that expire at `now` or before, earliest first.
   */
  async findExpiredItems(now: LogTime, limit: number): Promise<ExpiredItems> {
    const { database, overlay, clock, guard, appliedState } = this.#options
    const { tokens, changes } = appliedState
    guard.checkUsable()
    return guard.readIfUsable(() =>
      findExpiredItems({ database, overlay, clock, tokens, nextExpiries: changes.nextExpiries }, now, limit),
    )
  }

  /** Yields pages of the records that expire at `now` or before. */
  async *expiredRecordPages(
    now: LogTime,
    query: DueRecordsQuery,
  ): AsyncGenerator<readonly DueRecord[], void> {
    const { earliestExpiry } = this.#options.appliedState.changes.nextExpiries
    const pages = dueRecords(this.#options, { earliestExpiry, now }, query)
    const readNextPage = () => this.#options.guard.readIfUsable(() => pages.next())
    for (let page = await readNextPage(); page.done !== true; page = await readNextPage()) yield page.value
  }

  /** Returns how many records with an expiry were written since the last call. */
  takeTtlWriteCount(): number {
    return this.#options.appliedState.changes.nextExpiries.takeWriteCount()
  }

  /** The number of records that were written since the state was opened. */
  get writtenKeyCount(): number {
    return this.#options.appliedState.changes.writtenKeyCount
  }

  /** Whether an entry with this log time would end a lease. */
  hasExpiredLease(time: LogTime): boolean {
    return this.#options.appliedState.leases.hasExpiredLease(time)
  }

  /**
   * Whether an entry with this log time may make the state refuse a secret by the wall time (rule 23). A secret
   * that was given under a lower offset is refused before its stored expiry, by the difference of the offsets.
   */
  mayRefuseSecret(time: LogTime): boolean {
    const { tokens, logTime, offsets } = this.#options.appliedState
    return offsets.earlier.some(({ offset }) => {
      const stepMs = offsets.offset - offset
      const expires = stepMs > 0 ? tokens.firstExpiryAfter(logTime + stepMs) : undefined
      return expires !== undefined && expires <= time + stepMs
    })
  }

  /**
   * The log time at which the running restore is aborted unless another step arrives; undefined if no restore
   * is running.
   */
  get restoreExpiresAt(): number | undefined {
    return this.#options.appliedState.restore.expiresAt
  }

  /** How many range deletes still have rows for `collectRange` to remove. */
  get tombstoneCount(): number {
    return this.#options.appliedState.tombstones.all.length
  }

  /** The numbers of dropped stores whose records must still be removed. */
  droppedStoreNumbers(): readonly number[] {
    return this.#options.appliedState.stores.droppedNumbers()
  }

  /**
   * Waits for a flush if the overlay (the write buffer) is too full. Call it between the commands that remove
   * a large amount of garbage. These commands would otherwise fill the overlay, and every write would then
   * wait for one large batch.
   */
  async awaitBacklogCapacity(): Promise<void> {
    const { usedOverlayFraction, guard, flush } = this.#options
    if (usedOverlayFraction() > maxOverlayFractionForGarbage && !guard.isStopped) await flush()
  }
}
