// Sends bursts of writes through the real SDK to simulated nodes, under random faults. As a worker thread it
// runs with a bug planted in the source.

import { parentPort, workerData } from 'node:worker_threads'
import { loadEdited } from '../system/sim/edited-sources.ts'

/** The job for the worker thread, which responds with the first failure, or with undefined. */
export type OrderJob = { readonly seeds: number; readonly edited: ReadonlyMap<string, string> }

/** Rejects if a write overtakes an earlier write. Resolves with the number of writes that succeeded. */
export async function writeUnderFaults(seed: number): Promise<number> {
  // The imports are dynamic, because a static import would load the source before the bug is planted.
  const { simulate } = await import('../../src/testing/index.ts')
  const { checkOrder } = await import('../../src/testing/chaos/clients/ordered-writes.ts')
  const { Random } = await import('../../src/testing/simulator/random.ts')
  let succeeded = 0
  await simulate({ seed, faults: true }, async (cluster) => {
    const writers = ['a', 'b'].map(async (name, at) => {
      const client = cluster.client(name)
      const random = new Random(2 * seed + at)
      for (let burst = 0; burst < 6; burst++) {
        const options = { random, prefix: `${name}/`, callCount: 20, maxPauseMs: 400 }
        const count = await checkOrder(client, client.store('default'), options)
        succeeded += count
      }
    })
    await Promise.all(writers)
  })
  return succeeded
}

async function firstFailure({ seeds, edited }: OrderJob): Promise<string | undefined> {
  loadEdited(edited)
  try {
    for (let seed = 1; seed <= seeds; seed++) await writeUnderFaults(seed)
    return undefined
  } catch (error) {
    return String(error)
  }
}

if (workerData?.orderJob !== undefined) parentPort?.postMessage(await firstFailure(workerData.orderJob))
