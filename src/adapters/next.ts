// Cache handlers that keep the Next.js caches in a store, shared by all servers of an application. One
// handler caches pages and fetches, and the other caches the results of `use cache`.

import { AsyncLocalStorage } from 'node:async_hooks'
import {
  type BuildOutput,
  type CacheControl,
  type CachedValue,
  type HandlerContext,
  openBuildOutput,
  type PageEntry,
} from './next/build-output.ts'
import { type NextCacheOptions, SharedCache, type WithStartTime } from './next/shared-cache.ts'
import type { Freshness, RevalidationDurations } from './next/tags.ts'

export type { NextCacheOptions }

type PageContext = {
  readonly kind?: string | undefined
  readonly tags?: readonly string[] | undefined
  readonly softTags?: readonly string[] | undefined
  readonly cacheControl?: CacheControl | undefined
}

/** The class for `cacheHandler` in `next.config.js`. Next.js creates an instance for each request. */
export type PageCacheHandler = new (
  context?: unknown,
) => {
  get(key: string, context?: PageContext): Promise<PageEntry | null>
  set(key: string, value: CachedValue | null, context?: PageContext): Promise<void>
  revalidateTag(tags: string | readonly string[], durations?: RevalidationDurations): Promise<void>
  resetRequestCache(): void
}

/** An entry of `use cache`. `timestamp` is in milliseconds since 1970. The other times are in seconds. */
type UseCacheEntry = {
  readonly value: ReadableStream<Uint8Array>
  readonly tags: string[]
  readonly stale: number
  readonly timestamp: number
  readonly expire: number
  readonly revalidate: number
}

/** The handler for `cacheHandlers` in `next.config.js`. */
export type UseCacheHandler = {
  get(key: string, softTags: readonly string[]): Promise<UseCacheEntry | undefined>
  set(key: string, pending: Promise<UseCacheEntry>): Promise<void>
  refreshTags(): Promise<void>
  getExpiration(tags: readonly string[]): Promise<number>
  updateTags(tags: readonly string[], durations?: RevalidationDurations): Promise<void>
}

/** The header in which Next.js stores the tags of a page. */
const tagsHeader = 'x-next-cache-tags'

/** The prefix of the tags that Next.js derives from the path of a page. */
const pathTagPrefix = '_N_T_'

/** A longer cache key is hashed, so that it fits into a store's key. */
const maxKeyLength = 256

/**
 * The most keys in a handler's `#readTimeByKey`. Next.js usually creates a handler for each request, but
 * keeps some handlers longer. Their map would grow without this limit.
 */
const maxRememberedReads = 1000

/**
 * Runs a function outside the async context of the page that is being rendered. Otherwise Next.js would treat
 * the adapter's `fetch` and `Date.now()` as dynamic data of that page. The context is captured when the
 * module loads, before any page is rendered.
 */
const runOutsideRender = AsyncLocalStorage.snapshot()

/**
 * Creates the handler for `cacheHandler`: for pages, routes, fetches and optimized images.
 *
 * ```js
 * export default pageCache({ store: client.store('default') })
 * ```
 */
