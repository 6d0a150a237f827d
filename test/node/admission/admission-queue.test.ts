// Tests that a node keeps a bounded amount of expensive work in the log, and that further expensive commands
// wait in the admission queue (rule 22).

import { setImmediate as nextTurn } from 'node:timers/promises'
import { describe, expect, it } from 'vitest'
import { AdmissionQueue } from '../../../src/node/admission/admission-queue.ts'
import { TrivetError } from '../../../src/protocol/errors.ts'
import { admissionWorkLimit, type CommandCost } from '../../../src/store/command-costs.ts'
import { encodeCommand } from '../../../src/store/commands/commands.ts'
import type { Command } from '../../../src/store/model/commands.ts'
import { Random } from '../../../src/testing/simulator/random.ts'
import { bytes, set, tokens } from '../../support/state-fixtures.ts'

const costs: Readonly<Record<string, CommandCost>> = {
  nothing: { work: 0, largeDeletedRanges: [] },
  tiny: { work: admissionWorkLimit / 50, largeDeletedRanges: [] },
  medium: { work: 0.3 * admissionWorkLimit, largeDeletedRanges: [] },
  full: { work: admissionWorkLimit, largeDeletedRanges: [] },
  range: { work: admissionWorkLimit, largeDeletedRanges: [{ from: 'a', to: 'b' }] },
}

const subjects = ['ann', 'bob'].map((name) => ({
  ...tokens.minter,
  name,
  hash: name,
  team: 'users',
  share: 10,
}))

const overloaded = [{ error: { code: 'overloaded' } }]

/** A range delete whose cost is selected by the name of its store (see `costs`). */
function commandWithCost(store: string, token = tokens.admin.hash): Command {
  return { type: 'deleteRange', token, store, prefix: bytes('') }
}

function storeOf(command: Command): string {
  return 'store' in command ? String(command.store) : ''
}

type Results = NonNullable<Awaited<ReturnType<AdmissionQueue['add']>>>

/** An admission queue whose log, prefetches and clock the test controls. */
class Fixture {
  /** The names of the commands, in the order in which they were proposed. */
  readonly proposed: string[] = []
  readonly inLog: ((results: Results) => void)[] = []
  readonly prefetches: (() => void)[] = []
  readonly catchUps: (() => void)[] = []
  readonly queue: AdmissionQueue
  isShortOfTombstones = false
  measured = 0
  now = 0

  constructor({ maxWaiting = 2000, maxBytes = 2 ** 20 } = {}) {
    this.queue = new AdmissionQueue({
      maxWaiting,
      maxBytes,
      machine: () => ({
        catalog: {
          token: (hash) => [...Object.values(tokens), ...subjects].find((token) => token.hash === hash),
        },
        costs: {
          isShortOfTombstones: this.isShortOfTombstones,
          isCheap: (command) => storeOf(command) === 'cheap',
          measure: async (command) => {
            this.measured += 1
            const cost = costs[storeOf(command)]
            if (cost === undefined) throw new Error('too many open files')
            return cost
          },
        },
      }),
      prefetch: () => new Promise((resolve) => this.prefetches.push(resolve)),
      waitUntilApplied: () => new Promise((resolve) => this.catchUps.push(resolve)),
      clock: { monotonic: () => this.now },
    })
  }

  add(
    name: string,
    command = commandWithCost('full'),
    { timeoutMs = 5000, signal = new AbortController().signal } = {},
  ): Promise<Results> | undefined {
    const propose = (): Promise<Results> =>
      new Promise((resolve, reject) => {
        this.proposed.push(name)
        this.inLog.push(resolve)
        signal.addEventListener('abort', () => reject(signal.reason))
      })
    const expensive = this.queue.classify(encodeCommand(command))
    return expensive && this.queue.add(expensive, propose, { deadline: this.now + timeoutMs, signal })
  }

  async advance(ms = 0): Promise<void> {
    await nextTurn()
    this.now += ms
    this.queue.tick(this.now)
    await nextTurn()
  }

