// Reads what a trim or a purge removes, before the command is applied. No other command may be applied meanwhile.

import type { ObsoleteRow, Past, PastEdit } from '../past/past.ts'
import { missingRow } from '../past/past-view.ts'
import {
  changeIn,
  decodeChunkHead,
  decodeReference,
  decodeTimeline,
  encodeReference,
  eraseChange,
  hasMovedRecordIn,
  type TimelineEvent,
} from '../past/timeline.ts'
import type { PurgeCommand, TrimCommand } from '../past-types.ts'
import type { StateLevel } from '../rows/level.ts'
import { type Overlay, rowName } from '../rows/overlay.ts'
import {
  changeKey,
  changeKeyOf,
  pastValueKey,
  successorOf,
  timelineEnd,
  timelineKey,
} from '../rows/past-keys.ts'
import {
  type ChunkHead,
  checkPastRow,
  decodeChange,
  encodeChange,
  type StoredChange,
  sealPastRow,
} from '../rows/past-rows.ts'
import { asBuffer, recordSize } from '../rows/record.ts'
import { hashRow } from '../rows/row-hash.ts'
import { recordKey, type SealedRow } from '../rows/rows.ts'
import { type StateTime, TimeSlice } from '../rows/time.ts'
import { rowsWithin } from './ranges.ts'

/** One command ends after so many changes, or after it has read so many bytes. These limits must never change. */
const maxStep = { changes: 8192, bytes: 4 * 1024 * 1024 } as const

type EditSource = {
  readonly level: StateLevel
  readonly overlay: Pick<Overlay, 'get' | 'within' | 'withinAll'>
  readonly past: Past
  readonly time: StateTime
}

/** For a purge: the number of values, and where its next step begins; 0 if none is needed. */
export type PlannedEdit = PastEdit & { readonly purged?: number; readonly next?: number }

export async function planTrim(
  { store, maxBytes }: TrimCommand,
  source: EditSource,
): Promise<PlannedEdit | undefined> {
  const header = source.past.header(store)
  if (header?.oldest === undefined) return undefined
  const target = source.past.trimTarget(header, maxBytes)
  const trim = new Trim(store, source)
  const slice = new TimeSlice(source.time)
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
      await trim.add(head, key, asBuffer(value))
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
  readonly #references: NonNullable<PastEdit['references']>[number][] = []
  #changes = 0
  #readBytes = 0
  #last: ChunkHead | undefined

  constructor(store: number, source: EditSource) {
    this.#store = store
    this.#source = source
  }

  get isFull(): boolean {
    return this.#changes >= maxStep.changes || this.#readBytes >= maxStep.bytes
  }

  plan(next: ChunkHead | undefined): PastEdit | undefined {
    const last = this.#last
    return (
      last && {
        store: this.#store,
        removed: this.#removed,
        references: this.#references,
        added: [],
        trimmed: { last, next },
      }
    )
  }

  async add(head: ChunkHead, chunkKey: Buffer, chunk: Buffer): Promise<void> {
    const store = this.#store
    const events = decodeTimeline(chunkKey, chunk)
    for (const event of events) {
      const { offset } = event
      if (offset === undefined) continue
      const { key, value } = encodeReference(store, event, head, offset)
      const bytes = key.length + value.length
      this.#references.push({ key, hash: hashRow(key, value), bytes })
      this.freedBytes += bytes
      if (hasMovedRecordIn(chunk, offset))
        this.#remove(...movedValue(recordKey(store, event.key), changeIn(chunk, offset)))
    }
    await this.#addOwnRows(events.filter(({ offset }) => offset === undefined))
    this.#remove(obsolete(chunkKey, chunk))
    this.#changes += events.length
    this.#readBytes += chunk.length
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

async function readRows(
  keys: readonly Buffer[],
  { level, overlay }: EditSource,
): Promise<(Uint8Array | undefined)[]> {
  const waiting = keys.map((key) => overlay.get(rowName(key)))
  const missing = keys.filter((_, at) => waiting[at] === undefined)
  const stored = missing.length === 0 ? [] : await level.lock.read(() => level.getMany(missing))
  let next = 0
  return waiting.map((row) => (row === undefined ? stored[next++] : row.value))
}

/** The changes stay without their values, so that a purged key is not taken for one that did not exist. */
export async function planPurge(
  store: number,
  { purgedKey, after }: PurgeCommand,
  source: EditSource,
): Promise<PlannedEdit> {
  // The changes of this entry must be in rows too. Every member does this at the same command.
  source.past.closeChunks()
  const rowKey = recordKey(store, purgedKey)
  const range = { gte: successorOf(changeKey(rowKey, after)), lt: changeKey(successorOf(rowKey), 0) }
  const overlay = { within: (from: string, to: string) => source.overlay.withinAll(from, to) }
  const removed: ObsoleteRow[] = []
  const purged: SealedRow[] = []
  /** Copies of the chunks that were read, in order. */
  const chunks: SealedRow[] = []
  const slice = new TimeSlice(source.time)
  let [count, bytes] = [0, 0]
  const chunkAt = async (key: Buffer): Promise<Buffer> => {
    const last = chunks.at(-1)
    if (last?.key.equals(key)) return last.value
    const [row] = await readRows([key], source)
    if (row === undefined) throw missingRow()
    const value = Buffer.from(checkPastRow(key, row))
    removed.push(obsolete(key, row))
    chunks.push({ key, value })
    bytes += value.length
    return value
  }
  const plan = (next: number): PlannedEdit => {
    const added = [...purged, ...chunks.map(({ key, value }) => sealPastRow(key, value))]
    return { store, removed, added, purged: purged.length, next }
  }
  for await (const page of rowsWithin({ level: source.level, overlay }, range)) {
    for (const { key, value } of page) {
      const reference = decodeReference(key, value)
      const place = reference && ([await chunkAt(reference.chunkKey), reference.offset] as const)
      const change = place === undefined ? decodeChange(key, value) : changeIn(...place)
      const { before } = change
      if (before !== undefined && before.storage !== 'purged') {
        if (place !== undefined) eraseChange(...place)
        removed.push(obsolete(key, value), ...movedValue(rowKey, change))
        purged.push(encodeChange(rowKey, { ...change, before: { storage: 'purged', head: before.head } }))
      }
      count += 1
      bytes += key.length
      if (count >= maxStep.changes || bytes >= maxStep.bytes) return plan(change.revision)
      if (slice.isOverAfter(0)) await slice.pause()
    }
  }
  return plan(0)
}

function obsolete(key: Buffer, value: Uint8Array): ObsoleteRow {
  return { name: rowName(key), hash: hashRow(key, value), bytes: key.length + value.length }
}

function movedValue(rowKey: Buffer, { before }: StoredChange): ObsoleteRow[] {
  if (before?.storage !== 'moved') return []
  const { revision, contentType, size } = before.head
  const key = pastValueKey(rowKey, revision)
  return [{ name: rowName(key), hash: before.hash, bytes: key.length + recordSize(contentType, size) }]
}
