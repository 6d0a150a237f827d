// The in-memory network passes the contract of the real one, and injects the faults that a test asks for.

import { describe, expect, test } from 'vitest'

import type { Peer } from '../../../src/node/transport.ts'
import {
  MemoryNetwork,
  type MemoryNetworkOptions,
  type Scheduler,
} from '../../../src/testing/simulator/memory-network.ts'
import { cluster } from '../../node/cluster-ids.ts'
import { RecordingNode, transportContract } from '../../node/transport-contract.ts'

transportContract('the network in memory', async () => {
  const network = new MemoryNetwork({ delay: { min: 0, max: 1 } })
  return {
    make: async (name, hello, { rejectsSilently = false }) => {
      network.change({ rejectsSilently })
      return { transport: network.transport(name, hello), peer: peerOf(name) }
    },
    close: async () => undefined,
  }
})

describe('the in-memory network', () => {
  test('the in-memory network cuts a link in one direction, and drops the messages sent into it', async () => {
    const { network, clock, a, b } = await connected({})
    network.cutOneWay('a', 'b')
    say(a, b, 1)
    say(b, a, 2)
    clock.run()
    expect(rounds(b)).toEqual([])
    expect(rounds(a)).toEqual([2])
    network.heal()
    say(a, b, 3)
    clock.run()
    expect(rounds(b)).toEqual([3])
  })

  test('the in-memory network reports a broken connection on both sides, and reconnects', async () => {
    const { network, clock, a, b } = await connected({})
    network.breakConnection('a', 'b')
    expect(a.events.at(-1)).toBe('disconnected b')
    expect(b.events.at(-1)).toBe('disconnected a')
    clock.run()
    expect(a.transport.isConnected('b')).toBe(true)
  })

  test('the in-memory network repeats the same delays, losses and duplicates for the same seed', async () => {
    const eventsOf = async (seed: number) => {
      const { clock, a, b } = await connected({
        seed,
        delay: { min: 1, max: 9 },
        loss: 0.2,
        duplication: 0.2,
      })
      for (let round = 1; round <= 100; round++) say(a, b, round)
      clock.run()
      return rounds(b)
    }
    const first = await eventsOf(42)
    expect(await eventsOf(42)).toEqual(first)
    expect(await eventsOf(43)).not.toEqual(first)
    expect(first).toEqual([...first].sort((x, y) => x - y))
    expect(new Set(first).size).toBeLessThan(100)
    expect(first.length).toBeGreaterThan(new Set(first).size)
  })
})

/** A clock that moves only when the test moves it. */
class Clock implements Scheduler {
  #now = 0
  #waiting: { readonly at: number; readonly action: () => void }[] = []

  readonly now = () => this.#now

  readonly after = (milliseconds: number, action: () => void) => {
    this.#waiting.push({ at: this.#now + milliseconds, action })
  }

  run(): void {
    const deadline = this.#now + 10_000
    for (;;) {
      const [next] = [...this.#waiting].sort((a, b) => a.at - b.at)
      if (next === undefined || next.at > deadline) return
      this.#waiting.splice(this.#waiting.indexOf(next), 1)
      this.#now = next.at
      next.action()
    }
  }
}

function peerOf(name: string): Peer {
  return { peer: name, id: name, addresses: [] }
}

async function connected(options: MemoryNetworkOptions) {
  const clock = new Clock()
  const network = new MemoryNetwork({ ...options, scheduler: clock })
  const make = (id: string) =>
    new RecordingNode({
      transport: network.transport(id, { clusterId: cluster, id, incarnation: 1 }),
      peer: peerOf(id),
    })
  const a = make('a')
  const b = make('b')
  await a.start([b])
  await b.start([a])
  clock.run()
  expect(a.transport.isConnected('b')).toBe(true)
  return { network, clock, a, b }
}

function say(from: RecordingNode, to: RecordingNode, round: number): void {
  from.transport.send(
    to.id,
    from.raft(to, { type: 'heartbeat', isLogNamed: false, term: 1, round, commitIndex: 0 }),
  )
}

function rounds(of: RecordingNode): number[] {
  return of.messages.map(({ message }) =>
    message.type === 'raft' && message.message.type === 'heartbeat' ? message.message.round : 0,
  )
}
