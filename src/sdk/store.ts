// The handle on a store. It checks and copies the arguments; the backend executes the calls.

import { TrivetError } from '../protocol/errors.ts'
import type { KeyCount } from '../protocol/levels.ts'
import type { Deleted, KeyPage, Written } from '../protocol/rest.ts'
import type { Backend } from './backend.ts'
import { type Cas, KeyCas } from './cas.ts'
import { withReaders } from './entry.ts'
import { purgeHistory, readChangedKeys, readHistory } from './history.ts'
import type {
  ChangedKey,
  ChangedKeysOptions,
  HistoryChange,
  HistoryOptions,
  StoreHistory,
} from './history-types.ts'
import { incrementDetailed } from './increment.ts'
import { type Child, type CountOptions, checkDelimiter, type LevelOptions } from './levels.ts'
import { type Election, NamedElection } from './locks/election.ts'
import { acquire, type Lock, type LockOptions } from './locks/lock.ts'
import { LockQueue } from './locks/queue.ts'
import {
  deleteRangeNonAtomic,
  executeSeparately,
  executeTogether,
  type Many,
  type ManyOperation,
} from './many-keys.ts'
import { checkRevision, conditionsOf, jsonText, listed, op, wellFormed } from './operations.ts'
import { orMissing } from './results.ts'
import { anySignal } from './runtime.ts'
import { Scope } from './scope.ts'
import { withMaxStale } from './staleness.ts'
import type { RestBackend } from './transport/rest.ts'
import { type StandardSchema, type TypedOptions, TypedStore } from './typed.ts'
import type {
  Bytes,
  CallOptions,
  DeleteOptions,
  Entry,
  Increment,
  IncrementOptions,
  KeysOptions,
  KeyValueStore,
  ManyOptions,
  NewEntry,
  PastOptions,
  Range,
  ReadOptions,
  SetOptions,
  StalenessOptions,
  TouchOptions,
  Value,
  WatchEvent,
  WatchOptions,
} from './types.ts'
import { restore } from './undo/restore.ts'
import { revert } from './undo/revert.ts'
import type {
  BackupSource,
  RestoreOptions,
  RevertOptions,
  RevertResult,
  StoreUndo,
  UndoCounts,
} from './undo/types.ts'
import { maxFilters } from './watch/subscription.ts'

/**
 * A named keyspace. For a missing key, methods return `undefined` or `false`; that is never an error.
 *
 * Every method rejects with a `TrivetError` when the store refuses the call or cannot be reached, and with the signal's
 * reason when it is aborted. A write is repeated until its outcome is known, and takes effect once. It rejects with
 * `outcome-unknown` only if the time or the signal ends before that. Then it may still take effect.
 */
export interface Store extends KeyValueStore, StoreHistory, StoreUndo, AsyncDisposable {
  /**
   * Yields one level below `prefix`, like a directory, in byte order and from one revision. The delimiter is `/` by default. The cost does
   * not depend on the number of keys in deeper levels.
   */
  children(options?: LevelOptions): AsyncIterable<Child>
  /** Counts the keys of a range and their bytes at one revision, without fetching them. With a delimiter it also counts by prefix. */
  count(options?: CountOptions): Promise<KeyCount>
  /** Compare and swap by revision: a swap fails if the key was written at all since `current`. */
  cas(key: string): Cas
  /**
   * Waits until this client has the lock with this name. Clients get it in the order in which they asked. Rejects with
   * `condition-failed` when the time of `wait` is over.
   *
   * The token needs a grant to write keys below `NAME/.lock/`, where the lock is stored. What the lock protects must
   * check the lock's `token`.
   */
  lock(name: string, options?: LockOptions): Promise<Lock>
  /** An election, by the lock with this name. Throws `invalid-request` for an invalid name. */
  elect(name: string): Election
  /**
   * The same store with values of one shape, stored as JSON and checked by a schema. Any library with Standard Schema
   * works: zod, valibot, arktype and others.
   */
  typed<Input, Output>(
    schema: StandardSchema<Input, Output>,
    options?: TypedOptions,
  ): TypedStore<Input, Output>
  /**
   * Closes the handle. Later calls reject with `invalid-store`. Calls that are in flight finish normally. Watches end,
   * and the handle's locks are released.
   * Closing twice is harmless.
   */
  close(): Promise<void>
}

