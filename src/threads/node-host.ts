// Serves one client thread on the node's own thread: serves its requests, and tells it which tokens and stores
// have changed.

import { setImmediate as turn } from 'node:timers/promises'
import type { MessagePort } from 'node:worker_threads'
import { freeBytes } from '../budget/budget.ts'
import type { LocalNode, ReadTarget } from '../node/node-api.ts'
import { reportOf } from '../node/node-api.ts'
import { TrivetError } from '../protocol/errors.ts'
import { TransientMap } from '../runtime/transient-map.ts'
import { expected } from '../service/refusals.ts'
import { permits } from '../store/model/grants.ts'
import { appOf, namespaceOf, ownStore } from '../store/model/namespaces.ts'
import { settingNames } from '../store/model/settings.ts'
import {
  type LimitedItem,
  type Namespace,
  type StoreStatus,
  type Token,
  valueBytesOf,
} from '../store/model/types.ts'
import { PackedPort } from './message-port.ts'
import { unpackKeys } from './packed-keys.ts'
import {
  deadlineOf,
  type ErrorMessage,
  errorOf,
  type HandlerResult,
  type LongList,
  namespaceName,
  type ResultsMessage,
  type RpcMethods,
  type RpcRequest,
  type RpcResponse,
  type StreamId,
  type StreamPart,
  type ThreadMessage,
  valueBytesIn,
  wireError,
  wireResults,
  withReadValues,
} from './thread-messages.ts'

/** The most bytes of values in one message to the other thread. Only a single larger value may exceed it. */
const messageBytes = 1024 * 1024

/** This many bytes of one response's values are copied in one turn of the event loop. */
const turnBytes = 4 * 1024 * 1024

/** This many items of one list are packed in one turn. */
const turnItems = 2000

/** An item counts this much besides its key and value, because packing it takes time. */
const itemBytes = 256
const missingBytes = 32

/** Responses share a message up to this many bytes of values, because one slow client keeps the whole message in memory. */
const sharedBytes = 128 * 1024

/** A waiting command may keep a message of this size in memory. */
const keptMessageBytes = 256 * 1024

/** How many tokens the other thread keeps up to date. */
const maxTokens = 4096

/** The other thread learns of this many stores in one turn. */
const turnStores = 500

/** The list of tokens is copied in pages, because one message with all of them would block this thread. */
const tokenPageBytes = 1024 * 1024

type Stream = {
  readonly next: () => Promise<StreamPart | undefined>
  readonly end: () => Promise<unknown>
  readonly closing?: () => void
}

/** The request for a barrier, and for the key that is read after it. */
type ReadRpc = Extract<RpcRequest, { readonly method: 'barrier' }>

type Handlers = {
  readonly [Name in Exclude<keyof RpcMethods, 'barrier'>]: (
    params: RpcMethods[Name]['params'],
    id: number,
  ) => HandlerResult<RpcMethods[Name]['result']>
}

/** A chunk of a restore that was requested from the other thread. */
type RequestedChunk = {
  readonly resolve: (chunk: Uint8Array | undefined) => void
  readonly reject: (error: Error) => void
}

/** The responses of one message. */
type Responses = {
  readonly revision: number
  readonly responses: readonly RpcResponse[]
  readonly valueBytes: number
}

/** Serves one thread for clients. */
export class NodeHost {
  readonly #node: LocalNode
  readonly #port: PackedPort
  readonly #handlers: Handlers
  readonly #streams = new Map<StreamId, Stream>()
  readonly #wanted = new Map<StreamId, RequestedChunk>()
  #lastStream = 0
  /** The tokens and stores that the other thread knows, as it was last told: tokens that were used there, and every store. */
  readonly #tokens = new Map<string, Token>()
  readonly #stores = new Map<string, StoreStatus>()
  #rights = Number.NaN
  #storeChanges = Number.NaN
  /** The names of the stores that have changed, until the other thread is told. */
  readonly #unsentStores = new Set<string>()
  /** Responses wait here while stores are sent over several turns, because the other thread checks them against its stores. */
  readonly #held: Responses[] = []
  #isSendingStores = false
  #sentRevision = 0
  /** The responses of one moment that wait to be sent, and what is sent with them. */
  #responses: RpcResponse[] = []
  #newTokens: [string, Token | undefined][] = []
  #newStores: [string, StoreStatus | undefined][] = []
  #revision = 0
  #valueBytes = 0
  /** The requests in flight that end when their client leaves, by their ids. */
  readonly #cancellable = new TransientMap<number, AbortController>()
  readonly #onRights: () => void
  #removeEvaluator: (() => void) | undefined
  #isClosed = false

