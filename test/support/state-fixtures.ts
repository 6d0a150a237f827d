// Fixtures for the tests of the state machine: a bootstrap record, builders for log entries, and functions
// that read all rows.

import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { Entry } from '../../src/raft/types.ts'
import { type Clock, realClock } from '../../src/runtime/clock.ts'
import { openLevel } from '../../src/store/apply/open.ts'
import { encodeCommand } from '../../src/store/commands/commands.ts'
import { type EntryLayout, encodeEntryData } from '../../src/store/commands/entry-data.ts'
import type { StateFailure } from '../../src/store/engine/failure.ts'
import type { Rows, StateLevel } from '../../src/store/engine/level.ts'
import type { BootstrapRecord } from '../../src/store/model/bootstrap-record.ts'
import type {
  Command,
  CommandBatch,
  Condition,
  FixedExpiry,
  RequestId,
} from '../../src/store/model/commands.ts'
import type { AppliedCommand, Outcome } from '../../src/store/model/outcomes.ts'
import type { Principal, Token } from '../../src/store/model/tokens.ts'
import { replicatedRange } from '../../src/store/rows/row-keys.ts'
import type { StateLoader } from '../../src/store/snapshots/loader.ts'
import type { StateSnapshot } from '../../src/store/snapshots/snapshot.ts'
import { StateMachine, type StateMachineOptions } from '../../src/store/state-machine.ts'
import { MemoryState } from '../../src/testing/simulator/storage/memory-state.ts'

function token(name: string, principal: Principal): Token {
  return { name, hash: name.padEnd(43, '_'), principal }
}

/** Tokens with different permissions. The hash of each token is its name, padded to the length of a hash. */
export const tokens = {
  admin: token('admin', { type: 'admin' }),
  monitor: token('monitor', { type: 'monitor' }),
  cart: token('cart', {
    type: 'component',
    grants: [
      { store: 'default', access: 'read-write', prefix: 'cart/' },
      { store: 'default', access: 'read' },
      { store: 'sessions', access: 'read-write' },
      { store: 'gone', access: 'read-write' },
    ],
  }),
  minter: token('minter', {
    type: 'component',
    mint: true,
    grants: [
      { store: 'default', access: 'read-write', prefix: 'cart' },
      { store: 'new', access: 'read-write' },
    ],
  }),
}

export const bootstrapRecord: BootstrapRecord = {
  clusterId: '0123456789abcdef0123456789abcdef',
  name: 'test',
  configuration: {
    members: [1, 2, 3].map((n) => ({
      peer: `peer-${n}`,
      id: `n${n}`,
      http: `http://127.0.0.1:700${n}`,
      p2p: `/ip4/127.0.0.1/tcp/710${n}`,
      voter: true,
      since: 0,
      commandVersion: 1,
    })),
  },
  stores: [{ name: 'default' }, { name: 'sessions', ttl: 60_000, maxValueBytes: 16 }],
  tokens: Object.values(tokens),
  valueBytes: 1024,
  bootstrappedAt: 1_000_000,
  commandVersion: 1,
}

export function bytes(text: string): Buffer {
  return Buffer.from(text)
}

type SetOptions = {
  readonly token?: string
  readonly store?: string
  readonly contentType?: string
  readonly conditions?: readonly Condition[]
  readonly requestId?: RequestId
  readonly ttl?: number | FixedExpiry
}

export function set(key: string | Uint8Array, value: string | Uint8Array, options: SetOptions = {}): Command {
  return {
    type: 'set',
    token: tokens.admin.hash,
    store: 'default',
    key: Buffer.from(key),
    value: Buffer.from(value),
    contentType: 'text/plain',
    conditions: [],
    ...options,
  }
}

export function del(
  key: string | Uint8Array,
  options: Omit<SetOptions, 'contentType' | 'ttl'> = {},
): Command {
  return {
    type: 'delete',
    token: tokens.admin.hash,
    store: 'default',
    key: Buffer.from(key),
    conditions: [],
    ...options,
  }
}

/** The id of the n-th session. */
export function sessionId(n: number): string {
  return String(n).padStart(22, 's')
}

export function openSession(n: number, token = tokens.admin.hash): Command {
  return { type: 'openSession', token, session: sessionId(n) }
}

/** The request id of a write in the n-th session. */
export function inSession(n: number, seq: number, acked = 0): { readonly requestId: RequestId } {
  return { requestId: { type: 'session', session: sessionId(n), seq, acked } }
}

