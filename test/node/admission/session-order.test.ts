// Tests that a write does not overtake an earlier command of its session on the same key that waits for
// admission (rule 16).

import { setImmediate as nextTurn } from 'node:timers/promises'
import { describe, expect, it } from 'vitest'
import { SessionOrder } from '../../../src/node/admission/session-order.ts'
import { TrivetError } from '../../../src/protocol/errors.ts'
import { realClock } from '../../../src/runtime/clock.ts'
import { encodeCommand } from '../../../src/store/commands/commands.ts'
import type { Command, Operation } from '../../../src/store/model/commands.ts'
import { formatLimits } from '../../../src/store/model/limits.ts'
import { transaction } from '../../store/random-logs/logs.ts'
import { SimulatedCluster, token } from '../../support/simulated-cluster.ts'
import { bytes, inSession, openSession, set } from '../../support/state-fixtures.ts'
import { inVirtualTime } from '../../support/virtual-time.ts'

const store = 'default'

const everything: Operation = { type: 'deletePrefix', store, prefix: bytes('') }

function range(prefix: string, session = inSession(1, 1)): Command {
  return { type: 'deleteRange', token, store, prefix: bytes(prefix), ...session }
}

function between(start: string, end: string, prefix = ''): Command {
  return { ...range(prefix), start: bytes(start), end: bytes(end) } as Command
}

function write(key: string, session = inSession(1, 2)): Command {
  return set(key, 'later', { token, ...session })
}

function transactionOf(operations: readonly Operation[]): Command {
  return { ...transaction([], operations), token, ...inSession(1, 1) }
}

function operation(type: 'get' | 'delete', key: string): Operation {
  return { type, store, key: bytes(key) }
}

function enter(order: SessionOrder, ...commands: readonly Command[]) {
  const encoded = commands.map((command) => encodeCommand(command))
  const place = order.enter(encoded, { deadline: performance.now() + 60_000 })
  place?.earlierCallsDone?.catch(() => 'the test looks at it if it matters')
  return place
}

describe('the order of writes within a client session', () => {
  it.each<readonly [string, Command, Command, boolean]>([
    ['a key in the range', range('a/'), write('a/\u00ff'), true],
    ['the prefix itself', range('a/'), write('a/'), true],
    ['a range around the key', transactionOf([operation('delete', 'a/1')]), range(''), true],
    ['a key beside the range', range('a/'), write('a0'), false],
    ['the start of the range', between('b', 'd'), write('b'), true],
    ['a key before the start', between('b', 'd'), write('a'), false],
    ['the end of the range', between('b', 'd'), write('d'), false],
    ['a key within the bounds, before the prefix', between('a', 'd', 'b'), write('a'), false],
    ['a key within the bounds, after the prefix', between('a', 'd', 'b'), write('c'), false],
    [
      'a range around an empty one',
      between('d', 'b'),
      transactionOf([operation('delete', 'x'), everything]),
      false,
    ],
    [
      'a key of the other branch',
      { ...transactionOf([]), else: [operation('delete', 'a')] } as Command,
      write('a'),
      true,
    ],
    ['a longer key', transactionOf([operation('delete', 'a')]), write('a1'), false],
    ['a key that was only read', transactionOf([operation('get', 'a')]), write('a'), false],
    ['the same range', range('a/'), range('a/'), false],
    ['another store', range(''), set('a', 'v', { token, store: 'default2', ...inSession(1, 2) }), false],
    ['another session', range(''), write('a', inSession(2, 1)), false],
    ['another token', range(''), set('a', 'v', { token: 'other', ...inSession(1, 2) }), false],
    ['no session', range(''), set('a', 'v', { token }), false],
  ])(
    'a write waits for an earlier command of its session only if their order could change the result: %s',
    async (_, earlier, later, waits) => {
      const order = new SessionOrder(realClock)
      const first = enter(order, earlier)
      const second = enter(order, later)
      expect(second?.earlierCallsDone !== undefined).toBe(waits)
      first?.leave()
      await second?.earlierCallsDone
      second?.leave()
      expect(order.hasEarlierCallInSession([encodeCommand(earlier)])).toBe(false)
    },
  )

  it('a write waits for an earlier batch that writes the same key, even while that batch is itself waiting', async () => {
    const order = new SessionOrder(realClock)
    const first = enter(order, range('a/'))
    const batch = enter(order, write('a/1'), write('b'))
    const last = enter(order, write('b'))
    first?.leave()
    expect(
      await Promise.race([
        last?.earlierCallsDone?.then(() => 'last'),
        batch?.earlierCallsDone?.then(() => 'batch'),
      ]),
    ).toBe('batch')
    batch?.leave()
    await last?.earlierCallsDone
  })

  it('a batch waits for every earlier call on its keys, whatever the order of its keys', async () => {
    const order = new SessionOrder(realClock)
    const earlier = [enter(order, range('a/')), enter(order, range('b/'))]
    const batch = enter(order, write('z'), write('b/1'), write('a/1'))
    earlier[0]?.leave()
    expect(await Promise.race([batch?.earlierCallsDone, nextTurn('waits')])).toBe('waits')
    earlier[1]?.leave()
    await batch?.earlierCallsDone
  })

  it('a batch waits for an earlier delete of its keys, even if one write of the batch was already refused', () => {
    const order = new SessionOrder(realClock)
    enter(order, range('a/'))
    expect(
      order.hasEarlierCallInSession([new TrivetError('overloaded', 'refused'), encodeCommand(write('a/1'))]),
    ).toBe(true)
  })

  it('removing a finished call from the queue twice does not remove a later call by mistake', () => {
    const order = new SessionOrder(realClock)
    const first = enter(order, range('a/'))
    first?.leave()
    enter(order, range('b/'))
    first?.leave()
    expect(order.hasEarlierCallInSession([encodeCommand(write('b/1'))])).toBe(true)
  })

  it('a write waits for all earlier calls, even on other keys, once they have too many keys to track (over 16,000)', async () => {
    const order = new SessionOrder(realClock)
    const places = Array.from({ length: 17 }, (_, call) =>
      enter(
        order,
        transactionOf(Array.from({ length: 1000 }, (_, n) => operation('delete', `${call}/${n}`))),
      ),
    )
    const last = enter(order, write('other'))
    expect([places.at(-1)?.earlierCallsDone, last?.earlierCallsDone]).toEqual([
      undefined,
      expect.any(Promise),
    ])
    for (const place of places) place?.leave()
    await last?.earlierCallsDone
    expect(enter(order, write('one more'))?.earlierCallsDone).toBeUndefined()
  })

  it(
    'refuses a call that has waited for half of its timeout, because it needs the other half to commit',
    inVirtualTime(async () => {
      const order = new SessionOrder(realClock)
      const begun = performance.now()
      enter(order, range('a/'))
      await expect(enter(order, write('a/1'))?.earlierCallsDone).rejects.toMatchObject({ code: 'overloaded' })
      expect(performance.now() - begun).toBeCloseTo(30_000, -2)
    }),
  )

  it("refuses a call beyond the session's limit of unfinished writes (rule 25)", async () => {
    const order = new SessionOrder(realClock)
    for (let n = 0; n < formatLimits.sessionWrites; n++)
      expect(enter(order, range('a/'))?.earlierCallsDone).toBeUndefined()
    await expect(enter(order, range('a/'))?.earlierCallsDone).rejects.toMatchObject({ code: 'overloaded' })
  })
})

