// Expensive commands wait for their turn before they enter the log (rule 22).

import { once } from 'node:events'
import { setImmediate as turn } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { ExpensiveCommands } from '../../../src/node/replica/expensive-commands.ts'
import { TrivetError } from '../../../src/protocol/errors.ts'
import { encodeCommand } from '../../../src/store/commands/commands.ts'
import type { Command, Namespace } from '../../../src/store/model/types.ts'
import type { NameRange } from '../../../src/store/rows/tombstone.ts'
import { Random } from '../../../src/testing/simulator/random.ts'
import { bytes, set, tokens } from '../../store/fixtures.ts'
import { transaction } from '../../store/logs.ts'

const MiB = 2 ** 20
const sizes: Record<string, { readonly keys: number; readonly bytes: number }> = {
  many: { keys: 100_000, bytes: MiB },
  files: { keys: 100, bytes: 100 * MiB },
  few: { keys: 900, bytes: 9000 },
}

const range = (store = 'many', token = tokens.admin.hash): Command => {
  return { type: 'deleteRange', token, store, prefix: bytes('') }
}
const reads = (store: string, length: number): Command => {
  const operations = Array.from({ length }, () => ({ type: 'get', store, key: bytes('k') }) as const)
  return { ...transaction([], operations), token: tokens.admin.hash }
}

const sets = (length: number, value = 'v') =>
  Array.from({ length }, (_, n) => set(`k${n}`, value, { store: 'few' }))
const ofToken = (name: string) =>
  [
    { type: 'updateToken', token: tokens.admin.hash, name, ttl: 1 },
    { type: 'rotateToken', token: tokens.admin.hash, name, hash: tokens.cart.hash, overlap: 0 },
    { type: 'revokeToken', token: tokens.admin.hash, name },
  ] as const
const writes = (length: number): Command => {
  const operations = sets(length).map(() => ({ type: 'delete', store: 'few', key: bytes('k') }) as const)
  return { ...transaction([], operations), token: tokens.admin.hash }
}
const fullLease = 'a'.repeat(32)
const revoke = (lease: string): Command => ({ type: 'revokeLease', token: tokens.admin.hash, lease })
const program = (keys: number, size: number): Command => ({
  type: 'evaluate',
  token: tokens.admin.hash,
  store: 'few',
  keys: Array.from({ length: keys }, () => bytes('k')),
  holdMs: 1,
  isExclusive: false,
  request: new Uint8Array(size),
})

function setUp({ maxWaiting = 100, maxBytes = MiB } = {}) {
  const machine = {
    commandVersion: 9,
    upkeep: {
      tombstones: 0,
      isWritingLarge: false,
      isSlowToScan: (_: number): boolean => false,
      keysOfLease: (id: string) => (id === fullLease ? 10_000 : 10),
      rangesOf: (): readonly NameRange[] => [],
      readAhead: async (_: readonly NameRange[], onLarge?: () => void) => onLarge?.(),
    },
    catalog: {
      token: (hash: string) => Object.values(tokens).find((one) => one.hash === hash),
      visitedBytes: ({ name }: { readonly name: string }) => (name === 'minter' ? MiB / 3 : 0),
      store: (name: Namespace) => ({
        name: String(name),
        number: 1,
        keys: 0,
        bytes: 0,
        ...sizes[String(name)],
      }),
    },
  }
  let now = 0
  const timers = new Map<() => void, number>()
  const clock = {
    monotonic: () => now,
    after: (ms: number, run: () => void) => {
      timers.set(run, now + ms)
      return () => void timers.delete(run)
    },
  }
  const announced: unknown[] = []
  const others = { hangs: false, givenUp: 0 }
  const askOthers = async (request: unknown, signal: AbortSignal) => {
    announced.push(request)
    if (!others.hangs) return
    await once(signal, 'abort')
    others.givenUp += 1
  }
  const commands = new ExpensiveCommands({ maxWaiting, maxBytes, machine: () => machine, askOthers, clock })
  const names: string[] = []
  const answers: (() => void)[] = []
  const add = (
    name: string,
    command: Command | Command[] = range(),
    { deadline = 9000, signal = new AbortController().signal } = {},
  ) =>
    commands.add(
      [command].flat().map((one) => encodeCommand(one)),
      () =>
        new Promise((resolve, reject) => {
          names.push(name)
          answers.push(() => resolve([]))
          signal.addEventListener('abort', () => reject(signal.reason))
        }),
      { deadline, signal },
    )
  const tick = (ms: number) => {
    now += ms
    for (const [run, at] of timers) if (at <= now) run()
    commands.tick(now)
  }
  /** Answers the oldest command in the log. */
  const answer = async () => {
    answers.shift()?.()
    await turn()
  }
  return { machine, commands, add, tick, answer, names, announced, others }
}

