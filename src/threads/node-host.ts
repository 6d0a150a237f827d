// The RPC server on the node's thread, which serves the requests of one client thread.

import { setImmediate as turn } from 'node:timers/promises'
import type { MessagePort } from 'node:worker_threads'
import { maxUnreservedBytes } from '../budget/budget.ts'
import { mayBeBulk } from '../node/admission/admission-control.ts'
import type { TokenReport } from '../node/monitoring/audit-log.ts'
import type { UsageApi } from '../node/monitoring/usage-meter.ts'
import type { EncodedWriteSet, LocalNode, LoginCheck, ReadTarget, StaleReadLimits } from '../node/node-api.ts'
import { reportOf, type WaitOptions } from '../node/node-api.ts'
import type { RestoreOptions } from '../node/restore-api.ts'
import type { NodeReports } from '../node/status-api.ts'
import type { WatchQuery } from '../node/watch-api.ts'
import type { ResolvedAuditQuery } from '../protocol/audit.ts'
import { TrivetError } from '../protocol/errors.ts'
import { unpooledCopy } from '../runtime/bytes.ts'
import { TransientMap } from '../runtime/transient-map.ts'
import { requireTrivetError } from '../service/refusals.ts'
import { valueBytesOf } from '../store/model/commands.ts'
import { permits } from '../store/model/grants.ts'
import type { ItemOrMetadata, ValueBudget } from '../store/model/items.ts'
import type { LeaseQuery } from '../store/model/leases.ts'
import type { Namespace } from '../store/model/namespaces.ts'
import { namespaceOf } from '../store/model/namespaces.ts'
import type { HistoryQuery, KeyOfStore, KeyRange, ListQuery, PageSize } from '../store/model/reads.ts'
import { CatalogSync } from './catalog-sync.ts'
import { historyBytesIn, maxMessageBytes, splitIntoParts, tokenParts, valueBytesIn } from './long-results.ts'
import { MsgpackPort } from './message-port.ts'
import { type PackedKeys, unpackKeys } from './packed-keys.ts'
import { ResponseBatcher } from './response-batcher.ts'
import {
  deadlineOf,
  type EpochTime,
  type ErrorMessage,
  errorMessageOf,
  errorOf,
  type LongList,
  mapReadValues,
  type ResultsMessage,
  resultsMessageOf,
  type StreamId,
  type StreamPart,
} from './thread-messages.ts'

/**
 * A decoded command is a view into the message that carried it, so a waiting command keeps that whole message
 * in memory. That is accepted for messages up to this many bytes. From larger messages, the commands may be
 * copied out.
 */
const maxRetainedMessageBytes = 256 * 1024

/** An open scan, watch or backup, whose parts the client thread requests one by one. */
type OpenStream = {
  readonly next: () => Promise<StreamPart | undefined>
  readonly end: () => Promise<unknown>
  readonly endWithClosingEvent?: () => void
}

type DeadlineParam = { readonly epochDeadline: EpochTime }

/**
 * The methods of `NodeApi` that take one argument and wait options. One generic RPC method forwards them all.
 */
export type ForwardedMethodName =
  'logIn' | 'transferLeadership' | 'addMember' | 'promoteMember' | 'removeMember'

/**
 * The RPC methods that a client thread may call. `barrier` waits for a read barrier. To save a round trip, it
 * also returns the item that the caller is about to read. It returns undefined if the request names no key,
 * or if the token may not read the key.
 */
export type RpcMethods = ReturnType<NodeHost['handlers']> & {
  barrier(
    params: DeadlineParam & ReadTarget & { readonly staleness: StaleReadLimits | undefined },
  ): { readonly item: ItemOrMetadata | undefined } | undefined
}

export type RpcRequest = {
  [Name in keyof RpcMethods]: {
    readonly id: number
    readonly method: Name
    readonly params: Parameters<RpcMethods[Name]>[0]
  }
}[keyof RpcMethods]

type BarrierRequest = Extract<RpcRequest, { readonly method: 'barrier' }>

/** A pending request to the client thread for the next chunk of a restore. */
type RequestedChunk = {
  readonly resolve: (chunk: Uint8Array | undefined) => void
  readonly reject: (error: Error) => void
}

