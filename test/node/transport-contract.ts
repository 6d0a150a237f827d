// The contract tests for `Transport`: one suite that runs on the real network and on the in-memory network.

import { afterEach, beforeEach, describe, expect, test } from 'vitest'
import {
  type Hello,
  type Peer,
  type PeerMessage,
  type PeerRequest,
  type PeerResponse,
  type Transport,
  type TransportHandlers,
  UnansweredError,
} from '../../src/node/transport.ts'
import { RefusalError } from '../../src/node/wire/wire.ts'
import type { Entry, Message } from '../../src/raft/types.ts'
import { eventually } from '../../src/testing/eventually.ts'
import { cluster, otherCluster } from './cluster-ids.ts'

/** With `rejectsSilently`, a transport closes the connections of non-members without giving a reason. */
type TransportBehaviour = { readonly rejectsSilently?: boolean }

/** A network on which a test creates transports. `close` shuts down everything on the network. */
export type Fixture = {
  /**
   * Creates a transport without starting it. A transport that is created again under the same name has the
   * same peer id and address.
   */
  make(
    name: string,
    hello: Hello,
    behaviour: TransportBehaviour,
  ): Promise<{ readonly transport: Transport; readonly peer: Peer }>
  close(): Promise<void>
}

/** A node that records what its transport reports. */
export class RecordingNode {
  readonly transport: Transport
  readonly peer: Peer
  readonly events: string[] = []
  readonly messages: {
    readonly from: string
    readonly message: PeerMessage
    readonly incarnation: number
  }[] = []
  readonly refusals: string[] = []
  progress = 0
  /** Called after each event. */
  onEvent: () => void = () => undefined
  answer: (request: PeerRequest) => Promise<PeerResponse> = async () => ({ type: 'done' })

  constructor(created: { readonly transport: Transport; readonly peer: Peer }) {
    this.transport = created.transport
    this.peer = created.peer
  }

  get id(): string {
    return this.peer.peer
  }

  async start(peers: readonly RecordingNode[]): Promise<void> {
    this.transport.setPeers(peers.map(({ peer }) => peer))
    const handlers: TransportHandlers = {
      message: (from, message, { incarnation }) => this.messages.push({ from, message, incarnation }),
      partialMessage: () => {
        this.progress += 1
      },
      connected: (peer) => this.#note(`connected ${peer}`),
      disconnected: (peer, { byUs }) => this.#note(`disconnected ${peer}${byUs ? ' by us' : ''}`),
      request: (_, request) => this.answer(request),
      refused: (_, reason) => this.refusals.push(reason),
      refusedByPeer: () => undefined,
      claimedByOtherCluster: () => undefined,
    }
    await this.transport.start(handlers)
  }

  #note(event: string): void {
    this.events.push(event)
    this.onEvent()
  }

  /** Builds a Raft message from this node to the node `to`. */
  raft(to: RecordingNode, body: DistributiveOmit<Message, 'from' | 'to'>): PeerMessage {
    return { type: 'raft', message: { from: this.id, to: to.id, ...body } }
  }
}

type DistributiveOmit<T, K extends PropertyKey> = T extends unknown ? Omit<T, K> : never

/** Sends a request from one node to the other, and returns its error or its response. */
async function requestError(from: RecordingNode, to: RecordingNode, milliseconds = 5_000): Promise<unknown> {
  try {
    const signal = AbortSignal.timeout(milliseconds)
    return await from.transport.request(to.id, { type: 'whoAreYou' }, { signal })
  } catch (error) {
    return error
  }
}

export function commandsEntry(index: number, bytes: number): Entry {
  return { type: 'commands', index, term: 1, data: Buffer.alloc(bytes, index) }
}

