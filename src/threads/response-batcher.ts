// Batches the responses to a client thread into messages. Each message describes one revision, and also
// carries the tokens and stores that have changed.

import type { LocalNode } from '../node/node-api.ts'
import { noOffsets } from '../store/model/times.ts'
import { type CatalogSync, clusterIdOf } from './catalog-sync.ts'
import type { MsgpackPort } from './message-port.ts'
import type { RpcResponse, ThreadMessage } from './thread-messages.ts'

/**
 * The most bytes of values that several responses may carry in one shared message. The values are views into
 * that message, so one slow client keeps the whole message in memory.
 */
const maxValueBytesPerMessage = 128 * 1024

/** The responses that go into one message. */
type ResponseBatch = {
  readonly revision: number
  readonly responses: readonly RpcResponse[]
  readonly valueBytes: number
}

export class ResponseBatcher {
  readonly #node: LocalNode
  readonly #port: MsgpackPort
  readonly #catalogSync: CatalogSync
  /**
   * Responses that wait until all changed stores have been sent. The client thread needs its copy of the
   * stores to be complete before it handles them.
   */
  readonly #batchesAwaitingStores: ResponseBatch[] = []
  #isSendingStores = false
  #sentRevision = 0
  #sentOffsets = noOffsets
  /** The responses that are collected for the next message. They all come from one revision. */
  #responses: RpcResponse[] = []
  #revision = 0
  #valueBytes = 0
  #isStopped = false

  constructor(node: LocalNode, port: MsgpackPort, catalog: CatalogSync) {
    this.#node = node
    this.#port = port
    this.#catalogSync = catalog
  }

  /**
   * Queues a response. Responses share a message only if they come from the same revision, because the client
   * thread must know the revision of each response.
   */
  add(response: RpcResponse, bytes = 0): void {
    const { revision } = this.#node.state
    if (this.#revision !== revision || this.#valueBytes + bytes > maxValueBytesPerMessage) this.#flush()
    if (this.#responses.length === 0) {
      this.#revision = revision
      setImmediate(() => this.#flush())
    }
    this.#responses.push(response)
    this.#valueBytes += bytes
  }

  #flush(): void {
    if (this.#responses.length > 0) this.#closeBatchAndSend()
  }

  /** Sends changed tokens and stores to the client thread now, even if that thread has no request pending. */
  sendCatalog(): void {
    if (!this.#catalogSync.hasChanged) return
    if (this.#responses.length === 0) this.#revision = this.#node.state.revision
    this.#closeBatchAndSend()
  }

  /** Stops sending the remaining changed stores. Call this when the client thread has ended. */
  stop(): void {
    this.#isStopped = true
  }

  #closeBatchAndSend(): void {
    this.#batchesAwaitingStores.push({
      revision: this.#revision,
      responses: this.#responses,
      valueBytes: this.#valueBytes,
    })
    this.#responses = []
    this.#valueBytes = 0
    if (!this.#isSendingStores) this.#sendStoresThenBatches()
  }

  #sendStoresThenBatches(): void {
    this.#catalogSync.collectChanges()
    if (this.#catalogSync.hasUnsentStores) this.#catalogSync.syncSomeStores()
    this.#isSendingStores = this.#catalogSync.hasUnsentStores
    if (this.#isSendingStores) {
      setImmediate(() => this.#isStopped || this.#sendStoresThenBatches())
      this.#send({ revision: this.#sentRevision, responses: [], valueBytes: 0 })
    } else
      for (
        let nextBatch = this.#batchesAwaitingStores.shift();
        nextBatch !== undefined;
        nextBatch = this.#batchesAwaitingStores.shift()
      )
        this.#send(nextBatch)
  }

  #send({ revision, responses, valueBytes }: ResponseBatch): void {
    const { state, commandVersion, time, condition } = this.#node
    const message: ThreadMessage = {
      revision,
      lastApplied: state.lastApplied,
      versionInForce: state.versionInForce,
      commandVersion,
      maxValueBytes: state.maxValueBytes,
      time,
      offsets: state.offsets === this.#sentOffsets ? undefined : state.offsets,
      condition,
      clusterId: clusterIdOf(this.#node),
      changedTokens: this.#catalogSync.takeChangedTokens(),
      changedStores: this.#catalogSync.takeChangedStores(),
      hasMoreStores: this.#isSendingStores,
      responses,
    }
    this.#sentRevision = revision
    this.#sentOffsets = state.offsets
    this.#port.post(message, valueBytes)
  }
}
