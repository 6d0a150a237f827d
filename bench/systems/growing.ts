// A cluster of Trivet that more nodes can join, with an optional delay between all of them.

import { readFile, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { adminTokenVariable } from '../../src/cli/dev/plan.ts'
import { loadConfig } from '../../src/node/config/config.ts'
import { type Client, connect, type NewMember } from '../../src/sdk/index.ts'
import { type LinkShape, shapedPort } from '../../test/node/libp2p/shaped-port.ts'
import { Cluster } from './cluster.ts'
import type { Engine, Layout, LayoutOptions, NodePlan, RelayPorts } from './engine.ts'

type LogLine = { readonly time: string | number; readonly msg: string; readonly bytes?: number }

export type GrowingCluster = AsyncDisposable & {
  readonly cluster: Cluster
  readonly client: Client
  /** Adds the next spare node as a read replica and starts it. Resolves with its id, before it is ready. */
  addReplica(): Promise<string>
  /** Removes the member, its process and its data. */
  removeReplica(id: string): Promise<void>
  dataOf(id: string): string
  log(id: string): Promise<readonly LogLine[]>
}

export async function startGrowing(
  trivet: Engine,
  {
    initialMembers = 3,
    spares,
    link,
    ...options
  }: LayoutOptions & { readonly initialMembers?: number; readonly spares: number; readonly link?: LinkShape },
): Promise<GrowingCluster> {
  await using stack = new AsyncDisposableStack()
  const nodes: NodePlan[] = []
  const waiting: { readonly plan: NodePlan; readonly member: NewMember }[] = []
  let root = ''
  const layOut = async (directory: string): Promise<Layout> => {
    root = directory
    const startRelay = link && (async (ports: RelayPorts) => void stack.use(await shapedPort(ports, link)))
    const layout = await trivet.layOut(directory, initialMembers + spares, { startRelay, ...options })
    const path = join(directory, 'cluster.yml')
    const config = loadConfig(path, layout.nodes[0]?.start.environment ?? {})
    const without = layout.nodes.slice(initialMembers).flatMap(({ id }) => ['--found-without', id])
    for (const [at, { id, http, p2p, peer }] of config.nodes.entries()) {
      const start = layout.nodes[at]?.start
      if (start === undefined) throw new Error(`${id} has no command.`)
      const args = at < initialMembers ? [...start.args, ...without] : start.args
      const plan = { id, url: http, start: { ...start, args } }
      if (at < initialMembers) nodes.push(plan)
      else waiting.push({ plan, member: { id, http, p2p, peer } })
    }
    return { ...layout, nodes }
  }
  const cluster = stack.use(await Cluster.start({ ...trivet, layOut }))
  const token = nodes[0]?.start.environment?.[adminTokenVariable] ?? ''
  const client = stack.use(connect({ endpoints: cluster.urls, token, timeout: 120_000, discover: false }))
  const resources = stack.move()
  return {
    cluster,
    client,
    addReplica: async () => {
      const spare = waiting.shift()
      if (spare === undefined) throw new Error('No spare node is left.')
      await client.addMember({ ...spare.member, readOnly: true })
      nodes.push(spare.plan)
      cluster.spawn(spare.plan.id)
      return spare.plan.id
    },
    removeReplica: async (id) => {
      await client.removeMember(id)
      await cluster.stop(id, 'SIGKILL')
      nodes.splice(cluster.ids.indexOf(id), 1)
      await rm(join(root, id), { recursive: true })
    },
    dataOf: (id) => join(root, id),
    log: async (id) =>
      (await readFile(join(root, id, 'node.log'), 'utf8'))
        .split('\n')
        .slice(0, -1)
        .map((line) => JSON.parse(line)),
    [Symbol.asyncDispose]: () => resources.disposeAsync(),
  }
}
