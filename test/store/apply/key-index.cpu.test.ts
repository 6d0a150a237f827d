// Tests that no result depends on the key index (rule 22). Three members apply the same random commands: one
// without an index, one with the real thresholds, and one whose index has only a few small leaves. Each member
// flushes, reopens and loads ranges at its own random times, often while a command or a batch is running.

import { expect, it } from 'vitest'
import { realClock } from '../../../src/runtime/clock.ts'
import type { StateLevel } from '../../../src/store/engine/level.ts'
import type { Command, Operation, RangeCondition } from '../../../src/store/model/commands.ts'
import { commandVersion } from '../../../src/store/model/features.ts'
import { defaultThresholds, formatLimits, type Thresholds } from '../../../src/store/model/limits.ts'
import { lockKeyMarker } from '../../../src/store/model/names.ts'
import { Random } from '../../../src/testing/simulator/random.ts'
import {
  backends,
  bootstrapRecord,
  bytes,
  del,
  dump,
  type Machine,
  set,
  TestStates,
  tokens,
} from '../../support/state-fixtures.ts'
import { transaction } from '../random-logs/logs.ts'

const token = tokens.admin.hash
const limitedStore = { name: 'limited', maxKeys: 30, maxBytes: 15_000 }
const stores = ['default', limitedStore.name]
const prefixes = ['', 'a', 'a1', 'ab', 'ab0', 'b', 'b3', 'c']
const suffixes = ['', '\0', ...'0123456789', '1\0', `${lockKeyMarker}x`]
const keys = ['a', 'ab', 'b'].flatMap((prefix) => suffixes.map((suffix) => prefix + suffix))
const seeds = Array.from({ length: Number(process.env['TRIVET_SEEDS'] ?? 8) }, (_, n) => n + 1)

function drawRange(random: Random) {
  const bounds = random.happens(0.2) && { start: bytes(random.pick(keys)), end: bytes('b5') }
  return { store: random.pick(stores), prefix: bytes(random.pick(prefixes)), ...bounds }
}

function drawCommands(random: Random): readonly Command[] {
  const store = random.pick(stores)
  const some = <One>(draw: () => One, most: number) => Array.from({ length: 1 + random.below(most) }, draw)
  const write = (key = random.pick(keys)) =>
    set(key, 'v'.repeat(random.pick([0, 1, 7, 300, 3000])), {
      store,
      contentType: random.pick(['text/plain', 'application/json']),
      ...(random.happens(0.3) && { ttl: random.pick([2, 10, 1000]) }),
    })
  const target = () => ({ store, key: bytes(random.pick(keys)) })
  const operation = (): Operation =>
    random.pick<() => Operation>([
      () => ({ type: 'deletePrefix', store, prefix: bytes(random.pick(prefixes)) }),
      () => ({ type: 'set', ...target(), value: bytes('t'), contentType: 'text/plain' }),
      () => ({ type: 'delete', ...target() }),
    ])()
  const maxKeys = random.happens(0.2) && { maxKeys: 1 + random.below(20) }
  return random.pick<() => readonly Command[]>([
    () => random.shuffled(keys).map((key) => write(key)),
    () => some(write, 9),
    () => some(write, 9),
    () => some(() => del(random.pick(keys), { store }), 9),
    () => some(() => ({ type: 'touch', token, ...target(), ttl: random.pick([2, 50]), conditions: [] }), 9),
    () => [{ type: 'deleteRange', token, ...drawRange(random), ...maxKeys }],
    () => some(() => ({ type: 'deleteRange', token, ...drawRange(random) }), 2),
    () => [{ token, ...transaction([], some(operation, 12)) }],
    () => some(() => ({ type: 'collectRange' }), 3),
    () => [
      { type: 'dropStore', token, name: limitedStore.name },
      { type: 'createStore', token, definition: limitedStore },
    ],
  ])()
}

/** Draws a transaction whose range conditions are met by the listings of `state`. Some ranges end before their start. */
async function drawCheck(random: Random, state: Machine['state']): Promise<Command> {
  const conditions: RangeCondition[] = []
  for (let left = 1 + random.below(12); left > 0; left--) {
    const bounds = random.happens(0.3) && { start: bytes(random.pick(keys)), end: bytes(random.pick(keys)) }
    const range = { ...drawRange(random), ...bounds }
    const { items } = await state.reads.list({ ...range, limit: keys.length, maxBytes: 2 ** 20 })
    const maxRevision = Math.max(0, ...items.map(({ revision }) => revision))
    conditions.push({ type: 'range', ...range, count: items.length, maxRevision })
  }
  return { token, ...transaction(conditions, []) }
}

