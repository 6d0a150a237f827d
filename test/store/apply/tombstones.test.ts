// Tests large range deletes, which hide their rows behind one tombstone. Later commands in the log remove the
// rows (rule 22).

import { setImmediate as turn } from 'node:timers/promises'
import { describe, expect, it } from 'vitest'
import { TrivetError } from '../../../src/protocol/errors.ts'
import { encodeCommand } from '../../../src/store/commands/commands.ts'
import type { StateLevel } from '../../../src/store/engine/level.ts'
import type { Command } from '../../../src/store/model/commands.ts'
import { commandVersion } from '../../../src/store/model/features.ts'
import { defaultThresholds, formatLimits } from '../../../src/store/model/limits.ts'
import { ListingDigest } from '../../../src/store/model/scripts.ts'
import { tableOf } from '../../../src/store/rows/row-keys.ts'
import { StateLoader } from '../../../src/store/snapshots/loader.ts'
import {
  bootstrapRecord,
  bytes,
  countRows,
  del,
  dump,
  type Machine,
  memory,
  rows,
  set,
  TestStates,
  tokens,
  transfer,
} from '../../support/state-fixtures.ts'
import { transaction } from '../random-logs/logs.ts'

const token = tokens.admin.hash
const store = 'data'
const range = { type: 'deleteRange', token, store, prefix: bytes('r/') } satisfies Command
const collect: Command = { type: 'collectRange' }
const size = { limit: 10, maxBytes: 1000 }
const options = {
  bootstrapRecord: {
    ...bootstrapRecord,
    stores: [{ name: 'default' }, { name: store, history: 60_000 }],
    commandVersion,
  },
  limits: { ...formatLimits, smallRangeKeys: 10, smallRangeBytes: 2000, collectedKeys: 20, tombstones: 2 },
}
/** For tests that count the rows that a scan reads. */
const withoutKeyIndex = { ...defaultThresholds, keyIndexBytes: 0 }

function fill(count: number, value = 'v', more = {}): readonly Command[] {
  return Array.from({ length: count }, (_, n) => ({ ...set(`r/${n}`, value, { store }), ...more }))
}

/** Opens a state with 50 keys in the range and one key outside it, and deletes the range at revision 52. */
async function setUp(testStates: TestStates, more = {}, thresholds = defaultThresholds) {
  const level = await memory()
  const machine = await testStates.open(level, { ...options, thresholds })
  machine.understood = commandVersion
  await machine.run(...fill(50, 'v', more), set('other', 'v', { store }))
  expect(await machine.run(range)).toEqual([{ type: 'rangeDeleted', revision: 52, deleted: 50 }])
  return { level, machine, state: machine.state }
}

/** Applies `collectRange` until no tombstone is left, and returns the number of commands. */
async function collectAll(machine: Machine): Promise<number> {
  let steps = 0
  for (; machine.state.garbage.tombstoneCount > 0; steps++) await machine.run(collect)
  await machine.state.flush()
  await machine.state.verifyRows()
  return steps
}

async function rowsIn(table: string, level: StateLevel): Promise<number> {
  return (await rows(level)).filter(([key]) => tableOf(key) === table).length
}

/** Whether the work resolves within 100 turns of the event loop. */
async function isDone(work: Promise<unknown>): Promise<boolean> {
  let done = false
  void work.then(() => {
    done = true
  })
  for (let turns = 0; turns < 100; turns++) await turn()
  return done
}