  /** `onRights` is called before the other thread is told that tokens or stores have changed. */
  constructor(node: LocalNode, port: MessagePort, onRights: () => void = () => undefined) {
    this.#onRights = onRights
    this.#node = node
    this.#port = new PackedPort(port)
    this.#handlers = this.#makeHandlers()
    port.on('message', (message) => {
      const reads: ReadRpc[] = []
      for (const request of this.#port.read(message) as readonly RpcRequest[]) {
        if (request.method === 'barrier') reads.push(request)
        else void this.#execute(request)
      }
      const groups = Map.groupBy(reads, stalenessKey)
      for (const group of groups.values()) void this.#serveReads(group, messageBytes / groups.size)
    })
  }

  /** Ends everything that the other thread had open, because that thread has ended. */
  async close(): Promise<void> {
    this.#isClosed = true
    this.#removeEvaluator?.()
    this.#port.close()
    for (const controller of this.#cancellable.values()) controller.abort()
    for (const { reject } of this.#wanted.values())
      reject(new Error('The thread that took the restore has ended'))
    this.#wanted.clear()
    const streams = [...this.#streams.values()]
    this.#streams.clear()
    await Promise.allSettled(streams.map(({ end }) => end()))
  }

  async #execute({ id, method, params }: Exclude<RpcRequest, ReadRpc>): Promise<void> {
    try {
      const handler = this.#handlers[method] as (params: unknown, id: number) => unknown
      const result = await handler(params, id)
      const bytes = valueBytesIn(method, result)
      if (method === 'execute' && bytes > turnBytes) await this.#respondInParts(id, result as ResultsMessage)
      else this.#respond({ id, result }, bytes)
    } catch (error) {
      this.#respond({ id, error: wireError(error) })
    } finally {
      this.#cancellable.delete(id)
    }
  }

  /** Sends the values that transactions have read ahead of their outcomes, because copying them all at once would block Raft. */
  async #respondInParts(id: number, settled: ResultsMessage): Promise<void> {
    const values: Uint8Array[] = []
    const result = withReadValues(settled, (value) => {
      values.push(value)
      return new Uint8Array()
    })
    let bytes = 0
    for (const value of values) {
      this.#respond({ id, value }, value.length)
      bytes += value.length
      if (bytes < turnBytes) continue
      bytes = 0
      await turn()
      if (this.#isClosed) return
    }
    this.#respond({ id, result }, valueBytesIn('execute', result))
  }

  /** Sends the first items of a long list ahead of the result, because packing them all at once would block Raft. */
  async #sendAhead<Item>(
    id: number,
    all: readonly Item[],
    bytesIn = (_: readonly Item[]) => 0,
  ): Promise<LongList<Item>> {
    let from = 0
    for (; all.length - from > turnItems && !this.#isClosed; from += turnItems) {
      const items = all.slice(from, from + turnItems)
      this.#respond({ id, items }, bytesIn(items))
      await turn()
    }
    return { items: all.slice(from), count: all.length }
  }

  /** Aborted when the client of this request has gone. */
  #signal(id: number): AbortSignal {
    const controller = new AbortController()
    this.#cancellable.set(id, controller)
    return controller.signal
  }

