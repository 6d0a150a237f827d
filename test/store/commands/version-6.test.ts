import { describe, expect, it } from 'vitest'
import { commandVersionOf, decodeCommand, encodeCommand } from '../../../src/store/commands/commands.ts'
import { decodeValidated } from '../../../src/store/commands/validation.ts'
import type { Command } from '../../../src/store/model/commands.ts'
import type { Expectation, WriteSetCommand } from '../../../src/store/model/scripts.ts'
import { fingerprintOf } from '../../../src/store/model/scripts.ts'
import {
  batch,
  bootstrapRecord,
  bytes,
  entry,
  memory,
  set,
  TestStates,
  tokens,
} from '../../support/state-fixtures.ts'
import { transaction } from '../random-logs/logs.ts'

const token = tokens.admin.hash
const key = bytes('k')
const write = { type: 'set', store: 'sessions', key, value: bytes('v'), contentType: 'a/b' } as const
const keeping = { ...write, ttl: 'keep' } as const

describe.each<[string, Command]>([
  ['alone', { ...keeping, token, conditions: [] }],
  ['in a transaction', { ...transaction([], [keeping]), token }],
])("a set that keeps the key's TTL: %s", (_, keep) => {
  it("keeps an existing key's expiry on a set with ttl: 'keep', and gives a new key the store's default TTL", async () => {
    await using testStates = new TestStates()
    const machine = await testStates.open(await memory())
    const expiresAfter = async (ms: number, ...before: Command[]) => {
      await machine.runAt(bootstrapRecord.bootstrappedAt + ms, ...before, keep)
      const expires = (await machine.state.reads.get('sessions', key))?.expires
      return expires && expires - bootstrapRecord.bootstrappedAt
    }
    expect(await expiresAfter(0)).toBe(60_000)
    expect(await expiresAfter(59_999)).toBe(60_000)
    expect(await expiresAfter(60_000)).toBe(120_000)
    expect(await expiresAfter(60_000, { ...write, token, conditions: [], ttl: 'none' })).toBeUndefined()
  })

  it("refuses a set with ttl: 'keep' if it is encoded in an older release's command version (rule 21)", () => {
    const encoded = Buffer.from(encodeCommand(keep, 5))
    expect([commandVersionOf(encoded), decodeCommand(encoded)]).toEqual([6, keep])
    expect(decodeValidated(encoded.fill(5, 1, 2))).toMatchObject({ code: 'invalid-request' })
  })
})

it.each(['007', '-0'])(
  'a strict increment refuses a leading zero or a negative zero once all members are upgraded (rule 21): %s',
  async (text) => {
    await using testStates = new TestStates()
    const machine = await testStates.open(await memory())
    const increment = {
      type: 'increment',
      token,
      store: 'default',
      key,
      conditions: [],
      delta: 1n,
      strict: true,
    } as const
    expect(commandVersionOf(encodeCommand(increment, 5))).toBe(3)
    expect((await machine.run(set(key, text), increment))[1]).toMatchObject({ type: 'incremented' })
    machine.understood = 6
    expect((await machine.run(set(key, text), increment))[1]).toEqual({
      type: 'refused',
      code: 'not-a-number',
    })
  },
)

describe('the write set of a script (rule 30)', () => {
  const value = Buffer.alloc(100, 1)
  const fields = { key, contentType: 'a/b', expires: undefined }
  const writeSet: WriteSetCommand = {
    type: 'writeSet',
    token,
    store: 'default',
    expected: [],
    steps: [[{ type: 'set', ...fields, value }]],
    reply: bytes('reply'),
  }

  it.each([1, 5])(
    "commits a script's writes only if the keys that it read are unchanged: %i recorded reads",
    async (count) => {
      await using testStates = new TestStates()
      const machine = await testStates.open(await memory())
      const same = { type: 'content', ...fields, size: 100, fingerprint: fingerprintOf(value) } as const
      const others = [
        { fingerprint: fingerprintOf(Buffer.alloc(100)) },
        { size: 99 },
        { contentType: 'c/d' },
        { expires: 2 ** 40 },
      ]
      const expecting = (one: Expectation) => ({ ...writeSet, expected: Array(count).fill(one) })
      const outcomes = await machine.run(
        writeSet,
        ...others.map((other) => expecting({ ...same, ...other })),
        expecting(same),
      )
      expect(outcomes.slice(1)).toEqual([
        ...others.map(() => ({ type: 'conflict', key })),
        { type: 'committed', revision: 2, reply: bytes('reply') },
      ])
    },
  )

  it('answers a resent script with its first reply, unless that reply was too long to store (rule 16)', async () => {
    await using testStates = new TestStates()
    const level = await memory()
    const { state } = await testStates.open(level)
    await state.apply([
      entry(1, [
        batch([
          [1, writeSet],
          [2, { ...writeSet, reply: Buffer.alloc(1025) }],
        ]),
      ]),
    ])
    await state.close()
    const again = { ...writeSet, reply: bytes('another') }
    const reopened = await testStates.open(await level.restart())
    const applied = await reopened.apply(
      entry(2, [
        batch([
          [1, again],
          [2, again],
        ]),
      ]),
    )
    expect(applied.map(({ outcome }) => outcome)).toEqual([
      { type: 'committed', revision: 1, reply: bytes('reply') },
      { type: 'committed', revision: 2, replayed: true },
    ])
    expect(reopened.state.revision).toBe(2)
  })
})