describe('a range tombstone, which hides a deleted range until cleanup removes its rows', () => {
  it('hides the rows of a large range delete at once, and removes them later in bounded steps', async () => {
    await using testStates = new TestStates()
    const { level, machine, state } = await setUp(testStates)
    expect(await machine.text('r/49', store)).toBeUndefined()
    expect(state.catalog.store(store)).toMatchObject({ keys: 1, bytes: 6 })
    expect((await state.reads.list({ store, ...size })).items).toHaveLength(1)
    await state.flush()
    expect([await rowsIn('records', level), state.digest.index]).toEqual([51, 2])
    expect(await collectAll(machine)).toBe(3)
    expect([await rowsIn('records', level), await rowsIn('tombstones', level)]).toEqual([1, 0])
    expect([state.revision, state.catalog.store(store)]).toMatchObject([52, { keys: 1, bytes: 6 }])
  })

  const absent = { store, conditions: [{ type: 'absent' }] } as const
  const read = transaction([], [{ type: 'get', store, key: bytes('r/3') }])
  const expected = [{ type: 'listing', key: bytes('r/'), digest: new ListingDigest().finish() }] as const

  it.each<readonly [string, Command, object, number]>([
    ['a write', set('r/1', 'w', absent), { type: 'set', created: true }, 2],
    ['a delete', del('r/2', { store }), { type: 'deleted', deleted: false }, 1],
    ['a delete of a wider range', { ...range, prefix: bytes('') }, { deleted: 1 }, 0],
    ['a transaction', { ...read, token }, { results: [{ type: 'get', item: undefined }] }, 1],
    [
      'a script that lists keys',
      { type: 'writeSet', token, store, expected, steps: [], reply: bytes('') },
      { type: 'committed' },
      1,
    ],
  ])(
    'a command treats the keys of a deleted range as missing before their rows are removed: %s',
    async (_, command, outcome, left) => {
      await using testStates = new TestStates()
      const { level, machine } = await setUp(testStates)
      expect(await machine.run(command)).toMatchObject([outcome])
      await collectAll(machine)
      expect([await rowsIn('records', level), machine.state.catalog.store(store)?.keys]).toEqual([left, left])
    },
  )

  it('removes the large values of a deleted range in several cleanup commands, each with a byte limit', async () => {
    await using testStates = new TestStates()
    const machine = await testStates.open(await memory(), options)
    await machine.run(...fill(6, 'v'.repeat(1000)), range)
    expect(await collectAll(machine)).toBe(3)
  })

  it('cleanup scans a limited number of rows per command, and keeps the keys that were written after the range delete', async () => {
    await using testStates = new TestStates()
    const { machine, state } = await setUp(testStates)
    await machine.run(...fill(100))
    expect([await collectAll(machine), state.catalog.store(store)?.keys]).toEqual([5, 101])
  })

  it.each([
    ['a small range', commandVersion, 10, 0],
    ['a range delete before version 9', 8, 50, 0],
    ['a range delete at the limit of tombstones', commandVersion, 50, 2],
  ])("deletes a range's rows at once, without leaving a tombstone: %s", async (_, version, keys, earlier) => {
    await using testStates = new TestStates()
    const level = await memory()
    const machine = await testStates.open(level, {
      ...options,
      bootstrapRecord: { ...options.bootstrapRecord, commandVersion: version },
    })
    for (let n = 0; n <= earlier; n++) await machine.run(...fill(keys), range)
    await machine.state.flush()
    expect([machine.state.garbage.tombstoneCount, await rowsIn('records', level)]).toEqual([earlier, 0])
  })

  it("resumes removing a tombstone's rows after a restart or a snapshot, with the same result", async () => {
    await using testStates = new TestStates()
    const { level, machine, state } = await setUp(testStates)
    await machine.run(collect, set('r/9', 'new', { store }))
    const snapshot = await state.copies.snapshot()
    const received = await memory()
    const loader = await StateLoader.open({ level: received, expected: snapshot })
    await transfer(snapshot, loader, 4096)
    await loader.finish()
    await state.close()
    const levels = [await level.restartAfterFailedWrite(1), received]
    for (const one of levels) {
      const next = machine.on((await testStates.open(one, options)).state)
      expect([await next.text('r/8', store), await next.text('r/9', store)]).toEqual([undefined, 'new'])
      expect(await collectAll(next)).toBe(2)
    }
    expect(await dump(received)).toEqual(await dump(levels[0] ?? level))
  })

  it('removes the rows under a tombstone even after its store was dropped', async () => {
    await using testStates = new TestStates()
    const { level, machine, state } = await setUp(testStates)
    await machine.run({ type: 'dropStore', token, name: store }, { type: 'collect', store: 2 })
    expect(state.garbage.droppedStoreNumbers()).toEqual([])
    await machine.run({ type: 'trimHistory', store: 2, maxBytes: 1 })
    await collectAll(machine)
    expect([await rowsIn('records', level), await rowsIn('historyChanges', level)]).toEqual([0, 0])
  })

  it("cleanup adds no deleted rows to the history if trimming has already dropped the delete's revision (rule 32)", async () => {
    await using testStates = new TestStates()
    const { level, machine, state } = await setUp(testStates)
    await machine.run(collect, { type: 'trimHistory', store: 2, maxBytes: 1 })
    await collectAll(machine)
    expect([await rowsIn('historyChanges', level), state.catalog.store(store)?.reach?.bytes]).toEqual([0, 0])
  })

  it('creates no new revision when a key expires that a range delete has already deleted', async () => {
    await using testStates = new TestStates()
    const { machine, state } = await setUp(testStates, { ttl: 100 })
    const time = state.time + 100
    await machine.runAt(time, { type: 'expire', ...(await state.garbage.findExpiredItems(time, 100)) })
    expect([(await state.garbage.findExpiredItems(time, 100)).records, state.revision]).toEqual([[], 52])
  })

  it('skips the rows under a tombstone in later listings and deletes, and still finds newer keys', async () => {
    await using testStates = new TestStates()
    const { level, machine, state } = await setUp(testStates, {}, withoutKeyIndex)
    await machine.run(set('r/25', 'new', { store }), set('r/new', 'new', { store }))
    await state.flush()
    const read = countRows(level)
    const listed = async (reverse: boolean) =>
      (await state.reads.list({ store, ...size, reverse })).items.map(({ key }) => String(Buffer.from(key)))
    expect([await listed(false), await listed(true)]).toEqual([
      ['other', 'r/25', 'r/new'],
      ['r/new', 'r/25', 'other'],
    ])
    // A listing has one iterator, which sees the first row of each of the two hidden runs before it seeks.
    expect([await machine.run(range), read()]).toMatchObject([[{ deleted: 2 }], 5 + 5 + 2])
  })

  it.each([
    ['not at all', 1, 0],
    ['once, if the visible keys are not tracked,', 0, 49],
  ])(
    'a transaction that repeats a prefix delete reads the rows of an earlier range delete at most once: %s',
    async (_, tombstoneSurvivors, hidden) => {
      await using testStates = new TestStates()
      const level = await memory()
      const thresholds = { ...withoutKeyIndex, tombstoneSurvivors }
      const machine = await testStates.open(level, { ...options, thresholds })
      machine.understood = commandVersion
      await machine.run(...fill(50), range, set('r/25', 'new', { store }))
      await machine.state.flush()
      const read = countRows(level)
      const prefixes = Array(5).fill({ type: 'deletePrefix', store, prefix: bytes('r/') })
      const results = [1, 0, 0, 0, 0].map((deleted) => ({ deleted }))
      expect(await machine.run({ ...transaction([], prefixes), token })).toMatchObject([{ results }])
      expect(read()).toBe(hidden + 5)
    },
  )

  it('encodes the command that cleans up a deleted range in its released byte format (rule 21)', () => {
    expect(Buffer.from(encodeCommand(collect)).toString('hex')).toBe('92091c')
  })
})

