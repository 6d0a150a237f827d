// Commands wait for the removal of a large range before they enter the log (rule 22).

import { setImmediate as turn } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { RemovalWaiters } from '../../../src/node/replica/removal-waiters.ts'
import { TrivetError } from '../../../src/protocol/errors.ts'

function setUp() {
  const machine = { isRemovingLarge: true, waitsForRemoval: () => true }
  const waiters = new RemovalWaiters({ maxWaiting: 3, maxBytes: 100, machine: () => machine })
  const proposed: { readonly name: string; readonly answer: () => void }[] = []
  const add = (name: string, { size = 1, deadline = 1000, signal = new AbortController().signal } = {}) =>
    waiters.add(size, () => new Promise((resolve) => proposed.push({ name, answer: () => resolve([]) })), {
      deadline,
      signal,
    })
  return { machine, waiters, add, proposed, names: () => proposed.map(({ name }) => name) }
}

it('proposes one command at a time, because each may begin the next removal', async () => {
  const { machine, waiters, add, proposed, names } = setUp()
  const [first] = ['a', 'b', 'c'].map((name) => add(name))
  waiters.tick(1)
  expect(names()).toEqual([])
  machine.isRemovingLarge = false
  waiters.tick(2)
  waiters.tick(3)
  expect(names()).toEqual(['a'])
  proposed[0]?.answer()
  expect(await first).toEqual([])
  await turn()
  expect(names()).toEqual(['a', 'b'])
  machine.isRemovingLarge = true
  proposed[1]?.answer()
  await turn()
  expect(names()).toEqual(['a', 'b'])
})

it('never proposes a command that it has refused, or whose client has left (rule 17)', async () => {
  const { machine, waiters, add, names } = setUp()
  const gone = new AbortController()
  const late = add('late', { deadline: 5 })
  const left = add('left', { signal: gone.signal })
  const stopped = add('stopped')
  expect(await add('too many')).toMatchObject([{ error: { code: 'overloaded' } }])
  gone.abort(new Error('gone'))
  await expect(left).rejects.toThrow('gone')
  waiters.tick(5)
  expect(await late).toMatchObject([{ error: { code: 'overloaded' } }])
  expect(waiters.waiting).toBe(1)
  waiters.close(new TrivetError('shutting-down', 'Stopped'))
  expect(await stopped).toMatchObject([{ error: { code: 'shutting-down' } }])
  machine.isRemovingLarge = false
  waiters.tick(6)
  expect(names()).toEqual([])
})

it('holds a bounded number of bytes, and frees those of a command that leaves (rule 22)', async () => {
  const { machine, waiters, add, names } = setUp()
  const late = add('late', { size: 60, deadline: 5 })
  expect(await add('too large', { size: 41 })).toMatchObject([{ error: { code: 'overloaded' } }])
  waiters.tick(5)
  await late
  void add('fits', { size: 100 })
  machine.isRemovingLarge = false
  waiters.tick(6)
  expect(names()).toEqual(['fits'])
})
