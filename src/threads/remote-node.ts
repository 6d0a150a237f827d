// A proxy that implements `NodeApi` on a client thread, while the node itself runs on its own thread.
//
// The client thread authorizes requests itself, with a copy of the tokens and stores. Each message from the
// node's thread carries one revision, the changes to that copy, and responses. The client thread finishes
// handling these responses before it reads the next message. So a request sees tokens, data and a revision
// that belong together, as if the node ran on the client thread.

import type { MessagePort } from 'node:worker_threads'
import type {
  BarrierOptions,
  CommandResult,
  NodeApi,
  NodeCondition,
  ReadTarget,
  ScriptEvaluationStarter,
  SettledResult,
  WaitOptions,
} from '../node/node-api.ts'
import type { RestoreOptions, RestoreResult } from '../node/restore-api.ts'
import { encodeWriteSet } from '../node/scripts/script-queue.ts'
import type { NodeReports } from '../node/status-api.ts'
import type { WatchEvent, WatchQuery, WatchStream } from '../node/watch-api.ts'
import { encodeEach, onlyResult } from '../node/writes/calls.ts'
import { TrivetError } from '../protocol/errors.ts'
import { itemsPerStep } from '../runtime/yielding.ts'
import type { Command } from '../store/model/commands.ts'
import type { Item, ItemOrMetadata, ItemTypeForQuery, ValueBudget } from '../store/model/items.ts'
import type { LeaseQuery, LeaseStatus } from '../store/model/leases.ts'
import type { Namespace } from '../store/model/namespaces.ts'
import {
  type ConsistentRead,
  type HistoryQuery,
  type HistoryResults,
  type ItemsAtRevision,
  type KeyOfStore,
  type KeyRange,
  type ListPage,
  type ListQuery,
  type PageSize,
  type StateReader,
  shortRead,
} from '../store/model/reads.ts'
import type { WriteSetCommand } from '../store/model/scripts.ts'
import type { StoreStatus } from '../store/model/stores.ts'
import type { LogTime, WallOffsets } from '../store/model/times.ts'
import type { Token } from '../store/model/tokens.ts'
import type { ForwardedMethodName } from './node-host.ts'
import { NodeThreadClient } from './node-thread.ts'
import { packKeys } from './packed-keys.ts'
import {
  epochTimeOf,
  errorMessageOf,
  type LongList,
  mapReadValues,
  namespaceName,
  resultsOf,
  type StreamId,
  type StreamPart,
} from './thread-messages.ts'

/**
 * This thread's copy of the tokens and stores may authorize a write for this many milliseconds after the last
 * message from the node's thread. A slightly old copy is safe, because the state machine authorizes the write
 * again.
 */
const maxCatalogAgeMs = 50

function requireAllItems<Item>({ items = [], totalItemCount = 0 }: Partial<LongList<Item>>): readonly Item[] {
  if (items.length !== totalItemCount)
    throw new Error('A message with a part of a list was lost between threads')
  return items
}

class RemoteState implements StateReader {
  readonly #nodeThread: NodeThreadClient

  constructor(nodeThread: NodeThreadClient) {
    this.#nodeThread = nodeThread
  }

  get revision(): number {
    return this.#nodeThread.nodeStatus.revision
  }

  get offsets(): WallOffsets {
    return this.#nodeThread.offsets
  }

  get versionInForce(): number {
    return this.#nodeThread.nodeStatus.versionInForce
  }

  get lastApplied(): number {
    return this.#nodeThread.nodeStatus.lastApplied
  }

  get maxValueBytes(): number {
    return this.#nodeThread.nodeStatus.maxValueBytes
  }

  get clusterId(): string {
    const { clusterId } = this.#nodeThread.nodeStatus
    if (clusterId !== undefined) return clusterId
    throw new TrivetError('not-ready', 'This node has no state to serve at the moment: use another node')
  }

  token(hash: string): Token | undefined {
    return this.clusterId === '' ? undefined : this.#nodeThread.tokens.get(hash)
  }

