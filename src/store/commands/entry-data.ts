// The data of a log entry: its time, and the commands that share it. Integers are big-endian; `varint` is seven bits a byte, lowest first.
//
//   entry    format u8 | time u48 | batches u32 | batch...
//   batch    peer length u8 | peer | boot u48 | acked u48 | commands u32 | command...
//   command  number varint | length varint | bytes

import assert from 'node:assert/strict'
import { ByteReader, varintSize, writeVarint } from '../../runtime/byte-reader.ts'
import { asBuffer } from '../../runtime/bytes.ts'
import type { CommandBatch, NumberedCommand } from '../model/types.ts'

const entryFormat = 1

function entryDataSize(batches: readonly CommandBatch[]): number {
  let size = 11
  for (const { peer, commands } of batches) {
    size += 17 + Buffer.byteLength(peer)
    for (const { number, bytes } of commands) {
      size += varintSize(number) + varintSize(bytes.length) + bytes.length
    }
  }
  return size
}

/** The content of a `commands` entry. `time` is the leader's log time, in milliseconds since the epoch. */
export type EntryData = { readonly time: number; readonly batches: readonly CommandBatch[] }

/** Returns the bytes in a buffer of their own. */
export function encodeEntryData({ time, batches }: EntryData): Uint8Array {
  // Entries stay in the log's memory for long. A buffer from the pool would keep its neighbours in memory too.
  const data = Buffer.allocUnsafeSlow(entryDataSize(batches))
  let at = data.writeUInt8(entryFormat, 0)
  at = data.writeUIntBE(time, at, 6)
  at = data.writeUInt32BE(batches.length, at)
  for (const { peer, boot, acked, commands } of batches) {
    const peerLength = Buffer.byteLength(peer)
    at = data.writeUInt8(peerLength, at)
    at += data.write(peer, at)
    at = data.writeUIntBE(boot, at, 6)
    at = data.writeUIntBE(acked, at, 6)
    at = data.writeUInt32BE(commands.length, at)
    for (const { number, bytes } of commands) {
      at = writeVarint(data, at, number)
      at = writeVarint(data, at, bytes.length)
      data.set(bytes, at)
      at += bytes.length
    }
  }
  assert(at === data.length, 'The size of an entry is known beforehand')
  return data
}

/** The bytes of the commands are views into `data`. Throws an assertion error if `data` is not valid. */
export function decodeEntryData(data: Uint8Array): EntryData {
  const source = new ByteReader(asBuffer(data), (fault) => {
    return new assert.AssertionError({ message: `An entry's data is not valid: ${fault}` })
  })
  const format = source.uint(1)
  assert(format === entryFormat, `An entry's data has format ${entryFormat}, not ${format}`)
  const time = source.uint(6)
  const batches: CommandBatch[] = []
  for (let left = source.uint(4); left > 0; left--) {
    const peer = source.take(source.uint(1)).toString()
    const boot = source.uint(6)
    const acked = source.uint(6)
    const commands: NumberedCommand[] = []
    for (let more = source.uint(4); more > 0; more--) {
      commands.push({ number: source.varint(), bytes: source.slice() })
    }
    batches.push({ peer, boot, acked, commands })
  }
  source.finish()
  return { time, batches }
}
