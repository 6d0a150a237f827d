// Tests Redis Cluster clients, which discover the other nodes by themselves.

import { Cluster } from 'ioredis'
import { createCluster } from 'redis'
import { expect, it, onTestFinished } from 'vitest'
import { clientAddressOf, hostAndPortText } from '../../../src/node/model/addresses.ts'
import { slotOf } from '../../../src/redis/info/cluster.ts'
import { bootstrapRecord, secrets } from '../../support/bootstrap.ts'
import { FakeNode } from '../../support/fake-node.ts'
import { serveRedis } from '../../support/serve-node.ts'

it('Redis Cluster clients see one master that owns all hash slots, so multi-key commands and MULTI work', async () => {
  const node = await FakeNode.start(bootstrapRecord)
  const limits = { keyBytes: 4096, valueBytes: bootstrapRecord.valueBytes }
  const server = await serveRedis(node, { limits })
  const { port } = server
  node.redis = `127.0.0.1:${port}`
  const password = secrets.admin
  const one = new Cluster([{ host: '127.0.0.1', port }], { redisOptions: { password } })
  const other = createCluster({
    rootNodes: [{ url: `redis://127.0.0.1:${port}` }],
    defaults: { password },
  })
  onTestFinished(async () => {
    one.disconnect()
    other.destroy()
    await server.close()
    await node.close()
  })
  expect(await one.mset('a', '1', 'b', '2', 'c', '3')).toBe('OK')
  expect(await one.multi().incr('a').incr('b').exec()).toEqual([
    [null, 2],
    [null, 3],
  ])
  await other.connect()
  expect(other.masters.map(({ address }) => address)).toEqual([`127.0.0.1:${port}`])
  expect(await other.mGet(['a', 'b', 'c'])).toEqual(['2', '3', '3'])
  expect(await other.multi().incr('a').get('c').exec()).toEqual([3, '3'])
  expect(await one.cluster('INFO')).toContain('cluster_state:ok')
  expect(await one.cluster('NODES')).toMatch(/^[0-9a-f]{40} 127\.0\.0\.1:\d+@0 myself,master - .* 0-16383\n$/)
  expect(await one.cluster('KEYSLOT', 'foo')).toBe(12_182)
  node.faults.noLeader = true
  await expect(one.nodes()[0]?.cluster('SLOTS')).rejects.toThrow('CLUSTERDOWN')
})

it('computes slots as the Redis Cluster specification does', () => {
  const slots = ['123456789', 'foo', '{foo}.bar', 'a{foo}{bar}', '{}foo', ''].map((key) =>
    slotOf(Buffer.from(key)),
  )
  expect(slots).toEqual([12_739, 12_182, 12_182, 12_182, 9500, 0])
})

it('a node whose Redis port listens on all interfaces advertises the host name of its HTTP URL to Redis clients', () => {
  const at = (http: string, host: string) => hostAndPortText(clientAddressOf(http, { host, port: 7201 }))
  expect(at('https://n1.example:7001', '0.0.0.0')).toBe('n1.example:7201')
  expect(at('http://[fd00::1]:7001', '::')).toBe('[fd00::1]:7201')
  expect(at('http://n1.example:7001', '127.0.0.1')).toBe('127.0.0.1:7201')
})
