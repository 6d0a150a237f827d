// The subscriptions of one connection. Changes of keys are published on the channels of Redis's keyspace
// notifications.

import { forEachYielding } from '../../runtime/yielding.ts'
import { toLatin1 } from '../../service/scripts/key-view.ts'
import { type ClientMemory, nameOverheadBytes } from '../client-memory.ts'
import { truncatedTextOf } from '../commands/arguments.ts'
import { compiledPatternBytes, compileGlob, literalPrefix } from '../commands/glob.ts'
import type { Args } from '../resp/command-reader.ts'
import { RedisError } from '../resp/errors.ts'
import type { Messages, RedisReply } from '../resp/reply.ts'
import type { Feed, FeedListener, KeyChange } from './feed.ts'

const eventNames = { set: 'set', delete: 'del', expire: 'expired' } as const
/**
 * The events that a client may subscribe to. A subscription to `evicted` is accepted, but never gets a
 * message, because Trivet evicts no keys.
 */
const knownEvents: readonly string[] = [...Object.values(eventNames), 'evicted']

const maxChannels = 10_000
/**
 * The most patterns per connection. The limit is low because every change is matched against each pattern.
 */
const maxPatterns = 100
/** The most bytes of messages that may wait for a client that does not read. */
const maxUnsentMessageBytes = 8 * 1024 * 1024

type Pattern = { readonly source: Uint8Array; readonly matches: (channel: string) => boolean }

export type SubscriptionsOptions = {
  readonly memory: ClientMemory
  /**
   * Aborted when the client has disconnected. No subscription may start afterwards, because nothing would
   * ever end it.
   */
  readonly disconnected: AbortSignal
  /** Called when messages are waiting to be sent, with their total size in bytes. */
  readonly onMessagesWaiting: (bytes: number) => void
  /**
   * Ends the connection gracefully. It is called when the subscriptions have missed changes, because a
   * disconnect is the only way to tell the client. The client can then reconnect and subscribe again.
   */
  readonly end: () => void
  /** Destroys the connection immediately, because the client does not read its messages. */
  readonly destroy: () => void
}

type SubscribeOptions = {
  readonly isPattern: boolean
  readonly database: number
  /** Rejects unless the token may read these keys. */
  readonly authorize: (keys: Args) => Promise<unknown>
  readonly feed: () => Feed
}

/**
 * The prefixes of a database's channel names. A `keyspace` channel reports all events of one key. A
 * `keyevent` channel reports one type of event for all keys.
 */
type ChannelPrefixes = { readonly key: string; readonly event: string }

function channelPrefixesOf(database: number): ChannelPrefixes {
  return { key: `__keyspace@${database}__:`, event: `__keyevent@${database}__:` }
}

export class Subscriptions implements FeedListener {
  readonly #options: SubscriptionsOptions
  #feed: Feed | undefined
  #channelPrefixes = channelPrefixesOf(0)
  /** The subscribed channels: the bytes of each channel's name, by that name as a latin1 string. */
  readonly #channels = new Map<string, Uint8Array>()
  readonly #patterns = new Map<string, Pattern>()
  #waitingMessages: (readonly RedisReply[])[] = []
  #waitingBytes = 0
  /** The memory that the subscribed channels and patterns retain, in bytes. */
  #retainedBytes = 0

  constructor(options: SubscriptionsOptions) {
    this.#options = options
  }

  get count(): number {
    return this.#channels.size + this.#patterns.size
  }

  get patternCount(): number {
    return this.#patterns.size
  }

