// The messages between a test and the worker thread that runs the test's clusters.

import type { MessagePort } from 'node:worker_threads'
import type { Controls } from '../controls.ts'
import type { Addresses, Cluster } from '../types.ts'

export type ClusterMethod = keyof Controls | 'start' | 'close' | 'addresses'

export type ClusterCall = {
  readonly clusterId: number
  readonly method: ClusterMethod
  readonly args: readonly unknown[]
}

/**
 * A call to the worker thread, which posts its response to `port`. A synchronous caller blocks until the
 * worker thread sets `doneFlag[0]` to 1.
 */
export type WorkerRequest = ClusterCall & { readonly port: MessagePort; readonly doneFlag?: Int32Array }

export type WorkerResponse = { readonly value: unknown } | { readonly error: unknown }

/** The worker thread's response to the call `start`: the addresses and tokens of the new cluster. */
export type StartedClusterInfo = Addresses & Pick<Cluster, 'seed' | 'nodes' | 'token' | 'tokens'>