  /** Completes the oldest command in the log with these results. */
  async apply(results: Results = []): Promise<void> {
    await nextTurn()
    this.inLog.shift()?.(results)
    await nextTurn()
  }
}

describe('the admission queue for expensive commands, under normal load', () => {
  it('lets plain writes, cheap commands and commands with unknown tokens bypass the admission queue', () => {
    const fixture = new Fixture()
    for (const command of [set('k', 'v'), commandWithCost('cheap'), commandWithCost('full', 'unknown')])
      expect(fixture.add('cheap', command)).toBeUndefined()
  })

  it.each([
    ['tiny', 55],
    ['medium', 4],
    ['full', 1],
  ])(
    'admits commands only until their total estimated cost reaches the limit; cost of each: %s',
    async (cost, atOnce) => {
      const fixture = new Fixture()
      for (let n = 0; n < 60; n++) void fixture.add(cost, commandWithCost(cost))
      await fixture.advance()
      expect(fixture.proposed).toHaveLength(atOnce)
      // Only the first waiting command is measured, and only once.
      expect(fixture.measured).toBe(atOnce + 1)
      // The first small commands were admitted within their lane's guarantee, so finishing them frees no shared
      // capacity.
      for (let n = 0; n < 6; n++) await fixture.apply()
      expect(fixture.proposed.length).toBeGreaterThan(atOnce)
    },
  )

  it('limits the number of admitted commands even if the estimated cost of each is zero', async () => {
    const fixture = new Fixture({ maxWaiting: 2 * admissionWorkLimit })
    for (let n = 0; n < 1.2 * admissionWorkLimit; n++) void fixture.add('nothing', commandWithCost('nothing'))
    await fixture.advance()
    expect(fixture.proposed).toHaveLength(admissionWorkLimit + admissionWorkLimit / 10)
  })

  it('admits the next command without a pause, even if the previous command was slow to commit', async () => {
    const fixture = new Fixture()
    for (const name of ['slow', 'next']) void fixture.add(name)
    await fixture.advance(800)
    await fixture.apply()
    expect(fixture.proposed).toEqual(['slow', 'next'])
  })
})

describe('fairness between teams (tenants) in the admission queue', () => {
  it("serves teams round-robin, and each team's commands in order", async () => {
    const fixture = new Fixture()
    for (const name of ['a1', 'a2', 'a3']) void fixture.add(name)
    for (const name of ['b1', 'b2']) void fixture.add(name, commandWithCost('full', tokens.cart.hash))
    for (let n = 0; n < 4; n++) await fixture.apply()
    expect(fixture.proposed).toEqual(['a1', 'b1', 'a2', 'b2', 'a3'])
  })

  it("admits only five small commands ahead of another team's waiting large command", async () => {
    const fixture = new Fixture()
    for (const name of ['large', 'waits']) void fixture.add(name)
    for (let n = 0; n < 20; n++) void fixture.add('tiny', commandWithCost('tiny', tokens.cart.hash))
    await fixture.advance()
    expect(fixture.proposed).toEqual(['large', ...Array(5).fill('tiny')])
  })

  it('lets each team queue one command even when the queue is full (rule 25)', async () => {
    for (const bound of [
      { maxWaiting: 2 },
      { maxBytes: 2 * encodeCommand(commandWithCost('full')).length },
    ]) {
      const fixture = new Fixture(bound)
      void fixture.add('in the log')
      await fixture.advance()
      for (const name of ['first', 'second']) void fixture.add(name)
      expect(await fixture.add('too many')).toMatchObject(overloaded)
      void fixture.add('of another team', commandWithCost('full', tokens.cart.hash))
      expect(fixture.queue.waitingCount).toBe(3)
    }
  })
})

