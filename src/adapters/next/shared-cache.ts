// Keeps the entries of a Next.js cache in a store. Each server also keeps copies in memory, which it serves
// while the cluster is unavailable.

import { Packr } from 'msgpackr'
import { type Duration, type Store, TrivetError } from '../../sdk/index.ts'
import { maxStaleOf } from '../../sdk/model/staleness.ts'
import { toMilliseconds } from '../../sdk/support/duration.ts'
import { isTransient } from '../../sdk/support/failures.ts'
import { abortable } from '../../sdk/support/sleep.ts'
import { CircuitBreaker, CircuitOpenError } from '../circuit-breaker.ts'
import { expiringIn, ttlToMilliseconds } from '../values.ts'
import { deleteSomeKeys, isQuotaExceeded, type RevalidationDurations, TagInvalidations } from './tags.ts'

export type NextCacheOptions = {
  readonly store: Store
  /**
   * The prefix of all keys. Default: `next/`. It must be the same for all builds of an application, so that
   * they share their tags.
   */
  readonly prefix?: string | undefined
  /** The longest time for which an entry is kept. Default: 30 days. */
  readonly ttl?: Duration | undefined
  /** How long a request waits for the cluster before it continues without it. Default: 1 s. */
  readonly timeout?: Duration | undefined
  /**
   * For how long a server may miss the entries and revalidations of other servers. Default: 0, regardless of
   * the store's default.
   */
  readonly maxStale?: Duration | undefined
  /**
   * The most memory, in bytes, for the local copies of entries, which are served during an outage. Default:
   * 32 MiB.
   */
  readonly memoryBytes?: number | undefined
  /** Called when the cache cannot be read or written. The page is still served. Default: `console.error`. */
  readonly onError?: ((error: unknown) => void) | undefined
}

/**
 * `since` is the time at which Next.js began to compute the entry. Any later revalidation applies to the
 * entry, even if the entry was stored after the revalidation.
 */
export type WithStartTime = { readonly since: number }

type LocalCopy = WithStartTime & {
  readonly bytes: Uint8Array
  readonly expires: number
  /**
   * Whether the cluster has this entry too:
   *
   * - `shared`: the cluster has the entry.
   * - `unsent`: an outage has prevented the write. The entry is sent when it is read after the outage.
   * - `local`: the entry is being sent, or the cluster has refused it.
   * - `provisional`: the entry was computed during an outage, from cached data that may have been revalidated
   *   elsewhere. It is never sent, and is served only until the outage ends.
   */
  clusterWriteState: 'shared' | 'unsent' | 'local' | 'provisional'
}

/**
 * `expire` is the entry's TTL in seconds. `usesCachedEntries` says whether the entry may have been computed
 * from other cached entries.
 */
type WriteOptions = { readonly expireSeconds: number | undefined; readonly usesCachedEntries: boolean }

/**
 * The last time at which any cache of this process could not reach the cluster. All caches share this
 * variable, because an entry of one cache, such as a page, can be computed from the outdated entries of
 * another cache.
 */
let lastOutageAt = 0

/**
 * A timeout ends after this many ticks of an interval timer, instead of after a fixed time. Ticks do not
 * accumulate while rendering blocks the event loop. So a slow render is not mistaken for a slow cluster.
 */
const ticksPerTimeout = 20
const probeTimeoutMs = 5000
/** The key prefixes of the entries of both cache handlers. Keys with other prefixes are never evicted. */
const entryPrefixes = ['image/', 'use/', 'page/']

/**
 * Encodes cache entries as MessagePack. `useRecords` lets a `Map` in an entry be decoded as a `Map` again.
 * Without that option, msgpackr encodes maps and plain objects alike.
 */
const codec = new Packr({ useRecords: true })

