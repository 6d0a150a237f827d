// Sessions with faults: a write that is repeated through other nodes, after crashes and with new leaders, must take
// effect once.
//
// `TRIVET_SEEDS`: how many seeds to try. `TRIVET_SEED`: one seed to try.

import { writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, describe, expect, it } from 'vitest'
import { eventually } from '../../src/testing/eventually.ts'
import { check } from '../../src/testing/linearizability/checker.ts'
import { callsOf, History, toLines } from '../../src/testing/linearizability/history.ts'
import { keyValue } from '../../src/testing/linearizability/key-value.ts'
import { FaultInjector } from '../linear/fault-injector.ts'
import { runStubborn } from '../linear/stubborn.ts'
import { SimulatedCluster } from '../support/simulated-cluster.ts'
import { inVirtualTime } from '../support/virtual-time.ts'

const one = process.env['TRIVET_SEED']
const count = Number(process.env['TRIVET_SEEDS'] ?? 4)
const seeds = one === undefined ? Array.from({ length: count }, (_, at) => at + 1) : [Number(one)]

function answered(history: History): number {
  return history.events.filter(({ type }) => type === 'ok').length
}

describe('clients that retry forever', () => {
  let replays = 0

  it.each(seeds)(
    'learn the outcome of every write, and each write takes effect once (seed %i) (rule 18)',
    inVirtualTime(async (seed) => {
      await using cluster = await SimulatedCluster.start({ seed: 500 + seed })
      const history = new History()
      const clients = runStubborn({ cluster, history }, { seed, clients: 6, keys: ['a', 'b', 'c'] })
      const injector = new FaultInjector(cluster, 500 + seed)
      await injector.run(12)
      await injector.end()
      const healed = answered(history)
      await eventually('the clients to go on', () => answered(history) >= healed + 100)
      await clients.stop()
      replays += clients.replays()
      for (const node of cluster.ids) expect(cluster.failure(node)).toBeUndefined()
      expect(history.events.filter(({ type }) => type === 'info')).toEqual([])
      const verdict = check(keyValue, callsOf(history.events))
      if (verdict.type === 'linearizable') return
      const file = join(tmpdir(), `trivet-once-${seed}.jsonl`)
      writeFileSync(file, toLines(history.events))
      throw new Error(
        `seed ${seed}: ${JSON.stringify(verdict)}\nhistory: ${file}\n${injector.faults.join('; ')}`,
      )
    }),
  )

  afterAll(() => {
    // Without repeated writes the test would have proved nothing.
    expect(replays).toBeGreaterThan(0)
  })
})