it.each([1, 2, 3, 4])(
  "expired keys that a range delete left behind count toward a later delete's key limit: tracking up to %i keys",
  async (tombstoneSurvivors) => {
    await using testStates = new TestStates()
    const limits = { ...options.limits, rangeKeys: 14 }
    const thresholds = { ...defaultThresholds, tombstoneSurvivors }
    const machine = await testStates.open(await memory(), { ...options, limits, thresholds })
    machine.understood = commandVersion
    const expiring = ['x', 'y', 'z'].map((key) => ({ ...set(`r/${key}`, 'v', { store }), ttl: 1 }) as Command)
    await machine.run(...fill(11), ...expiring)
    expect(await machine.run(range)).toMatchObject([{ deleted: 11 }])
    // These keys are outside the tombstone's range, so the tombstone need not track them.
    await machine.run(...Array.from({ length: 12 }, (_, n) => set(`s/${n}`, 'v', { store })))
    expect(await machine.run({ ...range, prefix: bytes('') })).toMatchObject([{ code: 'range-too-large' }])
  },
)

it('a prefix delete in a transaction deletes all keys that were written into the range after an earlier range delete', async () => {
  await using testStates = new TestStates()
  const thresholds = { ...defaultThresholds, tombstoneSurvivors: 0 }
  const machine = await testStates.open(await memory(), { ...options, thresholds })
  machine.understood = commandVersion
  await machine.run(...fill(50), range)
  await machine.run(...Array.from({ length: 12 }, (_, n) => set(`r/new${n}`, 'v', { store })))
  const deleted = transaction([], [{ type: 'deletePrefix', store, prefix: range.prefix }])
  expect(await machine.run({ ...deleted, token })).toMatchObject([{ results: [{ deleted: 12 }] }])
})

