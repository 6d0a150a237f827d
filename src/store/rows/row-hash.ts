// The hash of a row for the digest of the state. It has 128 bits, and is the same on every machine.
//
// It is MurmurHash3 (x86, 128 bits; Austin Appleby, public domain) over the lengths and bytes of key and
// value, padded with zeros to whole blocks. It must detect faults, such as a flipped bit or a missing or
// stale row, but not attacks. A collision would not help an attacker, because all members apply the same
// commands. In JavaScript it takes an eighth of the time of SHA-256 for a row of 300 bytes, and half the time
// for 64 KiB.

import { endianness } from 'node:os'
import { putBytes } from '../../runtime/byte-fields.ts'

/** A 128-bit hash as four signed 32-bit words. */
export type RowHash = readonly [number, number, number, number]

// Rows are copied into this buffer, so that they can be read as 32-bit words. A larger row is hashed in
// parts.
const scratch = Buffer.alloc(64 * 1024)
const scratchWords = new Int32Array(scratch.buffer, scratch.byteOffset, scratch.length / 4)
const isBigEndian = endianness() === 'BE'
/** The hash state of the row that is being hashed. */
const hashState = new Int32Array(4)
const lengthSize = 4

/**
 * Hashes a row's key and value. The hash also depends on the key's length. `valueSuffix` is hashed as if it
 * were appended to the value.
 */
export function hashRow(key: Uint8Array, value: Uint8Array, valueSuffix?: Uint8Array): RowHash {
  resetHash(key.length)
  const end = appendToHashInput(value, appendToHashInput(key, lengthSize))
  return finishHash(
    valueSuffix ? appendToHashInput(valueSuffix, end) : end,
    lengthSize + key.length + value.length + (valueSuffix?.length ?? 0),
  )
}

function resetHash(keySize: number): void {
  for (let at = 0; at < 4; at++) {
    hashState[at] = 0
    scratch[at] = keySize >>> (8 * at)
  }
}

/**
 * Copies bytes into `scratch` from the offset `start`, and mixes the buffer into the hash whenever it is
 * full. Returns the offset after the bytes.
 */
function appendToHashInput(bytes: Uint8Array, start: number): number {
  let at = start
  let from = 0
  while (bytes.length - from > scratch.length - at) {
    const part = bytes.subarray(from, from + scratch.length - at)
    scratch.set(part, at)
    mixScratchIntoHash(scratch.length)
    from += part.length
    at = 0
  }
  return putBytes(scratch, at, bytes, from)
}

/** Mixes the first `end` bytes of `scratch` into the hash state. `end` is a multiple of 16. */
function mixScratchIntoHash(end: number): void {
  // The words are read as little-endian on every machine, so that the hash is the same.
  if (isBigEndian) scratch.subarray(0, end).swap32()
  let { 0: a = 0, 1: b = 0, 2: c = 0, 3: d = 0 } = hashState
  for (let at = 0; at < end / 4; at += 4) {
    let k = Math.imul(scratchWords[at] ?? 0, 0x239b961b)
    a ^= Math.imul((k << 15) | (k >>> 17), 0xab0e9789)
    a = ((a << 19) | (a >>> 13)) + b
    a = (Math.imul(a, 5) + 0x561ccd1b) | 0
    k = Math.imul(scratchWords[at + 1] ?? 0, 0xab0e9789)
    b ^= Math.imul((k << 16) | (k >>> 16), 0x38b34ae5)
    b = ((b << 17) | (b >>> 15)) + c
    b = (Math.imul(b, 5) + 0x0bcaa747) | 0
    k = Math.imul(scratchWords[at + 2] ?? 0, 0x38b34ae5)
    c ^= Math.imul((k << 17) | (k >>> 15), 0xa1e38b93)
    c = ((c << 15) | (c >>> 17)) + d
    c = (Math.imul(c, 5) + 0x96cd1c35) | 0
    k = Math.imul(scratchWords[at + 3] ?? 0, 0xa1e38b93)
    d ^= Math.imul((k << 18) | (k >>> 14), 0x239b961b)
    d = ((d << 13) | (d >>> 19)) + a
    d = (Math.imul(d, 5) + 0x32ac3b17) | 0
  }
  hashState[0] = a
  hashState[1] = b
  hashState[2] = c
  hashState[3] = d
}

/**
 * Pads the bytes that remain in `scratch` with zeros, mixes them in, and returns the hash. `size` is the
 * total number of hashed bytes.
 */
function finishHash(pendingBytes: number, size: number): RowHash {
  let paddedBytes = pendingBytes
  while (paddedBytes % 16 !== 0) scratch[paddedBytes++] = 0
  mixScratchIntoHash(paddedBytes)
  let { 0: a = 0, 1: b = 0, 2: c = 0, 3: d = 0 } = hashState
  a ^= size
  b ^= size
  c ^= size
  d ^= size
  a = (a + b + c + d) | 0
  b = (b + a) | 0
  c = (c + a) | 0
  d = (d + a) | 0
  a = avalanche(a)
  b = avalanche(b)
  c = avalanche(c)
  d = avalanche(d)
  a = (a + b + c + d) | 0
  return [a, (b + a) | 0, (c + a) | 0, (d + a) | 0]
}

/** MurmurHash3's finalizer, which makes each bit of the result depend on every bit of the input. */
export function avalanche(hashWord: number): number {
  let h = hashWord
  h = Math.imul(h ^ (h >>> 16), 0x85ebca6b)
  h = Math.imul(h ^ (h >>> 13), 0xc2b2ae35)
  return h ^ (h >>> 16)
}

/** The hash as 32 hex digits. */
export function hexOf(hashWords: RowHash): string {
  return hashWords.map((hashWord) => (hashWord >>> 0).toString(16).padStart(8, '0')).join('')
}
