// Tests the quotas of users (rule 33). A generated log runs on two members. The first applies one command
// at a time, and its listings judge each outcome. The second applies many at once, and often restarts.

// biome-ignore-all lint/suspicious/noThenProperty: a transaction has a branch of this name

import { hash } from 'node:crypto'
import { expect, it, vi } from 'vitest'
import { realClock } from '../../../src/runtime/clock.ts'
import { RangeScan } from '../../../src/store/apply/range-scan.ts'
import type { Row } from '../../../src/store/engine/overlay.ts'
import type { Command } from '../../../src/store/model/commands.ts'
import { defaultThresholds, formatLimits } from '../../../src/store/model/limits.ts'
import type { Outcome } from '../../../src/store/model/outcomes.ts'
import type { UserQuota } from '../../../src/store/model/user-quota.ts'
import { savedUsageRange } from '../../../src/store/rows/row-keys.ts'
import { Random } from '../../../src/testing/simulator/random.ts'
import {
  bootstrapRecord,
  bytes,
  del,
  type Machine,
  memory,
  set,
  TestStates,
  tokens,
  underKey,
} from '../../support/state-fixtures.ts'

const admin = tokens.admin.hash
const store = 'default'
const secret = (text: string): string => hash('sha256', text, 'base64url')
const quota = { maxKeys: 4, maxBytes: 3000 }
/** The last prefix lies within the first. */
const users = ['u/ann/', 'u/bobby/', 'u/ann/1']
const options = {
  bootstrapRecord: {
    ...bootstrapRecord,
    commandVersion: 11,
    valueBytes: 4096,
    stores: [{ name: store, history: 60_000 }],
  },
  limits: { ...formatLimits, smallRangeKeys: 1, collectedKeys: 2 },
}
const principal = { type: 'component', grants: [{ store, access: 'read-write' }], mint: true } as const
const setUp: readonly Command[] = [
  { type: 'mintToken', token: admin, minted: { name: 'users', hash: secret('users'), principal } },
  ...users.flatMap((user) => [logIn(user, 0, quota), logIn(user, 1, quota)]),
]

function logIn(prefix: string, n: number, quota: UserQuota | undefined): Command {
  const grants = [{ store, access: 'read-write', prefix }] as const
  return {
    type: 'logIn',
    token: secret('users'),
    name: prefix,
    hash: secret(`${prefix} ${n}`),
    grants,
    ttl: 3_600_000,
    quota,
  }
}

function drawWrite(random: Random, prefix: string, token: string): Command {
  const key = () => bytes(prefix + random.below(random.pick([3, 30])))
  const put = () =>
    ({
      type: 'set',
      store,
      key: key(),
      value: Buffer.alloc(random.pick([1, 9, 900, 2500]), '1'),
      contentType: 'text/plain',
    }) as const
  const remove = () => ({ type: 'delete', store, key: key() }) as const
  const part = bytes(prefix + random.pick(['', '1', '2']))
  const sender = { token, conditions: [] }
  return random.pick<Command>([
    { ...put(), ...sender },
    { ...put(), ...sender },
    { ...put(), ...sender, ttl: 5 },
    { ...remove(), ...sender },
    { type: 'increment', store, key: key(), delta: 99n, ...sender },
    { type: 'touch', store, key: key(), ttl: 5, ...sender },
    { type: 'deleteRange', store, prefix: part, token },
    { type: 'transaction', token, if: [], then: [put(), remove(), put()], else: [] },
    {
      type: 'transaction',
      token,
      if: [],
      then: [put(), { type: 'deletePrefix', store, prefix: part }, put()],
      else: [],
    },
    {
      type: 'writeSet',
      token,
      store,
      expected: [],
      steps: [[remove()], [{ ...put(), expires: undefined }]],
      reply: bytes(''),
    },
  ])
}

