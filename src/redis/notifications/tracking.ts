// CLIENT TRACKING for one connection: tells a client that caches values when one of its keys changes.
//
// Two rules keep the client from caching an outdated value. The connection starts to track a key before it
// reads the key. And if the key changes during a command, the invalidation is sent after the command's reply,
// so the client cannot cache the reply afterwards. If changes may have been missed, the client is told to
// drop its whole cache.

import { toLatin1 } from '../../service/scripts/key-view.ts'
import { type ClientMemory, mapEntryOverheadBytes } from '../client-memory.ts'
import { keywordOf, missingArgument } from '../commands/arguments.ts'
import type { Args } from '../resp/command-reader.ts'
import { RedisError, syntaxError } from '../resp/errors.ts'
import type { PushMessages, RedisReply } from '../resp/reply.ts'
import type { FeedListener, KeyChange, KeyChangeFeed } from './feed.ts'

/**
 * The most memory that one connection uses to remember which keys it has read, in bytes. Above this limit, or
 * when the budget is exhausted, the client is told to drop its whole cache.
 */
export const maxTrackedBytes = 16 * 1024 * 1024
/**
 * The most key changes that may wait to be sent as invalidations. With more changes, the client is told to
 * drop its whole cache instead.
 */
const maxPendingChanges = 10_000
/**
 * With the option `NOLOOP`, a client gets no invalidations for its own writes. To recognize them, the
 * connection remembers the revisions of this many of its latest writes.
 */
const maxOwnWriteRevisions = 1000

export type TrackingOptions = {
  readonly memory: ClientMemory
  /** Aborted when the client has disconnected. */
  readonly disconnectSignal: AbortSignal
  /** Called when invalidation messages are waiting to be sent. */
  readonly onMessagesWaiting: () => void
}

type TrackingMode = {
  /** Report every change, whether or not the client has read the key. */
  readonly isBroadcast: boolean
  /** The key prefixes whose changes are reported. An empty list means all keys. */
  readonly prefixes: readonly string[]
  /**
   * With `OPTIN`, only the keys that are read after `CLIENT CACHING YES` are tracked. With `OPTOUT`, all keys
   * are tracked except those that are read after `CLIENT CACHING NO`.
   */
  readonly optInOrOut: 'OPTIN' | 'OPTOUT' | undefined
  /** Do not report the connection's own writes. */
  readonly skipsOwnWrites: boolean
}

export class Tracking implements FeedListener {
  readonly #options: TrackingOptions
  #mode: TrackingMode | undefined
  #feed: KeyChangeFeed | undefined
  /** Whether `CLIENT CACHING` was sent for the next command. */
  #hasCachingChoice = false
  readonly #trackedKeys = new Set<string>()
  #trackedBytes = 0
  #pendingChanges: { readonly keyString: string; readonly revision: number }[] = []
  #mustInvalidateAll = false
  readonly #ownWriteRevisions = new Set<number>()

  constructor(options: TrackingOptions) {
    this.#options = options
  }

  get isOn(): boolean {
    return this.#mode !== undefined
  }

  /**
   * Whether the client has sent `CLIENT CACHING`. That command applies only to the next command, which
   * therefore must not be grouped with later commands.
   */
  get hasCachingChoice(): boolean {
    return this.#hasCachingChoice
  }

  /** Executes `CLIENT TRACKING`. Resolves when changes are being reported. */
  async configure(
    [state, ...args]: Args,
    { version, feed }: { readonly version: 2 | 3; readonly feed: () => KeyChangeFeed },
  ): Promise<void> {
    const requestedState = keywordOf(state)
    if (requestedState === 'OFF') {
      this.stop()
      return
    }
    if (requestedState !== 'ON') throw syntaxError()
    const mode = parseMode(args)
    if (version === 2)
      throw new RedisError('ERR CLIENT TRACKING needs RESP3: the connection must send HELLO 3 first')
    if (this.#mode !== undefined && this.#mode.isBroadcast !== mode.isBroadcast)
      throw new RedisError('ERR Tracking must be turned off before BCAST is changed')
    this.#options.memory.retain(
      'tracking prefixes',
      mode.prefixes.reduce((sum, { length }) => sum + mapEntryOverheadBytes + length, 0),
    )
    this.#mode = mode
    try {
      await this.attachToFeed(feed())
    } catch (error) {
      this.stop()
      throw error
    }
  }