export function pageCache(options: NextCacheOptions): PageCacheHandler {
  const cache = new SharedCache<PageEntry & WithStartTime>(options)
  const buildsByDirectory = new Map<string | undefined, BuildOutput>()

  return class {
    readonly #context: HandlerContext
    readonly #build: BuildOutput
    /**
     * The time at which Next.js last read each key. After a miss, Next.js computes the entry and then writes
     * it. So the time of the read is when the computation began, and `set` stores it as the entry's `since`.
     */
    readonly #readTimeByKey = new Map<string, number>()

    constructor(context?: unknown) {
      this.#context = context ?? {}
      const { serverDistDir } = this.#context
      this.#build =
        buildsByDirectory.get(serverDistDir) ??
        openBuildOutput(this.#context, (error) => cache.reportError(error))
      buildsByDirectory.set(serverDistDir, this.#build)
    }

    get(key: string, context: PageContext = {}): Promise<PageEntry | null> {
      return runOutsideRender(async () => {
        if (this.#readTimeByKey.size === maxRememberedReads) this.#readTimeByKey.clear()
        this.#readTimeByKey.set(key, Date.now())
        const entry = await cache.read(await this.#storeKey(key, context.kind))
        if (entry === undefined) return this.#readPrerendered(key, context)
        const tags = [...tagsOf(entry.value), ...(context.tags ?? []), ...(context.softTags ?? [])]
        return withFreshness(entry, cache.tagInvalidations.freshnessOf(tags, entry.since), this.#build)
      })
    }

    set(key: string, value: CachedValue | null, context: PageContext = {}): Promise<void> {
      return runOutsideRender(async () => {
        const { cacheControl } = context
        const valueWithTags = value?.kind === 'FETCH' ? { ...value, tags: context.tags ?? value.tags } : value
        const lastModified = Date.now()
        const entry = {
          since: this.#readTimeByKey.get(key) ?? lastModified,
          lastModified,
          value: valueWithTags,
          cacheControl,
        }
        this.#readTimeByKey.delete(key)
        await cache.write(await this.#storeKey(key, value?.kind), entry, {
          expireSeconds: cacheControl?.expire,
          usesCachedEntries: value?.headers?.[tagsHeader] !== undefined,
        })
      })
    }

    revalidateTag(tags: string | readonly string[], durations?: RevalidationDurations): Promise<void> {
      return runOutsideRender(() => cache.revalidate([tags].flat(), durations))
    }

    /** Next.js requires this method. It does nothing, because this handler has no per-request cache. */
    resetRequestCache(): void {}

    /**
     * Returns the store's key for a cache key. The key includes the build id, so that builds do not share
     * entries. A cached page refers to the scripts of its own build, and a new build must not reuse the
     * fetches of an earlier build. Only images are shared by all builds.
     */
    async #storeKey(key: string, kind: string | undefined): Promise<string> {
      const keyOrHash = key.length <= maxKeyLength && key.isWellFormed() ? key : await hashCacheKey(key)
      return kind === 'IMAGE' ? `image/${keyOrHash}` : `page/${this.#build.id}/${keyOrHash}`
    }

    async #readPrerendered(key: string, context: PageContext): Promise<PageEntry | null> {
      const { FileCache } = this.#build
      if (FileCache === undefined || context.kind === 'FETCH' || context.kind === 'IMAGE') return null
      const entry = await new FileCache({ ...this.#context, flushToDisk: false }).get(key, context)
      return entry && withFreshness(entry, prerenderedFreshness(entry, cache), this.#build)
    }
  }
}

/**
 * Creates a handler for `cacheHandlers`: for the results of functions and components with `use cache`.
 *
 * ```js
 * export default directiveCache({ store: client.store('default') })
 * ```
 */
export function directiveCache(options: NextCacheOptions): UseCacheHandler {
  const cache = new SharedCache<
    Omit<UseCacheEntry, 'value'> & WithStartTime & { readonly bytes: Uint8Array<ArrayBuffer> }
  >(options)
  /** The entries that this server is still computing or writing. A read of such an entry waits for it. */
  const pendingWrites = new Map<string, Promise<void>>()
  // The key is hashed, because Next.js puts the build id and all arguments of the function into it.
  const storeKey = async (key: string) => `use/${await hashCacheKey(key)}`

  const writeEntry = async (key: string, pendingEntry: Promise<UseCacheEntry>) => {
    const { value, ...entry } = await pendingEntry
    const bytes = new Uint8Array(await new Response(value).arrayBuffer())
    // `since` is compared with the times of revalidations, which come from `Date.now()`. Next.js takes the
    // entry's timestamp from the monotonic clock, which drifts away from `Date.now()`. So the timestamp is
    // converted.
    const since = Math.ceil(Date.now() - (performance.timeOrigin + performance.now() - entry.timestamp))
    // An entry that expires immediately is not stored, because Next.js never serves it.
    if (entry.expire > 0)
      await cache.write(
        await storeKey(key),
        { ...entry, since, bytes },
        { expireSeconds: entry.expire, usesCachedEntries: true },
      )
  }

  return {
    get: (key, softTags) =>
      runOutsideRender(async () => {
        await pendingWrites.get(key)
        const storedEntry = await cache.read(await storeKey(key))
        if (storedEntry === undefined) return undefined
        const { bytes, since, ...entry } = storedEntry
        const freshness = cache.tagInvalidations.freshnessOf([...entry.tags, ...softTags], since)
        if (freshness === 'expired') return undefined
        // With a negative `revalidate`, Next.js serves the entry and computes a new one.
        return {
          ...entry,
          value: new Blob([bytes]).stream(),
          revalidate: freshness === 'stale' ? -1 : entry.revalidate,
        }
      }),
    set: (key, pendingEntry) =>
      runOutsideRender(async () => {
        const pendingWrite = writeEntry(key, pendingEntry).catch((error: unknown) => cache.reportError(error))
        pendingWrites.set(key, pendingWrite)
        await pendingWrite
        if (pendingWrites.get(key) === pendingWrite) pendingWrites.delete(key)
      }),
    refreshTags: () => runOutsideRender(() => cache.syncTags()),
    getExpiration: async (tags) => runOutsideRender(() => cache.tagInvalidations.expirationTimeOf(tags)),
    updateTags: (tags, durations) => runOutsideRender(() => cache.revalidate(tags, durations)),
  }
}

function prerenderedFreshness(
  { value, lastModified }: PageEntry,
  { tagInvalidations, entryTtlMs }: Pick<SharedCache<WithStartTime>, 'tagInvalidations' | 'entryTtlMs'>,
): Freshness {
  const tagNames = tagsOf(value)
  if (tagInvalidations.freshnessOf(tagNames, lastModified) === 'expired') return 'expired'
  const hasDataTags = tagNames.some((name) => !name.startsWith(pathTagPrefix))
  // Revalidations are remembered only for `entryTtlMs`. A prerendered page that is older than that may have
  // had a revalidation that is forgotten, so the page cannot count as fresh.
  if (lastModified + entryTtlMs < Date.now()) return hasDataTags ? 'expired' : 'stale'
  if (hasDataTags && !tagInvalidations.wasLoaded) return 'stale'
  // Any revalidation of its tags makes a prerendered page stale, even a revalidation before `lastModified`.
  // The page may be older than `lastModified`, which can be the time when its files were copied to this
  // server.
  return tagInvalidations.freshnessOf(tagNames, 0) === 'fresh' ? 'fresh' : 'stale'
}

/**
 * Returns an entry as Next.js should see it, or null if it has expired. A stale entry gets an old
 * `lastModified`, because a handler has no other way to report staleness.
 */
function withFreshness(entry: PageEntry, freshness: Freshness, build: BuildOutput): PageEntry | null {
  if (freshness !== 'stale') return freshness === 'fresh' ? entry : null
  // A stale fetch gets the lowest possible `lastModified`, so that Next.js fetches it again. The time 0
  // (1970) would not be old enough, because Next.js considers a fetch with `force-cache` fresh for 136 years.
  if (entry.value?.kind === 'FETCH') return { ...entry, lastModified: Number.MIN_SAFE_INTEGER }
  if (!build.nextUsesEntryCacheControl) return null
  // A stale page is returned as two seconds old or older, with a revalidation time of one second.
  // `lastModified` must not be 0, because Next.js reads 0 as the current time.
  const lastModified = Math.min(entry.lastModified || 1, performance.timeOrigin + performance.now() - 2000)
  return { ...entry, lastModified, cacheControl: { ...entry.cacheControl, revalidate: 1 } }
}

function tagsOf(value: CachedValue | null): readonly string[] {
  const header = value?.headers?.[tagsHeader]
  return typeof header === 'string' ? header.split(',') : (value?.tags ?? [])
}

/**
 * Hashes a cache key. The key is encoded as UTF-16, because Next.js puts binary arguments into keys. Such
 * keys can contain unpaired surrogates, which UTF-8 cannot represent.
 */
async function hashCacheKey(key: string): Promise<string> {
  return Buffer.from(await crypto.subtle.digest('SHA-256', Buffer.from(key, 'utf16le'))).toString('hex')
}
