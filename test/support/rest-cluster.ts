// Serves REST on every node of a `SimulatedCluster`, to test that a change through one node is visible
// through all others.

import { defaultThreads } from './process-cluster.ts'
import { type Served, type ServeOptions, serveRest } from './serve-node.ts'
import { SimulatedCluster, type SimulatedClusterOptions } from './simulated-cluster.ts'

export type RestCluster = AsyncDisposable & {
  readonly cluster: SimulatedCluster
  readonly apis: readonly Served[]
  /** Returns the URL of the next node, round robin. */
  readonly next: () => string
}

/** Starts a cluster with a REST server for each node. `api` has the options of these servers. */
export async function startRestCluster(
  options: SimulatedClusterOptions & { readonly api?: Partial<ServeOptions> },
): Promise<RestCluster> {
  const { api: settings, ...rest } = options
  const cluster = await SimulatedCluster.start(rest)
  const limits = { keyBytes: 4096, valueBytes: rest.bootstrapRecord?.valueBytes ?? 1024 }
  // One client thread per node is enough, because the requests are spread over the nodes.
  const serving = { limits, closeTimeoutMs: 200, threads: Math.min(1, defaultThreads), ...settings }
  const apis = await Promise.all(cluster.ids.map((id) => serveRest(cluster.node(id), serving)))
  let nextIndex = 0
  return {
    cluster,
    apis,
    next: () => {
      const api = apis[nextIndex++ % apis.length]
      if (api === undefined) throw new Error('a cluster has nodes')
      return api.address.url
    },
    [Symbol.asyncDispose]: async () => {
      await Promise.all(apis.map((api) => api.close()))
      await cluster[Symbol.asyncDispose]()
    },
  }
}