/**
 * The request id of a write with an idempotency key. A different `request` number gives a different request
 * digest.
 */
export function underKey(key: string, request = 0): { readonly requestId: RequestId } {
  return { requestId: { type: 'key', key, digest: Buffer.alloc(32, request) } }
}

/**
 * Builds a batch of commands from one origin, as nodes send it. `understood` is the highest command version
 * that every member supports.
 */
export function batch(
  commands: readonly (readonly [number: number, command: Command])[],
  { peer = 'peer-1', incarnation = 1, acked = 0, understood = 3 } = {},
): CommandBatch {
  return {
    peer,
    incarnation,
    acked,
    commands: commands.map(([number, command]) => ({ number, bytes: encodeCommand(command, understood) })),
  }
}

/** Builds a log entry of the type `commands`. With an `offset` of the wall time, it has format 2. */
export function entry(
  index: number,
  batches: readonly CommandBatch[],
  time = bootstrapRecord.bootstrappedAt + index,
  { term = 1, offset }: { readonly term?: number; readonly offset?: number | undefined } = {},
): Entry {
  const layout: EntryLayout =
    offset === undefined
      ? { format: 1 }
      : { format: 2, position: { index, term }, offsets: { offset, maxOffset: offset } }
  return { type: 'commands', index, term, data: encodeEntryData({ time, batches }, layout) }
}

/** Opens state machines for a test and records their failures. It closes them after the test. */
export class TestStates {
  readonly failures: StateFailure[] = []
  readonly #machines: StateMachine[] = []
  readonly #directories: string[] = []

  async directory(): Promise<string> {
    const directory = await mkdtemp(join(tmpdir(), 'trivet-state-'))
    this.#directories.push(directory)
    return directory
  }

  async open(level: StateLevel, options: Partial<StateMachineOptions> = {}): Promise<Machine> {
    const onFailure = (failure: StateFailure) => this.failures.push(failure)
    const machine = await StateMachine.open({ level, bootstrapRecord, onFailure, ...options })
    this.#machines.push(machine)
    return new Machine(machine)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const machine of this.#machines) await machine.close().catch(() => undefined)
    for (const directory of this.#directories) await rm(directory, { recursive: true })
  }
}

/** Makes a close leave the last rows in LevelDB's log, as a full disk does, and releases up to 0.7.2 did. */
export function keepingRowsInLog(level: StateLevel): StateLevel {
  if (level.logKeeper) level.logKeeper.flushBeforeClose = () => Promise.resolve()
  return level
}

/** A state machine with a client that numbers its commands. */
export class Machine {
  readonly state: StateMachine
  /** The highest command version that every member supports. */
  understood = 3
  /** The offset of the wall time in the next entries. */
  offset: number | undefined
  #number: number

  constructor(state: StateMachine, answered = 0) {
    this.state = state
    this.#number = answered
  }