export function transportContract(name: string, createFixture: () => Promise<Fixture>): void {
  describe(`${name} as a transport`, () => {
    let fixture: Fixture
    const started: RecordingNode[] = []

    const make = async (id: string, hello: Partial<Hello> = {}, behaviour: TransportBehaviour = {}) => {
      const created = await fixture.make(id, { clusterId: cluster, id, incarnation: 1, ...hello }, behaviour)
      const recorder = new RecordingNode(created)
      started.push(recorder)
      return recorder
    }
    const pair = async (hellos: { a?: Partial<Hello>; b?: Partial<Hello> } = {}) => {
      const a = await make('a', hellos.a)
      const b = await make('b', hellos.b)
      await Promise.all([a.start([b]), b.start([a])])
      return { a, b }
    }
    const connectedPair = async () => {
      const { a, b } = await pair()
      await eventually('the connection', () => a.transport.isConnected(b.id) && b.transport.isConnected(a.id))
      return { a, b }
    }

    beforeEach(async () => {
      fixture = await createFixture()
    })

    afterEach(async () => {
      await Promise.all(started.splice(0).map(({ transport }) => transport.close()))
      await fixture.close()
    })

    test('connects two members, reports it once on each side, and delivers messages unchanged', async () => {
      const { a, b } = await connectedPair()
      const there = a.raft(b, { type: 'heartbeat', isLogNamed: false, term: 7, round: 3, commitIndex: 5 })
      const back = b.raft(a, { type: 'heartbeatAnswer', term: 7, round: 3 })
      expect(a.transport.send(b.id, there)).toBe(true)
      expect(b.transport.send(a.id, back)).toBe(true)
      await eventually('the messages', () => a.messages.length === 1 && b.messages.length === 1)
      expect(b.messages).toEqual([{ from: a.id, message: there, incarnation: 1 }])
      expect(a.messages).toEqual([{ from: b.id, message: back, incarnation: 1 }])
      expect(a.events).toEqual([`connected ${b.id}`])
      expect(b.events).toEqual([`connected ${a.id}`])
    })

    test('delivers appends in order and complete, and reports progress while a long append arrives', async () => {
      const { a, b } = await connectedPair()
      const sizes = [10, 3_000_000, 0, 65_528, 200_000, 1, 70_000, 5]
      sizes.forEach((bytes, at) => {
        const entries = [commandsEntry(at + 1, bytes)]
        const message = a.raft(b, {
          type: 'append',
          isLogNamed: false,
          term: 1,
          prevIndex: at,
          prevTerm: at === 0 ? 0 : 1,
          commitIndex: at,
          entries,
        })
        expect(a.transport.send(b.id, message)).toBe(true)
      })
      await eventually('the messages', () => b.messages.length === sizes.length)
      const seen = b.messages.map(({ message }) => {
        if (message.type !== 'raft' || message.message.type !== 'append')
          throw new Error('an append was sent')
        const [entry] = message.message.entries
        if (entry?.type !== 'commands') throw new Error('commands were sent')
        expect(Buffer.from(entry.data).equals(Buffer.alloc(entry.data.length, entry.index))).toBe(true)
        return entry.data.length
      })
      expect(seen).toEqual(sizes)
      expect(b.progress).toBeGreaterThan(40)
    })

    test('drops and counts a message at once if the peer is unknown or the outbox is full', async () => {
      const { a, b } = await connectedPair()
      const c = await make('c')
      expect(a.transport.send(c.id, a.raft(c, { type: 'timeoutNow', term: 1 }))).toBe(false)
      const entries = [commandsEntry(1, 1_000_000)]
      const message = a.raft(b, {
        type: 'append',
        isLogNamed: false,
        term: 1,
        prevIndex: 0,
        prevTerm: 0,
        commitIndex: 0,
        entries,
      })
      const taken = Array.from({ length: 40 }, () => a.transport.send(b.id, message)).filter(Boolean).length
      expect(taken).toBeGreaterThan(10)
      expect(taken).toBeLessThan(20)
      expect(a.transport.counters().droppedMessages).toBe(1 + 40 - taken)
      // The control lane still accepts messages while the bulk lane is full.
      expect(a.transport.send(b.id, a.raft(b, { type: 'timeoutNow', term: 1 }))).toBe(true)
      await eventually('the messages', () => b.messages.length === taken + 1)
      expect(a.transport.send(b.id, message)).toBe(true)
      await eventually('the messages', () => b.messages.length === taken + 2)
    })

    test('lets an empty node send requests, but reports a connection only once both nodes know their cluster', async () => {
      const { a, b } = await pair({
        a: { clusterId: undefined, incarnation: 0 },
        b: { clusterId: undefined, incarnation: 0 },
      })
      const answer = await a.transport.request(
        b.id,
        { type: 'whoAreYou' },
        { signal: AbortSignal.timeout(30_000) },
      )
      expect(answer).toEqual({ type: 'done' })
      a.transport.setHello({ clusterId: cluster, id: 'a', incarnation: 4 })
      expect(a.transport.isConnected(b.id)).toBe(false)
      b.transport.setHello({ clusterId: cluster, id: 'b', incarnation: 5 })
      await eventually('the connection', () => a.transport.isConnected(b.id) && b.transport.isConnected(a.id))
      a.transport.send(b.id, a.raft(b, { type: 'timeoutNow', term: 1 }))
      await eventually('the messages', () => b.messages.length === 1)
      expect(b.messages[0]?.incarnation).toBe(4)
      expect([...a.refusals, ...b.refusals]).toEqual([])
    })

    test('refuses a node of another cluster, and names both cluster ids on each side (rule 10)', async () => {
      const { a, b } = await pair({ b: { clusterId: otherCluster } })
      await eventually('the refusal', () => a.refusals.length > 0 && b.refusals.length > 0)
      const counted = a.transport.counters().refusedStreams + b.transport.counters().refusedStreams
      expect(counted).toBeGreaterThan(0)
      for (const reason of [...a.refusals, ...b.refusals]) {
        expect(reason).toContain(cluster)
        expect(reason).toContain(otherCluster)
      }
      expect(a.events).toEqual([])
      expect(b.events).toEqual([])
    })

    test('detects that a peer has stopped, and reconnects after its restart', async () => {
      const { a, b } = await connectedPair()
      await b.transport.close()
      await eventually('the events', () => a.events.length === 2)
      expect(a.events).toEqual([`connected ${b.id}`, `disconnected ${b.id}`])
      expect(b.events).toEqual([`connected ${a.id}`, `disconnected ${a.id} by us`])
      expect(a.transport.isConnected(b.id)).toBe(false)
      const again = await make('b', { incarnation: 2 })
      await again.start([a])
      await eventually(
        'the connection',
        () => a.transport.isConnected(b.id) && again.transport.isConnected(a.id),
      )
      again.transport.send(a.id, again.raft(a, { type: 'timeoutNow', term: 1 }))
      await eventually('the messages', () => a.messages.length === 1)
      expect(a.messages[0]?.incarnation).toBe(2)
      expect(a.events.at(-1)).toBe(`connected ${b.id}`)
    })

    test('disconnects a removed member, and refuses its new connections (rule 15)', async () => {
      const { a, b } = await connectedPair()
      a.transport.setPeers([])
      await eventually('the events', () => a.events.length === 2 && b.events.length === 2)
      expect(a.events).toEqual([`connected ${b.id}`, `disconnected ${b.id} by us`])
      expect(b.events).toEqual([`connected ${a.id}`, `disconnected ${a.id}`])
      await eventually(
        'the refusal',
        () => a.transport.counters().refusedConnections > 0 && b.refusals.length > 0,
      )
      expect(a.refusals.join()).toContain('not a member')
      expect(b.refusals.join()).toContain('not a member')
      expect(b.transport.isConnected(a.id)).toBe(false)
    })

    test('reports the bytes of a response to the requester', async () => {
      const { a, b } = await pair()
      let reportCount = 0
      const options = { signal: AbortSignal.timeout(30_000), onBytesReceived: () => reportCount++ }
      await a.transport.request(b.id, { type: 'whoAreYou' }, options)
      expect(reportCount).toBeGreaterThan(0)
    })

    test('distinguishes a peer that does not respond to a request from a peer that cannot be reached', async () => {
      const { a, b } = await pair()
      const c = await make('c')
      const whoAreYou = { type: 'whoAreYou' } as const
      b.answer = async () => ({ type: 'identity', id: 'b', begun: false })
      const answer = await a.transport.request(b.id, whoAreYou, { signal: AbortSignal.timeout(30_000) })
      expect(answer).toEqual({ type: 'identity', id: 'b', begun: false })
      b.answer = () => new Promise(() => undefined)
      expect(await requestError(a, b, 50)).toBeInstanceOf(UnansweredError)
      b.answer = () => Promise.reject(new Error('the disk is full'))
      expect(await requestError(a, b)).toBeInstanceOf(UnansweredError)
      expect(await requestError(a, c)).not.toBeInstanceOf(UnansweredError)
      a.transport.setPeers([b.peer, c.peer])
      expect(await requestError(a, c)).not.toBeInstanceOf(UnansweredError)
    })

    test('treats a stopped peer as unreachable, not as unresponsive, in later requests', async () => {
      const { a, b } = await connectedPair()
      await b.transport.close()
      await eventually(
        'the peer to be gone',
        async () => !((await requestError(a, b)) instanceof UnansweredError),
      )
      expect(await requestError(a, b)).not.toBeInstanceOf(UnansweredError)
    })

    test.each([
      { how: 'refused with a reason', rejectsSilently: false, error: RefusalError },
      { how: 'refused silently', rejectsSilently: true, error: UnansweredError },
    ])(
      'a non-member can tell from each refused request that the node is running (rule 10): $how',
      async ({ rejectsSilently, error }) => {
        const a = await make('a', {}, { rejectsSilently })
        const b = await make('b', { clusterId: undefined, incarnation: 0 }, { rejectsSilently })
        let heard = 0
        a.answer = async () => {
          heard += 1
          return { type: 'done' }
        }
        await a.start([])
        await b.start([a])
        for (let round = 0; round < 3; round++) {
          expect(await requestError(b, a)).toBeInstanceOf(error)
        }
        expect(heard).toBe(0)
      },
    )

    test('connects four nodes that start at once without any disconnect', async () => {
      const names = ['a', 'b', 'c', 'd']
      const nodes = await Promise.all(names.map((id) => make(id)))
      await Promise.all(nodes.map((node) => node.start(nodes)))
      await eventually('the connection', () =>
        nodes.every((node) => nodes.every((other) => other === node || node.transport.isConnected(other.id))),
      )
      for (const node of nodes) {
        for (const other of nodes) {
          if (other !== node)
            expect(node.transport.send(other.id, node.raft(other, { type: 'timeoutNow', term: 1 }))).toBe(
              true,
            )
        }
      }
      await eventually('the messages', () => nodes.every((node) => node.messages.length === 3))
      for (const node of nodes)
        expect(node.events.filter((event) => event.startsWith('disconnected'))).toEqual([])
    })

    test('sends no messages and reports no events after the transport is closed', async () => {
      const { a, b } = await connectedPair()
      await a.transport.close()
      const heard = a.events.length
      expect(a.transport.send(b.id, a.raft(b, { type: 'timeoutNow', term: 1 }))).toBe(false)
      await eventually('the events', () => b.events.length === 2)
      expect(a.events.length).toBe(heard)
      await a.transport.close()
    })
  })
}
