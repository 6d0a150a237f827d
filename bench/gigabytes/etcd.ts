// Fills one member of etcd, restarts it, and adds a learner.

import assert from 'node:assert/strict'
import { join } from 'node:path'
import { Etcd3 } from 'etcd3'
import { putMany } from '../programs/all.ts'
import { Cluster } from '../systems/cluster.ts'
import type { Engine, Layout, NodePlan } from '../systems/engine.ts'
import { post } from '../systems/etcd.ts'
import { exchange } from '../systems/http.ts'
import { coldStart, costsUntilReady, type StartAndJoin } from './costs.ts'
import { GiB, keysIn, writeKeys } from './data.ts'
import { Links } from './links.ts'

/** etcd cuts its log by the number of entries. After this many small writes, its log has none of the data. */
const writesBeyondLog = 20_000
const lastKey = 'last'

/** Of a repeated flag, etcd takes the last value. */
function withFlags(node: NodePlan, ...flags: string[]): NodePlan {
  const limits = [`--quota-backend-bytes=${64 * GiB}`, `--max-request-bytes=${8 * 2 ** 20}`]
  return { ...node, start: { ...node.start, args: [...node.start.args, ...limits, ...flags] } }
}

function peerUrlOf({ start }: NodePlan): string {
  return start.args.find((flag) => flag.startsWith('--initial-advertise-peer-urls='))?.split('=')[1] ?? ''
}

/** A learner fails the check of health, and serves only its local state. */
async function hasJoined(learnerUrl: string, leaderUrl: string): Promise<boolean> {
  // After a snapshot, etcd 3.7 begins to serve only when it has applied another entry.
  await exchange(leaderUrl, post('/v3/kv/put', { key: btoa('small') }))
  const read = post('/v3/kv/range', { key: btoa(lastKey), serializable: true })
  const { body } = await exchange(learnerUrl, read, { timeoutMs: 250 })
  return body.includes('"kvs"')
}

async function fill(url: string, gibibytes: number): Promise<void> {
  const client = new Etcd3({ hosts: url })
  try {
    await writeKeys({ from: 0, to: keysIn(gibibytes) }, (pairs) => putMany(client, pairs))
    for (let done = 0; done < writesBeyondLog; done += 100)
      await Promise.all(Array.from({ length: 100 }, () => client.put('small').value('').exec()))
    await client.put(lastKey).value('')
  } finally {
    client.close()
  }
}

export async function measureEtcd(etcd: Engine, gibibytes: number): Promise<StartAndJoin> {
  const nodes: NodePlan[] = []
  let learner: NodePlan | undefined
  let data = ''
  const layOut = async (directory: string): Promise<Layout> => {
    const layout = await etcd.layOut(directory, 2, { startRelay: new Links().startRelay })
    const [first = assert.fail(), second = assert.fail()] = layout.nodes
    nodes.push(withFlags(first, `--initial-cluster=n1=${peerUrlOf(first)}`))
    learner = withFlags(second, '--initial-cluster-state=existing')
    data = join(directory, 'n1')
    const isReady = (url: string) => (url === first.url ? layout.isReady(url) : hasJoined(url, first.url))
    return { ...layout, nodes, isReady }
  }
  await using cluster = await Cluster.start({ ...etcd, layOut })
  await fill(cluster.url('n1'), gibibytes)
  await cluster.stop('n1', 'SIGKILL')
  const killed = await coldStart(cluster, { id: 'n1', data })
  await cluster.stop('n1', 'SIGTERM')
  const clean = await coldStart(cluster, { id: 'n1', data })

  assert.ok(learner)
  const member = { peerURLs: [peerUrlOf(learner)], isLearner: true }
  const { status, body } = await exchange(cluster.url('n1'), post('/v3/cluster/member/add', member))
  assert.equal(status, 200, body)
  nodes.push(learner)
  cluster.spawn(learner.id)
  const joined = await costsUntilReady(cluster, learner.id)
  assert.ok(await cluster.layout.snapshotsTaken(learner.url), 'The learner of etcd needed no snapshot.')
  return { 'clean start': clean, 'start after a kill': killed, 'new member': joined }
}
