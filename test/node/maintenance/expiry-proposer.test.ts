// The leader deletes expired keys and tokens by the log time, and proposes a command only when something has
// expired (rule 23).

import { createHash } from 'node:crypto'
import { pino } from 'pino'
import { describe, expect, it } from 'vitest'
import { ExpiryProposer } from '../../../src/node/maintenance/expiry-proposer.ts'
import { TrivetError } from '../../../src/protocol/errors.ts'
import { realClock } from '../../../src/runtime/clock.ts'
import type { Command, InternalCommand } from '../../../src/store/model/commands.ts'
import { supports } from '../../../src/store/model/features.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { SimulatedCluster } from '../../support/simulated-cluster.ts'
import {
  bootstrapRecord,
  bytes,
  type Machine,
  memory,
  set,
  TestStates,
  tokens,
} from '../../support/state-fixtures.ts'
import { inVirtualTime } from '../../support/virtual-time.ts'

const { bootstrappedAt } = bootstrapRecord

/**
 * A fake replica that is the only member of its cluster. It applies each proposed command at once, with
 * `time` as the log time.
 */
class SingleReplica {
  readonly raft = { role: 'leader' }
  commandVersion = 3
  isTimeEntryDue = false
  readonly proposed: InternalCommand[] = []
  readonly #machine: Machine
  time = bootstrappedAt
  failure: Error | undefined
  /** The largest number of commands that were pending at the same time. */
  mostAtOnce = 0
  #pendingCount = 0
  #applied: Promise<unknown> = Promise.resolve()
  /** If set, commands wait for this promise, as they would wait behind clients' writes. */
  queue: Promise<void> | undefined

  constructor(machine: Machine) {
    this.#machine = machine
  }

  get machine() {
    return this.#machine.state
  }

  logTime(): number {
    return this.time
  }

