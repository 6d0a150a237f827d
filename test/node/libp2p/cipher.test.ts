// Tests that Trivet's cipher produces the same bytes as libp2p's, so that nodes with either cipher understand
// each other. Also tests how frames are counted.

import { randomBytes } from 'node:crypto'
import { setImmediate as nextTurn } from 'node:timers/promises'
import type { ConnectionEncrypter } from '@libp2p/interface'
import { defaultCrypto } from '@libp2p/noise/crypto'
import { Uint8ArrayList } from 'uint8arraylist'
import { expect, test, vi } from 'vitest'
import { frameCrypto, limitFrames } from '../../../src/node/libp2p/cipher.ts'

/** Splits the bytes into several chunks, as libp2p often does. */
function listOf(bytes: Uint8Array): Uint8ArrayList {
  const cuts = [0, bytes.length >> 3, bytes.length >> 1, bytes.length]
  return new Uint8ArrayList(...cuts.slice(1).map((end, at) => bytes.subarray(cuts[at], end)))
}

const key = new Uint8Array(randomBytes(32))
const nonce = new Uint8Array(randomBytes(12))
const ad = new Uint8Array(randomBytes(32))

for (const size of [0, 1, 600, 700, 5000, 8192, 65_519]) {
  test(`encrypts and decrypts a frame of ${size} bytes like libp2p`, () => {
    const plain = new Uint8Array(randomBytes(size))
    for (const data of [ad, new Uint8Array()]) {
      const encrypted = defaultCrypto.chaCha20Poly1305Encrypt(plain, nonce, data, key).subarray()
      for (const bytes of [plain, listOf(plain)]) {
        const own = frameCrypto.chaCha20Poly1305Encrypt(bytes, nonce, data, key).subarray()
        expect(Buffer.compare(own, encrypted)).toBe(0)
      }
      for (const bytes of [encrypted, listOf(encrypted)]) {
        const decrypted = frameCrypto.chaCha20Poly1305Decrypt(bytes, nonce, data, key).subarray()
        expect(Buffer.compare(decrypted, plain)).toBe(0)
      }
    }
  })

  test(`rejects a modified frame of ${size} bytes`, () => {
    const encrypted = frameCrypto.chaCha20Poly1305Encrypt(new Uint8Array(size), nonce, ad, key).subarray()
    for (const at of [0, encrypted.length >> 1, encrypted.length - 1]) {
      const changed = Uint8Array.from(encrypted)
      changed[at] = (changed[at] ?? 0) ^ 1
      expect(() => frameCrypto.chaCha20Poly1305Decrypt(changed, nonce, ad, key)).toThrow()
    }
    expect(() => frameCrypto.chaCha20Poly1305Decrypt(encrypted, nonce, ad, new Uint8Array(32))).toThrow()
  })
}

test.each(['secureInbound', 'secureOutbound'] as const)(
  'the frame limit of %s counts each frame of a long message',
  async (direction) => {
    const connection = { send: (_: Uint8Array) => true, abort: vi.fn() }
    const secure = async () => ({ connection })
    const encrypter = { secureInbound: secure, secureOutbound: secure }
    limitFrames(encrypter as unknown as ConnectionEncrypter, 3)
    await encrypter[direction]()
    connection.send(new Uint8Array(2 * 65_519 + 1))
    await nextTurn()
    expect(connection.abort).not.toHaveBeenCalled()
    connection.send(new Uint8Array(1))
    await nextTurn()
    expect(connection.abort).toHaveBeenCalled()
  },
)
