// Tests sessions that their first write opens (rule 18).

import { expect, it } from 'vitest'
import type { Command } from '../../../src/store/model/commands.ts'
import { commandVersion } from '../../../src/store/model/features.ts'
import { formatLimits } from '../../../src/store/model/limits.ts'
import { lazySessionId, sessionIdRandomBytes } from '../../../src/store/model/session-id.ts'
import { tableRange } from '../../../src/store/rows/row-keys.ts'
import {
  bootstrapRecord,
  type Machine,
  memory,
  openSession,
  set,
  TestStates,
  tokens,
} from '../../support/state-fixtures.ts'

const { clusterId, bootstrappedAt: start } = bootstrapRecord
const { sessionMs } = formatLimits
const options = { bootstrapRecord: { ...bootstrapRecord, commandVersion } }
const expired = { type: 'refused', code: 'session-expired' }
const written = { type: 'set' }

/** The first write of the n-th client, which gets its id now. */
function firstWrite(
  { state }: Machine,
  n: number,
  { token = tokens.admin, scope = {}, index = state.lastApplied } = {},
): Command {
  const random = Buffer.alloc(sessionIdRandomBytes, n)
  const session = lazySessionId({ clusterId, identity: token.name, ...scope }, index, random)
  return set('cart/1', 'v', { token: token.hash, requestId: { type: 'session', session, seq: 1, acked: 0 } })
}

it('the id of a lazy session keeps its layout, because the outcomes of a log depend on it', () => {
  const id = lazySessionId({ clusterId, identity: 'admin' }, 258, Buffer.alloc(sessionIdRandomBytes, 7))
  expect(id).toMatchInlineSnapshot(`"AAAAAAECBwcHBwcHBwcHBwddvInF"`)
})

it('a copy of a first write never takes effect, however late it comes and whenever the node restarts', async () => {
  await using states = new TestStates()
  const level = await memory()
  let machine = await states.open(level, options)
  const copies: Command[] = []
  for (let n = 1; n <= 4; n++) {
    const write = firstWrite(machine, n)
    const time = start + 2 * n * sessionMs
    expect(await machine.runAt(time, write, write)).toMatchObject([written, { replayed: true }])
    copies.push(write)
    expect(await machine.runAt(time + sessionMs, ...copies)).toEqual(copies.map(() => expired))
    await machine.state.close()
    await level.open()
    machine = machine.on((await states.open(level, options)).state)
    expect(await machine.runAt(time + sessionMs, ...copies)).toEqual(copies.map(() => expired))
    expect(await level.keys(tableRange('sessions')).all()).toHaveLength(1)
  }
  expect(machine.state.revision).toBe(copies.length)
})

it('an unused id stays valid for ten minutes, while older sessions expire', async () => {
  await using states = new TestStates()
  const machine = await states.open(await memory(), options)
  await machine.runAt(start, firstWrite(machine, 1))
  const [inTime, tooLate] = [firstWrite(machine, 2), firstWrite(machine, 3)]
  await machine.runAt(start + 1, firstWrite(machine, 4))
  expect(await machine.runAt(start + sessionMs, inTime)).toMatchObject([written])
  expect(await machine.runAt(start + sessionMs + 1, tooLate)).toEqual([expired])
})

it.each([
  ['another cluster', { scope: { clusterId: 'another' } }, commandVersion],
  ['another token', { scope: { identity: 'cart' } }, commandVersion],
  ['a monitor token', { token: tokens.monitor }, commandVersion],
  ['an index that is not applied', { index: 1 }, commandVersion],
  ['command version 10', {}, 10],
])('an id opens no session with %s', async (_, more, version) => {
  await using states = new TestStates()
  const machine = await states.open(await memory(), {
    bootstrapRecord: { ...bootstrapRecord, commandVersion: version },
  })
  expect(await machine.run(firstWrite(machine, 1, more))).toEqual([expired])
})

it('a token at its limit of sessions is refused until one expires, and the usage shows that', async () => {
  await using states = new TestStates()
  const limits = { ...formatLimits, tokenSessions: 1, tokenLazySessions: 2 }
  const machine = await states.open(await memory(), { ...options, limits })
  await machine.runAt(start, firstWrite(machine, 1))
  expect(machine.state.catalog.sessionUsage).toEqual({ sessions: 1, ratio: 0.5 })
  const third = firstWrite(machine, 3)
  const ofCart = firstWrite(machine, 4, { token: tokens.cart })
  expect(await machine.runAt(start + 1, firstWrite(machine, 2), third, ofCart)).toMatchObject([
    written,
    { code: 'overloaded', field: 'sessions of a principal', limit: 2 },
    written,
  ])
  expect(machine.state.catalog.sessionUsage).toEqual({ sessions: 3, ratio: 1 })
  expect(await machine.runAt(start + sessionMs, third)).toMatchObject([written])
})

it('keeps no row of an expired session that `openSession` has opened, because 0.5.0 keeps none', async () => {
  await using states = new TestStates()
  const level = await memory()
  const machine = await states.open(level, options)
  await machine.runAt(start, openSession(1))
  await machine.runAt(start + sessionMs, set('k', 'v'))
  await machine.state.flush()
  expect(await level.keys(tableRange('sessions')).all()).toEqual([])
})