it('has one large range in the log at a time, and lets teams take turns', async () => {
  const { add, answer, names } = setUp()
  const [first] = ['a1', 'a2', 'a3'].map((name) => add(name))
  for (const name of ['b1', 'b2']) void add(name, range('many', tokens.cart.hash))
  expect(names).toEqual(['a1'])
  for (let n = 0; n < 4; n++) await answer()
  expect([await first, names]).toEqual([[], ['a1', 'b1', 'a2', 'b2', 'a3']])
})

it('proposes nothing while the rows of a large command are written, and for a second more', async () => {
  const { machine, add, answer, tick, names } = setUp()
  for (const name of ['first', 'second']) void add(name, reads('files', 100))
  machine.upkeep.isWritingLarge = true
  await answer()
  tick(3000)
  machine.upkeep.isWritingLarge = false
  tick(999)
  expect(names).toEqual(['first'])
  tick(1)
  expect(names).toEqual(['first', 'second'])
})

it('proposes a command every ten seconds although large batches never end, also if it is a retry', async () => {
  const { machine, add, answer, tick, names } = setUp()
  const wait = (seconds: number) => {
    for (let n = 0; n < seconds; n++) tick(1000)
  }
  machine.upkeep.isWritingLarge = true
  void add('refused', range('few'), { deadline: 5000 })
  wait(6)
  void add('retry', range('few'), { deadline: 60_000 })
  wait(3)
  expect(names).toEqual([])
  wait(1)
  expect(names).toEqual(['retry'])
  await answer()
  void add('next', range('few'), { deadline: 60_000 })
  wait(9)
  expect(names).toEqual(['retry'])
  wait(1)
  expect(names).toEqual(['retry', 'next'])
})

it('holds a command for a large batch long after an earlier one has timed out', async () => {
  const { machine, add, tick, names } = setUp()
  machine.upkeep.isWritingLarge = true
  void add('refused', range('few'), { deadline: 5000 })
  for (let seconds = 0; seconds < 15; seconds++) tick(1000)
  void add('later', range('few'), { deadline: 60_000 })
  for (let seconds = 0; seconds < 9; seconds++) tick(1000)
  expect(names).toEqual([])
  tick(1000)
  expect(names).toEqual(['later'])
})

it.each([1, 2, 3, 4, 5])(
  'holds a client that retries for at most ten seconds, whenever large batches come, with seed %i',
  async (seed) => {
    const { machine, commands, add, answer, tick, names } = setUp()
    const random = new Random(seed)
    const maxPauseMs = 3000
    let [since, retryAt] = [0, 0]
    for (let now = 0; now < 300_000; now += 100, tick(100)) {
      if (random.happens(machine.upkeep.isWritingLarge ? 0.01 : 0.2))
        machine.upkeep.isWritingLarge = !machine.upkeep.isWritingLarge
      if (names.length === 0 && commands.waiting === 0 && now >= retryAt) {
        const deadline = now + 100 + random.below(5000)
        retryAt = deadline + random.below(maxPauseMs)
        void add('retry', range('few'), { deadline })
      }
      expect(now - since).toBeLessThanOrEqual(10_100 + maxPauseMs)
      if (names.splice(0).length === 0) continue
      await answer()
      ;[since, retryAt] = [now, now]
    }
  },
)