  /** Continues this client's command numbers on another state machine. */
  on(state: StateMachine): Machine {
    return new Machine(state, this.#number)
  }

  /** Applies one entry for each of these commands. Each outcome is acknowledged before the next entry. */
  run(...commands: readonly Command[]): Promise<readonly Outcome[]> {
    return this.runAt(bootstrapRecord.bootstrappedAt + this.next, ...commands)
  }

  /** Like `run`, with the given log time. */
  async runAt(time: number, ...commands: readonly Command[]): Promise<readonly Outcome[]> {
    const acked = this.#number
    const numbered = commands.map((command) => {
      this.#number += 1
      return [this.#number, command] as const
    })
    const applied = await this.apply(
      entry(this.next, [batch(numbered, { acked, peer: 'client', understood: this.understood })], time, {
        offset: this.offset,
      }),
    )
    return applied.map(({ outcome }) => outcome)
  }

  apply(...entries: readonly Entry[]): Promise<readonly AppliedCommand[]> {
    return this.state.apply(entries)
  }

  get next(): number {
    return this.state.lastApplied + 1
  }

  async text(key: string, store = 'default'): Promise<string | undefined> {
    const item = await this.state.reads.get(store, bytes(key))
    return item === undefined ? undefined : Buffer.from(item.value).toString()
  }
}

/**
 * A clock that makes long work yield wherever it can. `blockNextPause` resolves at the next yield, with a
 * function that lets the work continue.
 */
export function pausingClock(): { readonly clock: Clock; blockNextPause(): Promise<() => void> } {
  let now = 0
  const waiters: ((goOn: () => void) => void)[] = []
  const turn = () =>
    waiters.length > 0 ? new Promise<void>((goOn) => waiters.pop()?.(goOn)) : realClock.turn()
  return {
    clock: { ...realClock, monotonic: () => (now += 10), turn },
    blockNextPause: () => new Promise((resolve) => waiters.push(resolve)),
  }
}

/** Every row of the replicated state. */
export async function rows(level: StateLevel): Promise<readonly (readonly [Uint8Array, Uint8Array])[]> {
  return level.lock.read(() => level.iterator(replicatedRange).all())
}

/**
 * Every row of the replicated state as hex, for comparing members. Rows that are local to a node are omitted.
 */
export async function dump(level: StateLevel): Promise<readonly string[]> {
  const all = await rows(level)
  return all.map(
    ([key, value]) => `${Buffer.from(key).toString('hex')} ${Buffer.from(value).toString('hex')}`,
  )
}

/**
 * Returns a function that counts the iterators opened from now on, on the database and on its later
 * checkpoints.
 */
export function iterators(level: StateLevel): () => number {
  let opened = 0
  const count = (rows: Rows): Rows => {
    const open = rows.iterator.bind(rows)
    Object.defineProperty(rows, 'iterator', {
      value: (...options: Parameters<typeof open>) => {
        opened += 1
        return open(...options)
      },
    })
    return rows
  }
  count(level)
  const createCheckpoint = level.createCheckpoint.bind(level)
  level.createCheckpoint = async () => {
    const checkpoint = await createCheckpoint()
    return { ...checkpoint, open: async () => count(await checkpoint.open()) }
  }
  return () => opened
}

/** Log entries 1 to `count`. Each writes its own key and a shared key, and deletes an older key. */
export function log(count: number): readonly Entry[] {
  return Array.from({ length: count }, (_, n) => {
    const index = n + 1
    const number = n * 3 + 1
    const commands = [
      [number, set(`key-${index}`, `value-${index}`)],
      [number + 1, set('shared', `${index}`)],
      [number + 2, del(`key-${index - 4}`)],
    ] as const
    return entry(index, [batch(commands, { acked: Math.max(0, number - 40) })])
  })
}

/** Loads all missing chunks of a snapshot, and returns the size of the largest, in bytes. */
export async function transfer(
  snapshot: StateSnapshot,
  loader: StateLoader,
  maxBytes: number,
): Promise<number> {
  let largest = 0
  while (!loader.isComplete) {
    const chunk = await snapshot.chunk(loader.resumeCursor, maxBytes)
    largest = Math.max(largest, chunk.bytes.length)
    await loader.add(chunk)
  }
  return largest
}

/** An open in-memory LevelDB. */
export async function memory(options = {}): Promise<MemoryState> {
  const level = new MemoryState(options)
  await level.open()
  return level
}

/**
 * The two LevelDB backends for tests of the state machine: the real one, and the in-memory one that can lose
 * data and fail. Both can be reopened.
 */
export const backends = [
  {
    name: 'LevelDB',
    make: async (testStates: TestStates) => {
      const directory = await testStates.directory()
      return { open: (): Promise<StateLevel> => openLevel(directory) }
    },
  },
  {
    name: 'LevelDB with almost every row in value files',
    make: async (testStates: TestStates) => {
      const directory = await testStates.directory()
      return { open: (): Promise<StateLevel> => openLevel(directory, { largeBytes: 40, fullBytes: 20_000 }) }
    },
  },
  {
    name: 'the twin in memory',
    make: async () => {
      let level: MemoryState | undefined
      const open = async (): Promise<StateLevel> => {
        level = level === undefined ? new MemoryState() : await level.restart()
        await level.open()
        return level
      }
      return { open }
    },
  },
] as const

/** Counts the rows that iterators return from now on. */
export function countRows(level: StateLevel): () => number {
  let read = 0
  const iterator = level.iterator.bind(level)
  level.iterator = (options) => {
    const opened = iterator(options)
    const nextv = opened.nextv.bind(opened)
    opened.nextv = async (size) => {
      const page = await nextv(size)
      read += page.length
      return page
    }
    return opened
  }
  return () => read
}
