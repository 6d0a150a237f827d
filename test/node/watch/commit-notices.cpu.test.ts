// Tests that the leader tells a follower with watchers of each commit at once.

import { expect, it } from 'vitest'
import { connect } from '../../../src/sdk/index.ts'
import { runOnce } from '../../../src/testing/virtual-time/run.ts'

it("a watcher at a follower sees each of a series of writes without waiting for the leader's next tick", async () => {
  const roundTripMs = 2
  const writes = 20
  const run = await runOnce({ seed: 1, roundTripMs }, async (cluster) => {
    const leaderAt = cluster.nodes.indexOf(await cluster.leader())
    const storeAt = (at: number) =>
      connect({
        endpoints: cluster.endpoints.slice(at, at + 1),
        token: cluster.token,
        discover: false,
      }).store('default')
    const leader = storeAt(leaderAt)
    await leader.set('other', '')
    const events = storeAt((leaderAt + 1) % 3)
      .watch({ key: 'key', snapshot: true })
      [Symbol.asyncIterator]()
    const next = async (type: string): Promise<void> => {
      while ((await events.next()).value.type !== type);
    }
    await next('progress')
    const virtualStart = performance.now()
    for (let n = 0; n < writes; n++) await Promise.all([leader.set('key', String(n)), next('set')])
    const virtualMs = performance.now() - virtualStart
    await events.return?.()
    return virtualMs / writes
  })
  if (run.type === 'failed') throw run.error
  // The commit takes one round trip, and its notice half of one.
  expect(run.value).toBeGreaterThan(roundTripMs)
  expect(run.value).toBeLessThan(2 * roundTripMs)
})
