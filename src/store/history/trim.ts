// Reads what a trim removes, before the command is applied. No other command may be applied meanwhile.

import { asBuffer } from '../../runtime/bytes.ts'
import type { Clock } from '../../runtime/clock.ts'
import { TimeSlice } from '../../runtime/time-slice.ts'
import type { StateLevel } from '../engine/level.ts'
import type { Overlay } from '../engine/overlay.ts'
import type { PackedRows } from '../engine/packed-rows.ts'
import { rowsWithin } from '../engine/pages.ts'
import type { TrimCommand } from '../model/history.ts'
import type { Limits } from '../model/limits.ts'
import { changeKeyOf, historyValueKey, timelineEnd, timelineKey } from '../rows/history-keys.ts'
import { type ChunkHead, decodeChange, type StoredChange } from '../rows/history-rows.ts'
import { recordSize, rowName } from '../rows/record.ts'
import { hashRow } from '../rows/row-hash.ts'
import { recordKey, type SealedRow } from '../rows/rows.ts'
import type { Histories, HistoryEdit, ObsoleteRow } from './histories.ts'
import {
  changeIn,
  decodeChunkHead,
  decodeReference,
  eventsWithRows,
  referencesTo,
  type TimelineEvent,
} from './timeline.ts'

export type EditSource = {
  readonly level: StateLevel
  readonly overlay: Pick<Overlay, 'get' | 'within' | 'withinAll'>
  readonly histories: Histories
  readonly known: { readonly limits: Limits }
  readonly clock: Clock
}

export type PlannedEdit = HistoryEdit & {
  /** The key as it is stored, the number of values, and where the next step begins; 0 if none is needed. */
  readonly purge?: { readonly key: Uint8Array; readonly count: number; readonly next: number }
}

export async function planTrim(
  { store, maxBytes }: TrimCommand,
  source: EditSource,
): Promise<PlannedEdit | undefined> {
  const header = source.histories.header(store)
  if (header?.oldest === undefined) return undefined
  const target = source.histories.trimTarget(header, maxBytes)
  const trim = new Trim(store, source)
  const slice = new TimeSlice(source.clock)
  for await (const page of rowsWithin(source, {
    gte: timelineKey(store, header.oldest),
    lt: timelineEnd(store),
  })) {
    for (const { key, value } of page) {
      const head = decodeChunkHead(key, value)
      const isDue =
        head.revision <= target.revision ||
        head.time < target.time ||
        header.bytes - trim.freedBytes > target.bytes
      if (!isDue || trim.isFull) return trim.plan(head)
      await trim.add(head, { key, value: asBuffer(value) })
      if (slice.isOverAfter(value.length)) await slice.pause()
    }
  }
  return trim.plan(undefined)
}

class Trim {
  freedBytes = 0
  readonly #store: number
  readonly #source: EditSource
  readonly #removed: ObsoleteRow[] = []
  readonly #references: PackedRows[] = []
  #changes = 0
  #readBytes = 0
  #last: ChunkHead | undefined

  constructor(store: number, source: EditSource) {
    this.#store = store
    this.#source = source
  }

  get isFull(): boolean {
    const { historyStepChanges, historyStepBytes } = this.#source.known.limits
    return this.#changes >= historyStepChanges || this.#readBytes >= historyStepBytes
  }

  plan(next: ChunkHead | undefined): HistoryEdit | undefined {
    const last = this.#last
    return (
      last && {
        store: this.#store,
        removed: this.#removed,
        references: this.#references,
        added: [],
        trimmed: { last, next, isFull: this.isFull },
      }
    )
  }

  /** The chunk must be checked. */
  async add(head: ChunkHead, chunk: SealedRow): Promise<void> {
    const references = referencesTo(chunk)
    this.#references.push(references)
    this.freedBytes += references.size
    const { count, events } = eventsWithRows(chunk.value)
    for (const { key, offset } of events)
      if (offset !== undefined)
        this.#remove(...movedValue(recordKey(this.#store, key), changeIn(chunk.value, offset)))
    if (events.length > 0) await this.#addOwnRows(events.filter(({ offset }) => offset === undefined))
    this.#remove(obsolete(chunk.key, chunk.value))
    this.#changes += count
    this.#readBytes += chunk.value.length
    this.#last = head
  }

  async #addOwnRows(events: readonly TimelineEvent[]): Promise<void> {
    const located = events.map((event) => ({
      event,
      key: changeKeyOf(this.#store, event.key, event.revision),
    }))
    const rows = await readRows(
      located.map(({ key }) => key),
      this.#source,
    )
    for (const [at, { event, key }] of located.entries()) {
      const value = rows[at]
      // The `expire` before a write has no row. What it finds belongs to the event of that write.
      if (value === undefined || decodeReference(key, value) !== undefined) continue
      const change = decodeChange(key, value)
      if (change.type === event.type)
        this.#remove(obsolete(key, value), ...movedValue(recordKey(this.#store, event.key), change))
    }
  }

  #remove(...rows: readonly ObsoleteRow[]): void {
    this.#removed.push(...rows)
    for (const { bytes } of rows) this.freedBytes += bytes
  }
}

export async function readRows(
  keys: readonly Buffer[],
  { level, overlay }: EditSource,
): Promise<(Uint8Array | undefined)[]> {
  const waiting = keys.map((key) => overlay.get(rowName(key)))
  const missing = keys.filter((_, at) => waiting[at] === undefined)
  const stored = missing.length === 0 ? [] : await level.lock.read(() => level.getMany(missing))
  let next = 0
  return waiting.map((row) => (row === undefined ? stored[next++] : row.value))
}

export function obsolete(key: Buffer, value: Uint8Array): ObsoleteRow {
  return { name: rowName(key), hash: hashRow(key, value), bytes: key.length + value.length }
}

export function movedValue(rowKey: Buffer, { before }: StoredChange): ObsoleteRow[] {
  if (before?.storage !== 'moved') return []
  const { revision, contentType, size } = before.head
  const key = historyValueKey(rowKey, revision)
  return [{ name: rowName(key), hash: before.hash, bytes: key.length + recordSize(contentType, size) }]
}
