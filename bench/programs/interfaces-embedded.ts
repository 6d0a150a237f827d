// Moves a member of a running cluster into the benchmark's process, as an embedded node of the member's own version.

import assert from 'node:assert/strict'
import { join } from 'node:path'
import { parseArgs } from 'node:util'
import { eventually } from '../../src/testing/eventually.ts'
import type { Cluster } from '../systems/cluster.ts'
import type { NodeClient } from './bulk.ts'

/**
 * Replaces the process of the first node. `clients` are in the order of the cluster's nodes, and `stack` stops the
 * embedded node. Returns a function that makes that node the leader, and resolves with its client.
 */
export async function embedLeader(
  cluster: Cluster,
  clients: readonly NodeClient[],
  stack: AsyncDisposableStack,
): Promise<() => Promise<NodeClient>> {
  const { id, start } = cluster.layout.nodes[0] ?? assert.fail('The cluster has no node.')
  const other = clients[1] ?? assert.fail('The cluster has no second node.')
  const text = { type: 'string' } as const
  const { config, data } = parseArgs({
    args: start.args,
    options: { config: text, data: text },
    strict: false,
  }).values
  const { Node }: typeof import('../../src/embedded/index.ts') = await import(
    join(other.command.main, '../../embedded/index.js')
  )
  await cluster.stop(id, 'SIGTERM')
  const options = { config: String(config), data: String(data), node: id, environment: start.environment }
  const embedded = stack.use(await Node.start({ ...options, timeout: '30s' }))
  await embedded.ready()
  const clientAs = async (name: string): Promise<NodeClient & AsyncDisposable> => ({
    ...other,
    embedded,
    store: await embedded.open('default', { as: name }),
    as: (token) => clientAs(token.name),
    [Symbol.asyncDispose]: async () => {},
  })
  const admin = await clientAs('admin')
  return () =>
    eventually('the embedded node to lead', async () => {
      if ((await cluster.leader()) === id) return admin
      await other.client.transferLeadership(id)
      return undefined
    })
}
