// Collects everything that clients can read from a state, as text. Equal digests do not prove that reads
// agree, because reads also depend on the tables and caches in memory.

import type { ChangeEvent } from '../../../src/store/model/change.ts'
import type { Namespace } from '../../../src/store/model/namespaces.ts'
import type { StateMachine } from '../../../src/store/state-machine.ts'
import { bytes } from '../../support/state-fixtures.ts'
import { keysOfScenarios } from './commands.ts'

/** The result of each read as text, by the name of the read. */
export type View = ReadonlyMap<string, string>

const size = { limit: 1000, maxBytes: 2 ** 20 }
const keys = keysOfScenarios.map(bytes)

/**
 * Converts a value to text for comparison. It ignores the class of byte arrays, the order of fields, and
 * fields that are undefined.
 */
export function textOf(value: unknown): string {
  if (value instanceof Uint8Array) return `'${Buffer.from(value).toString('latin1')}'`
  if (Array.isArray(value)) return `[${value.map(textOf)}]`
  if (typeof value !== 'object' || value === null) return String(value)
  const names = Object.keys(value).filter((name) => Reflect.get(value, name) !== undefined)
  return `{${names.sort().map((name) => `${name}:${textOf(Reflect.get(value, name))}`)}}`
}

/** Shows both texts around their first difference, for an error message. */
export function firstDifference(expected = '', found = ''): string {
  let at = 0
  while (at < expected.length && expected[at] === found[at]) at++
  const around = (text: string) =>
    JSON.stringify(text.slice(Math.max(0, at - 120), at + 160).replace(/(.)\1{9,}/g, '$1…'))
  return `expected ${around(expected)}, found ${around(found)}`
}

/**
 * Returns the result of a read as text, or the code of its refusal. Errors are recognized by name, because a
 * released version has its own error class.
 */
export async function resultOf(read: () => Promise<unknown>): Promise<string> {
  try {
    return textOf(await read())
  } catch (error) {
    if (error instanceof Error && error.name === 'TrivetError')
      return `refused: ${Reflect.get(error, 'code')}`
    throw error
  }
}

/** Reads that run while entries are applied. All but the backup may see a part of an entry. */
export const concurrentReads = {
  listing: (state: StateMachine) => state.reads.list({ store: 'default', ...size }),
  'last keys': (state: StateMachine) =>
    state.reads.list({ store: 'default', ...size, limit: 3, reverse: true }),
  stream: (state: StateMachine) => streamOf(state, 'default'),
  backup: async (state: StateMachine) => Buffer.concat(await Array.fromAsync(state.copies.backup())),
}

async function streamOf(state: StateMachine, store: Namespace): Promise<unknown> {
  const read = await state.reads.openRead([{ store }], { ...size, limit: 7 })
  try {
    return [read.revision, (await Array.fromAsync(read.pages())).flat()]
  } finally {
    await read.close()
  }
}

/**
 * Runs all reads on a state. If `isExact` is false, it omits the reads that depend on how far the rows of
 * deleted ranges are removed.
 */
export async function viewOf(state: StateMachine, isExact: boolean): Promise<View> {
  const view = new Map<string, string>()
  const addRead = async (name: string, read: () => Promise<unknown>) => view.set(name, await resultOf(read))
  const stores: Namespace[] = [
    ...state.catalog.stores().map(({ name }) => name),
    ...state.catalog.apps().map(({ id }) => ({ app: id, prefix: new Uint8Array() })),
  ]
  // The key reads come first, to test unflushed rows, because a backup flushes the overlay.
  for (const store of stores) {
    await addRead(`the keys of ${textOf(store)}`, () => state.reads.getAll(store, keys))
    await addRead(`the metadata of ${textOf(store)}`, () => state.reads.getAll(store, keys, { maxBytes: 0 }))
    await addRead(`a key of ${textOf(store)}`, () => state.reads.get(store, bytes('a/1')))
  }
  await addRead('the backup', () => concurrentReads.backup(state))
  await addRead('the tables', async () => [
    state.catalog.apps(),
    state.catalog.tokens(),
    state.catalog.audit({ limit: 1000 }),
  ])
  await addRead('the leases', async () => [
    state.catalog.leaseUsage,
    await state.catalog.leases({ limit: 1000 }),
  ])
  for (const store of stores)
    for (const [name, read] of readsOf(state, store)) await addRead(`${name} of ${textOf(store)}`, read)
  if (!isExact) return view
  await addRead('the garbage', async () => [
    state.catalog.stores(),
    state.garbage.droppedStoreNumbers(),
    await state.garbage.findExpiredItems(2 ** 47, 1000),
  ])
  return view
}

