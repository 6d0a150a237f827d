// Tests that the commands of one call keep their order on each key, and wait for each other only where they
// must (rule 16).

import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import type { CommandResult } from '../../../src/node/node-api.ts'
import { ForwardedCommands } from '../../../src/node/writes/forwarded-commands.ts'
import { PendingProposals } from '../../../src/node/writes/pending-proposals.ts'
import { realClock } from '../../../src/runtime/clock.ts'
import { encodeCommand } from '../../../src/store/commands/commands.ts'
import type { Command } from '../../../src/store/model/commands.ts'
import { SimulatedCluster } from '../../support/simulated-cluster.ts'
import { bytes, set, tokens } from '../../support/state-fixtures.ts'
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

function remove(key: string): Command {
  return { type: 'delete', token: tokens.admin.hash, store: 'default', key: bytes(key), conditions: [] }
}

function deletePrefix(prefix: string): Command {
  return { type: 'deleteRange', token: tokens.admin.hash, store: 'default', prefix: bytes(prefix) }
}

function setBoth(...keys: string[]): Command {
  const then = keys.map(
    (key) =>
      ({ type: 'set', store: 'default', key: bytes(key), value: bytes('1'), contentType: 'a/b' }) as const,
  )
  return { type: 'transaction', token: tokens.admin.hash, if: [], then, else: [] }
}

function inSession(commands: readonly Command[]): Command[] {
  const session = 'a'.repeat(22)
  return commands.map((command, at) => ({
    ...command,
    requestId: { type: 'session', session, seq: at + 1, acked: 0 },
  }))
}

function setUp(commands: readonly Command[], signal?: AbortSignal) {
  const clock = { now: 0 }
  const pending = new PendingProposals({
    self: 'a',
    maxWaitingBytes: 1e6,
    maxUnansweredBytes: 1e6,
    freeQueueBytes: () => 1e6,
    appliedIndex: () => 0,
    inquireAfterMs: 1000,
    clock: { ...realClock, monotonic: () => clock.now },
  })
  pending.setIncarnation(1)
  const results = pending.addMany(
    commands.map((command) => encodeCommand(command)),
    { deadline: 5000, signal },
  )
  const take = (isLeaderOlder = true, maxBytes = 1e6) =>
    pending.take(maxBytes, undefined, { isLeaderOlder })?.batch.commands.map(({ number }) => number) ?? []
  return { clock, pending, results, take }
}

describe('the commands of one call', () => {
  const mixed = [set('a', '1'), setBoth('a', 'b'), deletePrefix('b'), increment('b1'), remove('c')]

  it('are sent in one message, and sent again in one message', () => {
    const { pending, take } = setUp(mixed)
    expect(take(false, 1)).toEqual([1, 2, 3, 4, 5])
    pending.handleRefusal({ from: 'b', attempt: 1, numbers: [1, 2, 3, 4, 5], code: 'no-leader' })
    pending.tick()
    expect(take(false, 1)).toEqual([1, 2, 3, 4, 5])
  })

  it('are not sent again while the leader has one of them', () => {
    const { pending, take } = setUp(mixed)
    take(false)
    pending.resend()
    pending.nextInquiry()
    pending.handleRefusal({ from: 'b', attempt: 2, numbers: [2, 3, 4, 5], code: 'not-found' })
    expect(take(false)).toEqual([])
    pending.deliverAppliedResult(1, result)
    expect(take(false)).toEqual([2, 3, 4, 5])
  })

  it.each([true, false])(
    'do not overtake a command that the leader refuses, and fail with it in a session: %s',
    async (isInSession) => {
      const commands = [set('a1', '1'), deletePrefix('a'), remove('a2'), remove('c')]
      const { pending, results, take } = setUp(isInSession ? inSession(commands) : commands)
      const leader = new ForwardedCommands((_, refusal) => pending.handleRefusal({ from: 'b', ...refusal }))
      leader.receive('a', pending.take(1e6) ?? expect.fail(), {
        freeQueueBytes: 1e6,
        maxCommandVersion: 99,
        areDisksFull: true,
        loggedCommands: { isComplete: true, removeLoggedFrom: (batch) => batch },
        appliedIndex: 0,
      })
      expect(leader.take(1e6)).toMatchObject([{ commands: [{ number: 4 }] }])
      pending.deliverAppliedResult(4, result)
      expect(take(false)).toEqual(isInSession ? [] : [2, 3])
      const error = { code: 'storage-full' }
      if (isInSession)
        expect(await results).toMatchObject([{ error }, { error }, { error }, { value: result }])
    },
  )

  it('end with outcome-unknown behind a refused command, if their own refusal was lost', async () => {
    const { pending, results, take } = setUp(inSession([set('a', '1'), remove('a')]))
    take(false)
    pending.handleRefusal({ from: 'b', attempt: 1, numbers: [1], code: 'storage-full' })
    pending.resend()
    pending.nextInquiry()
    pending.handleRefusal({ from: 'b', attempt: 2, numbers: [2], code: 'not-found' })
    expect(take(false)).toEqual([])
    expect((await results)[1]).toMatchObject({ error: { code: 'outcome-unknown' } })
  })

  it('go to an older leader one after the other, where a transaction or a range overlaps', () => {
    const { pending, take } = setUp(mixed)
    for (const numbers of [[1, 5], [2], [3], [4]]) {
      expect(take()).toEqual(numbers)
      for (const number of numbers) pending.deliverAppliedResult(number, result)
    }
  })
})

