// Commands that are taken together keep their order on each key, and wait for each other only where they must (rule 16).

import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import type { CommandResult } from '../../../src/node/node-api.ts'
import { PendingProposals } from '../../../src/node/replica/pending-proposals.ts'
import { realClock } from '../../../src/runtime/clock.ts'
import { encodeCommand } from '../../../src/store/commands/commands.ts'
import type { Command } from '../../../src/store/model/types.ts'
import { bytes, set, tokens } from '../../store/fixtures.ts'
import { SimulatedCluster } from '../../support/simulated-cluster.ts'
import { inVirtualTime } from '../../support/virtual-time.ts'

const result: CommandResult = {
  outcome: { type: 'done' },
  revision: 1,
  timing: { forward: 0, queue: 0, fsync: 0, quorum: 0, apply: 0 },
}

function increment(key: string): Command {
  const token = tokens.admin.hash
  return { type: 'increment', token, store: 'default', key: bytes(key), conditions: [], delta: 1n }
}

function setUp(commands: readonly Command[], signal?: AbortSignal) {
  const clock = { now: 0 }
  const pending = new PendingProposals({
    self: 'a',
    maxWaitingBytes: 1e6,
    maxUnansweredBytes: 1e6,
    room: () => 1e6,
    applied: () => 0,
    askAfter: 1000,
    clock: { ...realClock, monotonic: () => clock.now },
  })
  pending.rename(1)
  const results = pending.addMany(
    commands.map((command) => encodeCommand(command)),
    { deadline: 5000, signal },
  )
  const take = (isLocal = false, maxBytes = 1e6) =>
    pending.take(maxBytes, undefined, { isLocal })?.batch.commands.map(({ number }) => number) ?? []
  return { clock, pending, results, take }
}

describe('commands on one key', () => {
  it('are forwarded one at a time, except for plain increments', () => {
    const { pending, take } = setUp([
      set('a', '1'),
      increment('a'),
      increment('a'),
      set('a', '2'),
      set('b', '1'),
    ])
    expect(take()).toEqual([1, 5])
    pending.refused({ from: 'b', attempt: 1, numbers: [1], code: 'overloaded' })
    expect(take()).toEqual([2, 3])
    pending.decided(3, result)
    expect(take()).toEqual([])
    pending.decided(2, result)
    expect(take()).toEqual([4])
  })

  it('are applied in order, whichever ends of logs and forwarded commands are lost', async () => {
    const keyLists = fc.array(fc.constantFrom('a', 'b'), { minLength: 2, maxLength: 8 })
    const attempts = fc.array(fc.record({ isLocal: fc.boolean(), maxBytes: fc.nat(1000), lost: fc.nat(8) }))
    const property = fc.property(keyLists, attempts, (keys, faulty) => {
      const { pending, take } = setUp(keys.map((key) => set(key, 'v')))
      const applied: number[] = []
      const sound = keys.map(() => ({ isLocal: false, maxBytes: 1e6, lost: 8 }))
      for (const { isLocal, maxBytes, lost } of [...faulty, ...sound]) {
        for (const number of take(isLocal, maxBytes).filter((_, at) => (isLocal ? at < lost : at !== lost))) {
          applied.push(number)
          pending.decided(number, result)
        }
        pending.resend()
        const inquiry = pending.ask()
        const numbers = inquiry?.batch.commands.map(({ number }) => number) ?? []
        pending.refused({ from: 'b', attempt: inquiry?.attempt ?? 0, numbers, code: 'not-found' })
      }
      const byKey = (numbers: number[]) => Object.groupBy(numbers, (number) => keys[number - 1] ?? '')
      expect(byKey(applied)).toEqual(byKey(keys.map((_, at) => at + 1)))
    })
    await fc.assert(property, { seed: 1, numRuns: 200 })
  })

  it('do not delay the inquiry about a later command that was lost', () => {
    const { clock, pending, take } = setUp([set('a', '1'), set('a', '2'), set('b', '1')])
    take()
    clock.now = 1000
    pending.decided(1, result)
    take()
    pending.tick()
    expect(pending.ask()?.batch.commands).toMatchObject([{ number: 3 }])
  })

  it.each(['deadline', 'abort'])('are never sent after the %s that ended their wait', async (end) => {
    const caller = new AbortController()
    const { clock, pending, results, take } = setUp([set('a', '1'), set('a', '2')], caller.signal)
    take()
    if (end === 'abort') caller.abort(new Error('gone'))
    else clock.now = 5000
    pending.tick()
    expect([pending.size, pending.waitingBytes, take()]).toEqual([0, 0, []])
    if (end === 'abort') await expect(results).rejects.toThrow('gone')
    else
      expect(await results).toMatchObject([
        { error: { code: 'outcome-unknown' } },
        { error: { code: 'no-leader' } },
      ])
  })

  it(
    'share one entry at the leader, and have the same results at every node',
    inVirtualTime(async () => {
      await using cluster = await SimulatedCluster.start({ seed: 1, founding: { tokens: [tokens.admin] } })
      const leader = await cluster.leader()
      for (const id of cluster.ids) {
        const commands = [set(id, '1'), increment(id), set(id, '10'), increment(id)]
        const results = await cluster.node(id).executeMany(commands, { deadline: performance.now() + 10_000 })
        const values = results.flatMap((one) => ('value' in one ? one.value : []))
        expect(values.map(({ outcome }) => outcome)).toMatchObject([
          { created: true },
          { value: 2n },
          { created: false },
          { value: 11n },
        ])
        // A result has the revision of the state after its entry.
        if (id === leader) expect(new Set(values.map(({ revision }) => revision)).size).toBe(1)
      }
    }),
  )
})