function drawOtherCommands(random: Random): readonly Command[] {
  const prefix = random.pick(users)
  return random.pick<readonly Command[]>([
    [drawWrite(random, prefix, admin)],
    [{ type: 'collectRange' }],
    [{ type: 'deleteRange', store, prefix: bytes('u/'), token: admin }],
    Array.from({ length: 30 }, (_, n) => set(prefix + n, '')),
    Array.from({ length: 28 }, (_, n) => del(prefix + n)),
  ])
}

async function itemsUnder({ state }: Machine, prefix: string) {
  return (await state.reads.list({ store, prefix: bytes(prefix), limit: 1000, maxBytes: 2 ** 20 })).items
}

async function usageOf(machine: Machine, prefix: string) {
  const items = await itemsUnder(machine, prefix)
  return {
    keys: items.length,
    bytes: items.reduce((sum, { key, value }) => sum + key.length + value.length, 0),
  }
}

const firstSeed = Number(process.env['TRIVET_SEED'] ?? 1)
const seeds = Array.from({ length: Number(process.env['TRIVET_SEEDS'] ?? 3) }, (_, n) => firstSeed + n)

it.each(seeds)(
  'no write takes a user past the quota, and members agree whatever they have counted (rule 33): seed %i',
  async (seed) => {
    await using states = new TestStates()
    const random = new Random(seed)
    const first = await states.open(await memory(), options)
    let level = await memory()
    let second = await states.open(level, options)
    let time = bootstrapRecord.bootstrappedAt
    const refusedFields = new Set<unknown>()
    for (const machine of [first, second]) await machine.runAt(time, ...setUp)
    for (let round = 0; round < 60; round++) {
      const commands: Command[] = []
      const outcomes: Outcome[] = []
      const run = async (...next: readonly Command[]) => {
        commands.push(...next)
        outcomes.push(...(await first.runAt(time, ...next)))
        return outcomes.at(-1)
      }
      const number = first.state.catalog.store(store)?.number ?? 0
      const records = (await itemsUnder(first, '')).map(({ key, revision }) => ({
        store: number,
        key,
        revision,
      }))
      time += 2
      // This write sees expired keys that still count, which no listing shows.
      await run(drawWrite(random, 'u/ann/', secret('u/ann/ 0')), { type: 'expire', records, tokens: [] })
      for (let n = random.below(12); n > 0; n--) {
        if (random.happens(0.15)) await run(...drawOtherCommands(random))
        const user = random.pick(users)
        const before = await usageOf(first, user)
        const outcome = await run(drawWrite(random, user, secret(`${user} ${random.below(2)}`)))
        const after = await usageOf(first, user)
        expect(after.keys).toBeLessThanOrEqual(Math.max(before.keys, quota.maxKeys))
        expect(after.bytes).toBeLessThanOrEqual(Math.max(before.bytes, quota.maxBytes))
        if (outcome?.type !== 'refused' || outcome.code !== 'quota-exceeded') continue
        refusedFields.add(outcome.field)
        const used = outcome.field === 'keys of a user' ? before.keys : before.bytes
        expect(outcome.used).toBe(before.keys > quota.maxKeys ? undefined : used)
      }
      expect(await second.runAt(time, ...commands)).toEqual(outcomes)
      if (!random.happens(0.3)) continue
      await second.state.close()
      level = await level.restart()
      // A small cache makes this member count again, although it has saved its counts.
      const thresholds = { ...defaultThresholds, prefixUsageBytes: random.pick([0, 600, 2 ** 20]) }
      second = second.on((await states.open(level, { ...options, thresholds })).state)
    }
    expect(refusedFields.size).toBe(2)
  },
)

