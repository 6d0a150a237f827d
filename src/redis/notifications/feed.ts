// A feed delivers the changes of the keys that one token may read in one store. All connections on this
// thread with that token and store share one feed, which uses one watch of the node.
//
// The watch starts when the first listener joins, and ends when the last listener leaves. If the watch ends
// for another reason, the feed tells all listeners that they may miss changes.

import type { WatchEvent } from '../../node/watch-api.ts'
import type { Logger } from '../../service/listening.ts'
import { toLatin1 } from '../../service/scripts/key-view.ts'
import type { Service } from '../../service/service.ts'
import type { Login } from '../thread-state.ts'

const authorizeTimeoutMs = 10_000

export type KeyChange = {
  readonly type: 'set' | 'delete' | 'expire'
  readonly key: Uint8Array
  /** The key as a latin1 string, for use in maps. */
  readonly keyString: string
  readonly revision: number
}

export type FeedListener = {
  readonly onChange: (change: KeyChange) => void
  /**
   * Called when the feed's watch has ended unexpectedly. The listener gets no more changes until it calls
   * `addListener` again, which starts a new watch.
   */
  readonly onChangesMissed: () => void
}

export class KeyChangeFeed {
  readonly #service: Service
  readonly #login: Login
  readonly #logger: Logger
  readonly #onLastListenerLeft: () => void
  readonly #listeners = new Set<FeedListener>()
  /** The listeners that want the changes of every key. */
  readonly #allKeysListeners = new Set<FeedListener>()
  readonly #keyListeners = new Map<string, Set<FeedListener>>()
  #watchStarted: Promise<void> | undefined
  #watchAbortController = new AbortController()

  constructor(service: Service, login: Login, logger: Logger, onLastListenerLeft: () => void) {
    this.#service = service
    this.#login = login
    this.#logger = logger
    this.#onLastListenerLeft = onLastListenerLeft
  }

  /**
   * Adds a listener. Resolves when the watch is running, so that the listener misses no later change. Rejects
   * with the errors of `Reads.watch`.
   */
  addListener(listener: FeedListener): Promise<void> {
    this.#listeners.add(listener)
    this.#watchStarted ??= this.#startWatch()
    return this.#watchStarted
  }

  removeListener(listener: FeedListener): void {
    this.#allKeysListeners.delete(listener)
    if (!this.#listeners.delete(listener) || this.#listeners.size > 0) return
    this.#watchAbortController.abort()
    this.#onLastListenerLeft()
  }

  listenToAllKeys(listener: FeedListener, isWanted: boolean): void {
    if (isWanted) this.#allKeysListeners.add(listener)
    else this.#allKeysListeners.delete(listener)
  }

  /** Sends the changes of one key to a listener. `keyString` is the key as a latin1 string. */
  listenToKey(keyString: string, listener: FeedListener): void {
    const keyListeners = this.#keyListeners.get(keyString)
    if (keyListeners === undefined) this.#keyListeners.set(keyString, new Set([listener]))
    else keyListeners.add(listener)
  }

  stopListeningToKey(keyString: string, listener: FeedListener): void {
    const keyListeners = this.#keyListeners.get(keyString)
    keyListeners?.delete(listener)
    if (keyListeners?.size === 0) this.#keyListeners.delete(keyString)
  }

  async #startWatch(): Promise<void> {
    const abortController = new AbortController()
    this.#watchAbortController = abortController
    try {
      const { tokenHash, store } = this.#login
      const { auth, reads } = this.#service
      const waitOptions = { deadline: performance.now() + authorizeTimeoutMs, signal: abortController.signal }
      const permit = await auth.authorize({
        ...waitOptions,
        tokenHash,
        mode: 'stale',
        target: { store, access: 'read' },
      })
      const query = {
        prefixes: reads.readablePrefixes(permit),
        keys: [],
        coversAllGrantedPrefixes: true,
        start: { type: 'now' },
        values: false,
      } as const
      void this.#consumeEvents(await reads.watch(permit, query), abortController.signal)
    } catch (error) {
      this.#watchStarted = undefined
      throw error
    }
  }

  async #consumeEvents(
    stream: AsyncIterable<readonly WatchEvent[]>,
    watchSignal: AbortSignal,
  ): Promise<void> {
    try {
      for await (const events of stream) for (const event of events) this.#notify(event)
    } catch (error) {
      if (!watchSignal.aborted) this.#logger.error({ err: error }, 'the watch for Redis clients failed')
    }
    if (watchSignal.aborted) return
    this.#watchStarted = undefined
    for (const listener of [...this.#listeners]) listener.onChangesMissed()
  }

  #notify(event: WatchEvent): void {
    if (event.type !== 'set' && event.type !== 'delete' && event.type !== 'expire') return
    const { type, key, revision } = event
    const change = { type, key, keyString: toLatin1(key), revision }
    for (const listener of this.#allKeysListeners) listener.onChange(change)
    const keyListeners = this.#keyListeners.get(change.keyString)
    // Iterate over a copy, because a listener may stop listening to the key when it gets the change.
    for (const listener of keyListeners === undefined ? [] : [...keyListeners])
      if (!this.#allKeysListeners.has(listener)) listener.onChange(change)
  }
}

/** The feeds of one thread, one for each pair of token and store. */
export class KeyChangeFeeds {
  readonly #service: Service
  readonly #logger: Logger
  readonly #feeds = new Map<string, KeyChangeFeed>()

  constructor(service: Service, logger: Logger) {
    this.#service = service
    this.#logger = logger
  }

  feedOf(login: Login): KeyChangeFeed {
    const feedKey = `${login.store}:${login.tokenHash}`
    const existingFeed = this.#feeds.get(feedKey)
    if (existingFeed !== undefined) return existingFeed
    const feed = new KeyChangeFeed(this.#service, login, this.#logger, () => {
      if (this.#feeds.get(feedKey) === feed) this.#feeds.delete(feedKey)
    })
    this.#feeds.set(feedKey, feed)
    return feed
  }
}
