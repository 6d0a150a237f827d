// A copy of a prefix in memory, kept current by a watch.
//
// The invariant: the mirror shows the keys of its prefix as they were at `revision`, except that a value which fails the schema
// leaves the one before it. Events and snapshots are staged, and are shown only at the end of a revision that is not below
// `revision`. No failure changes what is shown; it only lets `age` grow. `age` counts from the start of the latest linearizable
// read whose revision the mirror has reached.

import { TrivetError } from '../../protocol/errors.ts'
import type { Backend, RefreshWatch } from '../backend.ts'
import { withReaders } from '../entry.ts'
import { isTransient, isTrivetError } from '../failures.ts'
import { checkRevision, wellFormed } from '../operations.ts'
import { checkOptions } from '../options.ts'
import { withResolvers } from '../runtime.ts'
import { Scope } from '../scope.ts'
import { abortable, sleep } from '../transport/sleep.ts'
import type { CallOptions, Entry, WatchEvent } from '../types.ts'
import { Age, type Instant, now } from './age.ts'
import { Contents, type Decode } from './contents.ts'
import type { Mirror, MirrorChange, MirrorOptions } from './types.ts'

const defaultMaxBytes = 64 * 1024 * 1024

/** The pause between two reads of the cluster's revision. */
const probeMs = 2000

/** A stream reports its progress at least every 5 s. If it is behind for longer, its node lags or is cut off. */
const maxBehindMs = 5500

/** The pauses before a new watch. The longest is for keys that do not fit, because each try loads up to `maxBytes`. */
const backoffMs = { min: 250, max: 4000, tooLarge: 30_000 } as const

/** `waitFor` refreshes the watch after these times, because a write to other keys shows only in the next `progress`. */
const refreshDelaysMs = [100, 200, 400, 800]

/** The store to mirror. `owner` is the scope of its handle. */
type Source = { readonly backend: Backend; readonly store: string; readonly owner: Scope }

type Listener<Value> = (changes: readonly MirrorChange<Value>[]) => void

type Waiter = { readonly revision: number; readonly resolve: () => void }

/** See `Store.mirror`. */
export async function openMirror<Value>(
  source: Source,
  decode: Decode<Value>,
  options: MirrorOptions,
): Promise<Mirror<Value>> {
  options.signal?.throwIfAborted()
  const mirror = new StoreMirror(source, decode, options)
  try {
    await abortable(mirror.loaded, options.signal)
  } catch (error) {
    await mirror.close()
    throw error
  }
  return mirror
}

class StoreMirror<Value> implements Mirror<Value> {
  readonly #source: Source
  readonly #prefix: string
  readonly #onError: (error: unknown) => void
  readonly #scope: Scope
  readonly #values = new Map<string, Value>()
  readonly #contents: Contents<Value>
  readonly #age = new Age()
  readonly #load = withResolvers<void>()
  /** Objects, so that one function can subscribe twice. */
  readonly #subscribers = new Set<{ readonly listener: Listener<Value> }>()
  readonly #waiters = new Set<Waiter>()
  /** -1 until the first load. */
  #revision = -1
  #snapshot: ReadonlyMap<string, Value> | undefined
  #refresh: RefreshWatch | undefined
  #pauseMs: number = backoffMs.min
  /** What has stopped the updates, so that it is reported once and not at every try. */
  #obstacle: string | undefined

