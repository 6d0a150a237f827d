// `startCluster`: a test cluster in real time. It runs on a worker thread, which the test controls by
// messages.

import { once } from 'node:events'
import { extname, join } from 'node:path'
import { MessageChannel, receiveMessageOnPort, Worker } from 'node:worker_threads'
import { type Client, connect } from '../../sdk/client.ts'
import { createControls } from '../controls.ts'
import { checkOptions, clusterRules, defaultClient } from '../options.ts'
import type { Addresses, ClusterOptions, RunningCluster } from '../types.ts'
import { isSimulating } from '../virtual-time/overrides.ts'
import type {
  ClusterCall,
  ClusterMethod,
  StartedClusterInfo,
  WorkerRequest,
  WorkerResponse,
} from './messages.ts'

const syncTimeoutMs = 60_000

/** All clusters share one worker thread, so that only the first cluster waits for the code to load. */
let sharedThread: ClusterThread | undefined

/**
 * Starts a cluster in real time, on free ports of 127.0.0.1, for clients in any language. Its data is in
 * memory. Like a server, it keeps the process alive until it is closed.
 *
 * ```ts
 * await using cluster = await startCluster()
 * const redis = new Redis(cluster.redisUrl)
 * ```
 */
export async function startCluster(options: ClusterOptions = {}): Promise<RunningCluster> {
  if (isSimulating())
    throw new Error('startCluster() must not be called inside simulate(), which brings its own cluster')
  checkOptions(options, clusterRules)
  if (sharedThread === undefined || sharedThread.hasFailed) sharedThread = new ClusterThread()
  const thread = sharedThread
  const clusterId = thread.registerCluster()
  const closeController = new AbortController()
  const clients: Client[] = []
  const callSync = (method: ClusterMethod, args: readonly unknown[]) => {
    closeController.signal.throwIfAborted()
    return thread.callSync({ clusterId, method, args })
  }
  const call = (method: ClusterMethod, args: readonly unknown[]) =>
    thread.call({ clusterId, method, args }, closeController.signal)
  const addresses = (client: string) => callSync('addresses', [client]) as Addresses
  const shutDown = async () => {
    closeController.abort(
      new Error('The cluster is closed, so its calls must come before close() and be awaited'),
    )
    await Promise.all(clients.map((client) => client.close()))
    await thread.call({ clusterId, method: 'close', args: [] }).finally(() => thread.unregisterCluster())
  }
  let closePromise: Promise<void> | undefined
  const close = (): Promise<void> => {
    closePromise ??= shutDown()
    return closePromise
  }
  const description = (await call('start', [options]).catch(async (error: unknown) => {
    await close()
    throw error
  })) as StartedClusterInfo
  return {
    ...description,
    ...createControls(callSync, call),
    addresses,
    client(name = defaultClient, clientOptions = {}) {
      const client = connect({
        token: description.token,
        ...clientOptions,
        endpoints: addresses(name).endpoints,
      })
      clients.push(client)
      return client
    },
    close,
    [Symbol.asyncDispose]: close,
  }
}

class ClusterThread {
  // The worker does not inherit the test runner's Node flags, because worker threads reject some of them.
  readonly #worker = new Worker(join(import.meta.dirname, `worker${extname(import.meta.filename)}`), {
    execArgv: [],
  })
  readonly #failureController = new AbortController()
  #lastClusterId = 0
  #openClusterCount = 0

  constructor() {
    this.#worker.once('error', (error) => this.#failureController.abort(error))
  }

  get hasFailed(): boolean {
    return this.#failureController.signal.aborted
  }

  /**
   * Returns the id for a new cluster. The worker thread keeps the process alive until `unregisterCluster` has
   * been called for every cluster.
   */
  registerCluster(): number {
    if (this.#openClusterCount++ === 0) this.#worker.ref()
    return ++this.#lastClusterId
  }

  unregisterCluster(): void {
    if (--this.#openClusterCount === 0) this.#worker.unref()
  }

  async call(call: ClusterCall, closeSignal?: AbortSignal): Promise<unknown> {
    const signal = AbortSignal.any([this.#failureController.signal, closeSignal ?? []].flat())
    signal.throwIfAborted()
    const { port1, port2: port } = new MessageChannel()
    try {
      this.#worker.postMessage({ ...call, port } satisfies WorkerRequest, [port])
      const [response] = await once(port1, 'message', { signal })
      return unwrapResponse(response)
    } catch (error) {
      throw signal.aborted ? signal.reason : error
    } finally {
      port1.close()
    }
  }

  /** Blocks until the worker thread responds, so that a fault is active before the test's next line runs. */
  callSync(call: ClusterCall): unknown {
    this.#failureController.signal.throwIfAborted()
    const { port1, port2: port } = new MessageChannel()
    const doneFlag = new Int32Array(new SharedArrayBuffer(4))
    try {
      this.#worker.postMessage({ ...call, port, doneFlag } satisfies WorkerRequest, [port])
      Atomics.wait(doneFlag, 0, 0, syncTimeoutMs)
      const response = receiveMessageOnPort(port1)
      if (response === undefined)
        throw new Error(`The cluster did not respond to ${call.method}() within ${syncTimeoutMs / 1000} s`)
      return unwrapResponse(response.message)
    } finally {
      port1.close()
    }
  }
}

function unwrapResponse(response: WorkerResponse): unknown {
  if ('value' in response) return response.value
  // Replaces the worker thread's stack trace with the test's, which is more useful.
  if (response.error instanceof Error) Error.captureStackTrace(response.error, unwrapResponse)
  throw response.error
}