/** Serves the RPC requests of one client thread. */
export class NodeHost {
  readonly #node: LocalNode
  readonly #port: MsgpackPort
  readonly #catalogSync: CatalogSync
  readonly #responseBatcher: ResponseBatcher
  readonly #handlers: Omit<RpcMethods, 'barrier'>
  readonly #openStreamsById = new Map<StreamId, OpenStream>()
  readonly #requestedChunks = new Map<StreamId, RequestedChunk>()
  #lastStreamId = 0
  /**
   * The abort controllers of the running requests that can be cancelled, by request id. The client thread
   * cancels a request when its client disconnects.
   */
  readonly #abortControllers = new TransientMap<number, AbortController>()
  #removeEvaluator: (() => void) | undefined
  #isClosed = false

  /** `onCatalogChange` is called before the client thread is told that tokens or stores have changed. */
  constructor(node: LocalNode, port: MessagePort, onCatalogChange: () => void = () => undefined) {
    this.#node = node
    this.#port = new MsgpackPort(port)
    this.#catalogSync = new CatalogSync(node, onCatalogChange)
    this.#responseBatcher = new ResponseBatcher(node, this.#port, this.#catalogSync)
    this.#handlers = this.handlers()
    port.on('message', (message) => {
      const barrierRequests: BarrierRequest[] = []
      for (const request of this.#port.read(message) as readonly RpcRequest[]) {
        if (request.method === 'barrier') barrierRequests.push(request)
        else void this.#execute(request)
      }
      const requestGroups = Map.groupBy(barrierRequests, stalenessKey)
      for (const group of requestGroups.values())
        void this.#serveReads(group, maxMessageBytes / requestGroups.size)
    })
  }

  /** Sends changed tokens and stores to the client thread now, even if that thread has no request pending. */
  sendCatalog(): void {
    this.#responseBatcher.sendCatalog()
  }

