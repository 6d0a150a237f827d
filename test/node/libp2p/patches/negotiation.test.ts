// Tests the guard of a protocol negotiation. It allows length-prefixed protocol names, and nothing that
// libp2p cannot decode.

import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { guardNegotiation, Negotiation } from '../../../../src/node/libp2p/patches/negotiation.ts'

const lengthPrefixed = (name: string): Buffer => {
  const { length } = name
  const size = length > 127 ? [(length & 0x7f) | 0x80, length >> 7] : [length]
  return Buffer.concat([Buffer.from(size), Buffer.from(name, 'latin1')])
}
const header = lengthPrefixed('/multistream/1.0.0\n')
const taken = lengthPrefixed('/noise\n')

/** The same bytes, split at these positions. */
function chunks(bytes: Buffer, ends: readonly number[]): readonly Buffer[] {
  const cuts = [0, ...ends.map((end) => end % (bytes.length + 1)).sort((a, b) => a - b), bytes.length]
  return cuts.slice(1).map((end, at) => bytes.subarray(cuts[at], end))
}

describe('a negotiation', () => {
  it('a protocol negotiation continues until the peer names a supported protocol, however the bytes are split', async () => {
    const name = fc
      .string({ unit: 'binary-ascii', minLength: 0, maxLength: 1024 })
      .filter((one) => one !== '/noise\n')
    await fc.assert(
      fc.property(fc.array(name, { maxLength: 4 }), fc.array(fc.nat(), { maxLength: 6 }), (names, ends) => {
        const negotiation = new Negotiation(['/noise'])
        const before = Buffer.concat([header, ...names.map(lengthPrefixed)])
        for (const chunk of chunks(before, ends)) expect(negotiation.parse(chunk)).toBe('open')
        expect(negotiation.parse(taken.subarray(0, 3))).toBe('open')
        expect(negotiation.parse(Buffer.concat([taken.subarray(3), Buffer.alloc(100, 0xff)]))).toBe('agreed')
      }),
    )
  })

  it.each([
    [16, 'agreed'],
    [17, 'broken'],
  ])('a protocol negotiation with %d names before the supported one is %s', (count, state) => {
    const names = [...Array.from({ length: count }, () => header), taken]
    expect(new Negotiation(['/noise']).parse(Buffer.concat(names))).toBe(state)
  })

  it.each([
    ['a length of three bytes', [0x80, 0x80, 0x01]],
    [
      'a length of nine bytes, which libp2p does not decode',
      [...Array.from({ length: 8 }, () => 0xfa), 0x40],
    ],
    ['a name above the maximum length', [0x81, 0x08]],
  ])(
    'a protocol negotiation fails on an invalid length prefix, in the first or a later message: %s',
    (_, bytes) => {
      expect(new Negotiation(['/noise']).parse(bytes)).toBe('broken')
      expect(new Negotiation(['/noise']).parse([...header, ...bytes])).toBe('broken')
    },
  )
})

describe("the guard that checks libp2p's protocol negotiation", () => {
  /**
   * A fake connection or stream. libp2p calls `onData` with incoming data, and `abort` with the reason for
   * closing it.
   */
  class Source {
    readonly seen: unknown[] = []
    onData(data: unknown): void {
      this.seen.push(data)
    }
    abort(error: Error): void {
      this.seen.push(error.message)
    }
  }

  it('passes valid bytes through, and removes itself once a protocol is agreed on', () => {
    const stream = new Source()
    guardNegotiation(stream, ['/noise'])
    stream.onData(header)
    // libp2p can also pass a list of chunks.
    stream.onData([taken.subarray(0, 2), taken.subarray(2)])
    stream.onData('whatever comes then')
    expect(stream.seen).toEqual([header, [taken.subarray(0, 2), taken.subarray(2)], 'whatever comes then'])
    expect(stream.onData).toBe(Source.prototype.onData)
  })

  it('aborts on invalid negotiation bytes instead of forwarding them', () => {
    const stream = new Source()
    guardNegotiation(stream, ['/noise'])
    stream.onData([0x80, 0x80, 0x80])
    expect(stream.seen).toEqual(['the incoming bytes are not a protocol negotiation'])
  })

  it('counts the names of all chunks together', () => {
    const stream = new Source()
    guardNegotiation(stream, ['/noise'])
    for (let count = 0; count < 17; count++) stream.onData(header)
    expect(stream.seen.indexOf('the incoming bytes are not a protocol negotiation')).toBe(16)
  })

  it('throws at installation if libp2p no longer has the private method that the guard wraps', () => {
    expect(() => guardNegotiation({}, ['/noise'])).toThrow('libp2p has changed')
  })
})
