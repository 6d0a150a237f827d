// Tracks which Next.js tags have been revalidated. Each revalidation of a tag is stored in the cluster as a
// record, called an invalidation, which all servers and builds share. Each server keeps a copy of all
// invalidations in memory, the mirror, and updates it with a watch.

import { type Store, TrivetError, type WatchEvent } from '../../sdk/index.ts'
import { isTransient } from '../../sdk/support/failures.ts'
import { sleep } from '../../sdk/support/sleep.ts'
import { expiringIn, textOf } from '../values.ts'

/**
 * The record of one revalidation. It applies to the cache entries whose computation began before `at`. Those
 * entries may still be served as stale until `until`. Both are `Date.now()` times.
 */
type Invalidation = { readonly at: number; readonly until?: number | undefined }

/** If a revalidation has `expire`, in seconds, entries become stale at first, and expire after that time. */
export type RevalidationDurations = { readonly expire?: number | undefined }

/** A `stale` entry may be served while a new one is rendered. */
export type Freshness = 'fresh' | 'stale' | 'expired'

type WatchProgress = { revision: number; failure?: unknown }

type TagInvalidationsOptions = {
  readonly store: Store
  readonly prefix: string
  /** The longest time for which an entry is kept, in milliseconds. Invalidations are kept equally long. */
  readonly entryTtlMs: number
  /** Deletes some entries of the cache to free space. Resolves with false if the cache is empty. */
  readonly evictEntries: () => Promise<boolean>
}

/**
 * The key that every revalidation writes last. A server reads this key to learn the revision of the latest
 * revalidation, and then waits until its watch has reached that revision.
 */
const versionKeyName = 'version'
/**
 * The name of a special invalidation that makes every cache entry stale. It bounds the memory during an
 * outage: once `maxUnsentInvalidations` wait to be sent, further tags set this one invalidation instead of
 * their own.
 */
const allStaleRecordName = 'all'
/**
 * The name of a special invalidation that expires every cache entry. If the invalidations of single tags fill
 * the store's quota, they are deleted, and this one invalidation is written instead.
 */
const allExpiredRecordName = 'reset'
const maxUnsentInvalidations = 10_000
/**
 * The most characters of a tag that go into its key. Longer tags that begin alike share one invalidation, so
 * revalidating one of them revalidates the others too.
 */
const maxTagLength = 1000
const invalidationsPerWrite = 500
const retryPauseMs = 500
const maxClockSkewMs = 60_000
const keysPerDeletion = 100

export class TagInvalidations {
  readonly #options: TagInvalidationsOptions
  /**
   * The mirror: this server's copy of the invalidations in the cluster. They are named `expired/TAG` or
   * `stale/TAG`, so that one kind of revalidation does not overwrite the other.
   */
  readonly #mirroredInvalidations = new Map<string, Invalidation>()
  /** This server's invalidations that the cluster has not acknowledged yet. */
  readonly #unsentInvalidations = new Map<string, Invalidation>()
  #pendingSend: Promise<void> | undefined
  /**
   * The running watch. The mirror has all invalidations up to the watch's `revision`, which is -1 while the
   * watch still loads the existing invalidations.
   */
  #watchProgress: WatchProgress | undefined
  #wasLoaded = false

  constructor(options: TagInvalidationsOptions) {
    this.#options = options
  }

  /**
   * Whether the invalidations were ever loaded. False if the cluster has been unavailable since this server
   * started.
   */
  get wasLoaded(): boolean {
    return this.#wasLoaded
  }

  /**
   * Resolves when this server knows all revalidations that were acknowledged at least `maxStale` milliseconds
   * before the call.
   */
  async syncMirror(signal?: AbortSignal, maxStale = 0): Promise<void> {
    const { store, prefix } = this.#options
    const versionEntry = await store.getEntry(prefix + versionKeyName, { signal, maxStale })
    const watch = this.#watchProgress ?? this.#startWatch()
    while (watch.revision < (versionEntry?.revision ?? 0)) {
      if ('failure' in watch) throw watch.failure
      await sleep(2, signal)
    }
  }

