// Tests that an emptied node trusts a peer with an unknown key only if the peer proves that it has the
// cluster's secret (rule 10).

import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { Libp2pTransport } from '../../../src/node/libp2p/libp2p.ts'
import { firstSeed, loadPeerKey, peerOfSeed } from '../../../src/node/libp2p/peer-key.ts'
import { type TransportHandlers, UnansweredError } from '../../../src/node/transport.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { generatePeerKey } from '../../support/peer-keys.ts'
import { freePorts } from '../../support/ports.ts'
import { cluster } from '../cluster-ids.ts'

const identity = { type: 'identity', id: 'n1', clusterId: cluster, begun: true } as const

function start(transport: Libp2pTransport, handlers: Partial<TransportHandlers> = {}): Promise<void> {
  const ignore = () => undefined
  onTestFinished(() => transport.close())
  return transport.start({
    message: ignore,
    partialMessage: ignore,
    connected: ignore,
    disconnected: ignore,
    refused: ignore,
    refusedByPeer: ignore,
    claimedByOtherCluster: ignore,
    request: async () => identity,
    ...handlers,
  })
}

/**
 * Starts n1 with a random key. Returns a function with which the empty n2, which knows only n1's first key,
 * asks for n1's identity.
 */
async function setUp({ secret = 'shared', isBootstrapped = true, allows = true }) {
  const p2p = `/ip4/127.0.0.1/tcp/${await freePorts(1)}`
  const firstKeyOf = (text: string) => {
    const seed = firstSeed(text, { cluster: 'test', id: 'n1' })
    return { id: 'n1', p2p, peer: peerOfSeed(seed), seed: () => seed }
  }
  const known = firstKeyOf('shared')
  const member = new Libp2pTransport({
    key: await generatePeerKey(),
    listen: p2p,
    hello: { id: 'n1', incarnation: 1, clusterId: isBootstrapped ? cluster : undefined },
    initialPeerKeys: [firstKeyOf(secret)],
  })
  const empty = new Libp2pTransport({
    key: await generatePeerKey(),
    listen: '/ip4/127.0.0.1/tcp/0',
    hello: { id: 'n2', incarnation: 0, clusterId: undefined },
    initialPeerKeys: [known],
  })
  member.setPeers(allows ? [{ id: 'n2', peer: empty.self, addresses: [] }] : [])
  empty.setPeers([{ id: 'n1', peer: known.peer, addresses: [p2p] }])
  for (const transport of [member, empty]) await start(transport)
  return () =>
    empty
      .request(known.peer, { type: 'whoAreYou' }, { signal: AbortSignal.timeout(10_000) })
      .catch((error: unknown) => error)
}

it('a node without data trusts a member with an unexpected peer key if that member proves that it knows the cluster secret', async () => {
  const ask = await setUp({})
  await eventually(async () => expect(await ask()).toMatchObject(identity))
})

it("a member refuses a non-member even if that node has the cluster's secret", async () => {
  const ask = await setUp({ allows: false })
  await eventually(async () => expect(await ask()).toMatchObject({ refusal: { cause: 'stranger' } }))
})

it.each([{ secret: 'another' }, { isBootstrapped: false }])(
  'a node without data distrusts a peer with an unexpected key if the peer has the wrong secret or belongs to no cluster: %j',
  async (options) => {
    const ask = await setUp(options)
    await eventually(async () => expect(await ask()).toBeInstanceOf(UnansweredError))
  },
)

it.each([
  { secret: 'shared', claims: ['n2'] },
  { secret: 'another', claims: [] },
])(
  "a node accepts a peer's claim that the node belongs to another cluster only if the peer knows the cluster secret: %j",
  async ({ secret, claims }) => {
    const p2p = `/ip4/127.0.0.1/tcp/${await freePorts(1)}`
    const directory = await mkdtemp(join(tmpdir(), 'trivet-key-'))
    onTestFinished(() => rm(directory, { recursive: true }))
    const seedOf = (text: string) => () => firstSeed(text, { cluster: 'test', id: 'n1' })
    const key = await loadPeerKey(directory, seedOf('shared')())
    const initiator = new Libp2pTransport({
      key,
      listen: p2p,
      hello: { id: 'n1', incarnation: 1, clusterId: 'f'.repeat(32) },
      initialPeerKeys: [{ id: 'n1', p2p, peer: key.peer, seed: seedOf('shared') }],
    })
    const member = new Libp2pTransport({
      key: await generatePeerKey(),
      listen: '/ip4/127.0.0.1/tcp/0',
      hello: { id: 'n2', incarnation: 1, clusterId: cluster },
      initialPeerKeys: [{ id: 'n1', p2p, peer: key.peer, seed: seedOf(secret) }],
    })
    member.setPeers([{ id: 'n1', peer: key.peer, addresses: [p2p] }])
    const claimed = new Set<string>()
    await start(initiator, { claimedByOtherCluster: ({ id }) => claimed.add(id) })
    await start(member)
    // Wait for several refusals, so that at least one of them has followed a hello.
    await eventually('several refusals', () => initiator.counters().refusedStreams >= 6)
    expect([...claimed]).toEqual(claims)
  },
)