  async execute(command: Command): Promise<void> {
    if (this.failure !== undefined) throw this.failure
    if (command.type === 'expire') this.proposed.push(command)
    this.mostAtOnce = Math.max(this.mostAtOnce, ++this.#pendingCount)
    this.#applied = this.#applied.then(() => this.queue).then(() => this.#machine.runAt(this.time, command))
    await this.#applied
    this.#pendingCount -= 1
  }
}

async function setUp(testStates: TestStates, options = {}) {
  const machine = await testStates.open(await memory(), { flushEveryMs: 0, ...options })
  const replica = new SingleReplica(machine)
  const proposer = new ExpiryProposer({ replica, clock: realClock, logger: pino({ level: 'silent' }) })
  /** Runs one round, and returns the proposed commands. */
  const round = async (): Promise<readonly InternalCommand[]> => {
    await proposer.tick()
    return replica.proposed.splice(0)
  }
  return { machine, replica, proposer, round }
}

function setsWithTtl(count: number, ttl: number, store = 'default'): readonly Command[] {
  return Array.from({ length: count }, (_, n) => ({ ...set(`k${n}`, 'v', { store }), ttl }) as Command)
}

describe("the leader's task that removes expired keys", () => {
  it('proposes no expire command while nothing has expired, or on a follower (rule 23)', async () => {
    await using testStates = new TestStates()
    const { machine, replica, round } = await setUp(testStates)
    await machine.runAt(bootstrappedAt, ...setsWithTtl(3, 100))
    expect(await round()).toEqual([])
    replica.raft.role = 'follower'
    replica.time = bootstrappedAt + 100
    expect(await round()).toEqual([])
    replica.raft.role = 'leader'
    expect(await round()).toMatchObject([{ type: 'expire', records: [{}, {}, {}] }])
    expect(await round()).toEqual([])
  })

  it('expires at most 1,000 records and tokens per command, the earliest first (rule 23)', async () => {
    await using testStates = new TestStates()
    const { machine, replica, round } = await setUp(testStates)
    const minted = { name: 'short', hash: 's'.repeat(43), principal: { type: 'monitor' }, ttl: 5 } as const
    await machine.runAt(bootstrappedAt, ...setsWithTtl(2100, 10), {
      type: 'mintToken',
      token: tokens.admin.hash,
      minted,
    })
    replica.time = bootstrappedAt + 10
    const proposed = await round()
    const sizes = proposed.map((one) =>
      one.type === 'expire' ? [one.records.length, one.tokens.length] : [],
    )
    expect(sizes).toEqual([
      [999, 1],
      [1000, 0],
      [101, 0],
    ])
    expect(machine.state.catalog.store('default')).toMatchObject({ keys: 0, bytes: 0 })
    expect(machine.state.catalog.token('s'.repeat(43))).toBeUndefined()
  })

  it('proposes expire commands in parallel for recently written keys, but one at a time for an old backlog (rule 27)', async () => {
    await using testStates = new TestStates()
    const { machine, replica, round } = await setUp(testStates)
    await machine.runAt(bootstrappedAt, ...setsWithTtl(3000, 10))
    expect(await round()).toEqual([])
    replica.time = bootstrappedAt + 10
    expect(await round()).toHaveLength(3)
    expect(replica.mostAtOnce).toBe(1)
    await machine.runAt(replica.time, ...setsWithTtl(3000, 10))
    replica.time += 10
    const queue = Promise.withResolvers<void>()
    replica.queue = queue.promise
    const ended = round()
    await eventually(() => expect(replica.mostAtOnce).toBe(3))
    queue.resolve()
    expect(await ended).toHaveLength(3)
    expect(machine.state.catalog.store('default')).toMatchObject({ keys: 0 })
  })

  it('proposes no expiry for the keys of a dropped store once their rows are removed', async () => {
    await using testStates = new TestStates()
    const { machine, replica, round } = await setUp(testStates)
    await machine.runAt(bootstrappedAt, ...setsWithTtl(1500, 1_000_000, 'sessions'))
    await machine.run({ type: 'dropStore', token: tokens.admin.hash, name: 'sessions' })
    const [store = 0] = machine.state.garbage.droppedStoreNumbers()
    await machine.run({ type: 'collect', store }, { type: 'collect', store })
    expect(machine.state.garbage.droppedStoreNumbers()).toEqual([])
    replica.time = bootstrappedAt + 2_000_000
    expect(await round()).toEqual([])
  })

  it('switches the cluster to exact expiry times with one empty command as soon as every member supports them', async () => {
    await using testStates = new TestStates()
    const { machine, replica, round } = await setUp(testStates)
    expect(await round()).toEqual([])
    replica.commandVersion = 4
    machine.understood = 4
    expect(await round()).toEqual([{ type: 'expire', records: [], tokens: [] }])
    expect(supports(machine.state.commandVersion, 'exactExpiry')).toBe(true)
    expect(await round()).toEqual([])
  })

  it('switches the cluster to a newer command format (version 7) with one command as soon as every member supports it', async () => {
    await using testStates = new TestStates()
    const { machine, replica, round } = await setUp(testStates)
    for (const [understood, inForce] of [
      [6, 4],
      [7, 7],
    ] as const) {
      replica.commandVersion = understood
      machine.understood = understood
      expect(await round()).toHaveLength(1)
      expect(machine.state.commandVersion).toBe(inForce)
      expect(await round()).toEqual([])
    }
  })

  it('retries a failed expire command in the next round', async () => {
    await using testStates = new TestStates()
    const { machine, replica, round } = await setUp(testStates)
    await machine.runAt(bootstrappedAt, ...setsWithTtl(1, 10))
    replica.time = bootstrappedAt + 10
    replica.failure = new TrivetError('no-leader', 'The leader was lost')
    expect(await round()).toEqual([])
    replica.failure = undefined
    expect(await round()).toMatchObject([{ type: 'expire' }])
  })
})

describe('a key with a TTL in a cluster', () => {
  it(
    'expires a key on every node after the leader that wrote it has crashed',
    inVirtualTime(async () => {
      await using cluster = await SimulatedCluster.start({ seed: 11 })
      const leader = await cluster.leader()
      const token = createHash('sha256').update('the secret of the cluster').digest('base64url')
      const deadline = performance.now() + 3000
      await cluster
        .node(leader)
        .execute({ ...set('short', 'v', { token }), ttl: 300 } as Command, { deadline })
      await cluster.node(leader).execute(set('long', 'v', { token }), { deadline })
      await cluster.crash(leader)
      const others = cluster.ids.filter((id) => id !== leader)
      for (const id of others) {
        await eventually(
          'the key to expire',
          async () => (await cluster.node(id).state.get('default', bytes('short'))) === undefined,
        )
        expect(await cluster.node(id).state.get('default', bytes('long'))).toBeDefined()
      }
    }),
  )
})
