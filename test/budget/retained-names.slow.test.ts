// Tests that the short names which a node keeps for a client do not retain the larger buffers that they came in.

import { setFlagsFromString } from 'node:v8'
import { expect, it, onTestFinished } from 'vitest'
import { exposeGarbageCollector } from '../../src/cli/server/heap.ts'
import type { WatchQuery } from '../../src/node/watch-api.ts'
import { secrets } from '../support/bootstrap.ts'
import { startNode, startTrivet } from '../support/resp-client.ts'
import { serveRest } from '../support/serve-node.ts'

async function retainedBufferBytes(): Promise<number> {
  const collect = exposeGarbageCollector()
  setFlagsFromString('--no-expose-gc')
  // The second collection waits until the first has freed its buffers.
  collect()
  await new Promise(setImmediate)
  collect()
  return process.memoryUsage().arrayBuffers
}

it.each([
  ['channel', 'PING', 'SUBSCRIBE __keyspace@0__:user/'],
  ['pattern', 'PING', 'PSUBSCRIBE __keyspace@0__:*/'],
  ['command in MULTI', 'MULTI', 'INCR user/'],
])('a %s retains no block of the buffer pool', async (_, firstCommand, command) => {
  const node = await startNode()
  const server = await startTrivet(node, 0)
  onTestFinished(async () => {
    await server.close()
    await node.close()
  })
  const client = await server.open()
  await client.pipeline([firstCommand, `${command}0`])
  const before = await retainedBufferBytes()
  const count = 99
  for (let id = 1; id <= count; id++) {
    // Use up the pool's block, as other clients do.
    for (let part = 0; part < 4; part++) Buffer.allocUnsafe(Buffer.poolSize / 4)
    expect(String(await client.send(command + id))).toMatch(/subscribe|QUEUED/)
  }
  expect(((await retainedBufferBytes()) - before) / count).toBeLessThan(Buffer.poolSize / 2)
})

it.each([0, 2])(
  'the keys and prefixes of a watch retain only their own bytes: %i threads',
  async (threads) => {
    const node = await startNode()
    const queries: WatchQuery[] = []
    const watch = node.watch.bind(node)
    node.watch = (query, options) => {
      queries.push(query)
      return watch(query, options)
    }
    const server = await serveRest(node, { limits: { keyBytes: 4096, valueBytes: 4096 }, threads })
    onTestFinished(async () => {
      await server.close()
      await node.close()
    })
    const response = await fetch(`${server.address.url}/v1/stores/default/watch?prefix=user/&key=key`, {
      headers: { authorization: `Bearer ${secrets.admin}` },
    })
    await response.body?.cancel()
    const names = queries.flatMap(({ prefixes, keys }) => [...prefixes, ...keys])
    expect(names.map(({ buffer }) => buffer.byteLength)).toEqual([5, 3])
  },
)