it('a user far above the quota can shrink and delete, and can write as soon as there is room (rule 33)', async () => {
  await using states = new TestStates()
  const machine = await states.open(await memory(), options)
  const ann = { token: secret('u/ann/ 0') }
  const keys = Array.from({ length: 100 }, (_, n) => `u/ann/${n}`)
  await machine.run(...setUp, ...keys.map((key) => set(key, 'vv')))
  expect(await machine.run(set('u/ann/0', 'vvv', ann), set('u/ann/0', 'v', ann))).toMatchObject([
    { field: 'keys of a user' },
    { type: 'set' },
  ])
  const fits = set('u/ann/a', 'v', { ...ann, ...underKey('a') })
  const exceeds = set('u/ann/b', 'v', { ...ann, ...underKey('b') })
  const outcomes = (await machine.run(...keys.slice(3).map((key) => del(key, ann)), fits, exceeds)).slice(-2)
  expect(outcomes).toMatchObject([
    { type: 'set', created: true },
    { limit: 4, used: 4 },
  ])
  expect(await machine.run(fits, exceeds), 'retries').toMatchObject(outcomes)
  expect(await machine.run(logIn('u/ann/', 2, undefined), set('u/ann/b', 'v', ann))).toMatchObject([
    {},
    { type: 'set' },
  ])
})

/** The first row is the stamp. */
const changesOfSavedRows: Record<string, (earlierRows: Row[]) => Row[]> = {
  intact: () => [],
  'from before the writes of an older version': (rows) => rows,
  'older than their stamp': (rows) => rows.slice(1),
  corrupt: (rows) => rows.slice(1).map(({ key }) => ({ key, value: bytes('x') })),
  'without a stamp': () => [{ key: savedUsageRange.gte, value: undefined }],
}

it.each(Object.entries(changesOfSavedRows))(
  'after a crash, a member counts again unless its saved counts are intact (rule 33): %s',
  async (name, change) => {
    await using states = new TestStates()
    let level = await memory()
    let machine = await states.open(level, options)
    const ann = { token: secret('u/ann/ 0') }
    await machine.run(
      ...setUp,
      set('u/ann/a', 'v', ann),
      set('u/bobby/a', 'v', { token: secret('u/bobby/ 0') }),
    )
    await machine.state.flush()
    const earlierRows = await level.iterator(savedUsageRange).all()
    await machine.run(...[...'bcd'].map((key) => set(`u/ann/${key}`, 'v')))
    await machine.state.flush()
    await level.write(change(earlierRows.map(([key, value]) => ({ key, value }))), realClock)
    using count = vi.spyOn(RangeScan.prototype, 'count')
    for (let restart = 0; restart < 2; restart++) {
      level = await level.restart()
      machine = machine.on((await states.open(level, options)).state)
      expect(await machine.run(set('u/ann/e', 'v', ann))).toMatchObject([{ limit: 4, used: 4 }])
      await machine.state.flush()
    }
    expect(count).toHaveBeenCalledTimes(name === 'intact' ? 0 : 1)
  },
)

it('a count that was evicted is not used after a restart (rule 33)', async () => {
  await using states = new TestStates()
  const level = await memory()
  const machine = await states.open(level, {
    ...options,
    thresholds: { ...defaultThresholds, prefixUsageBytes: 0 },
  })
  const ann = { token: secret('u/ann/ 0') }
  await machine.run(...setUp, set('u/ann/a', 'v', ann))
  await machine.state.flush()
  await machine.run(set('u/bobby/a', 'v', { token: secret('u/bobby/ 0') }))
  await machine.run(...[...'bcd'].map((key) => set(`u/ann/${key}`, 'v')))
  await machine.state.close()
  const restarted = machine.on((await states.open(await level.restart(), options)).state)
  expect(await restarted.run(set('u/ann/e', 'v', ann))).toMatchObject([{ limit: 4, used: 4 }])
})

it('a count that stopped early is still incomplete after a restart (rule 33)', async () => {
  await using states = new TestStates()
  const level = await memory()
  const machine = await states.open(level, options)
  const write = set('u/ann/a', 'v', { token: secret('u/ann/ 0') })
  const keys = Array.from({ length: 30 }, (_, n) => `u/ann/${n}`)
  await machine.run(...setUp, ...keys.map((key) => set(key, 'v')))
  await machine.run(write)
  await machine.state.close()
  const restarted = machine.on((await states.open(await level.restart(), options)).state)
  await restarted.run(...keys.slice(4).map((key) => del(key)))
  expect(await restarted.run(write)).toMatchObject([{ limit: 4, used: 4 }])
})
