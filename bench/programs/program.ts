// Defines an ordinary program, and the steps of one run. The benchmark and the test of round trips share this
// file.

import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { crc32 } from 'node:zlib'
import type { Etcd3 } from 'etcd3'
import type { Client, Store } from '../../src/sdk/index.ts'

export type Pair = readonly [key: string, value: Buffer]

/** A client that talks to one node only. */
export type TrivetClient = { readonly client: Client; readonly store: Store }

export type EtcdClient = {
  readonly etcd: Etcd3
  /** Calls the node's HTTP gateway, for the lock service, which `etcd3` lacks. */
  readonly call: (path: string, body: object) => Promise<Record<string, string>>
}

/** Clients that have written and read before. */
export type Clients<C> = {
  readonly leader: C
  readonly follower: C
  /** The clients of the leader and of two followers. */
  readonly all: readonly C[]
  /** Creates a new client of the leader, which the program must close. */
  readonly connect: () => C
}

/**
 * The amount of work. A program that mostly waits repeats its step less often on a slow link, so that all
 * runs take about equally long.
 */
type Sizes = {
  /** Without a delay between the nodes. */
  readonly local: number
  /** With a round trip below 20 ms. */
  readonly near: number
  readonly far: number
  /** For counting round trips. It is small, so that little time goes into anything else. */
  readonly counted: number
}

type Undo = () => Promise<unknown>

/** A program may resolve with this function, to check its results or to tidy up after the measured time. */
export type Later = () => Promise<unknown>

/** A program writes only keys below `work/`. It may read those of `catalog`. */
export type Program<C = TrivetClient> = {
  readonly name: string
  readonly sizes: Sizes
  /** The keys below `work/` before and after a run. */
  readonly before?: (size: number) => readonly Pair[]
  readonly after: (size: number) => readonly Pair[]
  /** Trivet removes the rows of a large range later, and the next program must not pay for that. */
  readonly deletesLargeRange?: true
  /** Runs before the measured time. It may return a function that undoes its work after the run. */
  readonly prepareTrivet?: (clients: Clients<C>) => Promise<Undo | undefined>
  readonly prepareEtcd?: (clients: Clients<EtcdClient>) => Promise<Undo | undefined>
  readonly trivet: (clients: Clients<C>, size: number) => Promise<unknown>
  /** Absent if etcd has nothing like it. */
  readonly etcd?: (clients: Clients<EtcdClient>, size: number) => Promise<unknown>
}

/** The operations that a run needs from a store of Trivet or etcd. */
export type Subject<C = TrivetClient> = {
  write(pairs: readonly Pair[]): Promise<unknown>
  read(prefix: string): Promise<readonly Pair[]>
  remove(prefix: string): Promise<unknown>
  /** Drops deleted keys, in a system that leaves this to its operator. */
  compact?(): Promise<void>
  prepare?(program: Program<C>): Promise<Undo | undefined>
  execute(program: Program<C>, size: number): Promise<unknown>
}

const noise = randomBytes(2 * 2 ** 20)

/** Bytes that do not compress. The same `name` gives the same bytes, so that a program can check what it reads. */
function bytesOf(name: string, length = 200): Buffer {
  const start = crc32(name) % (noise.length - length)
  return noise.subarray(start, start + length)
}

export function times<T>(count: number, make: (index: number) => T): T[] {
  return Array.from({ length: count }, (_, index) => make(index))
}

/** Makes keys in byte order, each with a different value. */
export function pairs(prefix: string, count: number, valueBytes?: number): Pair[] {
  return times(count, (index) => {
    const key = prefix + String(index).padStart(5, '0')
    return [key, bytesOf(key, valueBytes)]
  })
}

export function groupsOf<T>(all: readonly T[], size: number): (readonly T[])[] {
  return times(Math.ceil(all.length / size), (index) => all.slice(index * size, (index + 1) * size))
}

/** Splits the pairs into the largest groups that one transaction takes. */
export function thousands(all: readonly Pair[]): (readonly Pair[])[] {
  return groupsOf(all, 1000)
}

/** The keys that every store has. */
export const catalog = pairs('catalog/', 5000)

export function trivetSubject<C extends TrivetClient>(clients: Clients<C>): Subject<C> {
  const { store } = clients.leader
  return {
    write: (all) => Promise.all(thousands(all).map((group) => store.setMany(group))),
    read: (prefix) =>
      Array.fromAsync(store.entries({ prefix }), ({ key, value }): Pair => [key, Buffer.from(value)]),
    remove: (prefix) => store.deleteRange({ prefix }),
    prepare: async (program) => program.prepareTrivet?.(clients),
    execute: (program, size) => program.trivet(clients, size),
  }
}

export type RunOptions = {
  readonly size: number
  /** Resolves when background work has ended. */
  readonly settle: () => Promise<void>
}

/** Returns the milliseconds of the program alone. Rejects if the program fails, or leaves other keys or values than it should. */
export async function runProgram<C>(
  program: Program<C>,
  subject: Subject<C>,
  { size, settle }: RunOptions,
): Promise<number> {
  await subject.write(program.before?.(size) ?? [])
  const undo = await subject.prepare?.(program)
  await settle()
  try {
    const start = performance.now()
    const later = await subject.execute(program, size)
    const milliseconds = performance.now() - start
    if (typeof later === 'function') await later()
    assertSamePairs(await subject.read('work/'), program.after(size))
    return milliseconds
  } finally {
    await subject.remove('work/')
    await undo?.()
  }
}

function assertSamePairs(found: readonly Pair[], expected: readonly Pair[]): void {
  const values = new Map(found)
  for (const [key, value] of expected)
    assert(values.get(key)?.equals(value), `${key} is missing or has a wrong value`)
  assert.equal(found.length, expected.length, 'The program has left other keys')
}
