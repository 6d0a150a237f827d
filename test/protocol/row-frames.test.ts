// The format of frames, and that no cut or changed byte goes unnoticed.

import { expect, it } from 'vitest'
import { decodeFrame, encodeFrame, FrameSplitter, type RowSource } from '../../src/protocol/row-frames.ts'

const options = { values: true, epochMsOf: (expires: number) => expires + 1000 }
const source = (key: string, fields: Partial<RowSource> = {}): RowSource => ({
  key: Buffer.from(key),
  revision: 7,
  contentType: 'a/b',
  value: Buffer.from('v'),
  ...fields,
})
const sources = [
  source('a', { revision: 2 ** 48 - 1, expires: 1_800_000_000_000 }),
  source('b', { value: Buffer.alloc(0), leased: true }),
  source('c', { contentType: 'c/d', value: undefined, size: 300 }),
  source('d/', { contentType: '' }),
]
const frame = encodeFrame(sources, {
  ...options,
  isPrefix: ({ contentType }) => contentType === '',
  fields: { revision: 9 },
})

it('the bytes of a frame never change, because released clients read them', () => {
  expect(Buffer.from(frame).toString('hex')).toMatchInlineSnapshot(
    `"0000006af44f45150000000e000000057b227265766973696f6e223a397d616263642f07000100000001ffffffffffff427a3185c53e800003612f6276090001000000000000000000070200010000012c00000000000703632f64130002000000010000000000070076"`,
  )
})

it('a frame keeps its rows and fields', () => {
  const plain = { isPrefix: false, revision: 7, contentType: 'a/b', size: 1, leased: false }
  const value = Uint8Array.of(118)
  expect(decodeFrame(frame)).toEqual({
    fields: { revision: 9 },
    rows: [
      { ...plain, key: 'a', value, revision: 2 ** 48 - 1, expires: 1_800_000_001_000 },
      { ...plain, key: 'b', value: new Uint8Array(), size: 0, leased: true },
      { ...plain, key: 'c', contentType: 'c/d', size: 300 },
      { ...plain, key: 'd/', value, contentType: '', isPrefix: true },
    ],
  })
  expect(decodeFrame(encodeFrame([], options))).toEqual({ rows: [] })
})

it('a frame without values has their sizes', () => {
  const { rows } = decodeFrame(encodeFrame(sources, { ...options, values: false }))
  expect(rows.map(({ size, value }) => value ?? size)).toEqual([1, 0, 300, 1])
})

it('keys keep a byte order mark and characters of any length', () => {
  const keys = ['\ufeffa', '', 'ü', '\ufeff😀', '\0']
  const { rows } = decodeFrame(
    encodeFrame(
      keys.map((key) => source(key)),
      options,
    ),
  )
  expect(rows.map(({ key }) => key)).toEqual(keys)
})

it('a value has memory of its own, even if the frame is a Buffer', () => {
  expect(decodeFrame(Buffer.from(frame)).rows[0]?.value?.buffer.byteLength).toBe(1)
})

it('a frame that is cut, extended or changed in any bit is refused', () => {
  expect(() => decodeFrame(Buffer.concat([frame, Buffer.of(0)]))).toThrow('a frame of rows')
  for (const [at, byte] of frame.entries()) {
    expect(() => decodeFrame(frame.subarray(0, at))).toThrow('a frame of rows')
    for (let bit = 0; bit < 8; bit++)
      expect(() => decodeFrame(frame.with(at, byte ^ (1 << bit)))).toThrow('a frame of rows')
  }
})

it('a frame with a right checksum is refused if its sizes do not add up', () => {
  const tooLongKey = encodeFrame([source('k'.repeat(2 ** 16))], options)
  const tooLongType = encodeFrame([source('k', { contentType: 't'.repeat(256) })], options)
  for (const malformed of [tooLongKey, tooLongType]) expect(() => decodeFrame(malformed)).toThrow('malformed')
})

it('frames are found in chunks of any size', () => {
  const frames = [frame, encodeFrame([], options), frame]
  const body = new Uint8Array(Buffer.concat(frames))
  for (let size = 1; size <= body.length; size++) {
    const splitter = new FrameSplitter()
    const found: Uint8Array[] = []
    for (let at = 0; at < body.length; at += size) found.push(...splitter.push(body.subarray(at, at + size)))
    expect(found).toEqual(frames)
  }
})
