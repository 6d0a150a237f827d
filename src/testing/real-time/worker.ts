// The worker thread that runs the clusters of `startCluster`. The clusters keep serving while the test blocks
// its own thread or fakes its timers.

import { parentPort } from 'node:worker_threads'
import type { ClusterOptions } from '../types.ts'
import type { WorkerRequest, WorkerResponse } from './messages.ts'
import { RealTimeWorld } from './real-time-world.ts'
import { ServedCluster } from './served-cluster.ts'

const clusters = new Map<number, ServedCluster>()

RealTimeWorld.replaceClocks()

// An uncaught error marks all clusters as failed, but does not end this thread. The test's thread may be
// blocked in a synchronous call, and would not notice that this thread has exited.
process.on('uncaughtException', (cause) => {
  const error = new Error(`The test cluster failed, which is a bug in Trivet: ${String(cause)}`, { cause })
  for (const cluster of clusters.values()) cluster.fail(error)
})

parentPort?.on('message', async ({ clusterId, method, args, port, doneFlag }: WorkerRequest) => {
  if (method === 'start') clusters.set(clusterId, new ServedCluster(args[0] as ClusterOptions))
  let response: WorkerResponse
  try {
    response = { value: await clusters.get(clusterId)?.call(method, args) }
  } catch (error) {
    response = { error }
  }
  if (method === 'close') clusters.delete(clusterId)
  port.postMessage(response)
  if (doneFlag === undefined) return
  Atomics.store(doneFlag, 0, 1)
  Atomics.notify(doneFlag, 0)
})
