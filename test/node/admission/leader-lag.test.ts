// Tests that a follower learns from the leader's status messages how far the leader has applied (rule 22).

import { expect, it } from 'vitest'
import { SimulatedCluster, token } from '../../support/simulated-cluster.ts'
import { set } from '../../support/state-fixtures.ts'
import { inVirtualTime } from '../../support/virtual-time.ts'

function sleep(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms))
}

it.each([
  ['in `lastAnswered`', { lastAnswered: 1 }],
  ['without `lastAnswered`', { lastApplied: 1, lastAnswered: undefined }],
])(
  'holds back bulk writes at a follower while the leader reports a lag %s',
  inVirtualTime(async (_: string, lag: object) => {
    await using cluster = await SimulatedCluster.start({ seed: 1 })
    const leader = await cluster.leader()
    const follower = cluster.node(leader === 'n1' ? 'n2' : 'n1')
    let isLagging = true
    cluster.network.change({
      tap: (_from, _to, message) => {
        if (isLagging && message.type === 'status' && message.role === 'leader') Object.assign(message, lag)
      },
    })
    await sleep(5000)

    const finished: string[] = []
    const wait = { deadline: performance.now() + 60_000, keyCount: 1000 }
    const calls = [...'abc'].map(async (key) => {
      await follower.execute(set(key, '', { token }), wait)
      finished.push(key)
    })
    await sleep(2000)
    expect(finished).toEqual(['a'])
    isLagging = false
    await Promise.all(calls)
  }),
)