export class SharedCache<Entry extends WithStartTime> {
  readonly tagInvalidations: TagInvalidations
  readonly entryTtlMs: number
  readonly #store: Store
  readonly #prefix: string
  readonly #clusterCallTimeoutMs: number
  readonly #maxStaleMs: number
  readonly #onError: (error: unknown) => void
  readonly #localCopies: LocalCopyCache
  readonly #breaker = new CircuitBreaker(() =>
    withTimeout(probeTimeoutMs, (signal) => this.tagInvalidations.syncMirror(signal)),
  )
  /**
   * True during `next build`. A build does not use the cluster, because it must not prerender pages from the
   * cache of the running release.
   */
  readonly #isDuringNextBuild = process.env['NEXT_PHASE'] === 'phase-production-build'

  constructor(options: NextCacheOptions) {
    const { store, prefix = 'next/', ttl = '30d', timeout = '1s', memoryBytes = 32 * 2 ** 20 } = options
    this.entryTtlMs = ttlToMilliseconds(ttl)
    this.tagInvalidations = new TagInvalidations({
      store,
      prefix: `${prefix}tag/`,
      entryTtlMs: this.entryTtlMs,
      evictEntries: () => this.#evictEntries(),
    })
    this.#store = store
    this.#prefix = prefix
    this.#clusterCallTimeoutMs = toMilliseconds(timeout, 'timeout')
    this.#maxStaleMs = maxStaleOf(options)
    this.#onError = options.onError ?? logError
    this.#localCopies = new LocalCopyCache(memoryBytes)
  }

  /**
   * Returns the newer of the cluster's entry and the local copy, and brings the tags up to date. Never
   * rejects.
   */
  async read(key: string): Promise<Entry | undefined> {
    const wasShared = this.#localCopies.get(key)?.clusterWriteState === 'shared'
    const clusterEntry = await this.#tryCluster(async (signal) => {
      const [storedEntry] = await Promise.all([
        this.#store.getEntry(this.#prefix + key, { signal, maxStale: this.#maxStaleMs }),
        this.tagInvalidations.syncMirror(signal, this.#maxStaleMs),
      ])
      return storedEntry === undefined
        ? 'missing'
        : { ...storedEntry, entry: this.#decode(storedEntry.value) }
    })
    const copy = this.#localCopies.get(key)
    if (clusterEntry === undefined) return copy && this.#decode(copy.bytes)
    if (
      copy !== undefined &&
      copy.clusterWriteState !== 'provisional' &&
      (clusterEntry === 'missing' ? !wasShared : copy.since > clusterEntry.entry.since)
    ) {
      if (copy.clusterWriteState === 'unsent') void this.#sendLocalCopy(key, copy)
      return this.#decode(copy.bytes)
    }
    this.#localCopies.delete(key)
    if (clusterEntry === 'missing') return undefined
    const expires = clusterEntry.expires?.getTime() ?? Number.POSITIVE_INFINITY
    this.#localCopies.set(key, {
      since: clusterEntry.entry.since,
      bytes: clusterEntry.value,
      expires,
      clusterWriteState: 'shared',
    })
    return clusterEntry.entry
  }

  /** Stores an entry. If the cluster does not accept the entry, this server still caches it. */
  async write(
    key: string,
    entry: Entry,
    { expireSeconds = Number.POSITIVE_INFINITY, usesCachedEntries }: WriteOptions,
  ): Promise<void> {
    // An entry is only as fresh as the cached entries from which it was computed. Those entries may have
    // missed the revalidations of the last `maxStale`. So the start time moves back by `maxStale`, which
    // makes these revalidations apply to the new entry too.
    const since = entry.since - (usesCachedEntries ? this.#maxStaleMs : 0)
    const copy: LocalCopy = {
      since,
      bytes: new Uint8Array(codec.pack({ ...entry, since })),
      // The entry's TTL counts from the start of its computation, and not from now. A revalidation is
      // remembered for the same TTL. So the entry expires before any revalidation that applies to it is
      // forgotten.
      expires: Math.min(since + this.entryTtlMs, Date.now() + expireSeconds * 1000),
      clusterWriteState: usesCachedEntries && since <= lastOutageAt ? 'provisional' : 'unsent',
    }
    this.#localCopies.set(key, copy)
    if (copy.clusterWriteState === 'unsent') await this.#sendLocalCopy(key, copy)
  }

  async syncTags(): Promise<void> {
    await this.#tryCluster((signal) => this.tagInvalidations.syncMirror(signal, this.#maxStaleMs))
  }

  /**
   * Revalidates tags. During an outage it resolves without waiting for the cluster, and the revalidation is
   * sent when the outage ends. Rejects if the cluster refuses the revalidation.
   */
  async revalidate(tags: readonly string[], durations: RevalidationDurations | undefined): Promise<void> {
    let refusal: unknown
    const revalidationSent = this.tagInvalidations.revalidate(tags, durations).catch((error: unknown) => {
      refusal = error
      this.reportError(error)
    })
    await this.#tryCluster((signal) => abortable(revalidationSent, signal))
    if (refusal !== undefined) throw refusal
  }

  reportError(error: unknown): void {
    try {
      this.#onError(error)
    } catch (failure) {
      logError(failure)
    }
  }

  #evictEntries(): Promise<boolean> {
    return deleteSomeKeys(
      this.#store,
      entryPrefixes.map((prefix) => this.#prefix + prefix),
    )
  }

  /**
   * Writes an entry to the store. If the store's quota is full, a new key is simply not stored, and the error
   * is thrown. An existing key must be overwritten, because other servers would keep serving its old entry.
   * So in that case other entries are evicted to make space.
   */
  async #writeWithEviction(key: string, { bytes, expires }: LocalCopy, signal: AbortSignal): Promise<void> {
    for (let hasEvictedEntries = false; ; hasEvictedEntries = true) {
      try {
        await this.#store.set(key, bytes, { ...expiringIn(expires - Date.now()), signal })
        return
      } catch (error) {
        const mayEvict =
          isQuotaExceeded(error) && (hasEvictedEntries || (await this.#store.exists(key, { signal })))
        if (!mayEvict || !(await this.#evictEntries())) throw error
      }
    }
  }

  async #sendLocalCopy(key: string, copy: LocalCopy): Promise<void> {
    await this.#tryCluster(async (signal) => {
      copy.clusterWriteState = 'local'
      try {
        await this.#writeWithEviction(this.#prefix + key, copy, signal)
        copy.clusterWriteState = 'shared'
      } catch (error) {
        if (isTransient(error)) copy.clusterWriteState = 'unsent'
        throw error
      }
    })
  }

  /**
   * Calls the cluster through the circuit breaker, with a timeout. Resolves with undefined after a failure.
   * Only the beginning of an outage is reported to `onError`.
   */
  async #tryCluster<const Result>(
    call: (signal: AbortSignal) => Promise<Result>,
  ): Promise<Result | undefined> {
    if (this.#isDuringNextBuild) return undefined
    // If the system clock was set back, `lastOutageAt` lies in the future. New pages would then count as
    // computed during an outage, and would not be shared. So `lastOutageAt` is capped at the current time.
    lastOutageAt = Math.min(lastOutageAt, Date.now())
    try {
      return await this.#breaker.run(() => withTimeout(this.#clusterCallTimeoutMs, call))
    } catch (error) {
      if (isTransient(error)) lastOutageAt = Date.now()
      if (!(error instanceof CircuitOpenError)) this.reportError(error)
      return undefined
    }
  }

  /**
   * Decodes an entry from a fresh copy of its bytes, because Next.js expects `Buffer`s, and may modify or
   * transfer them.
   */
  #decode(bytes: Uint8Array): Entry {
    return codec.unpack(Buffer.from(bytes))
  }
}