  /** Executes `CLIENT CACHING`. */
  setCachingChoice(arg: Buffer | undefined): void {
    const optInOrOut = this.#mode?.optInOrOut
    const requestedState = keywordOf(arg)
    if (optInOrOut === undefined)
      throw new RedisError('ERR CLIENT CACHING must come after CLIENT TRACKING ON with OPTIN or OPTOUT')
    if (requestedState !== (optInOrOut === 'OPTIN' ? 'YES' : 'NO'))
      throw new RedisError(
        `ERR CLIENT CACHING must be ${optInOrOut === 'OPTIN' ? 'YES with OPTIN' : 'NO with OPTOUT'}`,
      )
    this.#hasCachingChoice = true
  }

  /** Must be called once the command that follows `CLIENT CACHING` has been answered. */
  resetCachingChoice(): void {
    this.#hasCachingChoice = false
  }

  get trackingInfoReply(): RedisReply {
    const mode = this.#mode
    const flags = [
      mode === undefined ? 'off' : 'on',
      ...(mode?.isBroadcast === true ? ['bcast'] : []),
      ...(mode?.optInOrOut === undefined ? [] : [mode.optInOrOut.toLowerCase()]),
      ...(this.#hasCachingChoice ? [mode?.optInOrOut === 'OPTIN' ? 'caching-yes' : 'caching-no'] : []),
      ...(mode?.skipsOwnWrites === true ? ['noloop'] : []),
    ]
    return new Map<string, RedisReply>([
      ['flags', new Set(flags)],
      ['redirect', mode === undefined ? -1 : 0],
      ['prefixes', (mode?.prefixes ?? []).map((prefix) => Buffer.from(prefix, 'latin1'))],
    ])
  }

  stop(): void {
    this.#untrackAll()
    this.#feed?.removeListener(this)
    this.#feed = undefined
    this.#mode = undefined
    this.#options.memory.retain('tracking prefixes', 0)
    this.#hasCachingChoice = false
    this.#mustInvalidateAll = false
  }

  /**
   * Starts to track these keys. Must be called before the keys are read. Rejects with the errors of
   * `KeyChangeFeed.addListener`.
   */
  async trackKeys(keys: Args, currentFeed: () => KeyChangeFeed): Promise<void> {
    const mode = this.#mode
    if (mode === undefined || keys.length === 0) return
    if (mode.optInOrOut !== undefined && this.#hasCachingChoice !== (mode.optInOrOut === 'OPTIN')) return
    const feed = currentFeed()
    await this.attachToFeed(feed)
    this.#options.disconnectSignal.throwIfAborted()
    if (mode.isBroadcast) return
    for (const key of keys) {
      const keyString = toLatin1(key)
      if (this.#trackedKeys.has(keyString)) continue
      this.#trackedKeys.add(keyString)
      this.#trackedBytes += mapEntryOverheadBytes + keyString.length
      feed.listenToKey(keyString, this)
      if (this.#trackedBytes > maxTrackedBytes) break
    }
    if (
      this.#trackedBytes > maxTrackedBytes ||
      !this.#options.memory.reservations.trackedKeys.tryResize(this.#trackedBytes)
    )
      this.onChangesMissed()
  }

  /**
   * Records the revision of a write that this connection has made. With the option `NOLOOP`, the changes of
   * that revision cause no invalidation.
   */
  recordOwnWrite(revision: number): void {
    if (this.#mode?.skipsOwnWrites !== true) return
    this.#ownWriteRevisions.add(revision)
    const [oldestRevision = 0] = this.#ownWriteRevisions
    if (this.#ownWriteRevisions.size > maxOwnWriteRevisions) this.#ownWriteRevisions.delete(oldestRevision)
  }

  onChange({ keyString, revision }: KeyChange): void {
    const { isBroadcast = false, prefixes = [] } = this.#mode ?? {}
    if (isBroadcast && prefixes.length > 0 && !prefixes.some((prefix) => keyString.startsWith(prefix))) return
    this.#pendingChanges.push({ keyString, revision })
    if (this.#pendingChanges.length > maxPendingChanges) this.onChangesMissed()
    else this.#options.onMessagesWaiting()
  }

  onChangesMissed(): void {
    this.#untrackAll()
    this.#mustInvalidateAll = true
    this.#options.onMessagesWaiting()
  }

  /**
   * Removes and returns the pending invalidations. It must not be called while a command is being executed.
   * The revision of that command's write is not recorded yet, so `NOLOOP` could not filter out its
   * invalidation.
   */
  takeMessages(): PushMessages | undefined {
    if (this.#mustInvalidateAll) {
      this.#mustInvalidateAll = false
      this.#pendingChanges = []
      return { messages: [['invalidate', null]] }
    }
    if (this.#pendingChanges.length === 0) return undefined
    const keyStrings = new Set(
      this.#pendingChanges
        .filter(({ revision }) => !this.#ownWriteRevisions.has(revision))
        .map(({ keyString }) => keyString),
    )
    this.#pendingChanges = []
    for (const keyString of keyStrings) this.#untrack(keyString)
    this.#options.memory.reservations.trackedKeys.forceResize(this.#trackedBytes)
    if (keyStrings.size === 0) return undefined
    return {
      messages: [['invalidate', [...keyStrings].map((keyString) => Buffer.from(keyString, 'latin1'))]],
    }
  }

  /**
   * Starts to receive key changes from this feed. The client may have used another feed before, for another
   * token or store. Its cached keys are then no longer tracked, so it is told to drop its whole cache.
   */
  async attachToFeed(feed: KeyChangeFeed): Promise<void> {
    if (this.#feed !== feed) {
      if (this.#feed !== undefined) {
        this.onChangesMissed()
        this.#feed.removeListener(this)
      }
      this.#feed = feed
    }
    await feed.addListener(this)
    feed.listenToAllKeys(this, this.#mode?.isBroadcast === true)
  }

  #untrack(keyString: string): void {
    if (!this.#trackedKeys.delete(keyString)) return
    this.#trackedBytes -= mapEntryOverheadBytes + keyString.length
    this.#feed?.stopListeningToKey(keyString, this)
  }

  #untrackAll(): void {
    for (const keyString of [...this.#trackedKeys]) this.#untrack(keyString)
    this.#options.memory.reservations.trackedKeys.forceResize(this.#trackedBytes)
    this.#pendingChanges = []
  }
}

function parseMode(args: Args): TrackingMode {
  const prefixes: string[] = []
  const flags = new Set<string>()
  for (let argIndex = 0; argIndex < args.length; argIndex++) {
    const option = keywordOf(args[argIndex])
    if (option === 'PREFIX') prefixes.push(toLatin1(args[++argIndex] ?? missingArgument()))
    else if (['BCAST', 'OPTIN', 'OPTOUT', 'NOLOOP'].includes(option)) flags.add(option)
    else if (option === 'REDIRECT')
      throw new RedisError(
        'ERR REDIRECT is not supported: use HELLO 3 to get invalidations on the same connection',
      )
    else throw syntaxError()
  }
  const isBroadcast = flags.has('BCAST')
  if (prefixes.length > 0 && !isBroadcast)
    throw new RedisError('ERR PREFIX option requires BCAST mode to be enabled')
  if (flags.has('OPTIN') && flags.has('OPTOUT'))
    throw new RedisError("ERR You can't specify both OPTIN mode and OPTOUT mode")
  const optInOrOut = flags.has('OPTIN') ? 'OPTIN' : flags.has('OPTOUT') ? 'OPTOUT' : undefined
  if (optInOrOut !== undefined && isBroadcast)
    throw new RedisError('ERR OPTIN and OPTOUT are not compatible with BCAST')
  return { isBroadcast, prefixes, optInOrOut, skipsOwnWrites: flags.has('NOLOOP') }
}
