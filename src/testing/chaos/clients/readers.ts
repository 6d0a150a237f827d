// Chaos clients that list and watch keys. They record the responses, which `stream-verdict.ts` checks.

import { TrivetError } from '../../../protocol/errors.ts'
import type { KeyPage, ListedKey, StreamEnd } from '../../../protocol/keys.ts'
import type { Problem } from '../../../protocol/problem.ts'
import type { WatchEvent } from '../../../sdk/index.ts'
import { readWatchEvent } from '../../../sdk/rest/watch/events.ts'
import { chunksOf, eventsOf, LineSplitter } from '../../../sdk/transport/byte-lines.ts'
import type { Change, Listing, WatchRecord } from '../checks/stream-verdict.ts'
import type { ProcessCluster } from '../cluster/process-cluster.ts'
import { type ClientLoops, type LoopIteration, signalWithTimeout } from './client-loops.ts'
import { choosePrefix, largeKeys, largePrefix, storeName, storePath } from './keys.ts'
import { RedisClient } from './redis-client.ts'
import { decodeBase64Value, decodeValue } from './values.ts'

/** The timeout of one request, in milliseconds. */
const requestTimeoutMs = 10_000

type WatchStart = { readonly snapshot?: true; readonly from?: number }

export class ListingAndWatchClients {
  readonly listings: Listing[] = []
  readonly watches: WatchRecord[] = []
  readonly #cluster: ProcessCluster
  readonly #acknowledgedRevision: () => number

  /** `acknowledgedRevision` returns the highest revision that a client has seen so far. */
  constructor(cluster: ProcessCluster, acknowledgedRevision: () => number) {
    this.#cluster = cluster
    this.#acknowledgedRevision = acknowledgedRevision
  }

