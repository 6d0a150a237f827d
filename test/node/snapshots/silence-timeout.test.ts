// Tests when a request for a snapshot times out, on a simulated link that needs 20 s for a chunk.

import { setTimeout as delay } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { requestsUntilSilence } from '../../../src/node/snapshots/silence-timeout.ts'
import type { TransportHandlers } from '../../../src/node/transport.ts'
import { realClock } from '../../../src/runtime/clock.ts'
import { MemoryNetwork } from '../../../src/testing/simulator/memory-network.ts'
import { inVirtualTime } from '../../support/virtual-time.ts'

const ignore = () => undefined
const handlers: TransportHandlers = {
  request: async () => ({ type: 'chunk', bytes: new Uint8Array(900_000), crc: 0 }),
  message: ignore,
  partialMessage: ignore,
  connected: ignore,
  disconnected: ignore,
  refused: ignore,
  refusedByPeer: ignore,
  claimedByOtherCluster: ignore,
}

async function requestTwoChunks(isWanted = () => true) {
  const network = new MemoryNetwork()
  const join = async (id: string, peer: string) => {
    const transport = network.transport(id, { clusterId: 'cluster', id, incarnation: 1 })
    transport.setPeers([{ peer, id: peer, addresses: [] }])
    await transport.start(handlers)
    return transport
  }
  await join('sender', 'receiver')
  const request = requestsUntilSilence({
    transport: await join('receiver', 'sender'),
    clock: realClock,
    isWanted,
    mayFindFasterSource: () => false,
  })
  network.throttle('sender', 'receiver', 45_000)
  const startedAt = performance.now()
  const at = (what: string) => () => `${what} at ${Math.round((performance.now() - startedAt) / 1000)} s`
  const chunk = () => request('sender', { type: 'sendChunk', index: 1 }).then(at('arrives'), at('fails'))
  return { network, ends: Promise.all([chunk(), chunk()]) }
}

it(
  'waits for a slow chunk, and for the chunk behind it',
  inVirtualTime(async () => {
    const { ends } = await requestTwoChunks()
    expect(await ends).toEqual(['arrives at 20 s', 'arrives at 40 s'])
  }),
)

it.each([0, 1, 9, 11])(
  'fails ten seconds after the last byte, if the link is cut at %i s',
  inVirtualTime(async (seconds: number) => {
    const { network, ends } = await requestTwoChunks()
    await delay(1000 * seconds)
    network.cutOneWay('sender', 'receiver')
    expect(await ends).toEqual(Array(2).fill(`fails at ${seconds + 10} s`))
  }),
)

it(
  'does not keep a stopping node waiting for slow chunks',
  inVirtualTime(async () => {
    const { ends } = await requestTwoChunks(() => false)
    expect(await ends).toEqual(['fails at 10 s', 'fails at 10 s'])
  }),
)
