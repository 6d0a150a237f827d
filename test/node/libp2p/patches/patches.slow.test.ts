// Checks that each patch of libp2p works and is still needed, so that a libp2p update which makes a patch
// unnecessary is noticed.

import { setTimeout as delay } from 'node:timers/promises'
import type { ConnectionEncrypter } from '@libp2p/interface'
import { LengthPrefixedDecoder } from '@libp2p/utils'
import * as fc from 'fast-check'
import { afterEach, describe, expect, it, vi } from 'vitest'
import { stopAtLastFrame } from '../../../../src/node/libp2p/patches/last-frame.ts'
import { guardNegotiation } from '../../../../src/node/libp2p/patches/negotiation.ts'
import { eventually } from '../../../../src/testing/eventually.ts'
import { PlainPair } from './plain-pair.ts'

afterEach(() => {
  vi.unstubAllGlobals()
})

type Conversation = {
  readonly messages: number
  readonly bytes: number
  /** Runs when the nodes are connected. */
  readonly onConnected: () => void
  readonly encrypter?: ((encrypter: ConnectionEncrypter) => ConnectionEncrypter) | undefined
}

/** Sends this many messages in two frames each, and each after the previous one has arrived. */
async function converse({ messages, bytes, onConnected, encrypter }: Conversation): Promise<void> {
  let received = 0
  await using pair = await PlainPair.start(
    (stream) => {
      stream.addEventListener('message', ({ data }) => {
        received += data.byteLength
      })
    },
    { patch: encrypter },
  )
  onConnected()
  const stream = await pair.open()
  for (let at = 1; at <= messages; at++) {
    stream.send(new Uint8Array(1))
    stream.send(new Uint8Array(bytes - 1))
    await eventually(() => expect(received).toBe(at * bytes), { pauseMs: 1 })
  }
}

describe("the patch that stops libp2p's decoder after the last complete frame", () => {
  /**
   * Counts the RangeErrors that 50 messages cause. A message of 100,000 bytes has several frames, which
   * arrive in several chunks.
   */
  async function errors(bytes: number, encrypter?: typeof stopAtLastFrame): Promise<number> {
    const apply = vi.fn(Reflect.apply)
    const onConnected = () => void vi.stubGlobal('RangeError', new Proxy(RangeError, { apply }))
    await converse({ messages: 50, bytes, onConnected, encrypter })
    return apply.mock.calls.length
  }

  it.each([100, 100_000])(
    'avoids the exception that unpatched libp2p throws and catches for every message: %i bytes',
    async (bytes) => {
      expect(await errors(bytes, stopAtLastFrame)).toBeLessThan(5)
      expect(await errors(bytes)).toBeGreaterThanOrEqual(50)
    },
  )

  it('returns each frame as early as the unpatched decoder, wherever the bytes are split', async () => {
    const frames = fc.array(fc.uint8Array({ maxLength: 40 }))
    await fc.assert(
      fc.asyncProperty(frames, fc.array(fc.nat(60)), async (all, sizes) => {
        const plain = new LengthPrefixedDecoder()
        const decoder = new LengthPrefixedDecoder()
        const secure = async () => ({ connection: { decoder } })
        const encrypter = { secureInbound: secure, secureOutbound: secure } as unknown as ConnectionEncrypter
        await stopAtLastFrame(encrypter).secureInbound(undefined as never)
        let rest = Buffer.concat(all.flatMap((frame) => [Buffer.of(frame.length), frame]))
        for (const size of [...sizes, rest.length]) {
          const read = (one: LengthPrefixedDecoder) =>
            [...one.decode(rest.subarray(0, size))].map((frame) => [...frame.subarray()])
          expect(read(decoder)).toEqual(read(plain))
          rest = rest.subarray(size)
        }
      }),
    )
  })
})

describe('the negotiation patch', () => {
  /** Whether the stream is closed within `ms` milliseconds after many unknown names. */
  async function ends(isGuarded: boolean, ms: number): Promise<boolean> {
    await using pair = await PlainPair.start(() => undefined)
    const stream = await pair.openUnnegotiated((incoming) => {
      if (isGuarded) guardNegotiation(incoming, ['/plain/1'])
    })
    const closed = new Promise<boolean>((resolve) => stream.addEventListener('close', () => resolve(true)))
    stream.send(Buffer.from(`\x13/multistream/1.0.0\n${'\x02a\n'.repeat(1000)}`))
    return await Promise.race([closed, delay(ms, false, { ref: false })])
  }

  it('many unknown names abort a negotiation, where unpatched libp2p answers them all', async () => {
    expect(await ends(true, 30_000)).toBe(true)
    expect(await ends(false, 300)).toBe(false)
  })
})
