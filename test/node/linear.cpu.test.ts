// Whole nodes with faults. One order must explain all results that clients saw, and in the end all nodes must have the
// same data.
//
// `TRIVET_SEEDS`: how many seeds to try. `TRIVET_SEED`: one seed to try.

import { writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { eventually } from '../../src/testing/eventually.ts'
import { check } from '../../src/testing/linearizability/checker.ts'
import { callsOf, History, toLines } from '../../src/testing/linearizability/history.ts'
import { keyValue } from '../../src/testing/linearizability/key-value.ts'
import { runClients, use } from '../linear/clients.ts'
import { FaultInjector } from '../linear/fault-injector.ts'
import { SimulatedCluster } from '../support/simulated-cluster.ts'
import { inVirtualTime } from '../support/virtual-time.ts'

const keys = ['a', 'b', 'c']

const one = process.env['TRIVET_SEED']
const count = Number(process.env['TRIVET_SEEDS'] ?? 8)
const seeds = one === undefined ? Array.from({ length: count }, (_, at) => at + 1) : [Number(one)]

/** The data of all nodes, as soon as they agree on the revision. */
function agreed(cluster: SimulatedCluster): Promise<readonly unknown[]> {
  return eventually('all nodes to have one revision', async () => {
    const held = await Promise.all(cluster.ids.map((id) => cluster.holds(id)))
    return new Set(held.map(({ revision }) => revision)).size === 1 && held
  })
}

function answered(history: History): number {
  return history.events.filter(({ type }) => type === 'ok').length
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
  it.each(seeds)(
    'stay linearizable and converge (seed %i)',
    inVirtualTime(async (seed) => {
      await using cluster = await SimulatedCluster.start({ seed, nodes: seed % 4 === 0 ? 5 : 3 })
      const history = new History()
      const place = { cluster, history }
      const clients = runClients(place, { seed, clients: 6, keys })
      const injector = new FaultInjector(cluster, seed)
      await injector.run(14)
      await injector.end()
      // Once all is well the clients get on; and a history of nothing would be linearizable too.
      const healed = answered(history)
      await eventually('the clients to go on', () => answered(history) >= healed + 100)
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
    }),
  )
})
