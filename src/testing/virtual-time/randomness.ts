// Replaces `Math.random` and the random functions of `crypto` with functions that depend only on the seed.

import crypto from 'node:crypto'
import type { World } from '../simulator/world.ts'
import type { Overrides } from './overrides.ts'

type Callback = (error: null, value: unknown) => void

export function installRandomness(overrides: Overrides, world: World): void {
  const mathBytes = byteSource(world, 'math')
  const cryptoBytes = byteSource(world, 'crypto')
  const { randomBytes, randomFillSync, randomInt } = crypto
  const getRandomValues = crypto.webcrypto.getRandomValues.bind(crypto.webcrypto)
  const fillWithSeededBytes = <View extends ArrayBufferView | ArrayBuffer>(
    view: View,
    offset = 0,
    size?: number,
  ): View => {
    const allBytes = ArrayBuffer.isView(view)
      ? Buffer.from(view.buffer, view.byteOffset, view.byteLength)
      : Buffer.from(view)
    const bytesPerElement = 'BYTES_PER_ELEMENT' in view ? Number(view.BYTES_PER_ELEMENT) : 1
    const bytesToFill = allBytes.subarray(
      offset * bytesPerElement,
      size === undefined ? undefined : (offset + size) * bytesPerElement,
    )
    bytesToFill.set(cryptoBytes(bytesToFill.length))
    return view
  }
  const randomUuid = () =>
    cryptoBytes(15)
      .toString('hex')
      .replace(/(.{8})(.{4})(.{3})(.{3})/, `$1-$2-4$3-${'89ab'[cryptoBytes(1).readUInt8() % 4]}$4-`)
  // The next two replacements first call the real function, so that it validates the arguments. They then
  // discard its random result.
  const randomFill = (view: Uint8Array, offset?: number, size?: number) =>
    fillWithSeededBytes(randomFillSync(view, offset, size), offset, size)
  const randomInteger = (first: number, second?: number) => {
    const [min, max] = second === undefined ? [0, first] : [first, second]
    randomInt(min, max)
    return min + Math.floor(randomFraction(cryptoBytes) * (max - min))
  }
  overrides.replace(Math, 'random', () => randomFraction(mathBytes))
  overrides.replace(
    crypto,
    'randomBytes',
    withCallback((size: number) => fillWithSeededBytes(randomBytes(size))),
  )
  overrides.replace(crypto, 'randomFillSync', randomFill)
  overrides.replace(crypto, 'randomFill', withCallback(randomFill))
  overrides.replace(crypto, 'randomInt', withCallback(randomInteger))
  overrides.replace(crypto, 'randomUUID', randomUuid)
  if ('randomUUIDv7' in crypto) {
    overrides.replace(crypto, 'randomUUIDv7', () => {
      const timestampHex = Date.now().toString(16).padStart(12, '0')
      return `${timestampHex.slice(0, 8)}-${timestampHex.slice(8)}-7${randomUuid().slice(15)}`
    })
  }
  overrides.replace(crypto.webcrypto, 'randomUUID', randomUuid)
  overrides.replace(crypto.webcrypto, 'getRandomValues', (view: Uint8Array<ArrayBuffer>) =>
    fillWithSeededBytes(getRandomValues(view)),
  )
}

/**
 * Returns a source of random bytes. Each draw depends only on the seed, the virtual time, and the number of
 * earlier draws at that time.
 *
 * A plain seeded sequence would not be repeatable. Some libraries draw a random number when they are loaded,
 * which happens only in the first run of a process. That draw would shift all later numbers of that run.
 */
function byteSource(world: World, name: string): (size: number) => Buffer {
  let lastDrawTime = 0
  let drawCount = 0
  return (size) => {
    drawCount = lastDrawTime === world.now ? drawCount + 1 : 0
    lastDrawTime = world.now
    return crypto
      .createHash('shake128', { outputLength: size })
      .update(`${name} ${world.seed} ${lastDrawTime} ${drawCount}`)
      .digest()
  }
}

function randomFraction(bytes: (size: number) => Buffer): number {
  return Number(bytes(8).readBigUInt64BE() >> 11n) / 2 ** 53
}

function withCallback(draw: (...args: never[]) => unknown): (...args: unknown[]) => unknown {
  return (...args) => {
    if (typeof args.at(-1) !== 'function') return Reflect.apply(draw, undefined, args)
    const callback = args.pop() as Callback
    setImmediate(callback, null, Reflect.apply(draw, undefined, args))
    return undefined
  }
}