  store(store: Namespace): StoreStatus | undefined {
    return this.clusterId === '' ? undefined : this.#nodeThread.stores.get(namespaceName(store))
  }

  async get(store: Namespace, key: Uint8Array): Promise<Item | undefined> {
    const { items } = await this.#nodeThread.call('get', [store, [key], {}])
    return items[0] as Item | undefined
  }

  async getAll(
    store: Namespace,
    keys: readonly Uint8Array[],
    budget: ValueBudget = {},
  ): Promise<(ItemOrMetadata | undefined)[]> {
    const { maxBytes = Number.POSITIVE_INFINITY, valueCount } = budget
    const { itemsReadAhead } = this.#nodeThread
    const [firstKey] = keys
    if (keys.length === 1 && firstKey !== undefined && itemsReadAhead.has(firstKey)) {
      const item = itemsReadAhead.get(firstKey)
      itemsReadAhead.delete(firstKey)
      if (item === undefined || item.value !== undefined || item.size > maxBytes || valueCount === 0)
        return [item]
    }
    if (firstKey === undefined) return []
    const keysToSend = keys.length > itemsPerStep ? await packKeys(keys) : keys
    return requireAllItems(await this.#nodeThread.call('get', [store, keysToSend, budget])) as (
      | ItemOrMetadata
      | undefined
    )[]
  }

  async getAcrossStores(keys: readonly KeyOfStore[], budget: ValueBudget): Promise<ItemsAtRevision> {
    const result = await this.#nodeThread.call('getAcrossStores', { keys, budget })
    return { items: requireAllItems(result) as ItemsAtRevision['items'], revision: result.revision }
  }

  async list<Query extends ListQuery>(
    query: Query,
    { signal }: { signal?: AbortSignal | undefined } = {},
  ): Promise<ListPage<ItemTypeForQuery<Query>>> {
    const page = await this.#nodeThread.call('list', query, signal)
    return { items: requireAllItems(page), more: page.more, revision: page.revision } as ListPage<
      ItemTypeForQuery<Query>
    >
  }

  async openRead<Size extends PageSize>(
    ranges: readonly KeyRange[],
    size: Size,
  ): Promise<ConsistentRead<ItemTypeForQuery<Size>>> {
    const nodeThread = this.#nodeThread
    const { stream: streamId, items, revision } = await nodeThread.call('openRead', { ranges, size })
    if (streamId === undefined) return shortRead(items as ItemTypeForQuery<Size>[], revision)
    return {
      revision,
      pages: ({ signal } = {}) => streamParts<ItemTypeForQuery<Size>[]>(nodeThread, streamId, { signal }),
      close: async () => nodeThread.call('end', streamId),
    }
  }

  leases(query: LeaseQuery): Promise<readonly LeaseStatus[]> {
    return this.#nodeThread.call('leases', query)
  }

  readHistory<Query extends HistoryQuery>(
    query: Query,
    options?: { signal?: AbortSignal | undefined },
  ): Promise<HistoryResults[Query['type']]> {
    return this.#nodeThread.call('readHistory', query, options?.signal) as Promise<
      HistoryResults[Query['type']]
    >
  }
}

async function* streamParts<Of extends StreamPart>(
  nodeThread: NodeThreadClient,
  streamId: StreamId,
  {
    signal,
    clearsConsumedParts = false,
  }: { readonly signal?: AbortSignal | undefined; readonly clearsConsumedParts?: boolean } = {},
): AsyncGenerator<Of, void> {
  for (;;) {
    const part = await nodeThread.call('next', streamId, signal)
    if (part === undefined) return
    yield part as Of
    // Empty the array once the consumer has asked for the next part. The paused generator still refers to the
    // array, and would keep its items in memory while it waits.
    if (clearsConsumedParts && Array.isArray(part)) part.length = 0
  }
}

