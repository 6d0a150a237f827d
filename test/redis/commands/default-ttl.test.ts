// Tests that writes over the Redis protocol ignore the default TTL of their store, as `docs/redis.md` says.

import { expect, it, onTestFinished } from 'vitest'
import { bootstrapRecord } from '../../support/bootstrap.ts'
import { FakeNode } from '../../support/fake-node.ts'
import { startTrivet } from '../../support/resp-client.ts'

it('a Redis write without an expiry makes a key that never expires, even in a store with a default TTL', async () => {
  const node = await FakeNode.start({ ...bootstrapRecord, stores: [{ name: 'default', ttl: 60_000 }] })
  const server = await startTrivet(node, 0)
  onTestFinished(async () => {
    await server.close()
    await node.close()
  })
  const client = await server.open()
  // The first four commands enter the log as plain writes. The node evaluates the others like scripts.
  const writes = ['SET k v', 'SETNX k v', 'INCR k', 'MSET k v l v', 'APPEND k v', 'MULTI;SET k v;GET k;EXEC']
  for (const lines of writes) {
    await client.send('DEL k')
    for (const line of lines.split(';')) await client.send(line)
    expect(await client.send('TTL k'), lines).toBe(':-1')
  }
})