/** A handle on a store. `owner` is the scope of its client or node. */
export class StoreHandle implements Store {
  readonly name: string
  readonly #backend: Backend
  readonly #scope: Scope
  readonly #maxStaleMs: number

  constructor(name: string, backend: Backend, owner: Scope, maxStaleMs = 0) {
    this.name = name
    this.#maxStaleMs = maxStaleMs
    this.#backend = backend
    this.#scope = new Scope(owner)
  }

  async get(key: string, options: ReadOptions = {}): Promise<Bytes | undefined> {
    return (await this.backend.run(op.get(this.name, key), this.readOptions(options))).entry?.value
  }

  async getText(key: string, options: ReadOptions = {}): Promise<string | undefined> {
    return (await this.getEntry(key, options))?.text()
  }

  async getJson<T = unknown>(key: string, options: ReadOptions = {}): Promise<T | undefined> {
    return (await this.getEntry(key, options))?.json<T>()
  }

  async getEntry(key: string, options: ReadOptions = {}): Promise<Entry | undefined> {
    return (await this.backend.run(op.get(this.name, key), this.readOptions(options))).entry
  }

  async exists(key: string, options: ReadOptions = {}): Promise<boolean> {
    return (await this.backend.run(op.exists(this.name, key), this.readOptions(options))).exists
  }

  async set(key: string, value: Value, options: SetOptions = {}): Promise<Written> {
    const operation = { ...op.set(this.name, key, value, options), ...conditionsOf(options) }
    const { revision, created, changed } = await this.backend.run(operation, options)
    return { revision, created, changed }
  }

  async setJson(
    key: string,
    value: unknown,
    options: Omit<SetOptions, 'contentType'> = {},
  ): Promise<Written> {
    return this.set(key, jsonText(key, value), { ...options, contentType: 'application/json' })
  }

  async delete(key: string, options: DeleteOptions = {}): Promise<Deleted> {
    const operation = { ...op.delete(this.name, key), ...conditionsOf(options) }
    const { revision, deleted } = await this.backend.run(operation, options)
    return { revision, deleted }
  }

  async increment(key: string, delta: number | bigint = 1, options: IncrementOptions = {}): Promise<bigint> {
    const operation = { ...op.increment(this.name, key, delta, options), ...conditionsOf(options) }
    return (await this.backend.run(operation, options)).value
  }

  async incrementDetailed(
    key: string,
    delta: number | bigint = 1,
    options: IncrementOptions = {},
  ): Promise<Increment> {
    const operation = { ...op.increment(this.name, key, delta, options), ...conditionsOf(options) }
    return incrementDetailed(this.backend, operation, options)
  }

  async touch(key: string, options: TouchOptions): Promise<{ readonly expires?: Date } | undefined> {
    const operation = { ...op.touch(this.name, key, options), ...conditionsOf(options) }
    const touched = await orMissing(this.backend.run(operation, options))
    return touched && (touched.expires === undefined ? {} : { expires: touched.expires })
  }

  async *getKeys(options: KeysOptions = {}): AsyncGenerator<string, void, undefined> {
    const query = { ...this.readOptions(checkKeys(options)), values: false }
    for await (const { key } of this.backend.list(this.name, query)) yield key
  }

  async *entries(options: KeysOptions = {}): AsyncGenerator<Entry, void, undefined> {
    for await (const { value, ...row } of this.backend.list(this.name, {
      ...this.readOptions(checkKeys(options)),
      values: true,
    })) {
      if (value === undefined) throw new Error('The listing lacks the requested values')
      yield withReaders({ ...row, value })
    }
  }

