// Tests real transports whose peers have host names. A fake replaces the resolver of the operating system.

import dns, { type LookupAddress } from 'node:dns'
import { once } from 'node:events'
import { createServer, isIP } from 'node:net'
import { expect, onTestFinished, test, vi } from 'vitest'
import { HostNames } from '../../../src/node/libp2p/host-names.ts'
import { type Libp2pOptions, Libp2pTransport } from '../../../src/node/libp2p/libp2p.ts'
import { firstSeed, peerOfSeed } from '../../../src/node/libp2p/peer-key.ts'
import { UnansweredError } from '../../../src/node/transport.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { generatePeerKey } from '../../support/peer-keys.ts'
import { freePorts } from '../../support/ports.ts'
import { cluster } from '../cluster-ids.ts'
import { RecordingNode } from '../transport-contract.ts'

const dialTimeoutMs = 500
const slowLookupMs = dialTimeoutMs + 200

/** Answers lookups in `.test`. A lookup fails if there is no address, and hangs if `delayMs` is infinite. */
function fakeResolver(ips: readonly string[], delayMs = 0) {
  const resolver = { ips, delayMs, lookups: 0 }
  const realLookup = dns.lookup
  const lookup = (
    host: string,
    options: dns.LookupAllOptions,
    done: (error: Error | null, records: LookupAddress[]) => void,
  ) => {
    if (!host.endsWith('.test')) return realLookup(host, options, done)
    resolver.lookups += 1
    const records = resolver.ips.map((address) => ({ address, family: isIP(address) }))
    const error = records.length === 0 ? new Error('ENOTFOUND') : null
    if (Number.isFinite(resolver.delayMs)) setTimeout(done, resolver.delayMs, error, records)
  }
  const spy = vi.spyOn(dns, 'lookup').mockImplementation(lookup as typeof dns.lookup)
  onTestFinished(() => spy.mockRestore())
  return resolver
}

/** Accepts connections at `127.0.0.2:port`, and never answers. */
async function muteServer(port: number, onConnection = () => {}) {
  const counts = { closed: 0 }
  const server = createServer((socket) => {
    onConnection()
    socket
      .on('error', () => undefined)
      .on('close', () => {
        counts.closed += 1
      })
      .resume()
  })
  await once(server.listen(port, '127.0.0.2'), 'listening')
  onTestFinished(() => void server.close())
  return counts
}

async function startNode(id: string, options: Pick<Libp2pOptions, 'listen' | 'initialPeerKeys'>) {
  const key = await generatePeerKey()
  const hello = { clusterId: cluster, id, incarnation: 1 }
  const transport = new Libp2pTransport({ key, hello, addressDialTimeoutMs: dialTimeoutMs, ...options })
  onTestFinished(() => transport.close())
  const node = new RecordingNode({ transport, peer: { peer: key.peer, id, addresses: [] } })
  await node.start([])
  return node
}

/** Starts two nodes. Only a dials, because b knows no address of a. b has replaced its first key. */
async function setUp() {
  const port = await freePorts(1)
  const name = `/dns4/b.test/tcp/${port}`
  const listen = `/ip4/127.0.0.1/tcp/${port}`
  const seed = firstSeed('secret', { cluster: 'test', id: 'b' })
  const firstKey = { id: 'b', p2p: name, peer: peerOfSeed(seed), seed: () => seed }
  const a = await startNode('a', { listen: '/ip4/127.0.0.1/tcp/0', initialPeerKeys: [firstKey] })
  const b = await startNode('b', { listen, initialPeerKeys: [firstKey] })
  b.transport.setPeers([a.peer])
  const dial = (...addresses: string[]) => a.transport.setPeers([{ ...b.peer, addresses }])
  const connected = () => eventually('the connection', () => a.transport.isConnected(b.id), 10)
  return { a, b, port, name, listen, firstKey, dial, connected }
}

test('a peer connects although each lookup takes longer than a dial may', async () => {
  fakeResolver(['127.0.0.1'], slowLookupMs)
  const { name, dial, connected } = await setUp()
  dial(name)
  await connected()
})