  /**
   * Returns the freshness of an entry that has these tags, and whose computation began at
   * `computationStartedAt`.
   */
  freshnessOf(tags: readonly string[], computationStartedAt: number): Freshness {
    if (computationStartedAt < this.expirationTimeOf(tags)) return 'expired'
    const names = [allStaleRecordName, ...tags.map((tag) => invalidationNameOf('stale', tag))]
    return names.some((name) => computationStartedAt < (this.#latestInvalidation(name)?.at ?? 0))
      ? 'stale'
      : 'fresh'
  }

  /**
   * Returns the time before which an entry with any of these tags counts as expired, or 0 if no tag has
   * expired.
   */
  expirationTimeOf(tags: readonly string[]): number {
    let latestExpiration = this.#latestInvalidation(allExpiredRecordName)?.at ?? 0
    for (const tag of tags) {
      const staleInvalidation = this.#latestInvalidation(invalidationNameOf('stale', tag))
      if (staleInvalidation?.until !== undefined && staleInvalidation.until <= Date.now())
        latestExpiration = Math.max(latestExpiration, staleInvalidation.at)
      latestExpiration = Math.max(
        latestExpiration,
        this.#latestInvalidation(invalidationNameOf('expired', tag))?.at ?? 0,
      )
    }
    return latestExpiration
  }

  /**
   * Revalidates tags, which takes effect on this server immediately. Resolves when the cluster has stored the
   * invalidations, however long an outage lasts.
   */
  revalidate(tags: readonly string[], { expire }: RevalidationDurations = { expire: 0 }): Promise<void> {
    const at = Date.now()
    const invalidation = expire && Number.isFinite(expire) ? { at, until: at + expire * 1000 } : { at }
    for (const tag of tags) {
      const name = invalidationNameOf(expire === 0 ? 'expired' : 'stale', tag)
      this.#unsentInvalidations.set(
        this.#unsentInvalidations.size < maxUnsentInvalidations || this.#unsentInvalidations.has(name)
          ? name
          : allStaleRecordName,
        invalidation,
      )
    }
    if (this.#unsentInvalidations.size > 0) this.#pendingSend ??= this.#sendAll()
    return this.#pendingSend ?? Promise.resolve()
  }

  #latestInvalidation(name: string): Invalidation | undefined {
    const unsentInvalidation = this.#unsentInvalidations.get(name)
    const storedInvalidation = this.#mirroredInvalidations.get(name)
    return (unsentInvalidation?.at ?? 0) > (storedInvalidation?.at ?? 0)
      ? unsentInvalidation
      : storedInvalidation
  }

  #addToMirror(name: string, invalidation: Invalidation): void {
    if ((this.#mirroredInvalidations.get(name)?.at ?? 0) <= invalidation.at)
      this.#mirroredInvalidations.set(name, invalidation)
  }

  async #sendAll(): Promise<void> {
    try {
      while (this.#unsentInvalidations.size > 0) {
        const invalidations = [...this.#unsentInvalidations].slice(0, invalidationsPerWrite)
        // The invalidations are written twice, each time with the current time. Until the first write has
        // arrived, other servers can still render pages from the old cached data. Those pages are newer than
        // the first write's time, so only the second write invalidates them.
        await this.#writeInvalidations(invalidations)
        await this.#writeInvalidations(invalidations)
        for (const [name, invalidation] of invalidations)
          if (this.#unsentInvalidations.get(name) === invalidation) this.#unsentInvalidations.delete(name)
      }
    } finally {
      this.#pendingSend = undefined
    }
  }

  /**
   * Writes invalidations with the current time. Retries while the cluster is unavailable, and frees space if
   * the store is full.
   */
  async #writeInvalidations(
    requestedInvalidations: readonly (readonly [name: string, invalidation: Invalidation])[],
  ): Promise<void> {
    const { store, prefix, entryTtlMs, evictEntries } = this.#options
    let invalidations = requestedInvalidations
    let isStoreFull = false
    for (;;) {
      let hasReclaimedSpace = true
      try {
        if (isStoreFull && !(await evictEntries())) {
          invalidations = [[allExpiredRecordName, { at: 0 }]]
          hasReclaimedSpace = await deleteSomeKeys(store, [`${prefix}expired/`, `${prefix}stale/`])
        }
        const at = Date.now()
        const entries = [...invalidations, [versionKeyName, {}] as const].map(([name, invalidation]) => ({
          key: prefix + name,
          value: JSON.stringify({ ...invalidation, at }),
          ...expiringIn(entryTtlMs),
        }))
        await store.setMany(entries)
        // Add the invalidations to the mirror now, because an outage may begin before the watch reports this
        // write. That is skipped if no watch has ever run. Only the watch removes expired invalidations, so
        // the mirror would grow forever.
        if (this.#wasLoaded)
          for (const [name, invalidation] of invalidations) this.#addToMirror(name, { ...invalidation, at })
        return
      } catch (error) {
        isStoreFull = isQuotaExceeded(error)
        if (isStoreFull && hasReclaimedSpace) continue
        if (!isTransient(error)) throw error
        await sleep(retryPauseMs, undefined)
      }
    }
  }

  #startWatch(): WatchProgress {
    const { store, prefix } = this.#options
    const watch: WatchProgress = { revision: -1 }
    const consumeEvents = async () => {
      for await (const event of store.watch({ prefix, snapshot: true })) {
        watch.revision = this.#applyWatchEvent(event) ?? watch.revision
      }
    }
    this.#watchProgress = watch
    consumeEvents().catch((error: unknown) => {
      watch.failure = error
      this.#watchProgress = undefined
    })
    return watch
  }

  /**
   * Applies a watch event to the mirror. Returns the revision up to which the mirror is complete, if the
   * event changes that revision.
   */
  #applyWatchEvent(event: WatchEvent): number | undefined {
    if (event.type === 'progress') {
      this.#wasLoaded = true
      return event.revision
    }
    if (event.type === 'reset') {
      // The watch starts again with all current invalidations. The mirror keeps its unexpired invalidations
      // instead of being cleared, because a cluster that was restored from a backup may have lost them.
      for (const [name, { at }] of this.#mirroredInvalidations)
        if (at + this.#options.entryTtlMs < Date.now()) this.#mirroredInvalidations.delete(name)
      return -1
    }
    const name = event.key.slice(this.#options.prefix.length)
    if (name === versionKeyName) return event.id === undefined ? undefined : event.revision
    if (event.type === 'set') this.#addToMirror(name, JSON.parse(textOf(event.value)))
    else this.#removeFromMirror(name)
    return undefined
  }

  #removeFromMirror(name: string): void {
    const at = this.#mirroredInvalidations.get(name)?.at ?? 0
    this.#mirroredInvalidations.delete(name)
    // An invalidation that disappears long before its expiry was deleted by another server to free space.
    // That server writes the invalidation for all entries next. This server applies that invalidation at
    // once, so that it serves no outdated entry in between.
    if (name !== allExpiredRecordName && at + this.#options.entryTtlMs > Date.now() + maxClockSkewMs)
      this.#addToMirror(allExpiredRecordName, { at })
  }
}

/**
 * Deletes a batch of keys under the first prefix that has any keys. Resolves with false if all prefixes are
 * empty.
 */
export async function deleteSomeKeys(store: Store, prefixes: readonly string[]): Promise<boolean> {
  for (const prefix of prefixes) {
    const keys: string[] = []
    for await (const key of store.getKeys({ prefix })) {
      keys.push(key)
      if (keys.length === keysPerDeletion) break
    }
    if (keys.length === 0) continue
    await store.deleteMany(keys)
    return true
  }
  return false
}

export function isQuotaExceeded(error: unknown): boolean {
  return error instanceof TrivetError && error.code === 'quota-exceeded'
}

function invalidationNameOf(kind: 'expired' | 'stale', tag: string): string {
  return `${kind}/${tag.slice(0, maxTagLength).toWellFormed()}`
}