  /** Ends all requests and streams of the client thread. Call this when that thread has ended. */
  async close(): Promise<void> {
    this.#isClosed = true
    this.#responseBatcher.stop()
    this.#removeEvaluator?.()
    this.#port.close()
    for (const controller of this.#abortControllers.values()) controller.abort()
    for (const { reject } of this.#requestedChunks.values())
      reject(new Error('The client thread that received the restore has ended'))
    this.#requestedChunks.clear()
    const streams = [...this.#openStreamsById.values()]
    this.#openStreamsById.clear()
    await Promise.allSettled(streams.map(({ end }) => end()))
  }

  async #execute({ id, method, params }: Exclude<RpcRequest, BarrierRequest>): Promise<void> {
    try {
      const handler = this.#handlers[method] as (params: unknown, id: number) => unknown
      const result = await handler(params, id)
      this.#responseBatcher.add(
        { id, result },
        method === 'readHistory' ? historyBytesIn(result as never) : valueBytesIn(result),
      )
    } catch (error) {
      this.#responseBatcher.add({ id, error: errorMessageOf(error) })
    } finally {
      this.#abortControllers.delete(id)
    }
  }

  /**
   * Sends a long list to the client thread in parts, one part in each turn of the event loop. The last part
   * is returned instead, to be sent as the call's result.
   */
  async #sendAllButLastPart<Item>(id: number, parts: Iterable<readonly Item[]>): Promise<LongList<Item>> {
    let items: readonly Item[] = []
    let itemCount = 0
    for (const nextPart of parts) {
      if (itemCount > 0) {
        this.#responseBatcher.add({ id, items }, valueBytesIn(items))
        await turn()
        if (this.#isClosed) break
      }
      items = nextPart
      itemCount += nextPart.length
    }
    return { items, totalItemCount: itemCount }
  }

  /**
   * Keeps the response to an `execute` call small. If its transactions have read large values, those values
   * are sent separately, in several messages. The results keep empty placeholders, which the client thread
   * fills in again.
   */
  #sendValuesSeparately(
    id: number,
    results: ResultsMessage,
  ): ResultsMessage | Promise<ResultsMessage & LongList<Uint8Array>> {
    if (valueBytesIn(results) <= maxMessageBytes) return results
    const values: Uint8Array[] = []
    const resultsWithoutValues = mapReadValues(results, (value) => {
      values.push(value)
      return new Uint8Array()
    })
    return this.#sendAllButLastPart(id, splitIntoParts(values)).then((list) => ({
      ...resultsWithoutValues,
      ...list,
    }))
  }

  /** Returns a signal that aborts when the client of this request disconnects. */
  #newAbortSignal(id: number): AbortSignal {
    const controller = new AbortController()
    this.#abortControllers.set(id, controller)
    return controller.signal
  }

  /**
   * Returns the RPC handlers. Each takes the parameters and the id of a request. This method is public only
   * because `RpcMethods` is derived from it.
   */
  handlers() {
    const node = this.#node
    const { state } = node
    return {
      /**
       * Executes commands that the client thread has already encoded and validated. An invalid command
       * arrives as its error.
       */
      execute: (
        {
          commands,
          epochDeadline,
          ...options
        }: DeadlineParam &
          Omit<WaitOptions, 'deadline' | 'signal'> & { commands: (Uint8Array | ErrorMessage)[] },
        id: number,
      ) => {
        // Take the commands out of the request object (`splice`). The request lives until the call ends, and
        // its commands would keep the whole message in memory.
        const ownCommands = copyCommandsOutOfMessage(commands.splice(0))
        // Small writes get no signal, which would slow down every one of them.
        const signal = mayBeBulk(ownCommands, options) ? this.#newAbortSignal(id) : undefined
        return node
          .executeEncoded(ownCommands, { deadline: deadlineOf(epochDeadline), signal, ...options })
          .then<ResultsMessage & Partial<LongList<Uint8Array>>>((results) =>
            this.#sendValuesSeparately(id, resultsMessageOf(results)),
          )
      },
      bulkRoom: ({ epochDeadline, team }: DeadlineParam & Pick<WaitOptions, 'team'>, id: number) =>
        node.waitForBulkRoom({ deadline: deadlineOf(epochDeadline), team, signal: this.#newAbortSignal(id) }),
      revision: async (
        { epochDeadline, revision, ...target }: DeadlineParam & ReadTarget & { revision: number },
        id: number,
      ) => {
        await node.waitForRevision(revision, {
          deadline: deadlineOf(epochDeadline),
          signal: this.#newAbortSignal(id),
        })
        this.#catalogSync.syncTokenAndStore(target)
      },
      clearExpired: async ({ epochDeadline, ...target }: DeadlineParam & ReadTarget) => {
        await node.clearExpired({ deadline: deadlineOf(epochDeadline) })
        this.#catalogSync.syncTokenAndStore(target)
      },
      grants: (target: ReadTarget) => this.#catalogSync.syncTokenAndStore(target),
      get: async (
        [store, keys, budget]: [Namespace, readonly Uint8Array[] | PackedKeys, ValueBudget],
        id: number,
      ) =>
        this.#sendAllButLastPart(
          id,
          splitIntoParts(await state.getAll(store, 'ends' in keys ? unpackKeys(keys) : keys, budget)),
        ),
      getAcrossStores: async (
        { keys, budget }: { keys: readonly KeyOfStore[]; budget: ValueBudget },
        id: number,
      ) => {
        const { items, revision } = await state.getAcrossStores(keys, budget)
        return { revision, ...(await this.#sendAllButLastPart(id, splitIntoParts(items))) }
      },
      /** Sets whether this client thread is available to evaluate scripts while the node is the leader. */
      evaluates: (isOn: boolean) => {
        this.#removeEvaluator?.()
        if (!isOn || this.#isClosed) return
        this.#removeEvaluator = node.addEvaluator((evaluation) =>
          this.#responseBatcher.add(
            { evaluation },
            evaluation.commands.reduce((sum, command) => sum + valueBytesOf(command), 0),
          ),
        )
      },
      finishEvaluation: ({
        id,
        writeSets,
      }: {
        id: number
        writeSets: readonly (EncodedWriteSet | undefined)[]
      }) =>
        node.finishEvaluationEncoded(
          id,
          writeSets.map((one) => one && { ...one, bytes: copyIfMessageIsLarger(one.bytes) }),
        ),
      /** Aborts the request with this id, because its client has disconnected. */
      cancel: (id: number) => this.#abortControllers.get(id)?.abort(),
      list: async (query: ListQuery, id: number) => {
        const { items, more, revision } = await state.list(query, { signal: this.#newAbortSignal(id) })
        return { more, revision, ...(await this.#sendAllButLastPart(id, splitIntoParts([...items]))) }
      },
      readHistory: (query: HistoryQuery, id: number) =>
        state.readHistory(query, { signal: this.#newAbortSignal(id) }),
      openRead: async ({ ranges, size }: { ranges: readonly KeyRange[]; size: PageSize }) => {
        const openedRead = await state.openRead(ranges, size)
        if (openedRead.allItems !== undefined) {
          await openedRead.close()
          return { items: openedRead.allItems, revision: openedRead.revision }
        }
        const pages = openedRead.pages()
        // Close the read only after `pages.return()`, which waits for a page that is still being read.
        const endStream = () => pages.return().finally(() => openedRead.close())
        if (this.#isClosed) {
          await endStream()
          throw new TrivetError('shutting-down', 'The client thread has ended')
        }
        const streamId = this.#addStream({
          next: async () => (await nextPartOf(pages))?.splice(0),
          end: endStream,
        })
        return { stream: streamId, revision: openedRead.revision }
      },
      watch: ({ prefixes, keys, ...fields }: WatchQuery) => {
        // The bytes are views, which would retain their whole message with the values of other calls.
        const query = { ...fields, prefixes: prefixes.map(unpooledCopy), keys: keys.map(unpooledCopy) }
        const abortController = new AbortController()
        const stream = node.watch(query, { signal: abortController.signal })
        const events = stream[Symbol.asyncIterator]()
        return this.#addStream({
          next: () => nextPartOf(events),
          end: async () => {
            abortController.abort()
            // Also end the iterator. If nobody is reading the watch, the abort alone is not noticed, and the
            // watch would keep its snapshot open.
            await events.return?.()
          },
          endWithClosingEvent: () => stream.close(),
        })
      },
      backup: () => {
        const chunks = node.backup()
        return this.#addStream({ next: () => nextPartOf(chunks), end: () => chunks.return() })
      },
      /** Returns the next part of a stream, or undefined when the stream has ended. */
      next: (id: StreamId) => this.#openStreamsById.get(id)?.next(),
      end: async (id: StreamId) => {
        const stream = this.#openStreamsById.get(id)
        this.#openStreamsById.delete(id)
        await stream?.end()
      },
      /** Ends a watch with the event `closing`, after the events that are already queued. */
      closing: (id: StreamId) => this.#openStreamsById.get(id)?.endWithClosingEvent?.(),
      /**
       * Restores a backup that the client thread is receiving. The node's thread asks for one chunk at a time
       * with a `restoreAwaitingChunk` message, and the client thread answers by calling `chunk`.
       */
      restore: (
        { stream: restoreId, ...options }: { stream: StreamId } & Omit<RestoreOptions, 'signal'>,
        id: number,
      ) => node.restore(this.#requestChunks(restoreId), { ...options, signal: this.#newAbortSignal(id) }),
      chunk: ({
        stream: restoreId,
        chunk,
        error,
      }: {
        stream: StreamId
        chunk?: Uint8Array | undefined
        error?: ErrorMessage
      }) => {
        const chunkRequest = this.#requestedChunks.get(restoreId)
        this.#requestedChunks.delete(restoreId)
        if (error === undefined) chunkRequest?.resolve(chunk)
        else chunkRequest?.reject(errorOf(error))
      },
      forward: ([name, argument, epochDeadline, options]: [
        ForwardedMethodName,
        unknown,
        EpochTime,
        object,
      ]): Promise<unknown> =>
        node[name](argument as never, { ...options, deadline: deadlineOf(epochDeadline) }),
      checkLogin: (check: LoginCheck) => node.checkLogin(check),
      realTime: () => node.realTime(),
      recordAudit: (report: TokenReport) => node.audit.record(report),
      readAudit: (query: ResolvedAuditQuery) => node.audit.read(query),
      addUsage: (report: Parameters<UsageApi['add']>) => node.usage.add(...report),
      gatherUsage: (limit: number) => node.usage.gather(limit),
      report: (name: keyof NodeReports) => reportOf(node, name),
      reportList: (name: 'tokens' | 'stores' | 'apps', id: number) =>
        this.#sendAllButLastPart<unknown>(
          id,
          name === 'tokens' ? tokenParts(state) : splitIntoParts([...reportOf(node, name)]),
        ),
      leases: (query: LeaseQuery) => state.leases(query),
    }
  }

  /**
   * Waits for one read barrier, and then serves all these reads. They arrived in one message and allow the
   * same staleness. One barrier is enough, because it begins after all of them have arrived.
   */
  async #serveReads(requests: readonly BarrierRequest[], extraValueBytes: number): Promise<void> {
    const deadline = deadlineOf(Math.min(...requests.map(({ params: { epochDeadline } }) => epochDeadline)))
    try {
      await this.#node.barrier({ deadline, reads: requests.length, staleness: requests[0]?.params.staleness })
    } catch (error) {
      const now = performance.now()
      const failsWithBarrierError = ({ params: { epochDeadline } }: BarrierRequest) =>
        now < deadline || deadlineOf(epochDeadline) <= now
      for (const { id } of requests.filter(failsWithBarrierError))
        this.#responseBatcher.add({ id, error: errorMessageOf(error) })
      const requestsWithTimeLeft = requests.filter((one) => !failsWithBarrierError(one))
      if (requestsWithTimeLeft.length > 0) await this.#serveReads(requestsWithTimeLeft, extraValueBytes)
      return
    }
    const requestGroups = Map.groupBy(requests, ({ params: { tokenHash, store } }) => `${tokenHash} ${store}`)
    await Promise.all(
      [...requestGroups.values()].map((barrierRequests) =>
        this.#readKeysAfterBarrier(barrierRequests, extraValueBytes / requestGroups.size),
      ),
    )
  }

  /**
   * Reads the requested keys right after the read barrier, and sends the items with the barrier's response.
   * That saves the client thread a second call. All requests have the same token and store.
   *
   * No memory is reserved for these values yet. So their total size is limited to a small amount for each
   * request, plus `extraValueBytes`.
   */
  async #readKeysAfterBarrier(requests: readonly BarrierRequest[], extraValueBytes: number): Promise<void> {
    const { tokenHash = '', store = '' } = requests[0]?.params ?? {}
    let unansweredRequests = requests
    try {
      this.#catalogSync.syncTokenAndStore({ tokenHash, store })
      const token = this.#catalogSync.sentToken(tokenHash)
      const keys: Uint8Array[] = []
      unansweredRequests = requests.filter(({ id, params: { key } }) => {
        const mayRead =
          token !== undefined &&
          key !== undefined &&
          permits(token.principal, { store, access: 'read', within: key })
        if (mayRead) keys.push(key)
        else this.#responseBatcher.add({ id, result: undefined })
        return mayRead
      })
      if (token === undefined || keys.length === 0) return
      const maxBytes = keys.length * maxUnreservedBytes + extraValueBytes
      const items = await this.#node.state.getAll(namespaceOf(token.principal, store), keys, { maxBytes })
      for (const [at, { id }] of unansweredRequests.entries()) {
        const result: ReturnType<RpcMethods['barrier']> = { item: items[at] }
        this.#responseBatcher.add({ id, result }, items[at]?.value?.length)
      }
    } catch (error) {
      for (const { id } of unansweredRequests) this.#responseBatcher.add({ id, error: errorMessageOf(error) })
    }
  }

  #addStream(stream: OpenStream): StreamId {
    this.#lastStreamId += 1
    this.#openStreamsById.set(this.#lastStreamId, stream)
    return this.#lastStreamId
  }

  async *#requestChunks(restoreId: StreamId): AsyncGenerator<Uint8Array, void> {
    while (!this.#isClosed) {
      const { promise, resolve, reject } = Promise.withResolvers<Uint8Array | undefined>()
      this.#requestedChunks.set(restoreId, { resolve, reject })
      this.#responseBatcher.add({ restoreAwaitingChunk: restoreId })
      const chunk = await promise
      if (chunk === undefined) return
      yield chunk
    }
  }
}

