// Runs a function as a serializable transaction. Its writes wait in memory, and are committed on the condition that every
// key that it read is still at the same revision, or still missing. So all reads and writes hold at the point of the commit.

import { TrivetError } from '../protocol/errors.ts'
import { operationLimits } from '../protocol/rest.ts'
import type { Backend } from './backend.ts'
import { type AttemptOutcome, keyId, type RetryOptions, retryConflicts } from './conflicts.ts'
import { withReaders } from './entry.ts'
import {
  check,
  type DeleteOperation,
  type GetOperation,
  listed,
  op,
  type SetOperation,
  type StoreName,
  wellFormed,
} from './operations.ts'
import type { BareEntry } from './results.ts'
import type { Scope } from './scope.ts'
import { abortable } from './transport/sleep.ts'
import type { TypedBinding, TypedEntry, TypedStore } from './typed.ts'
import type { Bytes, ContentOptions, Entry, Value } from './types.ts'

export type TransactOptions = RetryOptions

/** A store by its name or handle, or a typed store. */
type AnyStore = StoreName | { readonly binding: TypedBinding<unknown> }

/**
 * The reads and writes of one attempt of `transact`, at most 1,000 keys each. A key reads the same each time, except that
 * reads see the attempt's own writes. A typed store adds its prefix and checks its values.
 */
export interface Transaction {
  get<Input, Output>(store: TypedStore<Input, Output>, key: string): Promise<Output | undefined>
  get(store: StoreName, key: string): Promise<Bytes | undefined>
  getText(store: StoreName, key: string): Promise<string | undefined>
  /** `T` is not checked. */
  getJson<T = unknown>(store: StoreName, key: string): Promise<T | undefined>
  /** The entry of an own write has the revision 0, and has no TTL. */
  getEntry<Input, Output>(
    store: TypedStore<Input, Output>,
    key: string,
  ): Promise<TypedEntry<Output> | undefined>
  getEntry(store: StoreName, key: string): Promise<Entry | undefined>
  getMany<Input, Output>(
    store: TypedStore<Input, Output>,
    keys: Iterable<string>,
  ): Promise<(Output | undefined)[]>
  getMany(store: StoreName, keys: Iterable<string>): Promise<(Bytes | undefined)[]>
  exists(store: AnyStore, key: string): Promise<boolean>
  /** Like `Store.set`, it replaces the TTL of the key, unless `ttl` is `keep`. */
  set<Input, Output>(
    store: TypedStore<Input, Output>,
    key: string,
    value: NoInfer<Input>,
    options?: ContentOptions,
  ): void
  set(store: StoreName, key: string, value: Value, options?: ContentOptions): void
  setJson(store: StoreName, key: string, value: unknown, options?: ContentOptions): void
  delete(store: AnyStore, key: string): void
}

/** See `Client.transact`. */
export function transact<Result>(
  backend: Backend,
  scope: Scope,
  run: (tx: Transaction) => Result | Promise<Result>,
  options: TransactOptions,
): Promise<Result> {
  let previousReads: readonly GetOperation[] = []
  const attempt = async (signal: AbortSignal): Promise<AttemptOutcome<Result>> => {
    const state = new Attempt(backend, signal, await readTogether(backend, previousReads, signal))
    let ending: { readonly result: Result } | { readonly error: unknown }
    try {
      const result = await abortable(Promise.resolve(run(transactionOf(state))), signal)
      await state.finish()
      ending = { result }
    } catch (error) {
      state.discardWrites()
      signal.throwIfAborted()
      // The error counts only if the reads were consistent, because a state that never existed may have caused it.
      ending = { error }
    }
    if (!(await state.commit(options.signal))) {
      previousReads = state.reads
      return { type: 'conflict', key: state.contendedKey }
    }
    if ('error' in ending) throw ending.error
    return { type: 'done', result: ending.result }
  }
  return retryConflicts({ scope, attempt }, options)
}

/** Entries of one revision, by `keyId`. */
type Snapshot = ReadonlyMap<string, BareEntry | undefined>

/**
 * Reads the keys of the previous attempt at one revision. That shortens the next attempt. If it reads no other key and
 * writes none, it cannot meet a conflict, however busy the keys are.
 */
async function readTogether(
  backend: Backend,
  gets: readonly GetOperation[],
  signal: AbortSignal,
): Promise<Snapshot> {
  if (gets.length < 2) return new Map()
  try {
    const { results } = await backend.transact({ conditions: [], onSuccess: gets, onFailure: [] }, { signal })
    const entries = results.map((result) => (result.op === 'get' ? result.entry : undefined))
    return new Map(gets.map((get, at) => [keyId(get), entries[at]]))
  } catch (error) {
    // The attempt then reads each key by itself.
    if (error instanceof TrivetError && error.code === 'result-too-large') return new Map()
    throw error
  }
}

type Write = SetOperation | DeleteOperation

/** What one run of the function has read and written. All maps are by `keyId`. */
class Attempt {
  readonly #backend: Backend
  readonly #signal: AbortSignal
  readonly #snapshot: Snapshot
  readonly #requested = new Map<string, Promise<BareEntry | undefined>>()
  /** The reads that have returned. A missing key has the revision 0. */
  readonly #seen = new Map<string, { readonly get: GetOperation; readonly revision: number }>()
  readonly #writes = new Map<string, Write>()
  readonly #validations: Promise<unknown>[] = []
  #isOpen = true

  constructor(backend: Backend, signal: AbortSignal, snapshot: Snapshot) {
    this.#backend = backend
    this.#signal = signal
    this.#snapshot = snapshot
  }