  async *children({
    delimiter = '/',
    ...options
  }: LevelOptions = {}): AsyncGenerator<Child, void, undefined> {
    yield* this.backend.children(
      this.name,
      checkDelimiter({ ...this.readOptions(checkKeys(options)), delimiter }),
    )
  }

  async count(options: CountOptions = {}): Promise<KeyCount> {
    return this.backend.count(this.name, checkDelimiter(this.readOptions(checkKeys(options))))
  }

  async getMany(
    keys: Iterable<string>,
    options: ManyOptions & StalenessOptions & PastOptions = {},
  ): Promise<(Bytes | undefined)[]> {
    const done = await this.#all(
      Array.from(listed(keys, 'keys'), (key) => op.get(this.name, key)),
      this.readOptions(options),
    )
    return done.results.map((result) => (result.op === 'get' ? result.entry?.value : undefined))
  }

  async existsMany(
    keys: Iterable<string>,
    options: ManyOptions & StalenessOptions & PastOptions = {},
  ): Promise<boolean[]> {
    const done = await this.#all(
      Array.from(listed(keys, 'keys'), (key) => op.exists(this.name, key)),
      this.readOptions(options),
    )
    return done.results.map((result) => result.op === 'exists' && result.exists)
  }

  async setMany(
    entries: Iterable<NewEntry | readonly [key: string, value: Value]>,
    options: ManyOptions = {},
  ): Promise<{ readonly revision: number }> {
    const operations = Array.from(listed(entries, 'entries'), (entry) => {
      const { key, value, ...more } = isPair(entry) ? { key: entry[0], value: entry[1] } : entry
      return op.set(this.name, key, value, more)
    })
    const { revision } = await this.#all(operations, options)
    return { revision }
  }

  async deleteMany(
    keys: Iterable<string>,
    options: ManyOptions = {},
  ): Promise<{ readonly revision: number; readonly deleted: number; readonly existed: readonly boolean[] }> {
    const { revision, results } = await this.#all(
      Array.from(listed(keys, 'keys'), (key) => op.delete(this.name, key)),
      options,
    )
    const existed = results.map((result) => result.op === 'delete' && result.deleted)
    return { revision, deleted: existed.filter(Boolean).length, existed }
  }

  async deleteRange(
    range: Range,
    options: ManyOptions = {},
  ): Promise<{ readonly revision: number; readonly deleted: number }> {
    if (typeof range !== 'object' || range === null) {
      throw new TrivetError('invalid-request', 'A range must be { prefix, start, end } or { all: true }', {
        field: 'prefix',
      })
    }
    const bounds = boundsOf(checkKeys(range))
    const { atomic = true, ...call } = options
    if (Object.values(bounds).every((bound) => bound === '') && range.all !== true) {
      throw new TrivetError(
        'invalid-request',
        'A range must have a prefix, start or end; pass { all: true } to delete every key',
        {
          field: 'prefix',
        },
      )
    }
    if (atomic) return this.backend.deleteRange(this.name, bounds, call)
    return deleteRangeNonAtomic(this.backend, { store: this.name, ...bounds }, call)
  }

  async *history(options: HistoryOptions = {}): AsyncGenerator<HistoryChange, void, undefined> {
    yield* readHistory(this.backend, this.name, options)
  }

  async *changedKeys(options: ChangedKeysOptions = {}): AsyncGenerator<ChangedKey, void, undefined> {
    yield* readChangedKeys(this.backend, this.name, options)
  }

  async purgeHistory(key: string, options: CallOptions = {}): Promise<{ readonly purged: number }> {
    return purgeHistory(this.backend, { store: this.name, key }, options)
  }

  async revert(options: RevertOptions): Promise<RevertResult> {
    return revert(this.backend.undo, this.name, options)
  }

  async restore(backup: BackupSource, options: RestoreOptions = {}): Promise<UndoCounts> {
    return restore(this.backend.undo, this.name, backup, options)
  }

  cas(key: string): Cas {
    return new KeyCas(this, key)
  }

  async lock(name: string, options: LockOptions = {}): Promise<Lock> {
    return acquire(new LockQueue(this.#backend, { store: this.name, name }), this.#scope, options)
  }

  elect(name: string): Election {
    return new NamedElection(new LockQueue(this.#backend, { store: this.name, name }), this.#scope)
  }

  watch(options: WatchOptions = {}): AsyncIterable<WatchEvent> {
    const { backend } = this
    const signal = anySignal(this.#scope.signal, options.signal)
    return backend.watch(this.name, { ...checkWatch(options), signal })
  }

  typed<Input, Output>(
    schema: StandardSchema<Input, Output>,
    options: TypedOptions = {},
  ): TypedStore<Input, Output> {
    return new TypedStore(this, schema, options)
  }

  async close(): Promise<void> {
    await this.#scope.close(`The handle on the store ${this.name}`)
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  /** Throws `invalid-store` when the handle, or its client or node, is closed. */
  protected get backend(): Backend {
    this.#scope.throwIfClosed()
    return this.#backend
  }

  /** Checks the options of a read, and adds this handle's `maxStale`. */
  protected readOptions<Options extends ReadOptions>(options: Options): Options {
    return withMaxStale(checkRead(options), this.#maxStaleMs)
  }

  async #all(
    operations: readonly ManyOperation[],
    { atomic = true, ...options }: ManyOptions & PastOptions,
  ): Promise<Many> {
    // Reads of the past need no transaction, because the past does not change.
    return (atomic && options.at === undefined ? executeTogether : executeSeparately)(
      this.backend,
      operations,
      options,
    )
  }
}

/** A store over the network with more of the protocol, for the command line. */
export class RemoteStore extends StoreHandle {
  readonly #rest: RestBackend

  constructor(name: string, rest: RestBackend, owner: Scope, maxStaleMs: number) {
    super(name, rest, owner, maxStaleMs)
    this.#rest = rest
  }

  /** The listing in pages, each from a revision of its own. */
  async *pages(options: LevelOptions = {}): AsyncGenerator<KeyPage, void, undefined> {
    void this.backend
    yield* this.#rest.pages(this.name, checkDelimiter(this.readOptions(checkKeys(options))))
  }
}

function isPair(
  entry: NewEntry | readonly [key: string, value: Value],
): entry is readonly [key: string, value: Value] {
  return Array.isArray(entry)
}

function checkRead<Options extends ReadOptions>(options: Options): Options {
  if (options.minRevision !== undefined) checkRevision(options.minRevision, 'minRevision')
  return options
}

/** Null counts as no bound, because callers without TypeScript may pass it. */
function boundsOf({ prefix, start, end }: KeysOptions) {
  return { prefix: prefix ?? '', start: start ?? '', end: end ?? '' }
}

function checkKeys<Options extends KeysOptions>(options: Options): Options {
  for (const field of ['prefix', 'start', 'end'] as const) wellFormed(options[field] ?? '', field)
  return checkRead(options)
}

function checkWatch(options: WatchOptions): WatchOptions {
  const { from, snapshot, prefix = [], key = [] } = options
  const filters = [prefix, key].flat()
  for (const filter of filters) wellFormed(filter, 'prefix')
  if (filters.length > maxFilters) {
    throw new TrivetError('invalid-request', `A watch must have at most ${maxFilters} prefixes and keys`, {
      field: 'prefix',
      limit: maxFilters,
      actual: filters.length,
    })
  }
  if (from !== undefined && snapshot === true) {
    throw new TrivetError('invalid-request', 'from and snapshot must not be used together', {
      field: 'snapshot',
    })
  }
  if (from !== undefined && !/^\d{1,16}(\.\d{1,10})?$/.test(String(from))) {
    throw new TrivetError('invalid-request', `from must be a revision or the id of an event; it is ${from}`, {
      field: 'from',
    })
  }
  return options
}
