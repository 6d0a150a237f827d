// The cipher for connections between nodes. It is the same as that of `@libp2p/noise`, but faster for frames
// of more than 700 bytes.
//
// The library passes the raw key bytes to OpenSSL for every frame. Node then creates a key object each time,
// which takes 20 µs, three times as long as encrypting 2 KB. This module creates each key object once, and
// does not copy long frames into one buffer.

import { createCipheriv, createDecipheriv, createSecretKey, type KeyObject } from 'node:crypto'
import type { ConnectionEncrypter } from '@libp2p/interface'
import type { ICryptoInterface } from '@libp2p/noise'
import { asCrypto, defaultCrypto } from '@libp2p/noise/crypto'
import { Uint8ArrayList } from 'uint8arraylist'

/** Frames below this many bytes use the library's WebAssembly implementation, which is faster for them. */
const minFrameBytesForOpenSsl = 700

/**
 * Frames of this many bytes or more are encrypted chunk by chunk. For shorter frames it is faster to copy the
 * chunks into one buffer first.
 */
const minBytesForChunkedEncryption = 8 * 1024

const algorithm = 'chacha20-poly1305'
const authTagLength = 16

type Bytes = Parameters<ICryptoInterface['chaCha20Poly1305Encrypt']>[0]

const keyObjects = new WeakMap<Uint8Array, KeyObject>()

function keyObjectOf(key: Uint8Array): KeyObject {
  let keyObject = keyObjects.get(key)
  if (keyObject === undefined) {
    keyObject = createSecretKey(key)
    keyObjects.set(key, keyObject)
  }
  return keyObject
}

/**
 * The buffers to pass to the cipher. A short frame is joined into one buffer, and a long frame keeps its
 * chunks.
 */
function chunksOf(bytes: Bytes): Iterable<Uint8Array> {
  if (bytes instanceof Uint8Array) return [bytes]
  return bytes.byteLength < minBytesForChunkedEncryption ? [bytes.subarray()] : bytes
}

/** The value for the `crypto` option of `noise`. */
export const frameCrypto: ICryptoInterface = {
  ...defaultCrypto,
  chaCha20Poly1305Encrypt(plaintext, nonce, associatedData, key) {
    const { byteLength } = plaintext
    if (byteLength < minFrameBytesForOpenSsl)
      return asCrypto.chaCha20Poly1305Encrypt(plaintext, nonce, associatedData, key)
    const cipher = createCipheriv(algorithm, keyObjectOf(key), nonce, { authTagLength })
    cipher.setAAD(associatedData, { plaintextLength: byteLength })
    const encrypted = Array.from(chunksOf(plaintext), (chunk) => cipher.update(chunk))
    cipher.final()
    encrypted.push(cipher.getAuthTag())
    return byteLength < minBytesForChunkedEncryption
      ? Buffer.concat(encrypted)
      : new Uint8ArrayList(...encrypted)
  },
  /** Throws if the authentication tag does not match the bytes. */
  chaCha20Poly1305Decrypt(ciphertext, nonce, associatedData, key, target) {
    if (ciphertext.byteLength < minFrameBytesForOpenSsl) {
      return asCrypto.chaCha20Poly1305Decrypt(ciphertext, nonce, associatedData, key, target)
    }
    const payloadEnd = ciphertext.byteLength - authTagLength
    const decipher = createDecipheriv(algorithm, keyObjectOf(key), nonce, { authTagLength })
    decipher.setAAD(associatedData, { plaintextLength: payloadEnd })
    decipher.setAuthTag(ciphertext.subarray(payloadEnd))
    const encrypted =
      ciphertext instanceof Uint8Array
        ? ciphertext.subarray(0, payloadEnd)
        : ciphertext.sublist(0, payloadEnd)
    const decrypted = Array.from(chunksOf(encrypted), (chunk) => decipher.update(chunk))
    decipher.final()
    return new Uint8ArrayList(...decrypted)
  },
}

/** Noise has 2^32 nonces for each direction. The margin is for the frames until the connection has ended. */
const defaultMaxFrames = 2 ** 32 - 2 ** 24
const maxPayloadBytes = 0xffff - authTagLength

/**
 * Ends each connection before its nonces are used up, so that the peers connect again with new keys. Noise
 * would throw instead, and yamux lets that error end the process if the frame opens a stream.
 */
export function limitFrames(
  encrypter: ConnectionEncrypter,
  maxFrames = defaultMaxFrames,
): ConnectionEncrypter {
  for (const direction of ['secureInbound', 'secureOutbound'] as const) {
    const secure = encrypter[direction].bind(encrypter)
    encrypter[direction] = async (plainConnection, options) => {
      const secured = await secure(plainConnection, options)
      const { connection } = secured
      const send = connection.send.bind(connection)
      let frames = 0
      connection.send = (bytes) => {
        frames += Math.ceil(bytes.byteLength / maxPayloadBytes)
        // The caller may still send more in this turn, which would throw on an aborted connection.
        if (frames > maxFrames)
          setImmediate(() => connection.abort(new Error('The connection needs new keys')))
        return send(bytes)
      }
      return secured
    }
  }
  return encrypter
}
