// A thread of `runInThreads`. It runs the given seeds, and posts the results.

import { enableCompileCache, flushCompileCache, registerHooks } from 'node:module'
import { join } from 'node:path'
import { parentPort, workerData } from 'node:worker_threads'
import type { SeedsWork } from './seeds.ts'

const { seeds, focus, edited }: SeedsWork = workerData
// To load the program takes as long as to run a seed, and half of that with the cache.
enableCompileCache(join(import.meta.dirname, '../../node_modules/.cache/trivet'))
if (edited.size > 0) {
  const root = new URL('../../src/', import.meta.url).href
  registerHooks({
    load(url, context, next) {
      const source = url.startsWith(root) ? edited.get(url.slice(root.length)) : undefined
      return source === undefined
        ? next(url, context)
        : { format: 'module-typescript', source, shortCircuit: true }
    },
  })
}
// Only now, because whatever is imported above comes before the edits.
const { runSeeds } = await import('./seeds.ts')
// The parent may terminate this thread early, and a terminated thread writes no cache.
flushCompileCache()
for await (const report of runSeeds(seeds, { focus })) parentPort?.postMessage(report)
