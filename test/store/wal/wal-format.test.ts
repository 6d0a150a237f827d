// Tests the codec of entries and batches with arbitrary input.

import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import type { Entry } from '../../../src/raft/types.ts'
import { ByteReader } from '../../../src/runtime/byte-reader.ts'
import {
  batchBytes,
  batchHeaderBytes,
  encodedSize,
  isBodyIntact,
  MalformedEntryError,
  readBatchHeader,
  readEntry,
  sealBatch,
  sectorBytes,
  unmaskBody,
  writeEntry,
} from '../../../src/store/wal/wal-format.ts'
import { configurationOf, plain } from '../../support/wal-fixtures.ts'

const natural = fc.oneof(
  fc.maxSafeNat(),
  fc.nat(300),
  fc.constantFrom(127, 128, 2 ** 31 - 1, 2 ** 31, 2 ** 32, Number.MAX_SAFE_INTEGER),
)
const entry: fc.Arbitrary<Entry> = fc.oneof(
  fc.record({ type: fc.constant('noop' as const), index: natural, term: natural }),
  fc.record({
    type: fc.constant('commands' as const),
    index: natural,
    term: natural,
    data: fc.uint8Array({ maxLength: 300 }),
  }),
  fc.record({
    type: fc.constant('configuration' as const),
    index: natural,
    term: natural,
    configuration: fc.array(fc.string()).map((names) => configurationOf(...names)),
  }),
)

function readerOf(bytes: Uint8Array, at = 0): ByteReader {
  return new ByteReader(
    Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length),
    (fault) => new MalformedEntryError(fault),
    at,
  )
}

describe('the codec of entries', () => {
  it('decodes any encoded entry at any offset, and uses exactly the computed size', async () => {
    await fc.assert(
      fc.property(entry, fc.nat(20), (entry, offset) => {
        const size = encodedSize(entry)
        const buffer = new Uint8Array(offset + size)
        expect(writeEntry(buffer, offset, entry)).toBe(offset + size)
        const reader = readerOf(buffer, offset)
        expect(plain([readEntry(reader)])).toEqual(plain([entry]))
        expect(reader.remainingBytes).toBe(0)
      }),
    )
  })

  it('rejects a log entry that is truncated anywhere', async () => {
    await fc.assert(
      fc.property(entry, fc.nat(), (entry, cut) => {
        const buffer = new Uint8Array(encodedSize(entry))
        writeEntry(buffer, 0, entry)
        const short = buffer.subarray(0, cut % buffer.length)
        expect(() => readEntry(readerOf(short))).toThrow(MalformedEntryError)
      }),
    )
  })

  it('decodes random bytes as an entry or throws MalformedEntryError, but no other error', async () => {
    await fc.assert(
      fc.property(fc.uint8Array({ minLength: 1, maxLength: 60 }), (garbage) => {
        garbage[0] = (garbage[0] ?? 0) % 5
        try {
          const reader = readerOf(garbage)
          readEntry(reader)
          expect(reader.remainingBytes).toBeGreaterThanOrEqual(0)
        } catch (error) {
          expect(error).toBeInstanceOf(MalformedEntryError)
        }
      }),
    )
  })

  it("returns an entry's data as a view, not a copy", () => {
    const entry: Entry = { type: 'commands', index: 1, term: 1, data: new Uint8Array(100) }
    const buffer = new Uint8Array(encodedSize(entry))
    writeEntry(buffer, 0, entry)
    const back = readEntry(readerOf(buffer))
    expect(back.type === 'commands' && back.data.buffer).toBe(buffer.buffer)
  })
})

describe('batches', () => {
  const position = { segment: 3, offset: 1024, salt: 0xcafe }
  const durable = { segment: 3, offset: 512 }

  function batchOf(body: Uint8Array): Buffer {
    const buffer = Buffer.alloc(batchBytes(body.length))
    buffer.set(body, batchHeaderBytes)
    sealBatch(buffer, 0, position, {
      bodyBytes: body.length,
      durablePosition: durable,
      firstIndex: 7,
      entryCount: 2,
    })
    return buffer
  }

  it('accepts a batch header only for its own segment, offset and salt', () => {
    const body = Buffer.from('hello'.repeat(300))
    const buffer = batchOf(body)
    const header = readBatchHeader(buffer, 0, position)
    expect(header).toMatchObject({ bodyBytes: 1500, durablePosition: durable, firstIndex: 7, entryCount: 2 })
    if (header === undefined) return
    expect(isBodyIntact(buffer, 0, position, header)).toBe(true)
    expect(unmaskBody(buffer, 0, header)).toEqual(body)
    expect(readBatchHeader(buffer, 0, { ...position, segment: 4 })).toBeUndefined()
    expect(readBatchHeader(buffer, 0, { ...position, offset: 1536 })).toBeUndefined()
    expect(readBatchHeader(buffer, 0, { ...position, salt: 1 })).toBeUndefined()
  })

  it("detects every flipped bit in a batch's header, body and padding", () => {
    const intact = batchOf(Buffer.from('hello'.repeat(150)))
    for (let bit = 0; bit < intact.length * 8; bit++) {
      const buffer = Buffer.from(intact)
      buffer[bit >>> 3] = (buffer[bit >>> 3] ?? 0) ^ (1 << (bit & 7))
      const header = readBatchHeader(buffer, 0, position)
      expect(header !== undefined && isBodyIntact(buffer, 0, position, header)).toBe(false)
    }
  })

  it("scrambles a batch's body, so that a forged batch header inside a value is never read as a header (rule 2)", () => {
    // 40 forged headers, one for the beginning of each sector.
    const body = Buffer.alloc(40 * sectorBytes)
    for (let sector = 1; sector <= 40; sector++) {
      const forged = Buffer.alloc(sectorBytes)
      const place = { ...position, offset: position.offset + sector * sectorBytes }
      sealBatch(forged, 0, place, { bodyBytes: 0, durablePosition: place, firstIndex: 0, entryCount: 0 })
      forged.copy(body, sector * sectorBytes - batchHeaderBytes)
    }
    const buffer = batchOf(body)
    for (let at = sectorBytes; at < buffer.length; at += sectorBytes) {
      expect(readBatchHeader(buffer, at, { ...position, offset: position.offset + at })).toBeUndefined()
    }
    const header = readBatchHeader(buffer, 0, position)
    if (header === undefined) throw new Error('the batch itself has a header')
    expect(unmaskBody(buffer, 0, header)).toEqual(body)
  })
})
