// Tests that no command enters the log unless it can be replicated and applied, and that invalid commands
// which earlier versions logged still apply (rule 21).

import { describe, expect, it } from 'vitest'
import { ForwardedCommands } from '../../../src/node/writes/forwarded-commands.ts'
import { encodeCommand } from '../../../src/store/commands/commands.ts'
import { maxCommandBytes, maxTtlMs } from '../../../src/store/model/bounds.ts'
import type { Command, Operation } from '../../../src/store/model/commands.ts'
import { asWallTime } from '../../../src/store/model/times.ts'
import { SimulatedCluster } from '../../support/simulated-cluster.ts'
import {
  bootstrapRecord,
  bytes,
  inSession,
  memory,
  openSession,
  set,
  TestStates,
  tokens,
} from '../../support/state-fixtures.ts'
import { inVirtualTime } from '../../support/virtual-time.ts'

const token = tokens.admin.hash
const target = { store: 'default', key: bytes('k') }
const write = { type: 'set', ...target, value: bytes('v'), contentType: 'text/plain' } as const
const alone = { token, conditions: [] }
const large = { ...write, value: Buffer.alloc(4_000_000) }
const longLived: Command = { ...write, ...alone, ttl: maxTtlMs + 1 }
const farAhead = set('k', 'v', inSession(1, 999_999_999_999_999, 999_999_999_999_998))

function otherwise(...operations: readonly Operation[]): Command {
  // biome-ignore lint/suspicious/noThenProperty: the command's name for it.
  return { type: 'transaction', token, if: [], then: [], else: operations }
}

const invalid: readonly Command[] = [
  longLived,
  farAhead,
  ...[-1, 0.5, Number.NaN, { until: asWallTime(0) }, { until: asWallTime(2 ** 60) }].map((ttl) => ({
    ...write,
    ...alone,
    ttl,
  })),
  { type: 'increment', ...target, ...alone, delta: 2n ** 63n },
  otherwise({ type: 'touch', ...target, ttl: maxTtlMs + 1 }),
  { type: 'createStore', token, definition: { name: 'a', maxValueBytes: -1 } },
]

describe('a command that a member could not receive or apply', () => {
  it(
    'rejects an invalid or oversized command without affecting the others, at the leader and at followers',
    inVirtualTime(async () => {
      await using cluster = await SimulatedCluster.start({
        seed: 1,
        bootstrapRecord: { tokens: [tokens.admin] },
      })
      const commands = [set('a', 'v'), ...invalid, otherwise(...Array(18).fill(large)), set('b', 'v')]
      const written = { value: { outcome: { type: 'set' } } }
      for (const id of cluster.ids) {
        const wait = { deadline: performance.now() + 10_000 }
        expect(await cluster.node(id).executeMany(commands, wait)).toMatchObject([
          written,
          ...invalid.map(() => ({ error: { code: 'invalid-request' } })),
          { error: { code: 'request-too-large', limit: maxCommandBytes } },
          written,
        ])
        await expect(cluster.node(id).execute(longLived, wait)).rejects.toMatchObject({ field: 'ttl' })
        expect(await cluster.get(id, 'k')).toBeUndefined()
      }
    }),
  )

  it('the leader rejects an invalid command that an older member has forwarded, without affecting the others', () => {
    const refusals: unknown[] = []
    const queue = new ForwardedCommands((_, { code, numbers }) => refusals.push([code, numbers]))
    const encoded = [longLived, set('a', 'v'), farAhead].map((command) => encodeCommand(command))
    const commands = [...encoded, Buffer.alloc(maxCommandBytes + 1)].map((bytes, number) => ({
      number,
      bytes,
    }))
    queue.receive(
      'b',
      { attempt: 1, batch: { peer: 'b', incarnation: 1, acked: 0, commands } },
      {
        freeQueueBytes: Number.POSITIVE_INFINITY,
        maxCommandVersion: 5,
        areDisksFull: false,
        appliedIndex: 0,
        loggedCommands: { isComplete: true, removeLoggedFrom: (all) => all },
      },
    )
    expect(refusals).toEqual([
      ['invalid-request', [0, 2]],
      ['request-too-large', [3]],
    ])
    expect(queue.take(1, { atLeastOne: false })).toEqual([])
    expect(queue.take(1, { atLeastOne: true })).toMatchObject([{ commands: [{ number: 1 }] }])
  })
})

it('applies commands with out-of-range numbers, which crashed older releases, and keeps their effects after a restart', async () => {
  await using testStates = new TestStates()
  const level = await memory()
  const before = await testStates.open(level)
  await before.run(openSession(1), farAhead, longLived)
  await before.state.flush()
  const after = before.on((await testStates.open(await level.restart())).state)
  expect((await after.state.reads.get('default', target.key))?.expires).toBeGreaterThan(
    bootstrapRecord.bootstrappedAt + maxTtlMs,
  )
  expect(await after.run(farAhead)).toMatchObject([{ type: 'set', replayed: true }])
})

it('refuses a command with an invalid expiry time that an older release has logged, and applies the next command', async () => {
  await using testStates = new TestStates()
  const machine = await testStates.open(await memory())
  const malformed = [0.5, 2 ** 60].map(asWallTime).map((until) => otherwise({ ...write, ttl: { until } }))
  expect(await machine.run(...malformed, set('a', 'v'))).toMatchObject([
    { type: 'refused' },
    { type: 'refused' },
    { type: 'set', revision: 1 },
  ])
})

it(
  'puts at most one range delete into an entry, and keeps the order of the commands',
  inVirtualTime(async () => {
    await using cluster = await SimulatedCluster.start({
      seed: 1,
      bootstrapRecord: { tokens: [tokens.admin] },
    })
    const range = { store: 'default', prefix: bytes('k') }
    const three = (key: string): Command[] => [
      set(key, 'v'),
      { type: 'deleteRange', token, ...range },
      otherwise({ type: 'deletePrefix', ...range }),
    ]
    for (const id of cluster.ids) {
      const node = cluster.node(id)
      const wait = { deadline: performance.now() + 10_000 }
      await node.barrier(wait)
      const before = node.state.lastApplied
      const outcomes = [{ created: true }, { deleted: 1 }, { succeeded: true }].map((outcome) => ({
        value: { outcome },
      }))
      expect(await node.executeMany([...three('k1'), ...three('k2'), set('a', 'v')], wait)).toMatchObject([
        ...outcomes,
        ...outcomes,
        { value: {} },
      ])
      expect(node.state.lastApplied - before).toBeGreaterThanOrEqual(5)
    }
  }),
)

it(
  'rejects a malformed membership change without asking a leader',
  inVirtualTime(async () => {
    await using cluster = await SimulatedCluster.start({ seed: 1 })
    const leader = await cluster.leader()
    cluster.partition(['n1'], ['n2', 'n3'])
    cluster.partition(['n2'], ['n3'])
    const node = cluster.node(leader === 'n1' ? 'n2' : 'n1')
    const wait = { deadline: performance.now() + 1000 }
    await expect(node.removeMember('N 4', wait)).rejects.toMatchObject({ code: 'not-found' })
    await expect(node.addMember({ ...cluster.address('n1'), id: 'N 4' }, wait)).rejects.toMatchObject({
      field: 'id',
    })
    cluster.network.heal()
  }),
)
