// Loaded into the process of a node. Each message from its parent is answered with the work of Raft's thread since the last one.
// A message that is a number also limits the bytes that may be held until the next one.

import { isMainThread } from 'node:worker_threads'
import type { HeldBytes } from './held-bytes.ts'

/** `cpu` is in milliseconds. The others are those of `counters.ts`, and are 0 unless the node counts. */
export type Work = Record<'cpu' | 'rows' | 'bytes' | 'visits', number>

/** `turn` has the most of each in one turn of the event loop, and `held` is `HeldBytes.found`. */
export type Measured = { readonly total: Work; readonly turn: Work; readonly held: number }

const none = (): Work => ({ cpu: 0, rows: 0, bytes: 0, visits: 0 })

async function workSoFar(): Promise<() => Work> {
  if (process.env['TRIVET_TEST_COUNTS'] === undefined) {
    return () => {
      const { user, system } = process.threadCpuUsage()
      return { ...none(), cpu: (user + system) / 1000 }
    }
  }
  const { counted, startCounting } = await import('./counters.ts')
  startCounting()
  return () => ({ ...counted, cpu: 0 })
}

if (isMainThread) {
  const read = await workSoFar()
  const names = Object.keys(none()) as (keyof Work)[]
  let held: HeldBytes | undefined
  let measured = { total: none(), turn: none() }
  let before = read()
  const endTurn = () => {
    const now = read()
    for (const name of names) {
      measured.total[name] += now[name] - before[name]
      measured.turn[name] = Math.max(measured.turn[name], now[name] - before[name])
    }
    held?.look()
    before = read()
    // Without a reference it runs once in each turn, and lets the event loop sleep.
    setImmediate(endTurn).unref()
  }
  endTurn()
  process.on('message', async (message) => {
    // Loaded late, because it changes flags of V8, which the benchmark must not.
    const Held = typeof message === 'number' ? (await import('./held-bytes.ts')).HeldBytes : undefined
    setImmediate(() => {
      const answer: Measured = { ...measured, held: held?.found ?? 0 }
      measured = { total: none(), turn: none() }
      held = Held && new Held(Number(message))
      process.send?.(answer)
    })
  })
  process.on('disconnect', () => process.exit(1))
}