/**
 * Copies the commands of one request out of their message, if the message is much larger than these commands
 * together. The message can then be freed while they wait.
 */
function copyCommandsOutOfMessage(
  commands: readonly (Uint8Array | ErrorMessage)[],
): (Uint8Array | TrivetError)[] {
  let commandBytes = 0
  for (const command of commands) if (command instanceof Uint8Array) commandBytes += command.length
  return commands.map((one) =>
    one instanceof Uint8Array ? copyIfMessageIsLarger(one, commandBytes) : requireTrivetError(errorOf(one)),
  )
}

/**
 * Copies a command out of its message if the message is much larger than the request that the command belongs
 * to. Without the copy, the command would keep the whole message in memory.
 */
function copyIfMessageIsLarger(command: Uint8Array, requestBytes = command.length): Uint8Array {
  return command.buffer.byteLength > Math.max(maxRetainedMessageBytes, 2 * requestBytes)
    ? Buffer.from(command)
    : command
}

function stalenessKey({ params: { staleness } }: BarrierRequest): string | undefined {
  return staleness && `${staleness.maxMs} ${staleness.seenIndex} ${staleness.seenRevision}`
}

async function nextPartOf<T extends StreamPart>(parts: AsyncIterator<T, unknown>): Promise<T | undefined> {
  const { done, value } = await parts.next()
  return done === true ? undefined : (value as T)
}
