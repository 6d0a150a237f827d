// Expensive commands wait for their turn before they enter the log (rule 22).

import { setImmediate as turn } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { ExpensiveCommands } from '../../../src/node/replica/expensive-commands.ts'
import { TrivetError } from '../../../src/protocol/errors.ts'
import { encodeCommand } from '../../../src/store/commands/commands.ts'
import type { Command, Namespace } from '../../../src/store/model/types.ts'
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

function setUp({ maxWaiting = 100, maxBytes = MiB } = {}) {
  const machine = {
    upkeep: { tombstones: 0, isSlowToScan: (_: number): boolean => false },
    catalog: {
      token: (hash: string) => Object.values(tokens).find((one) => one.hash === hash),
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
  const clock = { monotonic: () => now }
  const commands = new ExpensiveCommands({ maxWaiting, maxBytes, machine: () => machine, clock })
  const names: string[] = []
  const answers: (() => void)[] = []
  const add = (
    name: string,
    command = range(),
    { deadline = 9000, signal = new AbortController().signal } = {},
  ) =>
    commands.add(
      encodeCommand(command),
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
    commands.tick(now)
  }
  /** Answers the oldest command in the log. */
  const answer = async () => {
    answers.shift()?.()
    await turn()
  }
  return { machine, commands, add, tick, answer, names }
}

it('has one large range in the log at a time, and lets teams take turns', async () => {
  const { add, answer, names } = setUp()
  const [first] = ['a1', 'a2', 'a3'].map((name) => add(name))
  for (const name of ['b1', 'b2']) void add(name, range('many', tokens.cart.hash))
  expect(names).toEqual(['a1'])
  for (let n = 0; n < 4; n++) await answer()
  expect([await first, names]).toEqual([[], ['a1', 'b1', 'a2', 'b2', 'a3']])
})

it.each([
  ['ranges of a store with few keys', range('few'), 2],
  ['ranges of a store with large values', range('files'), 1],
  ['transactions on two large values', reads('files', 2), 4],
  ['transactions on many large values', reads('files', 100), 1],
])('counts keys and bytes: %s', (_, command, atOnce) => {
  const { add, names } = setUp()
  for (let n = 0; n < 10; n++) void add('one', command)
  expect(names).toHaveLength(atOnce)
})

it('takes no cheap command', () => {
  const { add } = setUp()
  const cheap = [set('k', 'v', { store: 'files' }), reads('many', 1000), range('many', 'unknown')]
  expect(cheap.map((command) => add('cheap', command))).toEqual([undefined, undefined, undefined])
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

it('lets no range read hidden rows that the leader is removing', async () => {
  const { machine, add, answer, tick, names } = setUp()
  machine.upkeep = { tombstones: 1, isSlowToScan: (store) => store === 1 }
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