function* readsOf(state: StateMachine, store: Namespace): Generator<[string, () => Promise<unknown>]> {
  const { reach, ...status } = state.catalog.store(store) ?? {}
  yield ['the status', async () => [status, reach?.revision, reach?.time]]
  yield ['the listing', () => state.reads.list({ store, ...size })]
  yield [
    'the metadata of the last keys',
    () => state.reads.list({ store, ...size, limit: 2, reverse: true, valueBytes: 0 }),
  ]
  yield ['the folders', () => state.reads.list({ store, ...size, delimiters: [bytes('/')] })]
  yield ['the stream', () => streamOf(state, store)]
  if (reach === undefined) return
  const page = { store, limit: 1000, values: true }
  const since = reach.revision
  const middle = { revision: (since + state.revision + 1) >> 1 }
  for (const revision of new Set([
    since,
    middle.revision,
    Math.max(since, state.revision - 2),
    state.revision,
  ])) {
    const at = { revision }
    yield [
      `the keys at ${revision}`,
      () => state.reads.readHistory({ type: 'get', store, at, keys: keys.slice(0, 9) }),
    ]
    const reverse = revision % 2 === 0
    yield [
      `the listing at ${revision}`,
      () => state.reads.readHistory({ type: 'list', store, at, ...size, reverse }),
    ]
  }
  for (const query of [{ order: 'oldest' }, { order: 'newest', key: bytes('a/1') }] as const)
    yield [
      `the changes ${textOf(query)}`,
      () =>
        allPages(async (after: { revision: number; n: number } | undefined) => {
          const { changes, next } = await state.reads.readHistory({
            type: 'changes',
            ...page,
            ...query,
            after,
          })
          return [changes, next]
        }),
    ]
  for (const query of [
    { from: middle },
    { deleted: true },
    { by: 'admin' },
    { by: 'boss', includeMinted: true },
  ])
    yield [
      `the changed keys ${textOf(query)}`,
      () =>
        allPages(async (after: Uint8Array | undefined) => {
          const { keys, next } = await state.reads.readHistory({
            type: 'changedKeys',
            ...page,
            ...query,
            after,
          })
          return [keys, next]
        }),
    ]
  const watched = {
    store: state.catalog.store(store)?.number ?? 0,
    after: middle,
    matches: () => true,
    values: true,
  }
  yield ['the past events', () => eventsIn(state.reads.historyEvents(watched, state.revision))]
}

/**
 * Reads and joins all pages, because page boundaries depend on the work of reading, and may differ between
 * members.
 */
async function allPages<Cursor>(
  read: (after: Cursor | undefined) => Promise<readonly [readonly unknown[], Cursor | undefined]>,
): Promise<unknown[]> {
  const all: unknown[] = []
  let after: Cursor | undefined
  do {
    const [items, next] = await read(after)
    all.push(...items)
    after = next
  } while (after !== undefined)
  return all
}

export async function eventsIn(
  pages: AsyncIterable<{ readonly events: ChangeEvent[] }>,
): Promise<ChangeEvent[]> {
  const all: ChangeEvent[] = []
  for await (const { events } of pages) all.push(...events)
  return all
}