it.each<readonly [string, Command | Command[], number]>([
  ['ranges of a store with few keys', range('few'), 2],
  ['ranges of a store with large values', range('files'), 1],
  ['transactions on two large values', reads('files', 2), 4],
  ['transactions on many large values', reads('files', 100), 1],
  ['batches of many writes', sets(500), 4],
  ['batches of many large writes', sets(500, 'v'.repeat(6000)), 2],
  ...ofToken('minter').map((one) => [`${one.type} through many tokens`, one, 2] as const),
  ['transactions of many writes', writes(1000), 2],
  ['revocations of a full lease', revoke(fullLease), 1],
  ['programs on many keys', program(128, MiB / 2), 2],
])('counts keys and bytes: %s', (_, command, atOnce) => {
  const { add, names } = setUp({ maxBytes: 32 * MiB })
  for (let n = 0; n < 10; n++) void add('one', command)
  expect(names).toHaveLength(atOnce)
})

it('takes no cheap command', () => {
  const { add } = setUp()
  const cheap = [set('k', 'v', { store: 'files' }), reads('many', 1000), range('many', 'unknown')]
  const small = [sets(499), writes(499), revoke('b'.repeat(32)), program(127, MiB), program(128, MiB / 9)]
  for (const command of [...cheap, ...small, ...ofToken('leaf')])
    expect(add('cheap', command)).toBeUndefined()
})

it('answers each write of a batch that gets no turn', async () => {
  const { add, tick } = setUp()
  void add('in the log')
  const late = add('late', sets(500), { deadline: 5 })
  tick(5)
  expect(await late).toEqual(Array(500).fill({ error: expect.objectContaining({ code: 'overloaded' }) }))
})

it('has all members read a large range before it is proposed, and lets other writes pass meanwhile', async () => {
  const { machine, add, answer, tick, names, announced } = setUp()
  const ranges = [{ from: 'a', to: 'b' }]
  const reads: (() => void)[] = []
  machine.upkeep.rangesOf = () => ranges
  machine.upkeep.readAhead = (_, onLarge) => {
    onLarge?.()
    return new Promise((resolve) => reads.push(resolve))
  }
  void add('read')
  const late = add('late', range('many', tokens.cart.hash), { deadline: 5 })
  void add('batch', sets(500))
  await answer()
  expect([names, announced]).toEqual([['batch'], [{ type: 'readAhead', ranges }]])
  reads[0]?.()
  await turn()
  await answer()
  expect([names, reads.length]).toEqual([['batch', 'read'], 2])
  // In the log it would stop all others for the rest of the read.
  tick(5)
  expect(await late).toMatchObject([{ error: { code: 'overloaded' } }])
  reads[1]?.()
  await turn()
  expect(names).toEqual(['batch', 'read'])
})

it('waits for the other members to read a range, but for no longer than twice its own time', async () => {
  const { machine, add, tick, names, others } = setUp()
  others.hangs = true
  machine.upkeep.rangesOf = () => [{ from: 'a', to: 'b' }]
  void add('range')
  tick(300)
  await turn()
  tick(299)
  await turn()
  expect(names).toEqual([])
  tick(1)
  await turn()
  expect(names).toEqual(['range'])
})

it('gives up no question before a member could be heard, because that closes its connection', async () => {
  const { machine, add, tick, names, others } = setUp()
  others.hangs = true
  machine.upkeep.rangesOf = () => [{ from: 'a', to: 'b' }]
  void add('read before')
  await turn()
  tick(4999)
  await turn()
  expect([names, others.givenUp]).toEqual([['read before'], 0])
  tick(1)
  await turn()
  expect(others.givenUp).toBe(1)
})

it('counts a read as the turn of its team if the client has left', async () => {
  const { machine, add, names } = setUp()
  const reads: (() => void)[] = []
  machine.upkeep.rangesOf = () => [{ from: 'a', to: 'b' }]
  machine.upkeep.readAhead = () => new Promise((resolve) => reads.push(resolve))
  const gone = new AbortController()
  const left = add('left', range(), { signal: gone.signal })
  void add('same team')
  void add('other team', range('many', tokens.cart.hash))
  gone.abort(new Error('gone'))
  await expect(left).rejects.toThrow('gone')
  for (const n of [0, 1]) {
    reads[n]?.()
    await turn()
  }
  expect(names).toEqual(['other team'])
})

