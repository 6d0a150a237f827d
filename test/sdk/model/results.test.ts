// Decodes base64 on both sides of the length from which the runtime's own decoder takes over.

import { expect, it } from 'vitest'
import { fromBase64 } from '../../../src/sdk/model/results.ts'

const lengths = [...Array(130).keys(), 1024 * 1024]

it('a decoded value is a plain Uint8Array that shares its buffer with nothing', () => {
  for (const length of lengths) {
    const value = Buffer.alloc(length, 'fbff00c3a97e3f', 'hex')
    const decoded = fromBase64(value.toString('base64'))
    expect([decoded.constructor, decoded.buffer.byteLength, value.equals(decoded)]).toEqual([
      Uint8Array,
      length,
      true,
    ])
  }
})

it('an invalid character is refused wherever it is', () => {
  for (const length of [3, 57, 60, 61, 62, 200]) {
    const text = Buffer.alloc(length, 'abc').toString('base64')
    for (let at = 0; at < text.replaceAll('=', '').length; at++)
      expect(
        () => fromBase64(`${text.slice(0, at)}!${text.slice(at + 1)}`),
        `${length} bytes, at ${at}`,
      ).toThrow()
  }
})