  start(loops: ClientLoops): void {
    loops.add('rest-pages', 2000, (iteration) => this.#listPages(iteration))
    loops.add('rest-stream', 2000, (iteration) => this.#listStream(iteration))
    loops.add('sdk-entries', 4000, (iteration) => this.#listBySdk(iteration))
    loops.add('sdk-past', 3000, (iteration) => this.#listAtPastRevision(iteration).catch(ignoreCompacted))
    loops.add('sdk-history', 3000, (iteration) => this.#readHistory(iteration).catch(ignoreCompacted))
    loops.add('redis-scan', 3000, (iteration) => this.#listByRedis(iteration))
    loops.add('rest-watch', 200, (iteration) => this.#watchByRest(iteration))
    loops.add('sdk-watch', 200, (iteration) => this.#watchBySdk(iteration))
  }

  /** Lists keys page by page, and requests each page from a random node. */
  async #listPages(iteration: LoopIteration): Promise<void> {
    const { client, random } = iteration
    const prefix = choosePrefix(random)
    const includesValues = random.happens(0.6)
    const path = `keys?prefix=${prefix}&values=${includesValues}&limit=${random.pick([25, 1000])}`
    let afterKey: string | undefined
    for (let cursorParameter = ''; ;) {
      const minRevision = this.#acknowledgedRevision()
      const { keys, revision, cursor } = (await (
        await this.#getFromRandomNode(iteration, path + cursorParameter)
      ).json()) as KeyPage
      const throughKey = cursor === undefined ? undefined : (keys.at(-1)?.key ?? afterKey ?? '')
      const items = keys.map((key) => changeOfListedKey(key, includesValues))
      this.listings.push({ client, prefix, afterKey, throughKey, minRevision, revision, items })
      if (cursor === undefined) return
      afterKey = throughKey
      cursorParameter = `&cursor=${encodeURIComponent(cursor)}`
    }
  }

  async #listStream(iteration: LoopIteration): Promise<void> {
    const { client, random } = iteration
    const prefix = choosePrefix(random)
    const includesValues = random.happens(0.6)
    const reverse = random.happens(0.3)
    const minRevision = this.#acknowledgedRevision()
    const path = `keys?prefix=${prefix}&values=${includesValues}&reverse=${reverse}`
    const response = await this.#getFromRandomNode(iteration, path, { accept: 'application/x-ndjson' })
    const items: Change[] = []
    const lines = new LineSplitter()
    for await (const chunk of chunksOf(bodyOf(response), { idleTimeoutMs: requestTimeoutMs })) {
      for (const text of lines.push(chunk)) {
        const line = JSON.parse(text) as ListedKey | StreamEnd
        if ('error' in line) throw errorOf(line.error)
        if ('key' in line) {
          items.push(changeOfListedKey(line, includesValues))
          continue
        }
        if (line.count !== items.length) throw new Error(`${items.length} of ${line.count} keys came`)
        if (reverse) items.reverse()
        this.listings.push({ client, prefix, minRevision, revision: line.revision, items })
        return
      }
    }
    throw new Error('a complete response lacks the last line of its listing')
  }

  async #listBySdk({ client, random, signal }: LoopIteration): Promise<void> {
    await using sdkClient = this.#cluster.connect(random)
    const minRevision = this.#acknowledgedRevision()
    const items: Change[] = []
    for await (const { key, revision, value } of sdkClient
      .store(storeName)
      .entries({ prefix: largePrefix, signal })) {
      items.push({ type: 'set', key, revision, value: decodeValue(value) })
    }
    // The SDK does not return the revision of its listing. Use the highest revision that this client knows
    // instead, which may be older than the true revision. The listing is the same at both revisions: no
    // listed key was written in between, and clients never delete these keys.
    const revision = Math.max(minRevision, ...items.map((item) => item.revision))
    this.listings.push({ client, prefix: largePrefix, minRevision, revision, items })
  }

  async #listAtPastRevision({ client, random, signal }: LoopIteration): Promise<void> {
    await using sdkClient = this.#cluster.connect(random)
    const prefix = choosePrefix(random)
    const pastRevision = Math.max(0, this.#acknowledgedRevision() - random.below(500))
    const items: Change[] = []
    for await (const { key, revision, value } of sdkClient
      .store(storeName)
      .entries({ prefix, at: pastRevision, signal })) {
      items.push({ type: 'set', key, revision, value: decodeValue(value) })
    }
    this.listings.push({ client, prefix, minRevision: pastRevision, revision: pastRevision, items })
  }

  /**
   * Reads the changes in a range of revisions from the store's history. They are recorded like the events of
   * a watch, because a watch of that range must deliver the same changes.
   */
  async #readHistory({ client, random, signal }: LoopIteration): Promise<void> {
    await using sdkClient = this.#cluster.connect(random)
    const prefix = choosePrefix(random)
    const to = this.#acknowledgedRevision()
    const from = Math.max(0, to - random.below(300))
    const changes: Change[] = []
    const history = sdkClient.store(storeName).history({ prefix, from, to, values: true, signal })
    for await (const { key, revision, after } of history) {
      changes.push(
        after?.value === undefined
          ? { type: 'delete', key, revision }
          : { type: 'set', key, revision, value: decodeValue(after.value) },
      )
    }
    this.watches.push({ client, prefix, fromRevision: from, toRevision: to, changes: changes.reverse() })
  }

  /**
   * Lists the large keys with the Redis command SCAN or KEYS, and checks that all of them are returned. Only
   * these keys can be checked, because they always exist and a Redis reply has no revision.
   */
  async #listByRedis({ random }: LoopIteration): Promise<void> {
    const connection = new RedisClient(this.#cluster, (nodes) => random.pick(nodes))
    const command = random.pick(['SCAN', 'KEYS'] as const)
    const keys = await connection.list(command, `${largePrefix}*`).finally(() => connection.close())
    if (keys !== undefined && [...new Set(keys)].sort().join() !== largeKeys.join()) {
      throw new Error(
        `${command} returned ${keys.length} keys that are not the ${largeKeys.length} large ones`,
      )
    }
  }

  async #watchByRest(iteration: LoopIteration): Promise<void> {
    const prefix = choosePrefix(iteration.random)
    const watchStart = this.#chooseStart(iteration)
    const minRevision = this.#acknowledgedRevision()
    const query = Object.entries({ prefix, values: true, ...watchStart }).map((pair) => pair.join('='))
    const signal = signalWithTimeout(500 + iteration.random.below(3000), iteration.signal)
    const response = await this.#getFromRandomNode({ ...iteration, signal }, `watch?${query.join('&')}`)
    async function* events(): AsyncGenerator<WatchEvent> {
      for await (const arrivedEvents of eventsOf(bodyOf(response), { idleTimeoutMs: requestTimeoutMs })) {
        for (const event of arrivedEvents) {
          if (['closing', 'lagged', 'compacted'].includes(event.event)) return
          const watchEvent = readWatchEvent(event)
          if (watchEvent === undefined) throw new Error(`a watch sent the event ${event.event}`)
          yield watchEvent
        }
      }
    }
    // For a watch without `from`, the response header gives the revision after which the watch begins.
    const from = watchStart.snapshot
      ? undefined
      : (watchStart.from ?? Number(response.headers.get('trivet-revision')))
    await this.#recordWatch(events(), { client: iteration.client, prefix, from, minRevision })
  }

  /**
   * Watches through the SDK for long enough to span several faults, so that the SDK resumes the watch at
   * other nodes.
   */
  async #watchBySdk(iteration: LoopIteration): Promise<void> {
    await using sdkClient = this.#cluster.connect(iteration.random)
    const minRevision = this.#acknowledgedRevision()
    const watchStart: WatchStart = iteration.random.happens(0.5) ? { snapshot: true } : { from: minRevision }
    const signal = signalWithTimeout(5000 + iteration.random.below(30_000), iteration.signal)
    const events = sdkClient.store(storeName).watch({ ...watchStart, signal })
    await this.#recordWatch(events, {
      client: iteration.client,
      prefix: '',
      from: watchStart.from,
      minRevision,
    })
  }