it('does not keep a client waiting for a read when the node stops', async () => {
  const { machine, commands, add, names } = setUp()
  machine.upkeep.rangesOf = () => [{ from: 'a', to: 'b' }]
  machine.upkeep.readAhead = () => new Promise(() => {})
  const stopped = add('range')
  commands.close(new TrivetError('shutting-down', 'Stopped'))
  expect([await stopped, names]).toMatchObject([[{ error: { code: 'shutting-down' } }], []])
})

it('sends no member of an earlier version a message that it cannot read', () => {
  const { machine, add, announced } = setUp()
  machine.commandVersion = 8
  machine.upkeep.rangesOf = () => [{ from: 'a', to: 'b' }]
  void add('range')
  expect(announced).toEqual([])
})

it('leaves others as much time as a slow command took', async () => {
  const { add, answer, tick, names } = setUp()
  for (const name of ['a', 'b']) void add(name)
  tick(300)
  await answer()
  tick(299)
  expect(names).toEqual(['a'])
  tick(1)
  expect(names).toEqual(['a', 'b'])
})

it('gives a client nothing for hanging up while its command is in the log', async () => {
  const { add, tick, names } = setUp()
  const gone = new AbortController()
  const left = add('left', range(), { signal: gone.signal })
  void add('next')
  gone.abort(new Error('gone'))
  await expect(left).rejects.toThrow('gone')
  await turn()
  tick(999)
  expect(names).toEqual(['left'])
  tick(1)
  expect(names).toEqual(['left', 'next'])
})

it('adds no tombstone to four, but lets other commands pass', async () => {
  const { machine, add, answer, tick, names } = setUp()
  machine.upkeep.tombstones = 4
  void add('large')
  void add('small', range('few', tokens.cart.hash))
  await answer()
  expect(names).toEqual(['small'])
  machine.upkeep.tombstones = 3
  tick(1)
  expect(names).toEqual(['small', 'large'])
})

it('lets large writes pass a range of their own team that waits for the collector', () => {
  const { machine, add, names } = setUp()
  machine.upkeep.tombstones = 4
  void add('range')
  void add('batch', sets(500))
  void add('transaction', writes(500))
  expect(names).toEqual(['batch', 'transaction'])
})

it('lets no range read hidden rows that the leader is removing', async () => {
  const { machine, add, answer, tick, names } = setUp()
  machine.upkeep = { ...machine.upkeep, tombstones: 1, isSlowToScan: (store) => store === 1 }
  void add('range', range('few'))
  void add('values', { ...reads('files', 2), token: tokens.cart.hash } as Command)
  await answer()
  expect(names).toEqual(['values'])
  machine.upkeep.tombstones = 0
  tick(1)
  expect(names).toEqual(['values', 'range'])
})

it('never proposes a command that it has refused, or whose client has left (rule 17)', async () => {
  const { machine, commands, add, tick, names } = setUp({ maxWaiting: 3 })
  machine.upkeep.tombstones = 4
  const gone = new AbortController()
  const late = add('late', range(), { deadline: 5 })
  const left = add('left', range(), { signal: gone.signal })
  const stopped = add('stopped')
  expect(await add('too many')).toMatchObject([{ error: { code: 'overloaded' } }])
  gone.abort(new Error('gone'))
  await expect(left).rejects.toThrow('gone')
  tick(5)
  expect(await late).toMatchObject([{ error: { code: 'overloaded' } }])
  expect(commands.waiting).toBe(1)
  commands.close(new TrivetError('shutting-down', 'Stopped'))
  expect(await stopped).toMatchObject([{ error: { code: 'shutting-down' } }])
  machine.upkeep.tombstones = 0
  tick(1)
  expect(names).toEqual([])
})

it('holds a bounded number of bytes, but one command of any other team (rule 25)', async () => {
  const { machine, commands, add, tick } = setUp({ maxBytes: 2 * encodeCommand(range()).length })
  machine.upkeep.tombstones = 4
  void add('stays')
  const late = add('late', range(), { deadline: 5 })
  expect(await add('too large')).toMatchObject([{ error: { code: 'overloaded' } }])
  tick(5)
  await late
  void add('fits')
  void add('of another team', range('many', tokens.cart.hash))
  expect(commands.waiting).toBe(3)
})