it("a transaction may add a key to a lease at its key limit if it first deletes the lease's key by prefix", async () => {
  await using testStates = new TestStates()
  const limits = { ...options.limits, leases: { ...formatLimits.leases, 'keys of a lease': 1 } }
  const machine = await testStates.open(await memory(), { ...options, limits })
  machine.understood = commandVersion
  const ttl = { lease: '1'.repeat(32) }
  await machine.run({ type: 'grantLease', token, ...ttl, ttl: 60_000 }, ...fill(50))
  await machine.run({ ...set('r/leased', 'v', { store }), ttl } as Command)
  const replaced = transaction(
    [],
    [
      { type: 'deletePrefix', store, prefix: range.prefix },
      { type: 'set', store, key: bytes('other'), value: bytes('v'), contentType: 'text/plain', ttl },
    ],
  )
  expect(await machine.run({ ...replaced, token })).toMatchObject([{ results: [{ deleted: 51 }, {}] }])
})

it('a listing skips thousands of deleted rows even if the disk is too full for a LevelDB checkpoint (rule 28)', async () => {
  await using testStates = new TestStates()
  const level = await memory()
  const machine = await testStates.open(level, {
    bootstrapRecord: { ...bootstrapRecord, commandVersion },
    thresholds: { ...defaultThresholds, tombstoneSurvivors: -1 },
  })
  const keys = Array.from({ length: 3500 }, (_, n) => set(`r/${n}`, ''))
  await machine.run(...keys, set('s', ''), { ...range, store: 'default' })
  level.createCheckpoint = () => Promise.reject(new TrivetError('storage-full', 'Full'))
  const page = await machine.state.reads.list({ store: 'default', ...size })
  expect(page).toMatchObject({ items: [{ revision: 3501 }], more: false })
})

describe('the LevelDB batch of a large command', () => {
  const overlayBytes = 20_000
  const options = {
    bootstrapRecord: { ...bootstrapRecord, valueBytes: 2 ** 20 },
    overlayBytes,
    flushEveryMs: 60_000,
  }
  const keys = Array.from({ length: 300 }, (_, n) => `r/${n}`)
  const prefix: Command = {
    token,
    ...transaction([], [{ type: 'deletePrefix', store: 'default', prefix: bytes('r/') }]),
  }

  /** Applies the command, and blocks its LevelDB batch until `resume` is called. */
  async function hangBatchOf(testStates: TestStates, command: Command) {
    const level = await memory()
    const machine = await testStates.open(level, options)
    await machine.run(...keys.map((key) => set(key, 'v')))
    await machine.state.flush()
    const { promise, resolve: resume, reject: fail } = Promise.withResolvers<void>()
    const write = level.write.bind(level)
    level.write = (rows, clock) => promise.then(() => write(rows, clock))
    const isApplied = await isDone(machine.run(command))
    return { machine, isApplied, resume, fail }
  }

  it.each([
    ['a range delete', { ...range, store: 'default' }],
    ['a transaction', prefix],
  ])(
    "applies small writes while a large command's rows are still being flushed (rule 22): %s",
    async (_, command) => {
      await using testStates = new TestStates()
      const { machine, isApplied, resume } = await hangBatchOf(testStates, command)
      const write = (bytes: number) => machine.run(set('other', 'v'.repeat(bytes)))
      const isSmallDone = isApplied && (await isDone(write(overlayBytes / 2)))
      const filling = isSmallDone ? write(overlayBytes) : Promise.resolve()
      const results = [isSmallDone, await isDone(filling)]
      resume()
      expect(results).toEqual([true, false])
      await filling
      await machine.state.flush()
      expect(machine.state.overlay).toEqual({ bytes: 0, bound: overlayBytes })
    },
  )

  it.each(['written', 'refused by the disk'])(
    "raises the limit on unflushed bytes only until a large command's batch is written or fails: %s",
    async (end) => {
      await using testStates = new TestStates()
      const { machine, resume, fail } = await hangBatchOf(testStates, prefix)
      const isRaised = () => machine.state.overlay.bound > overlayBytes
      const meanwhile = isRaised()
      if (end === 'written') resume()
      else fail(new Error('No space left on device'))
      await Promise.allSettled([machine.state.flush()])
      expect([meanwhile, isRaised()]).toEqual([true, false])
      expect(testStates.failures).toHaveLength(end === 'written' ? 0 : 1)
    },
  )

  it('flushes the rows of a large command before it applies another large entry', async () => {
    await using testStates = new TestStates()
    const { machine, resume } = await hangBatchOf(testStates, prefix)
    const { revision } = machine.state
    const running = machine.run(set('large', 'v'.repeat(300_000)))
    await isDone(running)
    const meanwhile = machine.state.revision
    resume()
    await running
    expect([meanwhile, machine.state.revision]).toEqual([revision, revision + 1])
  })
})
