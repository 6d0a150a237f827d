// Reads the keys of one store from a backup, with one frame in memory at a time.

import { corruptBackupError, decodeFrames, decodeRows, isCount, parseFrame } from '../../protocol/backup.ts'
import { TrivetError } from '../../protocol/errors.ts'
import { isInstance } from '../runtime.ts'
import type { CallOptions } from '../types.ts'
import type { BackupKey, BackupSource } from './types.ts'

type Selection = CallOptions & { readonly from: string; readonly prefix: string }

/** `revision` is the revision at which the backup was made. */
type SelectedKeys = { readonly revision: number; readonly keys: readonly BackupKey[] }

const readChunkBytes = 1024 * 1024

/**
 * Yields the selected keys of each frame. The backup is known to be complete only when the generator ends,
 * after it has checked every checksum and the order and number of the rows.
 */
export async function* readBackup(
  source: BackupSource,
  { from, prefix, signal }: Selection,
): AsyncGenerator<SelectedKeys, void> {
  const utf8 = new TextDecoder('utf-8', { ignoreBOM: true })
  const chunks = chunksOf(source)
  let header = { revision: 0, store: 0 }
  let previousKey: Uint8Array | undefined
  let rowCount = 0
  try {
    for await (const part of decodeFrames(chunks, crc32)) {
      signal?.throwIfAborted()
      if (part.type === 'header') header = readHeader(part.bytes, from)
      if (part.type === 'end' && part.rows !== rowCount)
        throw corruptBackupError(`it has ${rowCount} rows, but declares ${part.rows}`)
      if (part.type !== 'rows') continue
      const keys: BackupKey[] = []
      for (const { row } of decodeRows(part.bytes)) {
        rowCount += 1
        if (row.store !== header.store) continue
        if (previousKey !== undefined && !precedes(previousKey, row.key))
          throw corruptBackupError('its keys are out of order')
        previousKey = row.key
        const key = utf8.decode(row.key)
        if (!key.startsWith(prefix)) continue
        const { value, contentType, expires } = row
        keys.push({
          key,
          value,
          contentType,
          ...(expires === undefined ? {} : { expires: new Date(expires).toISOString() }),
        })
      }
      yield { revision: header.revision, keys }
    }
  } finally {
    await chunks.return()
  }
}

function readHeader(bytes: Uint8Array, from: string): { revision: number; store: number } {
  const { revision, stores } = parseFrame(bytes, 'header')
  if (!isCount(revision) || !Array.isArray(stores))
    throw corruptBackupError('its header lacks required fields')
  const names = stores.map((store) => String(store?.name))
  if (names.includes(from)) return { revision, store: names.indexOf(from) }
  throw new TrivetError('invalid-request', `The backup has no store ${from}; it has ${names.join(', ')}`, {
    field: 'from',
  })
}

function precedes(one: Uint8Array, other: Uint8Array): boolean {
  let at = 0
  while (at < one.length && one[at] === other[at]) at += 1
  return (one[at] ?? -1) < (other[at] ?? -1)
}

async function* chunksOf(source: BackupSource): AsyncGenerator<Uint8Array, void> {
  if (typeof source === 'function') yield* source()
  else if (isInstance(source, 'Uint8Array')) yield source
  else if (typeof source?.arrayBuffer !== 'function' || source.size === undefined)
    throw new TypeError('A backup must be a Blob, a Uint8Array, or a function that opens a stream')
  else
    for (let at = 0; at < source.size; at += readChunkBytes)
      yield new Uint8Array(await source.slice(at, at + readChunkBytes).arrayBuffer())
}

let crcTable: Int32Array | undefined

/** The CRC-32 of zlib, which browsers do not offer. */
function crc32(bytes: Uint8Array, previous = 0): number {
  crcTable ??= Int32Array.from({ length: 256 }, (_, byte) => {
    let checksum = byte
    for (let bit = 0; bit < 8; bit++) checksum = (checksum >>> 1) ^ (checksum & 1 ? 0xedb88320 : 0)
    return checksum
  })
  const table = crcTable
  let checksum = ~previous
  for (let at = 0; at < bytes.length; at++)
    checksum = (checksum >>> 8) ^ (table[(checksum ^ (bytes[at] ?? 0)) & 255] ?? 0)
  return ~checksum >>> 0
}