const gets = Array.from({ length: 20 }, (_, n) => operation('get', `other/${n}`))

it.each<readonly [string, Command]>([
  ['a range delete', range('a/')],
  ['a transaction with a prefix', transactionOf([{ type: 'deletePrefix', store, prefix: bytes('a/') }])],
  ['a transaction with many gets', transactionOf([...gets, operation('delete', 'a/1')])],
])(
  'a set is applied after a delete of its key that the same session sent earlier: the delete is %s',
  inVirtualTime(async (_: string, earlier: Command) => {
    await using cluster = await SimulatedCluster.start({ seed: 1 })
    for (const [at, id] of cluster.ids.entries()) {
      const execute = (command: Command) =>
        cluster.node(id).execute(command, { deadline: performance.now() + 3000 })
      await execute(openSession(at, token))
      const first = execute({ ...earlier, ...inSession(at, 1) } as Command)
      await Promise.all([first, execute(write('a/1', inSession(at, 2)))])
      expect(await cluster.get(id, 'a/1')).toBe('later')
    }
  }),
)

it(
  'a set that times out behind a range delete has no effect (rule 17)',
  inVirtualTime(async () => {
    await using cluster = await SimulatedCluster.start({ seed: 1 })
    const id = await cluster.leader()
    const node = cluster.node(id)
    const within = (ms: number) => ({ deadline: performance.now() + ms })
    await node.execute(openSession(1, token), within(3000))
    const measured = Promise.withResolvers<{ work: number; largeDeletedRanges: [] }>()
    Object.assign(node.internals?.machine?.costs ?? {}, { measure: () => measured.promise })
    const deleted = node.execute(range('a/'), within(3000))
    await node.execute(write('b'), within(100))
    await expect(node.execute(write('a/1', inSession(1, 3)), within(100))).rejects.toMatchObject({
      code: 'overloaded',
    })
    measured.resolve({ work: 1, largeDeletedRanges: [] })
    await deleted
    expect([await cluster.get(id, 'a/1'), await cluster.get(id, 'b')]).toEqual([undefined, 'later'])
    // The refused set has left the session's queue, so its retry need not wait.
    await node.execute(write('a/1', inSession(1, 3)), within(100))
  }),
)

it(
  'a set waits for an earlier range delete only until that delete is proposed or has failed',
  inVirtualTime(async () => {
    await using cluster = await SimulatedCluster.start({ seed: 1 })
    const node = cluster.node(await cluster.leader())
    const within = (ms: number) => ({ deadline: performance.now() + ms })
    await node.execute(openSession(1, token), within(3000))
    cluster.network.change({ delay: { min: 20, max: 20 } })
    // This leaves time for one commit, and not for two.
    await Promise.all([node.execute(range('a/'), within(70)), node.execute(write('a/1'), within(70))])

    Object.assign(node.internals?.machine?.costs ?? {}, { measure: () => new Promise(() => {}) })
    const refused = node.execute(range('a/', inSession(1, 3)), within(100))
    await expect(refused).rejects.toMatchObject({ code: 'overloaded' })
    await node.execute(write('a/1', inSession(1, 4)), within(100))
  }),
)

it(
  'stopping a node fails all writes that wait for earlier writes of their session',
  inVirtualTime(async () => {
    await using cluster = await SimulatedCluster.start({ seed: 1 })
    const node = cluster.node(await cluster.leader())
    Object.assign(node.internals?.machine?.costs ?? {}, { measure: () => new Promise(() => {}) })
    const errors: unknown[] = []
    for (const command of [range('a/'), transactionOf([everything, operation('delete', 'x')]), write('a/1')])
      node.execute(command, { deadline: performance.now() + 60_000 }).catch((error) => errors.push(error))
    await node.stop()
    expect(errors).toMatchObject(Array(3).fill({ code: 'shutting-down' }))
  }),
)