describe('commands on one key, with an older leader', () => {
  it('a follower holds back an increment until earlier sets of its key have finished, and a set until earlier increments have', () => {
    const { pending, take } = setUp([
      set('a', '1'),
      increment('a'),
      increment('a'),
      set('a', '2'),
      set('b', '1'),
    ])
    expect(take()).toEqual([1, 5])
    pending.handleRefusal({ from: 'b', attempt: 1, numbers: [1, 5], code: 'overloaded' })
    expect(take()).toEqual([2, 3])
    pending.deliverAppliedResult(3, result)
    expect(take()).toEqual([])
    pending.deliverAppliedResult(2, result)
    expect(take()).toEqual([4])
  })

  it('a follower forwards several sets of one key together, and retries them together', () => {
    const { pending, take } = setUp([set('a', '1'), set('a', '2'), increment('a'), set('a', '3')])
    expect(take()).toEqual([1, 2])
    pending.handleRefusal({ from: 'b', attempt: 1, numbers: [1, 2], code: 'no-leader' })
    pending.tick()
    expect(take()).toEqual([1, 2])
  })

  it.each(['the leader', 'apply', 'a new incarnation'])(
    "fails a session's later writes to a key if its earlier write fails with a retryable error: caused by %s",
    async (by) => {
      const { pending, results, take } = setUp(inSession([set('a', '1'), increment('a'), set('a', '2')]))
      expect(take()).toEqual([1])
      if (by === 'the leader')
        pending.handleRefusal({ from: 'b', attempt: 1, numbers: [1], code: 'overloaded' })
      else if (by === 'apply')
        pending.deliverAppliedResult(1, { ...result, outcome: { type: 'refused', code: 'overloaded' } })
      else pending.setIncarnation(2)
      expect([take(), pending.size, pending.waitingBytes]).toEqual([[], 0, 0])
      const error = { retryable: true, outcome: 'none' }
      expect((await results).slice(1)).toMatchObject([{ error }, { error }])
    },
  )

  it("does not fail a session's already sent write when its earlier write to the same key is refused", () => {
    const { pending, take } = setUp(inSession([set('a', '1'), set('a', '2')]))
    expect(take()).toEqual([1, 2])
    pending.deliverAppliedResult(1, { ...result, outcome: { type: 'refused', code: 'overloaded' } })
    expect(pending.size).toBe(1)
  })

  it("refuses a session's later write to a key if the earlier write did not fit into the queue", () => {
    const large = 'x'.repeat(600_000)
    const { take } = setUp(inSession([set('b', large), set('a', large), set('a', 'small'), set('c', '')]))
    expect(take(false)).toHaveLength(2)
  })

  it('applies the commands on each key in order, even if log entries and forwarded messages are lost', async () => {
    const keyLists = fc.array(fc.constantFrom('a', 'b'), { minLength: 2, maxLength: 8 })
    const kindLists = fc.array(fc.boolean(), { minLength: 8, maxLength: 8 })
    const attempts = fc.array(fc.record({ isLocal: fc.boolean(), maxBytes: fc.nat(1000), lost: fc.nat(8) }))
    const property = fc.property(keyLists, kindLists, attempts, (keys, isSet, faulty) => {
      const { pending, take } = setUp(keys.map((key, at) => (isSet[at] ? set(key, 'v') : remove(key))))
      const applied: number[] = []
      const reliable = keys.map(() => ({ isLocal: false, maxBytes: 1e6, lost: 8 }))
      for (const { isLocal, maxBytes, lost } of [...faulty, ...reliable]) {
        const taken = take(!isLocal, maxBytes)
        // A log can lose a suffix. A leader may also refuse all commands of one kind.
        const kindOf = (number = 0) => isSet[number - 1]
        const kept = isLocal
          ? taken.slice(0, lost)
          : taken.filter((number) => kindOf(number) !== kindOf(taken[lost]))
        for (const number of kept) {
          applied.push(number)
          pending.deliverAppliedResult(number, result)
        }
        pending.resend()
        const inquiry = pending.nextInquiry()
        const numbers = inquiry?.batch.commands.map(({ number }) => number) ?? []
        pending.handleRefusal({ from: 'b', attempt: inquiry?.attempt ?? 0, numbers, code: 'not-found' })
      }
      const byKey = (numbers: number[]) => Object.groupBy(numbers, (number) => keys[number - 1] ?? '')
      expect(byKey(applied)).toEqual(byKey(keys.map((_, at) => at + 1)))
    })
    await fc.assert(property, { seed: 1, numRuns: 200 })
  })

  it('asks the leader about a command that is unanswered for a second, even if an earlier command was only just sent', () => {
    const { clock, pending, take } = setUp([set('a', '1'), remove('a')])
    void pending.addMany([encodeCommand(set('b', '1'))], { deadline: 5000 })
    take()
    clock.now = 1000
    pending.deliverAppliedResult(1, result)
    take()
    pending.tick()
    expect(pending.nextInquiry()?.batch.commands).toMatchObject([{ number: 3 }])
  })

  it.each(['deadline', 'abort'])(
    'never sends a write that times out or is aborted while it waits behind an earlier write to its key: %s',
    async (end) => {
      const caller = new AbortController()
      const { clock, pending, results, take } = setUp([set('a', '1'), remove('a')], caller.signal)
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
    },
  )

  it(
    'a batch of writes to one key is applied in order, whichever node receives it',
    inVirtualTime(async () => {
      await using cluster = await SimulatedCluster.start({
        seed: 1,
        bootstrapRecord: { tokens: [tokens.admin] },
      })
      await cluster.leader()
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
        expect(new Set(values.map(({ revision }) => revision)).size).toBe(1)
      }
    }),
  )
})