  /** Subscribes to all of these channels or patterns, or to none if one is refused. */
  async subscribe(args: Args, options: SubscribeOptions): Promise<Messages> {
    const { isPattern } = options
    const subscribedNames: ReadonlyMap<string, unknown> = isPattern ? this.#patterns : this.#channels
    const maxSubscriptions = isPattern ? maxPatterns : maxChannels
    const nameBytesByName = new Map<string, Buffer>()
    const messages: RedisReply[][] = []
    const newNames: string[] = []
    // Adds one channel or pattern of the request. As in Redis, a name may appear several times, and each
    // occurrence gets its own confirmation message.
    const addName = (source: Buffer) => {
      const name = toLatin1(source)
      if (!nameBytesByName.has(name) && !subscribedNames.has(name)) newNames.push(name)
      if (subscribedNames.size + newNames.length > maxSubscriptions)
        throw new RedisError(
          `ERR A connection must have at most ${maxSubscriptions} ${isPattern ? 'patterns' : 'channels'}`,
        )
      const copy = nameBytesByName.get(name) ?? Buffer.from(source)
      nameBytesByName.set(name, copy)
      messages.push([isPattern ? 'psubscribe' : 'subscribe', copy, this.count + newNames.length])
    }
    await forEachYielding(args, addName, { signal: this.#options.disconnected })
    const channelsOrPatterns = [...nameBytesByName.values()]
    const channelPrefixes = channelPrefixesOf(options.database)
    if (isPattern) for (const pattern of channelsOrPatterns) checkPattern(pattern, channelPrefixes)
    else
      await options.authorize(
        channelsOrPatterns.flatMap((channel) => keyOfChannel(channel, channelPrefixes) ?? []),
      )
    const feed = options.feed()
    // Leave the previous feed of key changes if it is a different one. That happens if an earlier `SUBSCRIBE`
    // joined a feed and then failed, and the client has since switched to another database.
    if (this.#feed !== feed) this.#feed?.leave(this)
    this.#channelPrefixes = channelPrefixes
    this.#feed = feed
    await feed.join(this)
    this.#options.disconnected.throwIfAborted()
    this.#retain(newNames.reduce((sum, name) => sum + memoryBytesOf(name, isPattern), 0))
    for (const [name, source] of nameBytesByName) {
      if (isPattern)
        this.#patterns.set(name, this.#patterns.get(name) ?? { source, matches: compileGlob(source) })
      else {
        this.#channels.set(name, source)
        const key = keyOfChannel(source, channelPrefixes)
        if (key !== undefined) feed.listenToKey(toLatin1(key), this)
      }
    }
    this.#listenToAllKeys()
    return { messages }
  }

  /**
   * Unsubscribes from the given channels or patterns. Without arguments, it unsubscribes from all channels,
   * or from all patterns.
   */
  unsubscribe(args: Args, isPattern: boolean): Messages {
    const subscribedNames: Map<string, unknown> = isPattern ? this.#patterns : this.#channels
    const type = isPattern ? 'punsubscribe' : 'unsubscribe'
    const names = args.length === 0 ? [...subscribedNames.keys()] : args.map(toLatin1)
    const messages = names.map((name) => {
      if (subscribedNames.delete(name)) this.#retain(-memoryBytesOf(name, isPattern))
      if (!isPattern && name.startsWith(this.#channelPrefixes.key))
        this.#feed?.stopListeningToKey(name.slice(this.#channelPrefixes.key.length), this)
      return [type, Buffer.from(name, 'latin1'), this.count]
    })
    this.#listenToAllKeys()
    if (this.count === 0) {
      this.#feed?.leave(this)
      this.#feed = undefined
    }
    return { messages: messages.length === 0 ? [[type, null, this.count]] : messages }
  }

  close(): void {
    this.unsubscribe([], false)
    this.unsubscribe([], true)
    this.#waitingMessages = []
  }

  onChange({ type, key, name }: KeyChange): void {
    const event = eventNames[type]
    this.#publish(
      Buffer.concat([Buffer.from(this.#channelPrefixes.key), key]),
      `${this.#channelPrefixes.key}${name}`,
      event,
    )
    this.#publish(
      Buffer.from(`${this.#channelPrefixes.event}${event}`),
      `${this.#channelPrefixes.event}${event}`,
      key,
    )
  }

  onChangesMissed(): void {
    this.#options.end()
  }

  takeMessages(): Messages | undefined {
    if (this.#waitingMessages.length === 0) return undefined
    const messages = this.#waitingMessages
    this.#waitingMessages = []
    this.#waitingBytes = 0
    return { messages }
  }

  #publish(channel: Buffer, name: string, message: string | Uint8Array): void {
    if (this.#channels.has(name))
      this.#enqueue(['message', channel, message], channel.length + message.length)
    for (const { source, matches } of this.#patterns.values())
      if (matches(name))
        this.#enqueue(['pmessage', source, channel, message], source.length + channel.length + message.length)
  }

  #enqueue(message: readonly RedisReply[], bytes: number): void {
    this.#waitingMessages.push(message)
    // 200 bytes is an estimate of a message's memory overhead.
    this.#waitingBytes += bytes + 200
    if (this.#waitingBytes > maxUnsentMessageBytes) this.#options.destroy()
    else this.#options.onMessagesWaiting(this.#waitingBytes)
  }

  #retain(bytes: number): void {
    this.#options.memory.retain('subscriptions', this.#retainedBytes + bytes)
    this.#retainedBytes += bytes
  }

  #listenToAllKeys(): void {
    const needsAllKeys =
      this.#patterns.size > 0 ||
      [...this.#channels.keys()].some((name) => name.startsWith(this.#channelPrefixes.event))
    this.#feed?.listenToAllKeys(this, needsAllKeys)
  }
}

function memoryBytesOf(name: string, isPattern: boolean): number {
  return nameOverheadBytes + (isPattern ? compiledPatternBytes(name.length) : 3 * name.length)
}

function unknownChannelError(channel: Buffer, { key, event }: ChannelPrefixes): RedisError {
  return new RedisError(
    `ERR There is no channel ${truncatedTextOf(channel)}: a channel must be ${key}KEY or ${event}EVENT`,
  )
}

/**
 * Returns the key of a keyspace channel. Returns undefined for a keyevent channel, which is not about one
 * key. Throws `RedisError` for any other channel.
 */
function keyOfChannel(channel: Buffer, channelPrefixes: ChannelPrefixes): Buffer | undefined {
  const name = toLatin1(channel)
  if (name.startsWith(channelPrefixes.key)) return channel.subarray(channelPrefixes.key.length)
  if (!name.startsWith(channelPrefixes.event)) throw unknownChannelError(channel, channelPrefixes)
  if (knownEvents.includes(name.slice(channelPrefixes.event.length))) return undefined
  throw new RedisError(
    'ERR The event must be set, del or expired: INCR, EXPIRE, APPEND and the like are reported as set',
  )
}

/**
 * Refuses a pattern that does not begin like a keyspace or keyevent channel. Other channels carry messages
 * between applications, which Trivet does not support.
 */
function checkPattern(pattern: Buffer, channelPrefixes: ChannelPrefixes): void {
  const prefix = toLatin1(literalPrefix(pattern))
  const isKeyspacePattern = [channelPrefixes.key, channelPrefixes.event].some(
    (channelPrefix) => channelPrefix.startsWith(prefix) || prefix.startsWith(channelPrefix),
  )
  if (!isKeyspacePattern || prefix.length < '__key'.length)
    throw unknownChannelError(pattern, channelPrefixes)
}
