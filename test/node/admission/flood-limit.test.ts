// Tests the limit on a flood of small writes, and how it tells a stall of apply from a flood (rule 22).

import { setImmediate as nextTurn } from 'node:timers/promises'
import { describe, expect, it } from 'vitest'
import { FloodLimit } from '../../../src/node/admission/flood-limit.ts'
import type { WaitOptions } from '../../../src/node/node-api.ts'
import { TrivetError } from '../../../src/protocol/errors.ts'
import type { Command } from '../../../src/store/model/commands.ts'
import { bytes, set, tokens } from '../../support/state-fixtures.ts'
import { setUp } from './admission-fixture.ts'

describe('a flood of small writes', () => {
  async function flooded(delayMs: number, calls = 256) {
    const node = setUp()
    node.setTime(-10_000)
    void node.load(calls + 1, { keyCount: 1 })
    node.progress.delayMs = delayMs
    // Apply has advanced within its batch long ago, so the delay is no stall.
    node.progress.lastApplied = 1
    await node.apply()
    node.setTime(0)
    const admits = (command: Command = set('k', ''), options: Partial<WaitOptions> = {}) => {
      const before = node.proposed.length
      void node.execute([command], options)
      return node.proposed.length > before
    }
    return { ...node, admits }
  }

  it.each([
    { calls: 255, delayMs: 9000, deadline: 5000, isAdmitted: true },
    { calls: 256, delayMs: 2250, deadline: 5000, isAdmitted: true },
    { calls: 256, delayMs: 2251, deadline: 5000, isAdmitted: false },
    { calls: 256, delayMs: 9000, deadline: 60_000, isAdmitted: true },
    { calls: 256, delayMs: 400, deadline: 100, isAdmitted: true },
  ])(
    'is refused by its open calls and the delay of apply: %j',
    async ({ calls, delayMs, deadline, isAdmitted }) => {
      expect((await flooded(delayMs, calls)).admits(undefined, { deadline })).toBe(isAdmitted)
    },
  )

  it('is held to a short delay, until nothing was refused for 5 s', async () => {
    const { progress, apply, admits } = await flooded(3000, 300)
    expect(admits()).toBe(false)
    progress.delayMs = 401
    expect(admits()).toBe(false)
    await apply(5000)
    expect(admits()).toBe(true)
  })

  it('may double its open calls with each round trip after apply has caught up, and is free after 1 s', async () => {
    const { progress, inLog, apply, admits } = await flooded(3000, 1000)
    const admittedAfterRoundTrip = async (ms: number) => {
      progress.delayMs = 0
      for (const end of inLog.splice(0)) end()
      await apply(ms)
      return Array.from({ length: 1500 }).filter(() => admits()).length
    }
    expect(admits()).toBe(false)
    for (const calls of [256, 512, 1024]) expect(await admittedAfterRoundTrip(100)).toBe(calls)
    progress.delayMs = 401
    expect(admits()).toBe(false)
    expect(await admittedAfterRoundTrip(999)).toBe(256)
    expect(await admittedAfterRoundTrip(1)).toBe(1500)
  })

  it('is not held to a short delay because of an impatient call, or of another team', async () => {
    const { progress, admits } = await flooded(1000)
    expect([admits(undefined, { deadline: 1000 }), admits()]).toEqual([false, true])
    progress.delayMs = 3000
    for (let n = 0; n <= 256; n++) expect(admits(set('k', '', { token: 'ann' }))).toBe(n < 256)
    progress.delayMs = 1000
    expect(admits()).toBe(true)
  })

  it('gets the room of an applied call back', async () => {
    const { apply, admits } = await flooded(3000)
    await apply()
    expect([admits(), admits()]).toEqual([true, false])
  })

  it('counts a call whose client has hung up until apply has passed it', async () => {
    let now = 0
    const limit = new FloodLimit({
      applyDelayMs: () => 3000,
      lastApplied: () => 1,
      clock: { monotonic: () => now },
    })
    limit.tick(0)
    for (let n = 0; n < 256; n++) limit.track('shop', Promise.reject(new Error('hung up')))
    await nextTurn()
    now = 2999
    expect(limit.refuse('shop', 5000)).toBeDefined()
    limit.tick(3000)
    expect(limit.refuse('shop', 5000)).toBeUndefined()
  })

  it('costs no other team a write, and its own team no lease or lock', async () => {
    const { admits } = await flooded(3000)
    const token = tokens.admin.hash
    const touch = (key: string): Command => ({
      type: 'touch',
      token,
      store: 'default',
      key: bytes(key),
      ttl: 1000,
      conditions: [],
    })
    const renewal: Command = { type: 'renewLease', token, lease: 'a'.repeat(32) }
    const commands = [
      set('k', '', { token: 'ann' }),
      renewal,
      touch('job/.lock/1'),
      touch('job'),
      set('job/.lock/2', ''),
    ]
    expect(commands.map((command) => admits(command))).toEqual([true, true, true, false, false])
  })

  it('gets the room of a call with an unknown outcome back only when apply has passed that call', async () => {
    const { control, apply, admits } = await flooded(3000)
    await apply(0, new TrivetError('outcome-unknown', ''))
    control.tick(2999)
    expect(admits()).toBe(false)
    control.tick(3000)
    expect(admits()).toBe(true)
  })
})

it.each([
  { firstDelayMs: 1799, isRefused: true },
  { firstDelayMs: 1800, isRefused: false },
])('the delay counts in full unless it began with a jump: %j', ({ firstDelayMs, isRefused }) => {
  let now = 0
  const limit = new FloodLimit({
    applyDelayMs: () => now,
    lastApplied: () => now,
    clock: { monotonic: () => now },
  })
  for (let n = 0; n < 256; n++) limit.track('shop', new Promise(() => {}))
  for (now of [400, firstDelayMs, 3000]) limit.tick(now)
  expect(limit.refuse('shop', now + 5000) !== undefined).toBe(isRefused)
  now = firstDelayMs + 2251
  expect(limit.refuse('shop', now + 5000)).toBeDefined()
})

it('refuses nothing during a stall, although apply was behind earlier', () => {
  let [now, delayMs, appliedIndex] = [0, 0, 0]
  const limit = new FloodLimit({
    applyDelayMs: () => delayMs,
    lastApplied: () => appliedIndex,
    clock: { monotonic: () => now },
  })
  for (let n = 0; n < 256; n++) limit.track('shop', new Promise(() => {}))
  for ({ now, delayMs, appliedIndex } of [
    { now: 500, delayMs: 500, appliedIndex: 1 },
    { now: 1000, delayMs: 0, appliedIndex: 2 },
    { now: 1500, delayMs: 500, appliedIndex: 2 },
    { now: 5000, delayMs: 4000, appliedIndex: 2 },
  ])
    limit.tick(now)
  expect(limit.refuse('shop', now + 5000)).toBeUndefined()
})