export class RemoteNode implements NodeApi {
  readonly id: string
  readonly version: string
  readonly state: StateReader
  readonly audit: NodeApi['audit'] = {
    record: (report) => this.#nodeThread.call('recordAudit', report),
    read: (query) => this.#nodeThread.call('readAudit', query),
  }
  readonly usage: NodeApi['usage'] = {
    add: (...report) => void this.#nodeThread.call('addUsage', report),
    gather: (limit) => this.#nodeThread.call('gatherUsage', limit),
  }
  readonly checkLogin: NodeApi['checkLogin'] = (check) => this.#nodeThread.call('checkLogin', check)
  readonly realTime: NodeApi['realTime'] = () => this.#nodeThread.call('realTime', undefined)
  readonly logIn = this.#forwardedMethodOf('logIn')
  readonly transferLeadership = this.#forwardedMethodOf('transferLeadership')
  readonly addMember = this.#forwardedMethodOf('addMember')
  readonly promoteMember = this.#forwardedMethodOf('promoteMember')
  readonly removeMember = this.#forwardedMethodOf('removeMember')
  readonly #nodeThread: NodeThreadClient

  /** `port` must be connected to a `NodeHost` on the node's thread. */
  constructor(port: MessagePort, { id, version }: { readonly id: string; readonly version: string }) {
    this.id = id
    this.version = version
    this.#nodeThread = new NodeThreadClient(port)
    this.state = new RemoteState(this.#nodeThread)
  }

  get condition(): NodeCondition {
    return this.#nodeThread.nodeStatus.condition
  }

  get time(): LogTime {
    return Math.floor(
      this.#nodeThread.nodeStatus.time + performance.now() - this.#nodeThread.lastMessageReceivedAt,
    )
  }

  get commandVersion(): number {
    return this.#nodeThread.nodeStatus.commandVersion
  }

  execute(command: Command, options: WaitOptions): Promise<CommandResult> {
    return this.executeMany([command], options).then(onlyResult)
  }

  /**
   * Encodes and validates the commands on the client thread, so that the node's thread only passes their
   * bytes on.
   */
  executeMany(
    commands: readonly Command[],
    { deadline, signal, trace, isOrdered, keyCount, team }: WaitOptions,
  ): Promise<readonly SettledResult<CommandResult>[]> {
    const encodedCommands = encodeEach(commands, this.commandVersion).map((bytes) =>
      bytes instanceof Uint8Array ? bytes : errorMessageOf(bytes),
    )
    const params = {
      commands: encodedCommands,
      epochDeadline: epochTimeOf(deadline),
      trace,
      isOrdered,
      keyCount,
      team,
    }
    return this.#nodeThread.call('execute', params, signal).then((message) => {
      if (message.totalItemCount === undefined) return resultsOf(message)
      const values = requireAllItems(message).values()
      return resultsOf(mapReadValues(message, (empty) => values.next().value ?? empty))
    })
  }

  waitForBulkRoom({ deadline, signal, team }: WaitOptions): Promise<void> {
    return this.#nodeThread.call('bulkRoom', { epochDeadline: epochTimeOf(deadline), team }, signal)
  }

  addEvaluator(evaluator: ScriptEvaluationStarter): () => void {
    const { scriptEvaluators } = this.#nodeThread
    scriptEvaluators.add(evaluator)
    void this.#nodeThread.call('evaluates', true)
    return () => {
      scriptEvaluators.delete(evaluator)
      void this.#nodeThread.call('evaluates', scriptEvaluators.size > 0)
    }
  }

  finishEvaluation(id: number, writeSets: readonly (WriteSetCommand | undefined)[]): Promise<void> {
    return this.#nodeThread.call('finishEvaluation', { id, writeSets: writeSets.map(encodeWriteSet) })
  }

  async barrier({
    deadline,
    signal,
    staleness,
    tokenHash,
    store,
    key,
  }: BarrierOptions & ReadTarget): Promise<void> {
    const params = {
      epochDeadline: epochTimeOf(deadline),
      staleness,
      tokenHash,
      store,
      key: key?.length ? key : undefined,
    }
    const readAheadResult = await this.#nodeThread.call('barrier', params, signal)
    if (readAheadResult !== undefined && key !== undefined)
      this.#nodeThread.itemsReadAhead.set(key, readAheadResult.item)
  }

  async waitForRevision(
    revision: number,
    { deadline, signal, tokenHash, store, key }: WaitOptions & ReadTarget,
  ): Promise<void> {
    // Drop the item that was fetched with the read barrier, if any. It may be older than the requested
    // revision.
    if (key !== undefined) this.#nodeThread.itemsReadAhead.delete(key)
    await this.#nodeThread.call(
      'revision',
      { revision, epochDeadline: epochTimeOf(deadline), tokenHash, store },
      signal,
    )
  }

  async clearExpired({ deadline, signal, tokenHash, store }: WaitOptions & ReadTarget): Promise<void> {
    await this.#nodeThread.call(
      'clearExpired',
      { epochDeadline: epochTimeOf(deadline), tokenHash, store },
      signal,
    )
  }

  async prefetch({ tokenHash, store, mayUseCachedCatalog }: ReadTarget): Promise<void> {
    const { tokens, lastMessageReceivedAt, hasMoreStores } = this.#nodeThread
    const isCatalogFresh =
      mayUseCachedCatalog === true &&
      !hasMoreStores &&
      performance.now() - lastMessageReceivedAt < maxCatalogAgeMs
    if (isCatalogFresh && tokens.has(tokenHash ?? '')) return
    await this.#nodeThread.call('grants', { tokenHash, store })
  }

  report<Name extends keyof NodeReports>(name: Name): Promise<NodeReports[Name]>
  report(name: keyof NodeReports): Promise<unknown> {
    const isList = name === 'tokens' || name === 'stores' || name === 'apps'
    return isList
      ? this.#nodeThread.call('reportList', name).then(requireAllItems)
      : this.#nodeThread.call('report', name)
  }

  async watch(
    query: WatchQuery,
    { signal }: { readonly signal?: AbortSignal | undefined },
  ): Promise<WatchStream> {
    const nodeThread = this.#nodeThread
    // This call gets no abort signal. If it were aborted, the node's thread would still open the stream, but
    // this thread would never learn the stream's id, and could not close it.
    const streamId = await nodeThread.call('watch', query)
    let pendingEnd: Promise<void> | undefined
    const endWatch = (): void => {
      pendingEnd ??= nodeThread.call('end', streamId)
      pendingEnd.catch(() => 'the reader of the events gets the error')
    }
    if (signal?.aborted === true) endWatch()
    else signal?.addEventListener('abort', endWatch, { once: true })
    async function* events(): AsyncGenerator<readonly WatchEvent[], void> {
      try {
        yield* streamParts<readonly WatchEvent[]>(nodeThread, streamId, {
          clearsConsumedParts: query.isFlowControlled === true,
        })
      } finally {
        signal?.removeEventListener('abort', endWatch)
        endWatch()
        await pendingEnd
      }
    }
    return Object.assign(events(), { close: () => void nodeThread.call('closing', streamId) })
  }

  #forwardedMethodOf<Name extends ForwardedMethodName>(name: Name): NodeApi[Name] {
    const forwardedMethod = (
      argument: unknown,
      { deadline, signal, replaces, force }: Parameters<NodeApi['addMember']>[1],
    ) =>
      this.#nodeThread.call('forward', [name, argument, epochTimeOf(deadline), { replaces, force }], signal)
    return forwardedMethod as NodeApi[Name]
  }

  async *backup(): AsyncGenerator<Uint8Array, void> {
    const streamId = await this.#nodeThread.call('backup', undefined)
    try {
      yield* streamParts<Uint8Array>(this.#nodeThread, streamId)
    } finally {
      await this.#nodeThread.call('end', streamId)
    }
  }

  restore(chunks: AsyncIterable<Uint8Array>, options: RestoreOptions): Promise<RestoreResult> {
    return this.#nodeThread.restore(chunks, options)
  }
}