type MemberOptions = {
  readonly testStates: TestStates
  readonly backend: { open(): Promise<StateLevel> }
  readonly random: Random
  readonly thresholds: Thresholds
}

async function startMember({ testStates, backend, random, thresholds }: MemberOptions) {
  const events: unknown[] = []
  const backgroundWork: Promise<unknown>[] = []
  let now = 0
  const open = async (previous?: Machine) => {
    const level = await backend.open()
    const opened = await testStates.open(level, {
      bootstrapRecord: {
        ...bootstrapRecord,
        commandVersion,
        valueBytes: 3000,
        stores: [{ name: 'default', history: 60_000 }, limitedStore],
      },
      limits: { ...formatLimits, smallRangeKeys: 4, rangeKeys: 38, collectedKeys: 7, tombstones: 3 },
      thresholds,
      // With a small overlay, a renewed record becomes a deferred row.
      overlayBytes: random.pick([3000, 2 ** 25]),
      flushEveryMs: 60_000,
      // A fast clock makes apply yield often, and makes its reads count as slow.
      clock: { ...realClock, monotonic: random.pick([() => now, () => (now += 0.2), () => (now += 3)]) },
    })
    const machine = previous?.on(opened.state) ?? opened
    machine.understood = commandVersion
    machine.state.follow({
      onChanges: (changes) => events.push(...changes.map((one) => JSON.stringify(one))),
    })
    return { level, machine, state: machine.state }
  }
  let { level, machine, state } = await open()
  const settle = () => Promise.all(backgroundWork.splice(0))
  const disturb = async (): Promise<void> => {
    for (let turns = random.below(4); turns > 0; turns--) await realClock.turn()
    const command: Command = { type: 'deleteRange', token, ...drawRange(random) }
    const { costs } = state
    await random.pick<() => unknown>([
      () => costs.readAhead(costs.rangesOf(command)),
      () => costs.measure(command),
      () => state.flush(),
      () => {
        now += 25_000
        state.maintain({ isLow: false, freeBytes: 2 ** 40 })
      },
    ])()
  }
  return {
    state: () => state,
    async run(commands: readonly Command[]) {
      if (random.happens(0.03)) {
        await settle()
        await state.close()
        ;({ level, machine, state } = await open(machine))
      }
      while (random.happens(0.5)) backgroundWork.push(disturb())
      const outcomes = await machine.run(...commands)
      expect(state.keyIndexBytes).toBeLessThanOrEqual(thresholds.keyIndexBytes)
      return { outcomes, events: events.splice(0), stores: stores.map((name) => state.catalog.store(name)) }
    },
    async finish() {
      await settle()
      await state.flush()
      await state.verifyRows()
      return { rows: await dump(level), digest: state.digest }
    },
  }
}

it.each(seeds)(
  'gives the same results with the key index off, on and partly filled: seed %i',
  async (seed) => {
    await using testStates = new TestStates()
    const random = new Random(seed)
    const start = async (thresholds: Partial<Thresholds>) =>
      startMember({
        testStates,
        backend: await random.pick(backends).make(testStates),
        random: new Random(random.below(2 ** 31)),
        thresholds: { ...defaultThresholds, ...thresholds },
      })
    const withoutIndex = await start({ keyIndexBytes: 0 })
    const others = [
      await start({}),
      await start({
        keyIndexBytes: random.pick([2000, 6000, 20_000, 100_000]),
        keyIndexLeafKeys: random.pick([1, 2, 5]),
        keyIndexUnflushedRows: random.pick([3, 1000]),
        tombstoneSurvivors: random.pick([0, 1000]),
      }),
    ]
    const membersWithLeaves = new Set<object>()
    for (let step = 0; step < 120; step++) {
      let commands = drawCommands(random)
      if (random.happens(0.05)) {
        const { garbage, time } = withoutIndex.state()
        commands = [{ type: 'expire', ...(await garbage.findExpiredItems(time, 10)) }]
      }
      const [droppedStore] = withoutIndex.state().garbage.droppedStoreNumbers()
      if (droppedStore !== undefined && random.happens(0.3))
        commands = [...commands, { type: 'collect', store: droppedStore }]
      if (random.happens(0.3)) {
        const check = await drawCheck(random, withoutIndex.state())
        commands = [check, ...commands, check]
      }
      const expected = await withoutIndex.run(commands)
      for (const member of others) {
        expect(await member.run(commands), `step ${step}`).toEqual(expected)
        if (member.state().keyIndexBytes > 0) membersWithLeaves.add(member)
      }
    }
    const expected = await withoutIndex.finish()
    for (const member of others) expect(await member.finish()).toEqual(expected)
    expect([membersWithLeaves.size, testStates.failures]).toEqual([2, []])
  },
)