/** The local copies of entries: an LRU cache with a limit in bytes. */
class LocalCopyCache {
  readonly #localCopies = new Map<string, LocalCopy>()
  #freeBytes: number

  constructor(maxBytes: number) {
    this.#freeBytes = maxBytes
  }

  get(key: string): LocalCopy | undefined {
    const copy = this.delete(key)
    if (copy === undefined || copy.expires <= Date.now()) return undefined
    this.set(key, copy)
    return copy
  }

  set(key: string, copy: LocalCopy): void {
    this.delete(key)
    this.#localCopies.set(key, copy)
    this.#freeBytes -= estimateMemoryBytes(key, copy)
    for (const oldestKey of this.#localCopies.keys()) {
      if (this.#freeBytes >= 0) return
      this.delete(oldestKey)
    }
  }

  delete(key: string): LocalCopy | undefined {
    const copy = this.#localCopies.get(key)
    if (copy !== undefined) this.#freeBytes += estimateMemoryBytes(key, copy)
    this.#localCopies.delete(key)
    return copy
  }
}

function estimateMemoryBytes(key: string, { bytes }: LocalCopy): number {
  return 400 + 2 * key.length + bytes.length
}

async function withTimeout<Result>(
  timeoutMs: number,
  call: (signal: AbortSignal) => Promise<Result>,
): Promise<Result> {
  const aborter = new AbortController()
  let elapsedTicks = 0
  const timer = setInterval(() => {
    elapsedTicks += 1
    if (elapsedTicks === ticksPerTimeout)
      aborter.abort(
        new TrivetError('deadline-exceeded', `The cluster did not respond within ${timeoutMs} ms`),
      )
  }, timeoutMs / ticksPerTimeout)
  try {
    return await call(aborter.signal)
  } finally {
    clearInterval(timer)
  }
}

function logError(error: unknown): void {
  // biome-ignore lint/suspicious/noConsole: Next.js has no logger for cache handlers.
  console.error('The Trivet cache of Next.js failed:', error)
}