it('admits a large command even while 60 other teams (tenants) each have a small command in flight', async () => {
  const fixture = new Fixture()
  for (let n = 0; n < 60; n++) {
    const command = { bytes: encodeCommand(commandWithCost('tiny')), teamLaneName: `team ${n}` }
    void fixture.queue.add(command, () => new Promise(() => {}), { deadline: 5000 })
  }
  await fixture.advance()
  void fixture.add('larger')
  await fixture.advance()
  expect(fixture.proposed).toEqual(['larger'])
})

describe('the admission queue under overload', () => {
  it("does not make a token revocation wait behind the same team's range deletes", () => {
    const { queue } = new Fixture()
    const revocation: Command = { type: 'revokeToken', token: tokens.admin.hash, name: 'flooder' }
    const lanes = [commandWithCost('full'), revocation].map(
      (one) => queue.classify(encodeCommand(one))?.teamLaneName,
    )
    expect(new Set(lanes).size).toBe(2)
    expect(lanes).not.toContain(undefined)
  })

  it('restores the usual maximum queueing time ten seconds after a slow command has shortened it', async () => {
    const fixture = new Fixture()
    void fixture.add('slow')
    await fixture.advance(4000)
    await fixture.apply()
    await fixture.advance(10_000)
    for (const name of ['in the log', 'waits']) void fixture.add(name)
    await fixture.advance(2499)
    expect(fixture.queue.waitingCount).toBe(1)
  })

  it('refuses a command that has waited for half of its timeout, and never proposes it (rule 17)', async () => {
    const fixture = new Fixture()
    void fixture.add('in the log')
    const late = fixture.add('late')
    await fixture.advance(2499)
    expect(fixture.queue.waitingCount).toBe(1)
    await fixture.advance(1)
    expect(await late).toMatchObject(overloaded)
    await fixture.apply()
    expect(fixture.proposed).toEqual(['in the log'])
  })

  it.each([
    ['full', 500],
    ['medium', 2500],
  ])(
    'refuses queued commands sooner after a slow command, but only if that command had the highest cost: %s cost, %i ms',
    async (cost, waitMs) => {
      const fixture = new Fixture()
      void fixture.add('slow', commandWithCost(cost))
      await fixture.advance(4000)
      await fixture.apply()
      for (const name of ['in the log', 'late']) void fixture.add(name)
      await fixture.advance(waitMs - 1)
      expect(fixture.queue.waitingCount).toBe(1)
      await fixture.advance(1)
      expect(fixture.queue.waitingCount).toBe(0)
    },
  )

  it('removes a waiting command when its client disconnects', async () => {
    const fixture = new Fixture()
    const client = new AbortController()
    const { signal } = client
    void fixture.add('in the log')
    const early = fixture.add('early', commandWithCost('full'), { signal })
    await fixture.advance()
    client.abort()
    await Promise.allSettled([early, fixture.add('late', commandWithCost('full'), { signal })])
    expect(fixture.queue.waitingCount).toBe(0)
  })

  it("refuses a command at once if its team's queue moves too slowly for the command's timeout", async () => {
    const fixture = new Fixture()
    for (const name of ['in the log', 'oldest']) void fixture.add(name)
    await fixture.advance(1251)
    expect(await fixture.add('refused')).toMatchObject(overloaded)
    void fixture.add('patient', commandWithCost('full'), { timeoutMs: 60_000 })
    void fixture.add('of another team', commandWithCost('full', tokens.cart.hash))
    expect(fixture.queue.waitingCount).toBe(3)
  })

  it.each([
    [2, 300],
    [10, 300],
    [10, 2800],
  ])(
    'keeps 90 percent of its throughput when commands arrive faster than they are applied: %i times the rate, %i ms each',
    async (factor, workMs) => {
      const fixture = new Fixture()
      const stepMs = workMs / 10
      const steps = 1000
      const deadlines = new Map<string, number>()
      let completed = 0
      let refused = 0
      let busySteps = 0
      for (let step = 0; step < steps; step++) {
        if (step % (10 / factor) === 0) {
          deadlines.set(`${step}`, fixture.now + 5000)
          void fixture.add(`${step}`)?.then((results) => (results.length === 0 ? completed++ : refused++))
        }
        await fixture.advance(stepMs)
        if (fixture.inLog.length === 0 || ++busySteps < 10) continue
        busySteps = 0
        // The first commands are admitted before the queue knows how long a command takes.
        if (completed > 3) expect(fixture.now).toBeLessThan(deadlines.get(fixture.proposed.at(-1) ?? '') ?? 0)
        await fixture.apply()
      }
      expect(completed).toBeGreaterThanOrEqual((0.9 * steps) / 10)
      expect(refused).toBeGreaterThan(0.8 * (factor - 1) * completed)
      expect(fixture.measured).toBeLessThan(deadlines.size)
    },
  )

  it.each(['hangs up', 'times out'])(
    'admits no next command until an expensive command is applied, even if its client has left: the client %s',
    async (end) => {
      const fixture = new Fixture()
      const client = new AbortController()
      const left = fixture
        .add('left', commandWithCost('full'), { signal: client.signal })
        ?.catch(() => 'aborted')
      void fixture.add('next')
      await fixture.advance()
      if (end === 'hangs up') client.abort()
      else await fixture.apply([{ error: new TrivetError('outcome-unknown', 'Too late') }])
      await left
      await fixture.advance(1000)
      expect(fixture.proposed).toEqual(['left'])
      fixture.catchUps.shift()?.()
      await nextTurn()
      expect(fixture.proposed).toEqual(['left', 'next'])
    },
  )
})