  /**
   * Sends responses together only if they are from the same revision, because the other thread must know the revision of
   * each response.
   */
  #respond(response: RpcResponse, bytes = 0): void {
    const { revision } = this.#node.state
    if (this.#revision !== revision || this.#valueBytes + bytes > sharedBytes) this.#flush()
    if (this.#responses.length === 0) {
      this.#revision = revision
      setImmediate(() => this.#flush())
    }
    this.#responses.push(response)
    this.#valueBytes += bytes
  }

  #flush(): void {
    if (this.#responses.length > 0) this.#post()
  }

  /** Tells the other thread of changed tokens and stores now, even if it has asked nothing. */
  sendRights(): void {
    const { state } = this.#node
    if (state.rights === this.#rights || clusterIdOf(this.#node) === undefined) return
    if (this.#responses.length === 0) this.#revision = state.revision
    this.#post()
  }

  #post(): void {
    this.#held.push({ revision: this.#revision, responses: this.#responses, valueBytes: this.#valueBytes })
    this.#responses = []
    this.#valueBytes = 0
    if (!this.#isSendingStores) this.#sendHeld()
  }

  #sendHeld(): void {
    this.#followRights()
    if (this.#unsentStores.size > 0) this.#syncSomeStores()
    this.#isSendingStores = this.#unsentStores.size > 0
    if (this.#isSendingStores) {
      setImmediate(() => this.#isClosed || this.#sendHeld())
      this.#send({ revision: this.#sentRevision, responses: [], valueBytes: 0 })
    } else for (let next = this.#held.shift(); next !== undefined; next = this.#held.shift()) this.#send(next)
  }

  #send({ revision, responses, valueBytes }: Responses): void {
    const { state, leader, commandVersion, time, clockJump, hasCaughtUp } = this.#node
    const message: ThreadMessage = {
      revision,
      lastApplied: state.lastApplied,
      leader,
      commandVersion,
      time,
      clockJump,
      hasCaughtUp,
      clusterId: clusterIdOf(this.#node),
      tokens: this.#newTokens,
      stores: this.#newStores,
      hasMoreStores: this.#isSendingStores,
      responses,
    }
    this.#sentRevision = revision
    this.#newTokens = []
    this.#newStores = []
    this.#port.post(message, valueBytes)
  }

  // ── tokens and stores ────────────────────────────────────────────────────────────────────────────────────────

  /** Notes every token and store that has changed. */
  #followRights(): void {
    const { state } = this.#node
    if (clusterIdOf(this.#node) === undefined) {
      // The other thread forgets everything. A state that is replayed may come back with the same `rights`.
      this.#rights = Number.NaN
      this.#storeChanges = Number.NaN
      this.#tokens.clear()
      this.#stores.clear()
      this.#unsentStores.clear()
      this.#newTokens = []
      this.#newStores = []
      return
    }
    if (state.rights === this.#rights) return
    this.#rights = state.rights
    this.#onRights()
    for (const hash of this.#tokens.keys()) this.#syncToken(hash)
    const changed = Number.isNaN(this.#storeChanges) ? undefined : state.changedStores(this.#storeChanges)
    this.#storeChanges = state.storeChanges
    for (const name of changed ?? [...state.storeNames(), ...this.#stores.keys()])
      this.#unsentStores.add(name)
  }

  #syncSomeStores(): void {
    let left = turnStores
    for (const name of this.#unsentStores) {
      if (left-- === 0) return
      this.#unsentStores.delete(name)
      const app = appOf(name)
      this.#syncStore(app === undefined ? name : ofApp(app))
    }
  }

  /** Adds the caller's token and the size of its store to the response, as they are now. */
  #sync({ tokenHash, store }: ReadTarget): void {
    if (tokenHash === undefined || clusterIdOf(this.#node) === undefined) return
    const token = this.#syncToken(tokenHash)
    if (token === undefined) return
    if (token.principal.type === 'app') this.#syncStore(namespaceOf(token.principal, ownStore))
    else if (store !== undefined && store !== '') this.#syncStore(store)
  }

  #syncToken(hash: string): Token | undefined {
    const token = this.#node.state.token(hash)
    if (token === this.#tokens.get(hash)) return token
    this.#newTokens.push([hash, token])
    if (token === undefined) {
      this.#tokens.delete(hash)
      return undefined
    }
    this.#tokens.set(hash, token)
    if (this.#tokens.size > maxTokens) {
      const [oldest = ''] = this.#tokens.keys()
      this.#tokens.delete(oldest)
      this.#newTokens.push([oldest, undefined])
    }
    return token
  }

  #syncStore(namespace: Namespace): void {
    const name = namespaceName(namespace)
    const status = this.#node.state.store(namespace)
    const known = this.#stores.get(name)
    if (known === undefined || status === undefined ? known === status : isSame(known, status)) return
    if (status === undefined) this.#stores.delete(name)
    else this.#stores.set(name, status)
    this.#newStores.push([name, status])
  }

  // ── handlers ─────────────────────────────────────────────────────────────────────────────────────────────────

  #makeHandlers(): Handlers {
    const node = this.#node
    const { state } = node
    return {
      execute: ({ commands, until, trace }) =>
        // Taken out of the request, so that the message can be freed while the commands wait.
        node
          .executeEncoded(keptCommands(commands.splice(0)), { deadline: deadlineOf(until), trace })
          .then(wireResults),
      revision: async ({ until, revision, ...target }, id) => {
        await node.waitForRevision(revision, { deadline: deadlineOf(until), signal: this.#signal(id) })
        this.#sync(target)
      },
      clearExpired: async ({ until, ...target }) => {
        await node.clearExpired({ deadline: deadlineOf(until) })
        this.#sync(target)
      },
      grants: (target) => this.#sync(target),
      get: async ({ store, keys, budget }) => {
        const rest = await state.getAll(store, 'ends' in keys ? unpackKeys(keys) : keys, budget)
        const items = takeMessage(rest)
        if (rest.length === 0 || this.#isClosed) return { items, rest: undefined }
        return {
          items,
          rest: this.#open({ next: async () => takeMessage(rest), end: async () => undefined }),
        }
      },
      evaluates: (isOn) => {
        this.#removeEvaluator?.()
        if (!isOn || this.#isClosed) return
        this.#removeEvaluator = node.addEvaluator((evaluation) =>
          this.#respond(
            { evaluation },
            evaluation.commands.reduce((sum, command) => sum + valueBytesOf(command), 0),
          ),
        )
      },
      finishEvaluation: ({ id, effects }) =>
        node.finishEncoded(
          id,
          effects.map((one) => one && { ...one, bytes: kept(one.bytes) }),
        ),
      cancel: (id) => this.#cancellable.get(id)?.abort(),
      list: async (query, id) => {
        const page = await state.list(query, { signal: this.#signal(id) })
        return { ...page, ...(await this.#sendAhead(id, page.items, (items) => valueBytesIn('next', items))) }
      },
      readHistory: (query, id) => state.readHistory(query, { signal: this.#signal(id) }),
      openRead: async ({ ranges, size }) => {
        const opened = await state.openRead(ranges, size)
        const pages = opened.pages()
        // `return` waits for the page that is being read.
        const end = () => pages.return().finally(() => opened.close())
        if (this.#isClosed) {
          await end()
          throw new TrivetError('shutting-down', 'The client thread has ended')
        }
        const stream = this.#open({ next: async () => (await nextOf(pages))?.splice(0), end })
        return { stream, revision: opened.revision }
      },
      watch: (query) => {
        const gone = new AbortController()
        const stream = node.watch(query, { signal: gone.signal })
        const events = stream[Symbol.asyncIterator]()
        return this.#open({
          next: () => nextOf(events),
          end: async () => {
            gone.abort()
            // A stream that nobody reads any more releases its snapshot only here.
            await events.return?.()
          },
          closing: () => stream.close(),
        })
      },
      backup: () => {
        const chunks = node.backup()
        return this.#open({ next: () => nextOf(chunks), end: () => chunks.return() })
      },
      next: (id) => this.#streams.get(id)?.next(),
      end: async (id) => {
        const stream = this.#streams.get(id)
        this.#streams.delete(id)
        await stream?.end()
      },
      closing: (id) => this.#streams.get(id)?.closing?.(),
      restore: ({ stream, id, token }, requestId) =>
        node.restore(this.#chunks(stream), { id, token, signal: this.#signal(requestId) }),
      chunk: ({ stream, chunk, error }) => {
        const wanted = this.#wanted.get(stream)
        this.#wanted.delete(stream)
        if (error === undefined) wanted?.resolve(chunk)
        else wanted?.reject(errorOf(error))
      },
      logIn: ({ request, until }) => node.logIn(request, { deadline: deadlineOf(until) }),
      transferLeadership: ({ to, until }) => node.transferLeadership(to, { deadline: deadlineOf(until) }),
      addMember: ({ newcomer, until, replaces, force }) =>
        node.addMember(newcomer, { deadline: deadlineOf(until), replaces, force }),
      promoteMember: ({ id, until }) => node.promoteMember(id, { deadline: deadlineOf(until) }),
      removeMember: ({ id, until, force }) => node.removeMember(id, { deadline: deadlineOf(until), force }),
      recordAudit: (report) => node.audit.record(report),
      readAudit: (query) => node.audit.read(query),
      addUsage: (delta) => node.usage.add(delta),
      gatherUsage: (limit) => node.usage.gather(limit),
      report: (name) => reportOf(node, name),
      stores: (_, id) => this.#sendAhead(id, reportOf(node, 'stores')),
      apps: (_, id) => this.#sendAhead(id, reportOf(node, 'apps')),
      tokens: (after) => state.tokens({ after, maxBytes: tokenPageBytes }),
      leases: (query) => state.leases(query),
    }
  }

  /** Serves the reads of one message that allow the same staleness. One barrier serves them all, because they arrived before it. */
  async #serveReads(requests: readonly ReadRpc[], spareBytes: number): Promise<void> {
    const deadline = deadlineOf(Math.min(...requests.map(({ params: { until } }) => until)))
    try {
      await this.#node.barrier({ deadline, reads: requests.length, staleness: requests[0]?.params.staleness })
    } catch (error) {
      const now = performance.now()
      const isFor = ({ params: { until } }: ReadRpc) => now < deadline || deadlineOf(until) <= now
      for (const { id } of requests.filter(isFor)) this.#respond({ id, error: wireError(error) })
      const others = requests.filter((one) => !isFor(one))
      if (others.length > 0) await this.#serveReads(others, spareBytes)
      return
    }
    const groups = Map.groupBy(requests, ({ params: { tokenHash, store } }) => `${tokenHash} ${store}`)
    await Promise.all([...groups.values()].map((reads) => this.#readAhead(reads, spareBytes / groups.size)))
  }

  /**
   * Reads the keys that the other thread would ask for next, where the token may read them. All name the same token and store.
   * Nothing is reserved yet, so it reads what is free for each request, and `spareBytes` more.
   */
  async #readAhead(requests: readonly ReadRpc[], spareBytes: number): Promise<void> {
    const { tokenHash = '', store = '' } = requests[0]?.params ?? {}
    let waiting = requests
    try {
      this.#sync({ tokenHash, store })
      const token = this.#tokens.get(tokenHash)
      const keys: Uint8Array[] = []
      waiting = requests.filter(({ id, params: { key } }) => {
        const mayRead =
          token !== undefined &&
          key !== undefined &&
          permits(token.principal, { store, access: 'read', within: key })
        if (mayRead) keys.push(key)
        else this.#respond({ id, result: undefined })
        return mayRead
      })
      if (token === undefined || keys.length === 0) return
      const maxBytes = keys.length * freeBytes + spareBytes
      const items = await this.#node.state.getAll(namespaceOf(token.principal, store), keys, { maxBytes })
      for (const [at, { id }] of waiting.entries()) {
        const result: RpcMethods['barrier']['result'] = { item: items[at] }
        this.#respond({ id, result }, items[at]?.value?.length)
      }
    } catch (error) {
      for (const { id } of waiting) this.#respond({ id, error: wireError(error) })
    }
  }

  #open(stream: Stream): StreamId {
    this.#lastStream += 1
    this.#streams.set(this.#lastStream, stream)
    return this.#lastStream
  }

  async *#chunks(stream: StreamId): AsyncGenerator<Uint8Array, void> {
    while (!this.#isClosed) {
      const { promise, resolve, reject } = Promise.withResolvers<Uint8Array | undefined>()
      this.#wanted.set(stream, { resolve, reject })
      this.#respond({ wanted: stream })
      const chunk = await promise
      if (chunk === undefined) return
      yield chunk
    }
  }
}

/** The commands of one request count together, because its memory is reserved until the last one is answered. */
function keptCommands(commands: readonly (Uint8Array | ErrorMessage)[]): (Uint8Array | TrivetError)[] {
  let bytes = 0
  for (const command of commands) if (command instanceof Uint8Array) bytes += command.length
  return commands.map((one) => (one instanceof Uint8Array ? kept(one, bytes) : expected(errorOf(one))))
}

/** A command is a view of its message. It is copied if that message is much larger than its request. */
function kept(command: Uint8Array, requestBytes = command.length): Uint8Array {
  return command.buffer.byteLength > Math.max(keptMessageBytes, 2 * requestBytes)
    ? Buffer.from(command)
    : command
}

/** Removes the first items, until they fill a message. */
function takeMessage(items: (LimitedItem | undefined)[]): (LimitedItem | undefined)[] {
  let count = 0
  for (let bytes = 0; count < items.length && bytes < messageBytes; count++) {
    const item = items[count]
    bytes += item === undefined ? missingBytes : itemBytes + item.key.length + (item.value?.length ?? 0)
  }
  return items.splice(0, count)
}

function stalenessKey({ params: { staleness } }: ReadRpc): string | undefined {
  return staleness && `${staleness.maxMs} ${staleness.seenIndex} ${staleness.seenRevision}`
}

function ofApp(app: string): Namespace {
  return { app, prefix: new Uint8Array(0) }
}

async function nextOf<T extends StreamPart>(parts: AsyncIterator<T, unknown>): Promise<T | undefined> {
  const { done, value } = await parts.next()
  return done === true ? undefined : (value as T)
}

/** Undefined while the node has no state. */
function clusterIdOf({ state }: LocalNode): string | undefined {
  try {
    return state.clusterId
  } catch (error) {
    if (error instanceof TrivetError) return undefined
    throw error
  }
}

function isSame(one: StoreStatus, other: StoreStatus): boolean {
  return (
    one.number === other.number &&
    one.keys === other.keys &&
    one.bytes === other.bytes &&
    one.reach?.revision === other.reach?.revision &&
    one.reach?.bytes === other.reach?.bytes &&
    settingNames.every((name) => one[name] === other[name]) &&
    one.maxValueBytes === other.maxValueBytes
  )
}
