// Whole nodes with faults. One order must explain all results that clients saw, and in the end all nodes must have the
// same data.
//
// `TRIVET_SEEDS`: how many seeds to try. `TRIVET_SEED`: one seed to try. A seed decides what is done, but not the exact
// timing.

import { writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { describe, expect, it } from 'vitest'
import { check } from '../../src/linearizability/checker.ts'
import { callsOf, History, toLines } from '../../src/linearizability/history.ts'
import { keyValue } from '../../src/linearizability/key-value.ts'
import { runClients, use } from '../linear/clients.ts'
import { FaultInjector } from '../linear/fault-injector.ts'
import { SimulatedCluster } from '../support/simulated-cluster.ts'

const keys = ['a', 'b', 'c']

const one = process.env['TRIVET_SEED']
const count = Number(process.env['TRIVET_SEEDS'] ?? 8)
const seeds = one === undefined ? Array.from({ length: count }, (_, at) => at + 1) : [Number(one)]

/** The data of all nodes, as soon as they agree on the revision. */
async function agreed(cluster: SimulatedCluster): Promise<readonly unknown[]> {
  const deadline = performance.now() + 10_000
  for (;;) {
    const held = await Promise.all(cluster.ids.map((id) => cluster.holds(id)))
    const revisions = held.map(({ revision }) => revision)
    if (new Set(revisions).size === 1) return held
    if (performance.now() > deadline) throw new Error(`revisions ${revisions.join(', ')}`)
    await delay(2)
  }
}

function answered(history: History): number {
  return history.events.filter(({ type }) => type === 'ok').length
}

async function until(holds: () => boolean): Promise<void> {
  const deadline = performance.now() + 15_000
  while (!holds()) {
    if (performance.now() > deadline) throw new Error('waited in vain')
    await delay(2)
  }
}

function judge(history: History, seed: number, faults: readonly string[]): void {
  const calls = callsOf(history.events)
  const verdict = check(keyValue, calls)
  if (verdict.type === 'linearizable') return
  const file = join(tmpdir(), `trivet-history-${seed}.jsonl`)
  writeFileSync(file, toLines(history.events))
  const what = verdict.type === 'violation' ? verdict.text : `undecided on ${verdict.keys.join(', ')}`
  throw new Error(`seed ${seed}: ${what}\nhistory: ${file}\n${faults.join('; ')}`)
}

describe('nodes under faults', () => {
  it.concurrent.each(seeds)(
    'stay linearizable and come to hold the same (seed %i)',
    { timeout: 90_000 },
    async (seed) => {
      await using cluster = await SimulatedCluster.start({ seed, nodes: seed % 4 === 0 ? 5 : 3 })
      const history = new History()
      const place = { cluster, history }
      const clients = runClients(place, { seed, clients: 6, keys })
      const injector = new FaultInjector(cluster, seed)
      await injector.run(14)
      await injector.end()
      // Once all is well the clients get on; and a history of nothing would be linearizable too.
      const healed = answered(history)
      await until(() => answered(history) >= healed + 100)
      await clients.stop()
      for (const node of cluster.ids) {
        expect(cluster.failure(node)).toBeUndefined()
        for (const key of keys) {
          const operation = { type: 'get', key } as const
          const result = await use(place, { client: 'last', node, operation }, 8000)
          expect(result, `${node} answers`).toBeDefined()
        }
      }
      judge(history, seed, injector.faults)
      const [first, ...others] = await agreed(cluster)
      for (const other of others) expect(other).toEqual(first)
    },
  )
})
