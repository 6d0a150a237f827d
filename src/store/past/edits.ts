// Reads what a trim or a purge removes, before the command is applied. No other command may be applied meanwhile.

import { rowsWithin } from '../apply/ranges.ts'
import type { StateLevel } from '../rows/level.ts'
import { type Overlay, rowName } from '../rows/overlay.ts'
import { recordSize } from '../rows/record.ts'
import { hashRow } from '../rows/row-hash.ts'
import { recordKey, type SealedRow } from '../rows/rows.ts'
import { type StateTime, TimeSlice } from '../rows/time.ts'
import type { ObsoleteRow, Past, PastEdit } from './past.ts'
import { changeKey, pastValueKey, successorOf, timelineEnd, timelineKey } from './past-keys.ts'
import {
  type ChunkHead,
  decodeChange,
  decodeChunkHead,
  decodeTimeline,
  encodeChange,
  type StoredChange,
} from './past-rows.ts'
import type { PurgeCommand, TrimCommand } from './types.ts'

/** One command ends after so many changes, or after so many bytes of their keys. These limits must never change. */
const maxStep = { changes: 8192, keyBytes: 1024 * 1024 } as const

/** About so many changes are read at once. */
const changesPerRead = 256

type EditSource = {
  readonly level: StateLevel
  readonly overlay: Pick<Overlay, 'get' | 'within'>
  readonly past: Past
  readonly time: StateTime
}

/** `next` is where the next step of a purge begins; 0 if none is needed. */
export type PlannedEdit = PastEdit & { readonly next?: number }

type Chunk = {
  readonly head: ChunkHead
  readonly row: ObsoleteRow
  readonly changes: readonly { readonly rowKey: Buffer; readonly key: Buffer; readonly name: string }[]
}

export async function planTrim(
  { store, maxBytes }: TrimCommand,
  source: EditSource,
): Promise<PlannedEdit | undefined> {
  const header = source.past.header(store)
  if (header?.oldest === undefined) return undefined
  const target = source.past.trimTarget(header, maxBytes)
  const removed: ObsoleteRow[] = []
  // A write over an expired record is twice in the timeline, and has one row.
  const seen = new Set<string>()
  const slice = new TimeSlice(source.time)
  let { bytes } = header
  let keyBytes = 0
  let last: ChunkHead | undefined
  const remove = (row: ObsoleteRow): void => {
    removed.push(row)
    bytes -= row.bytes
  }
  const plan = (next: ChunkHead | undefined) => last && { store, removed, added: [], trimmed: { last, next } }
  for await (const chunks of chunksFrom(store, header.oldest, source)) {
    const rows = await readChanges(chunks, source)
    for (const { head, row, changes } of chunks) {
      const isDue = head.revision <= target.revision || head.time < target.time || bytes > target.bytes
      if (!isDue || seen.size >= maxStep.changes || keyBytes >= maxStep.keyBytes) return plan(head)
      for (const { rowKey, key, name } of changes) {
        const value = rows.get(name)
        if (value === undefined || seen.has(name)) continue
        seen.add(name)
        remove(obsolete(key, value, name))
        movedValue(rowKey, decodeChange(key, value)).forEach(remove)
      }
      remove(row)
      keyBytes += row.bytes
      last = head
    }
    if (slice.over) await slice.pause()
  }
  return plan(undefined)
}

async function* chunksFrom(
  store: number,
  oldest: ChunkHead,
  source: EditSource,
): AsyncGenerator<Chunk[], void> {
  const chunks: Chunk[] = []
  let count = 0
  for await (const page of rowsWithin(source, { gte: timelineKey(store, oldest), lt: timelineEnd(store) })) {
    for (const { key, value } of page) {
      const changes = decodeTimeline(key, value).map((event) => {
        const rowKey = recordKey(store, event.key)
        const key = changeKey(rowKey, event.revision)
        return { rowKey, key, name: rowName(key) }
      })
      chunks.push({ head: decodeChunkHead(key, value), row: obsolete(key, value), changes })
      count += changes.length
      if (count < changesPerRead) continue
      yield chunks.splice(0)
      count = 0
    }
  }
  yield chunks
}

async function readChanges(chunks: readonly Chunk[], { level, overlay }: EditSource) {
  const rows = new Map<string, Uint8Array | undefined>()
  const missing: Chunk['changes'][number][] = []
  for (const change of chunks.flatMap(({ changes }) => changes)) {
    const waiting = overlay.get(change.name)
    if (waiting === undefined) missing.push(change)
    else rows.set(change.name, waiting.value)
  }
  const stored = await level.lock.read(() => level.getMany(missing.map(({ key }) => key)))
  for (const [at, { name }] of missing.entries()) rows.set(name, stored[at])
  return rows
}

/** The changes stay without their values, so that a purged key is not taken for one that did not exist. */
export async function planPurge(
  store: number,
  { purgedKey, after }: PurgeCommand,
  source: EditSource,
): Promise<PlannedEdit> {
  const rowKey = recordKey(store, purgedKey)
  const range = { gte: successorOf(changeKey(rowKey, after)), lt: changeKey(successorOf(rowKey), 0) }
  const removed: ObsoleteRow[] = []
  const added: SealedRow[] = []
  const slice = new TimeSlice(source.time)
  let count = 0
  for await (const page of rowsWithin(source, range)) {
    for (const { key, value } of page) {
      const change = decodeChange(key, value)
      const { before } = change
      if (before !== undefined && before.storage !== 'purged') {
        removed.push(obsolete(key, value), ...movedValue(rowKey, change))
        added.push(encodeChange(rowKey, { ...change, before: { storage: 'purged', head: before.head } }))
      }
      count += 1
      if (count >= maxStep.changes || count * key.length >= maxStep.keyBytes)
        return { store, removed, added, next: change.revision }
      if (slice.isOverAfter(0)) await slice.pause()
    }
  }
  return { store, removed, added, next: 0 }
}

function obsolete(key: Buffer, value: Uint8Array, name = rowName(key)): ObsoleteRow {
  return { name, hash: hashRow(key, value), bytes: key.length + value.length }
}

function movedValue(rowKey: Buffer, { before }: StoredChange): ObsoleteRow[] {
  if (before?.storage !== 'moved') return []
  const { revision, contentType, size } = before.head
  const key = pastValueKey(rowKey, revision)
  return [{ name: rowName(key), hash: before.hash, bytes: key.length + recordSize(contentType, size) }]
}