  #chooseStart({ random }: LoopIteration): WatchStart {
    const from = Math.max(0, this.#acknowledgedRevision() - random.below(200))
    return random.pick<WatchStart>([{}, { snapshot: true }, { from }])
  }

  /** Records the events of a watch. If `from` is undefined, the events begin with a snapshot. */
  async #recordWatch(
    events: AsyncIterable<WatchEvent>,
    watchStart: Pick<Listing, 'client' | 'prefix' | 'minRevision'> & { readonly from: number | undefined },
  ): Promise<void> {
    const { client, prefix, minRevision } = watchStart
    const beginWatchRecord = (from: number) => {
      const watchRecord = { client, prefix, fromRevision: from, toRevision: from, changes: [] as Change[] }
      this.watches.push(watchRecord)
      return watchRecord
    }
    let watchRecord = watchStart.from === undefined ? undefined : beginWatchRecord(watchStart.from)
    let items: Change[] = []
    for await (const event of events) {
      if (event.type === 'reset') {
        watchRecord = undefined
        items = []
      } else if (event.type === 'progress') {
        const { revision } = event
        if (watchRecord === undefined) this.listings.push({ client, prefix, minRevision, revision, items })
        watchRecord ??= beginWatchRecord(revision)
        watchRecord.toRevision = Math.max(watchRecord.toRevision, revision)
      } else if (watchRecord === undefined) {
        items.push(changeOf(event))
      } else {
        if (event.revision <= watchRecord.toRevision)
          throw new Error(`revision ${event.revision} came after ${watchRecord.toRevision} was complete`)
        watchRecord.changes.push(changeOf(event))
        // The watch is known to be complete only up to the previous revision, because more changes of this
        // revision may follow.
        watchRecord.toRevision = event.revision - 1
      }
    }
  }

  async #getFromRandomNode(
    { random, signal }: LoopIteration,
    path: string,
    headers: Record<string, string> = {},
  ): Promise<Response> {
    const { http } = this.#cluster.node(random.pick(this.#cluster.ids))
    const response = await fetch(`${http}${storePath}/${path}`, {
      headers: { ...headers, authorization: `Bearer ${this.#cluster.token}` },
      signal: signalWithTimeout(requestTimeoutMs, signal),
    })
    if (!response.ok) throw errorOf((await response.json()) as Problem)
    return response
  }
}

/**
 * Ignores the error `compacted`, which is expected because the store's history is short and constantly
 * trimmed.
 */
function ignoreCompacted(error: unknown): void {
  if (!(error instanceof TrivetError) || error.code !== 'compacted') throw error
}

function changeOfListedKey({ key, revision, size, value }: ListedKey, hasValue: boolean): Change {
  if (hasValue !== (value !== undefined))
    throw new Error(`${key} was listed ${hasValue ? 'without' : 'with'} its value`)
  return {
    type: 'set',
    key,
    revision,
    size,
    ...(value === undefined ? {} : { value: decodeBase64Value(value) }),
  }
}

function changeOf(event: Extract<WatchEvent, { key: string }>): Change {
  const { key, revision } = event
  if (event.type === 'expire') throw new Error(`${key} expired, though no key has a TTL`)
  return event.type === 'set'
    ? { type: 'set', key, revision, value: decodeValue(event.value) }
    : { type: 'delete', key, revision }
}

function bodyOf({ body }: Response): NonNullable<Response['body']> {
  if (body === null) throw new Error('a stream has no body')
  return body
}

function errorOf({ code, detail }: Problem): TrivetError {
  return new TrivetError(code, detail)
}