describe('a large range delete', () => {
  it('is proposed only after its rows were read into the cache, one range at a time', async () => {
    const fixture = new Fixture()
    for (const name of ['first', 'second'])
      void fixture.add(name, commandWithCost('range'), { timeoutMs: 60_000 })
    await fixture.advance(1000)
    expect([fixture.proposed, fixture.prefetches.length]).toEqual([[], 1])
    fixture.prefetches.shift()?.()
    await fixture.advance()
    expect([fixture.proposed, fixture.prefetches.length]).toEqual([['first'], 0])
  })

  it('is never proposed if its deadline passes while its rows are read into the cache', async () => {
    const fixture = new Fixture()
    const late = fixture.add('late', commandWithCost('range'))
    await fixture.advance(4999)
    expect(fixture.queue.waitingCount).toBe(1)
    await fixture.advance(1)
    expect(await late).toMatchObject(overloaded)
    void fixture.add('next')
    fixture.prefetches.shift()?.()
    await fixture.advance()
    expect(fixture.proposed).toEqual(['next'])
  })

  it.each([{ maxWaiting: 3 }, { maxBytes: 3 * encodeCommand(commandWithCost('range')).length }])(
    'is refused as overloaded when range deletes that wait for tombstone cleanup fill the queue: %o (rule 25)',
    async (bounds) => {
      const fixture = new Fixture(bounds)
      fixture.isShortOfTombstones = true
      for (let n = 0; n < 3; n++) void fixture.add('parked', commandWithCost('range'))
      await fixture.advance()
      const last = fixture.add('one too many', commandWithCost('range'))
      await fixture.advance()
      expect(fixture.queue.waitingCount).toBe(3)
      expect(await last).toMatchObject(overloaded)
    },
  )

  it('waits while too many range tombstones await cleanup, and lets smaller deletes go first', async () => {
    const fixture = new Fixture()
    fixture.isShortOfTombstones = true
    void fixture.add('large', commandWithCost('range'))
    void fixture.add('medium', commandWithCost('medium'))
    await fixture.apply()
    expect([fixture.proposed, fixture.prefetches.length]).toEqual([['medium'], 0])
    fixture.isShortOfTombstones = false
    await fixture.advance()
    expect(fixture.prefetches).toHaveLength(1)
  })
})

it('fails a command whose cost cannot be measured, and continues with the next command', async () => {
  const fixture = new Fixture()
  const failed = fixture.add('failed', commandWithCost('unreadable'))
  void fixture.add('next')
  await expect(failed).rejects.toThrow('too many open files')
  await fixture.advance()
  expect(fixture.proposed).toEqual(['next'])
})

