// Tests the watch log in LevelDB: which events and values can be read, the size of pages, and the effects of
// corruption.

import { describe, expect, it } from 'vitest'
import { StateCorruptError } from '../../../src/store/rows/record.ts'
import { watchLogTables } from '../../../src/store/rows/row-keys.ts'
import { maxInlineValueBytes } from '../../../src/store/watch-log/watch-log.ts'
import { WatchLogGoneError, type WatchLogPage } from '../../../src/store/watch-log/watch-log-reader.ts'
import { rangeOf } from '../../../src/store/watch-log/watch-log-rows.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import {
  backends,
  bootstrapRecord,
  del,
  type Machine,
  memory,
  set,
  TestStates,
} from '../../support/state-fixtures.ts'

const withLargeValues = { ...bootstrapRecord, valueBytes: 4 * 1024 * 1024 }

async function all<T>(pages: AsyncIterable<T>): Promise<readonly T[]> {
  const found: T[] = []
  for await (const page of pages) found.push(page)
  return found
}

async function read({ state }: Machine, { after = 0, values = true } = {}): Promise<readonly WatchLogPage[]> {
  const history = await state.reads.openWatchLog()
  return all(history.pages({ after: { revision: after }, store: 1, matches: () => true, values }))
}

const text = ({ events }: WatchLogPage) =>
  events.map(({ type, key, record }) =>
    `${type} ${Buffer.from(key)} ${Buffer.from(record?.value ?? [])}`.trim(),
  )

describe.each(backends)(
  'the watch log, which keeps recent events for watchers that resume: $name',
  ({ make }) => {
    it('returns the value of each event, even if the key was overwritten since', async () => {
      await using testStates = new TestStates()
      const machine = await testStates.open(await (await make(testStates)).open())
      await machine.run(set('a', '1'), set('b', '1'))
      await machine.run(set('a', '2'), del('b'), set('b', '3'))
      expect((await read(machine)).flatMap(text)).toEqual([
        'set a 1',
        'set b 1',
        'set a 2',
        'delete b',
        'set b 3',
      ])
      expect((await read(machine, { after: 3 })).flatMap(text)).toEqual(['delete b', 'set b 3'])
      expect((await read(machine, { after: 3, values: false })).flatMap(text)).toEqual(['delete b', 'set b'])
    })

    it('returns large values even after they are overwritten, and packs many events into few rows', async () => {
      await using testStates = new TestStates()
      const level = await (await make(testStates)).open()
      const machine = await testStates.open(level, { bootstrapRecord: withLargeValues })
      const large = (digit: string) => digit.repeat(maxInlineValueBytes + 1)
      const names = Array.from({ length: 100 }, (_, n) => `key ${n}`)
      await machine.run(
        set('a', large('1')),
        set('b', large('2')),
        ...names.map((name) => set(name, 'small')),
      )
      await machine.run(set('a', large('3')), del('b'), ...names.map((name) => set(name, large('4'))))
      expect((await read(machine)).flatMap(text)).toEqual([
        `set a ${large('1')}`,
        `set b ${large('2')}`,
        ...names.map((name) => `set ${name} small`),
        `set a ${large('3')}`,
        'delete b',
        ...names.map((name) => `set ${name} ${large('4')}`),
      ])
      const rows = await level.iterator(rangeOf(watchLogTables.events, 0, machine.state.revision)).all()
      expect(rows.length).toBeLessThan(5)
      expect(rows.reduce((sum, [, row]) => sum + row.length, 0)).toBeLessThan(20 * maxInlineValueBytes)
    })

    it('removes old events, and throws WatchLogGoneError for a reader that still needs them', async () => {
      await using testStates = new TestStates()
      const level = await (await make(testStates)).open()
      const watchLog = { ageMs: 1000, bytes: 1024 * 1024 }
      const machine = await testStates.open(level, { watchLog, flushEveryMs: 0 })
      const at = bootstrapRecord.bootstrappedAt
      await machine.runAt(at, set('a', '1'))
      await machine.runAt(at, set('a', '2'))
      const reader = await machine.state.reads.openWatchLog()
      await machine.runAt(at + 5000, set('a', '3'))
      await machine.runAt(at + 10_000, set('a', '4'))
      await machine.state.flush()
      const rows = () => level.keys({ gte: Buffer.of(0, 0x83), lt: Buffer.of(0, 0x85) }).all()
      await eventually(async () => expect((await rows()).length).toBe(1))
      const later = await machine.state.reads.openWatchLog()
      expect([later.since, later.through]).toEqual([3, 4])
      const query = { after: { revision: 0 }, store: 1, matches: () => true, values: true }
      await expect(all(reader.pages(query))).rejects.toThrow(WatchLogGoneError)
      expect((await all(later.pages({ ...query, after: { revision: 3 } }))).flatMap(text)).toEqual([
        'set a 4',
      ])
    })
  },
)

it('reads at most 1 MiB of values per page, and reports the last revision of each page', async () => {
  await using testStates = new TestStates()
  const machine = await testStates.open(await memory(), { bootstrapRecord: withLargeValues })
  const value = Buffer.alloc(700 * 1024, 'v')
  await machine.run(...['a', 'b', 'c'].map((key) => set(key, value)))
  const read3 = await read(machine)
  expect(read3.map(({ events, through }) => [events.length, through])).toEqual([
    [1, 1],
    [1, 2],
    [1, 3],
    [0, 3],
  ])
})

/** Returns a state with a flipped bit in the first row of one table of its watch log. */
async function withCorruptionIn(testStates: TestStates, table: readonly [number, number]): Promise<Machine> {
  const level = await memory()
  const machine = await testStates.open(level, { bootstrapRecord: withLargeValues })
  await machine.run(set('a', Buffer.alloc(maxInlineValueBytes + 1)), set('a', '2'))
  await machine.state.flush()
  const [row] = await level.iterator({ ...rangeOf(table, 0, 2), limit: 1 }).all()
  if (row === undefined) throw new Error('there is none')
  const [key, value] = row
  const flipped = Buffer.from(value)
  flipped[flipped.length - 1] = (flipped.at(-1) ?? 0) ^ 1
  await level.corrupt([{ type: 'put', key, value: flipped }])
  return machine
}

it('drops older events from the watch log if an overwritten value is corrupt, without failing the state machine', async () => {
  await using testStates = new TestStates()
  const machine = await withCorruptionIn(testStates, watchLogTables.replaced)
  await expect(read(machine)).rejects.toThrow(WatchLogGoneError)
  expect((await machine.state.reads.openWatchLog()).since).toBe(1)
  expect((await read(machine, { after: 1 })).flatMap(text)).toEqual(['set a 2'])
  expect(testStates.failures).toEqual([])
})

it('fails the state machine when a read finds a corrupt event in the watch log', async () => {
  await using testStates = new TestStates()
  const machine = await withCorruptionIn(testStates, watchLogTables.events)
  await expect(read(machine)).rejects.toThrow(StateCorruptError)
  expect(testStates.failures.map(({ type }) => type)).toEqual(['corrupt'])
})

it('excludes the watch log from the digest and from the verification of all rows', async () => {
  await using testStates = new TestStates()
  const level = await memory()
  const machine = await testStates.open(level)
  await machine.run(set('a', '1'), set('a', '2'))
  await machine.state.flush()
  for await (const key of level.keys({ gte: Buffer.of(0, 0x83), lt: Buffer.of(0, 0x86) })) {
    await level.corrupt([{ type: 'del', key }])
  }
  await machine.state.verifyRows()
  expect(await machine.text('a')).toBe('2')
})