test('a /dns4/ name with only an IPv6 address connects', async () => {
  // A mapped address works on machines without an IPv6 interface too.
  fakeResolver(['::ffff:7f00:1'])
  const { name, dial, connected } = await setUp()
  dial(name)
  await connected()
})

test('a node follows a name that moves', async () => {
  const resolver = fakeResolver(['127.0.0.2'], 200)
  const { name, dial, connected } = await setUp()
  dial(name)
  await eventually('a second lookup', () => resolver.lookups >= 2)
  resolver.ips = ['127.0.0.1']
  await connected()
})

test('a lookup that keeps failing is reported once, and the peer connects when its name exists', async () => {
  const resolver = fakeResolver([])
  const { a, name, dial, connected } = await setUp()
  dial(name)
  await eventually('several lookups', () => resolver.lookups >= 3)
  resolver.ips = ['127.0.0.1']
  await connected()
  expect(a.refusals).toEqual([
    "cannot look up the peer b.test (ENOTFOUND): check the name and this machine's DNS servers.",
  ])
})

test('each name that cannot be looked up gets its own report', async () => {
  fakeResolver([])
  const { a, port, name, dial } = await setUp()
  dial(name, `/dns4/other.test/tcp/${port}`)
  await eventually('two reports', () => a.refusals.length >= 2)
  expect(a.refusals).toEqual([expect.stringContaining('b.test'), expect.stringContaining('other.test')])
})

test("while a lookup hangs, a node keeps dialling the peer's IP address and starts no second lookup", async () => {
  const resolver = fakeResolver([], Infinity)
  const { port, name, listen, dial, connected } = await setUp()
  const mute = await muteServer(port)
  const resolve = vi.spyOn(HostNames.prototype, 'resolve')
  onTestFinished(() => resolve.mockRestore())
  dial(name, `/ip4/127.0.0.2/tcp/${port}`)
  await eventually('the end of a dial that gets no answer', () => mute.closed >= 1)
  dial(name, listen)
  await connected()
  expect(resolver.lookups).toBe(1)
  expect(resolve).toHaveBeenCalledWith(name, expect.objectContaining({ hasAlternative: true }))
})

test('a transport closes while a lookup hangs, and rejects the request that waits for it', async () => {
  const resolver = fakeResolver([], Infinity)
  const { a, b, name, dial } = await setUp()
  dial(name)
  const request = a.transport.request(b.id, { type: 'whoAreYou' }, { signal: new AbortController().signal })
  await eventually('the lookup', () => resolver.lookups === 1)
  await Promise.all([expect(request).rejects.toThrow('stopping'), a.transport.close()])
})

test.each([
  { fault: 'each lookup outlasts the request', ips: ['127.0.0.1'], delayMs: 2500, timeoutMs: 2000 },
  {
    fault: 'its first address never answers',
    ips: ['127.0.0.2', '127.0.0.1'],
    delayMs: 0,
    timeoutMs: dialTimeoutMs,
  },
])(
  'a node with a replaced key can be asked by name although $fault (rule 10)',
  async ({ ips, delayMs, timeoutMs }) => {
    fakeResolver(ips, delayMs)
    const { a, port, firstKey } = await setUp()
    await muteServer(port)
    a.transport.setPeers([{ id: 'b', peer: firstKey.peer, addresses: [firstKey.p2p] }])
    const ask = () =>
      a.transport.request(firstKey.peer, { type: 'whoAreYou' }, { signal: AbortSignal.timeout(timeoutMs) })
    await eventually(async () => expect(await ask()).toEqual({ type: 'done' }), { seconds: 20 })
  },
)

test('a node with a replaced key does not count as absent while its other addresses are dialled (rule 10)', async () => {
  fakeResolver(['127.0.0.1', '127.0.0.2'])
  const { a, port, firstKey } = await setUp()
  const aborter = new AbortController()
  await muteServer(port, () => aborter.abort())
  a.transport.setPeers([{ id: 'b', peer: firstKey.peer, addresses: [firstKey.p2p] }])
  const request = a.transport.request(firstKey.peer, { type: 'whoAreYou' }, { signal: aborter.signal })
  await expect(request).rejects.toBeInstanceOf(UnansweredError)
})
