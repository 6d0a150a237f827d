// Tests reads with `maxStale` through a client thread, and in an application that embeds the node.

import { expect, it, onTestFinished } from 'vitest'
import { NodeBackend } from '../../src/embedded/node-backend.ts'
import { StoreHandle } from '../../src/sdk/store.ts'
import { LifecycleScope } from '../../src/sdk/support/scope.ts'
import { createService } from '../../src/service/service.ts'
import { serveOverPort } from '../support/node-over-port.ts'
import { SimulatedCluster } from '../support/simulated-cluster.ts'

const hourMs = 3_600_000

it('a partitioned node serves a stale read only if its data is as recent as the client requires (rule 36)', async () => {
  // The cluster runs in real time, and a stall of a busy machine must not change its leader.
  await using cluster = await SimulatedCluster.start({ nodes: 3, seed: 1, electionMs: 10_000 })
  await cluster.ready()
  await cluster.set('n1', 'k', 'value', 15_000)
  await cluster.read('n1', 'k', 15_000)
  cluster.partition(['n1'], ['n2', 'n3'])
  const node = cluster.node('n1')
  const remote = await serveOverPort(node)
  onTestFinished(remote.close)

  const met = { maxMs: hourMs, seenIndex: 0, seenRevision: 0 }
  const deadline = performance.now() + 50
  const inOneMessage = [
    met,
    undefined,
    { ...met, maxMs: 0 },
    { ...met, seenIndex: 1e15 },
    { ...met, seenRevision: 1e15 },
  ]
  const results = await Promise.allSettled(
    inOneMessage.map((staleness) => remote.node.barrier({ deadline, staleness })),
  )
  expect(results.map(({ status }) => status === 'fulfilled')).toEqual([true, false, false, false, false])

  const service = createService({ node, limits: { keyBytes: 4096, valueBytes: 1024 } })
  const open = (timeoutMs: number) =>
    new StoreHandle(
      'default',
      new NodeBackend(service, { tokenName: 'admin', callTimeoutMs: timeoutMs }),
      new LifecycleScope(),
      hourMs,
    )
  const store = open(30_000)
  expect(await store.getText('k')).toBe('value')
  expect(await store.getMany(['none', 'k'])).toEqual([undefined, new TextEncoder().encode('value')])
  expect(await store.count()).toMatchObject({ count: 1 })
  await expect(open(50).get('k', { maxStale: 0 })).rejects.toThrow('deadline')
})