  get reads(): readonly GetOperation[] {
    return Array.from(this.#seen.values(), ({ get }) => get)
  }

  /** A guess, because a failed commit does not say which key has changed. Transactions on the same keys guess alike. */
  get contendedKey(): string {
    const read = [...this.#seen.keys()].sort()
    return read.find((id) => this.#writes.has(id)) ?? read[0] ?? ''
  }

  async read(get: GetOperation): Promise<Entry | undefined> {
    this.#checkOpen()
    const id = keyId(get)
    const own = this.#writes.get(id)
    if (own?.op === 'delete') return undefined
    const entry = own === undefined ? await this.#readOnce(id, get) : entryOf(own)
    // A copy, because the function may change the bytes and read the key again.
    return entry && withReaders({ ...entry, value: entry.value.slice() })
  }

  write(write: Write): void {
    this.#checkOpen()
    const id = keyId(write)
    const earlier = this.#writes.get(id)
    if (earlier === undefined) checkRoom(this.#writes.size, 'write')
    this.#writes.set(id, earlier === undefined ? write : merged(earlier, write))
  }

  /** Lets the attempt fail if the validation of a value rejects. */
  require(validation: Promise<unknown>): void {
    // `finish` reports the rejection. Until then it must not count as unhandled.
    validation.catch(() => {})
    this.#validations.push(validation)
  }

  async finish(): Promise<void> {
    this.#isOpen = false
    await abortable(Promise.all(this.#validations), this.#signal)
  }

  discardWrites(): void {
    this.#isOpen = false
    this.#writes.clear()
  }

  /** Resolves with false after a conflict. Then nothing was written. */
  async commit(callerSignal: AbortSignal | undefined): Promise<boolean> {
    const onSuccess = [...this.#writes.values()]
    const isOneRead = this.#seen.size <= 1 || [...this.#seen.keys()].every((id) => this.#snapshot.has(id))
    if (onSuccess.length === 0 && isOneRead) return true
    const conditions = Array.from(this.#seen.values(), ({ get, revision }) =>
      check.revision(get.store, get.key, revision),
    )
    const signal = onSuccess.length === 0 ? this.#signal : callerSignal
    return (await this.#backend.transact({ conditions, onSuccess, onFailure: [] }, { signal })).succeeded
  }

  #readOnce(id: string, get: GetOperation): Promise<BareEntry | undefined> {
    let reading = this.#requested.get(id)
    if (reading === undefined) {
      checkRoom(this.#requested.size, 'read')
      reading = this.#fetch(id, get)
      this.#requested.set(id, reading)
    }
    return reading
  }

  async #fetch(id: string, get: GetOperation): Promise<BareEntry | undefined> {
    const entry = this.#snapshot.has(id)
      ? this.#snapshot.get(id)
      : (await this.#backend.run(get, { signal: this.#signal })).entry
    this.#seen.set(id, { get, revision: entry?.revision ?? 0 })
    return entry
  }

  #checkOpen(): void {
    if (this.#isOpen) return
    throw new TrivetError(
      'invalid-request',
      'The transaction has ended; await all of its calls before its function returns',
    )
  }
}

function checkRoom(keys: number, verb: 'read' | 'write'): void {
  const { operations: limit } = operationLimits
  if (keys < limit) return
  throw new TrivetError('invalid-request', `A transaction must ${verb} at most ${limit} keys`, {
    field: 'operations',
    limit,
    actual: keys + 1,
  })
}

function entryOf({ key, value, contentType }: SetOperation) {
  return { key, value, contentType, revision: 0 }
}

/** One write with the effect of both. `keep` refers to the TTL that the earlier write has left. */
function merged(earlier: Write, later: Write): Write {
  if (later.op === 'delete' || later.ttl !== 'keep') return later
  const { value, contentType } = later
  return { ...earlier, op: 'set', value, contentType }
}

function bindingOf(store: AnyStore): TypedBinding<unknown> | undefined {
  return typeof store === 'object' && store !== null && 'binding' in store ? store.binding : undefined
}

/** The store and key as the cluster knows them. */
function locate(store: AnyStore, key: string): [store: StoreName, key: string] {
  const binding = bindingOf(store)
  if (binding === undefined) return [store as StoreName, key]
  return [binding.store, binding.prefix + wellFormed(key, 'key', 'invalid-key')]
}

function transactionOf(attempt: Attempt): Transaction {
  const read = async (store: AnyStore, key: string) => attempt.read(op.get(...locate(store, key)))
  const getEntry = async (store: AnyStore, key: string) => {
    const entry = await read(store, key)
    return entry && (bindingOf(store)?.decode(entry) ?? entry)
  }
  const get = async (store: AnyStore, key: string) => (await getEntry(store, key))?.value
  const setJson = (store: AnyStore, key: string, value: unknown, options?: ContentOptions) => {
    attempt.write(op.setJson(...locate(store, key), value, options))
    const binding = bindingOf(store)
    if (binding !== undefined) attempt.require(binding.validate(key, value))
  }
  const methods = {
    get,
    getEntry,
    getText: async (store, key) => (await read(store, key))?.text(),
    getJson: async (store, key) => (await read(store, key))?.json(),
    getMany: async (store, keys) =>
      Promise.all(Array.from(listed<string>(keys, 'keys'), (key) => get(store, key))),
    exists: async (store, key) => (await read(store, key)) !== undefined,
    set(store, key, value, options) {
      if (bindingOf(store) === undefined) attempt.write(op.set(...locate(store, key), value, options))
      else setJson(store, key, value, options)
    },
    setJson,
    delete: (store, key) => attempt.write(op.delete(...locate(store, key))),
  } satisfies Record<
    keyof Transaction,
    (store: AnyStore, key: never, value: Value, options?: ContentOptions) => unknown
  >
  // The compiler cannot match one implementation with overloads whose results differ.
  return methods as Transaction
}