  constructor(source: Source, decode: Decode<Value>, options: MirrorOptions) {
    const { prefix = '', maxBytes = defaultMaxBytes, onError } = checked(options)
    this.#source = source
    this.#prefix = prefix
    this.#onError =
      onError ??
      // biome-ignore lint/suspicious/noConsole: a program without a handler must still learn of errors.
      ((error) => console.warn(`Trivet: the mirror of ${JSON.stringify(prefix)} in ${source.store}:`, error))
    this.#scope = new Scope(source.owner)
    this.#contents = new Contents(this.#values, decode, maxBytes)
    for (const task of [this.#follow(), this.#probe()]) task.catch(this.#load.reject)
  }

  get loaded(): Promise<void> {
    return this.#load.promise
  }

  get revision(): number {
    return this.#revision
  }

  get age(): number {
    return this.#age.milliseconds
  }

  get size(): number {
    return this.#values.size
  }

  get(key: string): Value | undefined {
    return this.#values.get(key)
  }

  has(key: string): boolean {
    return this.#values.has(key)
  }

  readonly snapshot = (): ReadonlyMap<string, Value> => {
    this.#snapshot ??= new Map(this.#values)
    return this.#snapshot
  };

  /** Over a snapshot, so that a loop that awaits sees one revision. */
  [Symbol.iterator](): Iterator<[key: string, value: Value]> {
    return this.snapshot().entries()
  }

  readonly subscribe = (listener: Listener<Value>): (() => void) => {
    const subscriber = { listener }
    this.#subscribers.add(subscriber)
    return () => void this.#subscribers.delete(subscriber)
  }

  async waitFor(revision: number, options: CallOptions = {}): Promise<void> {
    checkOptions('this call', options)
    checkRevision(revision, 'revision')
    if (revision <= this.#revision) return
    const { promise, resolve } = withResolvers<void>()
    const waiter = { revision, resolve }
    this.#waiters.add(waiter)
    const timers = refreshDelaysMs.map((delay) => setTimeout(() => this.#refresh?.(), delay))
    try {
      await abortable(abortable(promise, this.#scope.signal), options.signal)
    } finally {
      for (const timer of timers) clearTimeout(timer)
      this.#waiters.delete(waiter)
      // Removes the listener from the scope's signal.
      resolve()
    }
  }

  close(): Promise<void> {
    return this.#scope.close('The mirror')
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  /** Watches again after every failure. Rejects if the first load fails, or when the mirror is closed. */
  async #follow(): Promise<never> {
    const { signal } = this.#scope
    for (;;) {
      try {
        await this.#watch(signal)
      } catch (error) {
        if (signal.aborted || this.#revision < 0) throw error
        this.#beginLoad()
        this.#reportObstacle(error)
        const isTooLarge = isTrivetError(error) && error.field === 'maxBytes'
        this.#pauseMs = Math.min(this.#pauseMs * 2, isTooLarge ? backoffMs.tooLarge : backoffMs.max)
      }
      await sleep(this.#pauseMs * (0.5 + Math.random() / 2), signal)
    }
  }

  async #watch(signal: AbortSignal): Promise<void> {
    const { backend, store } = this.#source
    const begun = now()
    const events = backend.watch(store, { prefix: this.#prefix, snapshot: true, signal }, (refresh) => {
      this.#refresh = refresh
    })
    for await (const event of events) {
      if (event.type === 'reset') {
        this.#beginLoad()
        continue
      }
      if (event.type !== 'progress') {
        const key = event.key.slice(this.#prefix.length)
        if (event.type === 'set') await this.#contents.stageEntry(key, entryOf(event))
        else this.#contents.stageRemoval(key, event.type)
      }
      signal.throwIfAborted()
      if (event.last === true) this.#show(event.revision, begun)
    }
  }

  #beginLoad(): void {
    this.#contents.beginLoad()
    this.#age.clearPending()
  }

  /** Shows what is staged as the state of this revision. `begun` is when the watch was called. */
  #show(revision: number, begun: Instant): void {
    if (revision < this.#revision) {
      // The cluster was lost and founded again, and is probably empty until its restore. Its changes stay staged.
      this.#reportObstacle(behindError(this.#revision))
      return
    }
    const { isLoading } = this.#contents
    const { changes, errors } = this.#contents.commit()
    this.#revision = revision
    if (changes.length > 0) this.#snapshot = undefined
    if (isLoading) {
      // A snapshot is a linearizable read.
      this.#age.add({ time: begun, revision })
      this.#pauseMs = backoffMs.min
      this.#obstacle = undefined
      this.#load.resolve()
    }
    this.#age.reached(revision)
    for (const error of errors) this.#report(error)
    if (changes.length > 0) this.#notify(changes)
    for (const waiter of this.#waiters) if (waiter.revision <= revision) waiter.resolve()
  }

  #notify(changes: readonly MirrorChange<Value>[]): void {
    for (const subscriber of [...this.#subscribers]) {
      try {
        if (this.#subscribers.has(subscriber)) subscriber.listener(changes)
      } catch (error) {
        this.#report(error)
      }
    }
  }

  /** Collects the proofs for `age`. Rejects when the mirror is closed. */
  async #probe(): Promise<never> {
    const { backend, store } = this.#source
    const { signal } = this.#scope
    for (;;) {
      await sleep(probeMs * (0.75 + Math.random() / 4), signal)
      if (this.#contents.isLoading) continue
      const [time, shown] = [now(), this.#revision]
      try {
        const revision = await backend.revision(store, { signal })
        // A lower revision than the mirror had before the read comes from another cluster.
        if (revision < shown || this.#contents.isLoading) continue
        this.#obstacle = undefined
        this.#age.add({ time, revision })
        this.#age.reached(this.#revision)
        if (this.#age.behindMs > maxBehindMs) this.#refresh?.()
      } catch (error) {
        signal.throwIfAborted()
        this.#reportObstacle(error)
      }
    }
  }

  #reportObstacle(error: unknown): void {
    const obstacle = isTrivetError(error) ? error.code : String(error)
    if (isTransient(error) || obstacle === this.#obstacle) return
    this.#obstacle = obstacle
    this.#report(error)
  }

  #report(error: unknown): void {
    try {
      this.#onError(error)
    } catch (thrown) {
      // Becomes an uncaught exception, as from any event handler, and leaves the mirror intact.
      queueMicrotask(() => {
        throw thrown
      })
    }
  }
}

function entryOf({
  key,
  value,
  revision,
  contentType,
  expires,
}: Extract<WatchEvent, { type: 'set' }>): Entry {
  return withReaders({ key, value, revision, contentType, ...(expires === undefined ? {} : { expires }) })
}

function behindError(revision: number): TrivetError {
  return new TrivetError(
    'condition-failed',
    `The cluster is behind the mirror's revision ${revision}, so it has lost its data; restore it, or open a new mirror`,
  )
}

function checked(options: MirrorOptions): MirrorOptions {
  checkOptions('mirror', options)
  const { prefix = '', maxBytes = defaultMaxBytes, onError } = options
  const invalid = (field: string, expected: string) =>
    new TrivetError('invalid-request', `${field} must be ${expected}`, { field })
  wellFormed(prefix, 'prefix')
  if (typeof maxBytes !== 'number' || !(maxBytes >= 1))
    throw invalid('maxBytes', 'a number of bytes, at least 1')
  if (onError !== undefined && typeof onError !== 'function') throw invalid('onError', 'a function')
  return options
}