it('refuses all unproposed commands when the node stops (rule 17)', async () => {
  const fixture = new Fixture()
  const stopped = [fixture.add('prefetched', commandWithCost('range')), fixture.add('waiting')]
  await fixture.advance()
  fixture.queue.close(new TrivetError('shutting-down', 'Stopped'))
  for (const results of stopped) expect(await results).toMatchObject([{ error: { code: 'shutting-down' } }])
  fixture.prefetches.shift()?.()
  await fixture.advance()
  expect(fixture.proposed).toEqual([])
})

it.each([1, 2, 3])(
  'resolves or rejects every command exactly once, and leaks no capacity, in a random schedule (rule 17): seed %i',
  async (seed) => {
    const random = new Random(seed)
    const fixture = new Fixture({ maxWaiting: 12 })
    const clients: AbortController[] = []
    const refused: string[] = []
    let open = 0
    const finishOne = (): void => {
      random.pick([fixture.prefetches, fixture.catchUps]).shift()?.()
      if (random.happens(0.5)) fixture.inLog.shift()?.([])
    }
    for (let step = 0; step < 500; step++) {
      const client = new AbortController()
      const token = random.pick([tokens.admin.hash, tokens.cart.hash])
      const command = commandWithCost(random.pick([...Object.keys(costs), 'unreadable']), token)
      const options = { timeoutMs: random.pick([20, 500, 5000]), signal: client.signal }
      clients.push(client)
      open += 1
      void fixture
        .add(`${step}`, command, options)
        ?.then((results) => results.length > 0 && refused.push(`${step}`))
        .catch(() => 'aborted or unreadable')
        .finally(() => open--)
      if (random.happens(0.2)) random.pick(clients.slice(-5)).abort()
      if (random.happens(0.05)) fixture.isShortOfTombstones = !fixture.isShortOfTombstones
      finishOne()
      if (random.happens(0.7)) await fixture.advance(random.below(100))
    }
    while (open + fixture.inLog.length + fixture.prefetches.length + fixture.catchUps.length > 0) {
      finishOne()
      await fixture.advance(100)
    }
    expect(refused.length).toBeGreaterThan(0)
    expect(fixture.proposed.filter((name) => refused.includes(name))).toEqual([])
    for (let n = 0; n < 10; n++) void fixture.add('last', commandWithCost('medium'))
    await fixture.advance()
    expect(fixture.proposed.filter((name) => name === 'last')).toHaveLength(4)
  },
)

it("one user's command overtakes a flood of commands from another user of the same team (tenant)", async () => {
  const fixture = new Fixture({ maxWaiting: 12 })
  const flood = Array.from({ length: 12 }, (_, n) => fixture.add(`ann ${n}`, commandWithCost('full', 'ann')))
  void fixture.add('bob', commandWithCost('full', 'bob'))
  expect(await flood[6]).toMatchObject(overloaded)
  for (let n = 0; n < 7; n++) await fixture.apply()
  expect(fixture.proposed.slice(0, 3)).toEqual(['ann 0', 'ann 1', 'bob'])
  void fixture.add('ann again', commandWithCost('full', 'ann'))
  await fixture.apply()
  expect(fixture.proposed).toHaveLength(8)
})

it("does not make a user wait behind another user's flood of commands just because the user was served before", async () => {
  const fixture = new Fixture()
  void fixture.add('bob', commandWithCost('full', 'bob'))
  await fixture.apply()
  for (let n = 0; n < 6; n++) void fixture.add(`ann ${n}`, commandWithCost('full', 'ann'))
  void fixture.add('bob again', commandWithCost('full', 'bob'))
  for (let n = 0; n < 7; n++) await fixture.apply()
  expect(fixture.proposed.slice(0, 4)).toEqual(['bob', 'ann 0', 'ann 1', 'bob again'])
})
