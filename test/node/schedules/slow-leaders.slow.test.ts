// Tests that whole nodes learn of a leader's slow apply from its status messages (rule 22).

import assert from 'node:assert/strict'
import { setTimeout as delay } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { changeThrough } from '../../support/node-calls.ts'
import { type SimulatedCluster, token } from '../../support/simulated-cluster.ts'
import { inVirtualTime } from '../../support/virtual-time.ts'
import { startScheduleCluster } from './steps.ts'

function slowDownApply(cluster: SimulatedCluster, id: string, msPerCommand: number): void {
  const machine = cluster.node(id).internals?.machine
  assert(machine !== undefined)
  const apply = machine.apply.bind(machine)
  machine.apply = async (entries, isResponseAwaited) => {
    const applied = []
    for (const entry of entries) {
      const commands = await apply([entry], isResponseAwaited)
      applied.push(...commands)
      await delay(commands.length * msPerCommand)
    }
    return applied
  }
}

// The slowest leader cannot finish the first windows of all nodes in time. Those fill before any lag shows.
it.each([
  { leaderMs: 200, callers: 3, settlingMs: 0 },
  { leaderMs: 200, callers: 8, settlingMs: 0 },
  { leaderMs: 330, callers: 3, settlingMs: 5000 },
])(
  'bulk writes at a slow leader end in time, although the followers are flooded: %j',
  ({ leaderMs, callers, settlingMs }) =>
    inVirtualTime(async () => {
      await using cluster = await startScheduleCluster()
      const leader = await cluster.leader()
      for (const id of cluster.ids) slowDownApply(cluster, id, id === leader ? leaderMs : 100)
      const settledAt = performance.now() + settlingMs
      const end = settledAt + 20_000
      const errors: string[] = []
      const flood = async (id: string) => {
        while (performance.now() < end) {
          const hasSettled = performance.now() >= settledAt
          const options = { token, store: 'default', deadline: performance.now() + 5000, keyCount: 1000 }
          await changeThrough(cluster.node(id), { type: 'set', key: 'k', value: 'v' }, options).catch(
            ({ code }) => hasSettled && errors.push(code),
          )
          await delay(10)
        }
      }
      await Promise.all(cluster.ids.flatMap((id) => Array.from({ length: callers }, () => flood(id))))
      expect(errors).not.toContain('outcome-unknown')
    })(),
)

it(
  'a distant leader that keeps up does not hold back the bulk writes of its followers',
  inVirtualTime(async () => {
    await using cluster = await startScheduleCluster()
    await cluster.leader()
    cluster.network.change({ delay: { min: 100, max: 120 } })
    for (const id of cluster.ids) slowDownApply(cluster, id, 5)
    const end = performance.now() + 5000
    const errors: string[] = []
    const flood = async (id: string) => {
      while (performance.now() < end) {
        const options = { token, store: 'default', deadline: performance.now() + 5000, keyCount: 1000 }
        await changeThrough(cluster.node(id), { type: 'set', key: 'k', value: 'v' }, options).catch(
          ({ code }) => errors.push(code),
        )
        await delay(10)
      }
    }
    await Promise.all(cluster.ids.flatMap((id) => Array.from({ length: 5 }, () => flood(id))))
    expect(errors).toEqual([])
  }),
)
