// Tests listings with delimiters: which entries they return, and how many rows they read.

import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import type { Rows } from '../../../src/store/engine/level.ts'
import type { Command } from '../../../src/store/model/commands.ts'
import type { ItemOrMetadata } from '../../../src/store/model/items.ts'
import type { ListQuery } from '../../../src/store/model/reads.ts'
import type { StateMachine } from '../../../src/store/state-machine.ts'
import { MemoryState } from '../../../src/testing/simulator/storage/memory-state.ts'
import { bootstrapRecord, bytes, del, set, TestStates, tokens } from '../../support/state-fixtures.ts'

const level = { store: 'default', delimiters: [bytes('/')], limit: 1000, maxBytes: 1_000_000 }

const namesOf = (items: readonly ItemOrMetadata[]) => items.map(({ key }) => Buffer.from(key).toString())

async function allPages(state: StateMachine, query: ListQuery): Promise<string[]> {
  const { items, more } = await state.reads.list(query)
  if (!more) return namesOf(items)
  expect(items).toHaveLength(query.limit)
  return [...namesOf(items), ...(await allPages(state, { ...query, after: items.at(-1)?.key }))]
}

function fill(folders: number, from: number, to: number): Command[] {
  return Array.from({ length: folders }, (_, folder) => ({
    type: 'transaction',
    token: tokens.admin.hash,
    if: [],
    else: [],
    // biome-ignore lint/suspicious/noThenProperty: the field of the command
    then: Array.from({ length: to - from }, (_, n) => ({
      type: 'set',
      store: 'default',
      key: bytes(`${folder}/${from + n}`),
      value: bytes('v'),
      contentType: 'text/plain',
    })),
  }))
}

it('groups keys by their prefix up to a delimiter, across pages and in both directions', async () => {
  const text = (maxLength: number, minLength = 0) =>
    fc.string({ unit: fc.constantFrom('a', '/', '0', '→'), minLength, maxLength })
  const compare = (left: string, right: string) => Buffer.compare(bytes(left), bytes(right))
  const keys = [...new Set(await fc.sample(text(6, 1), { seed: 1, numRuns: 250 }))].sort(compare)
  await using testStates = new TestStates()
  const machine = await testStates.open(new MemoryState(), { flushEveryMs: 3_600_000 })
  await machine.run(...keys.filter((_, n) => n % 3 > 0).map((key) => set(key, 'v')))
  await machine.state.flush()
  await machine.run(...keys.filter((_, n) => n % 3 < 2).map((key) => set(key, 'w')))
  const queries = fc.record({
    prefix: text(2),
    start: text(3),
    end: fc.oneof(fc.constant('\uffff'), text(3)),
    delimiters: fc.array(text(3, 1), { minLength: 1, maxLength: 3 }),
    reverse: fc.boolean(),
    limit: fc.integer({ min: 1, max: 20 }),
  })
  const property = fc.property(queries, async ({ prefix, start, end, delimiters, ...rest }) => {
    const entryOf = (key: string) =>
      new RegExp(`^${prefix}.*?(?<=^${prefix}.*(${delimiters.join('|')}))`).exec(key)?.[0] ?? key
    const within = keys.filter(
      (key) => key.startsWith(prefix) && compare(key, start) >= 0 && compare(key, end) < 0,
    )
    const expected = [...new Set(within.map(entryOf))]
    const bounds = { prefix: bytes(prefix), start: bytes(start), end: bytes(end) }
    const listed = await allPages(machine.state, {
      ...level,
      ...rest,
      ...bounds,
      delimiters: delimiters.map(bytes),
    })
    expect(listed).toEqual(rest.reverse ? expected.reverse() : expected)
  })
  await fc.assert(property, { seed: 1, numRuns: 200 })
})

it('a listing with a delimiter omits a common prefix once all its keys are deleted or expired, even before a flush', async () => {
  await using testStates = new TestStates()
  const machine = await testStates.open(new MemoryState(), {
    bootstrapRecord: { ...bootstrapRecord, commandVersion: 4 },
    flushEveryMs: 3_600_000,
  })
  const expiring = (key: string) => ({ ...set(key, 'v'), ttl: 1000 })
  await machine.run(expiring('expired/1'), set('deleted/1', 'v'), set('mixed/5x', 'v'))
  await machine.run(...Array.from({ length: 70 }, (_, n) => expiring(`mixed/${n}`)))
  expect(await allPages(machine.state, level)).toEqual(['deleted/', 'expired/', 'mixed/'])
  await machine.runAt(bootstrapRecord.bootstrappedAt + 5000, del('deleted/1'), set('new/1', 'v'))
  expect(await allPages(machine.state, level)).toEqual(['mixed/', 'new/'])
  expect(await allPages(machine.state, { ...level, reverse: true })).toEqual(['new/', 'mixed/'])
})

it('reads the same number of rows for a delimited listing however many keys each prefix has', async () => {
  await using testStates = new TestStates()
  const memory = new MemoryState()
  const machine = await testStates.open(memory)
  const rows: Rows = memory
  const open = rows.iterator.bind(rows)
  let count = 0
  rows.iterator = (range) => {
    const iterator = open(range)
    const nextv = iterator.nextv.bind(iterator)
    iterator.nextv = async (size) => {
      const read = await nextv(size)
      count += read.length
      return read
    }
    return iterator
  }
  for (const [from, to] of [
    [0, 10],
    [10, 400],
  ] as const) {
    await machine.run(...fill(5, from, to))
    await machine.state.flush()
    for (const reverse of [false, true]) {
      count = 0
      expect(await allPages(machine.state, { ...level, reverse })).toHaveLength(5)
      expect(count).toBe(40)
    }
  }
})

it('a listing with a delimiter returns every common prefix across pages, and leaves no read open', async () => {
  await using testStates = new TestStates()
  const machine = await testStates.open(new MemoryState())
  await machine.run(...fill(80, 0, 9))
  expect(await allPages(machine.state, { ...level, limit: 70 })).toHaveLength(80)
  expect(machine.state.reads.longReadCount()).toBe(0)
})
