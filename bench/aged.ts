// Compares three nodes after a year of 200 expiring keys a second with three young nodes. It needs Linux.
//
// Run `node bench/aged.ts`. Each cluster takes that load, a backup and a new member, and is then killed and
// started again. The aged nodes keep ageing fast meanwhile, so that their figures include reopenings of LevelDB.
// `--days` sets the age. With `--release MAIN`, the new member and the restarted nodes run that executable.

import assert from 'node:assert/strict'
import { randomBytes, randomUUID } from 'node:crypto'
import { setTimeout as delay } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { eventually } from '../src/testing/eventually.ts'
import { type Ageing, ageingFlag } from '../test/support/ageing.ts'
import { createProcessCluster, logOf, type ProcessCluster } from '../test/support/process-cluster.ts'
import { diskOf, MiB } from '../test/system/soak/resources.ts'
import { residentMegabytes } from './systems/proc.ts'

const { values: options } = parseArgs({
  options: {
    days: { type: 'string', default: '365' },
    seconds: { type: 'string', default: '30' },
    release: { type: 'string' },
  },
})

const manifestBytesPerDay = 3e6

/** Sends one write without retries, and resolves with whether it succeeded. */
async function put(cluster: ProcessCluster, id: string, path: string, bytes: number): Promise<boolean> {
  const request = { method: 'PUT', body: randomBytes(bytes), ms: 10_000 }
  try {
    const response = await cluster.fetch(id, `/v1/stores/default/keys/${path}`, request)
    await response.arrayBuffer()
    return response.ok
  } catch {
    return false
  }
}

/** Resolves with the result of each write. */
async function writeSessions(cluster: ProcessCluster, seconds: number): Promise<boolean[]> {
  const writes: Promise<boolean>[] = []
  const startedAt = performance.now()
  while (writes.length < 200 * seconds) {
    const waitMs = startedAt + 5 * writes.length - performance.now()
    if (waitMs > 0) await delay(waitMs)
    for (const id of cluster.ids) writes.push(put(cluster, id, `session/${randomUUID()}?ttl=2s`, 200))
  }
  return Promise.all(writes)
}

/** The longest pause of any node's main thread since the last call, in milliseconds of CPU time. */
async function takeLongestPause(cluster: ProcessCluster): Promise<number> {
  const pauses: number[] = []
  cluster.onOutputLine = (_, line) => {
    if (line.startsWith('longest pause ')) pauses.push(Number(line.split(' ')[2]))
  }
  for (const id of cluster.ids) process.kill(cluster.process(id).pid, 'SIGUSR2')
  await eventually('the pauses', () => pauses.length === cluster.ids.length)
  return Math.round(Math.max(...pauses))
}

async function describeResources(cluster: ProcessCluster): Promise<string> {
  const peaks = await Promise.all(
    cluster.ids.map((id) => residentMegabytes(cluster.process(id).pid, 'VmHWM')),
  )
  const manifestMiB = Math.max(...cluster.ids.map((id) => diskOf(cluster.node(id).data).manifest ?? 0))
  return `peak memory ${Math.max(...peaks).toFixed(0)} MB, MANIFEST ${manifestMiB.toFixed(1)} MiB`
}

async function timed(work: () => Promise<unknown>): Promise<string> {
  const startedAt = performance.now()
  await work()
  return `${((performance.now() - startedAt) / 1000).toFixed(2)} s`
}

function startWithoutAgeing(cluster: ProcessCluster, id: string): void {
  cluster.nodeFlags = []
  if (options.release !== undefined) cluster.useExecutable(id, { main: options.release, threads: 2 })
  cluster.start(id)
}

async function addMemberBySnapshot(cluster: ProcessCluster): Promise<string> {
  // The leader sends a snapshot only if it has compacted its log.
  for (let written = 0; written < 200; written++)
    await eventually('a large write', () => put(cluster, 'n1', 'large', MiB))
  const id = await cluster.addNode()
  await cluster.writeConfiguration()
  const { http, p2p, peer } = cluster.node(id)
  const time = await timed(async () => {
    startWithoutAgeing(cluster, id)
    const headers = { 'content-type': 'application/json' }
    const body = JSON.stringify({ id, http, p2p, peer })
    const response = await cluster.fetch('n1', '/v1/cluster/members', { method: 'POST', headers, body })
    assert(response.ok, await response.text())
    await cluster.ready([id], 180)
  })
  await eventually('a snapshot', async () => (await logOf(cluster, id)).includes('installed a snapshot'))
  return time
}

async function measure(name: string, ageing: Ageing): Promise<{ pauseMs: number; faults: number }> {
  const say = (text: string) => console.log(`${name}: ${text}`)
  await using cluster = await createProcessCluster({ threads: 2 })
  cluster.nodeFlags = [ageingFlag(ageing)]
  cluster.onCrash = ({ node, output }) => say(`${node} has crashed: ${output}`)
  const stillAgeing = new Set(ageing.headStartBytes === undefined ? [] : cluster.ids)
  cluster.onOutputLine = (id, line) => void (line === 'aged' && stillAgeing.delete(id))
  for (const id of cluster.ids) cluster.start(id)
  await cluster.ready(cluster.ids, 180)
  // A node looks at its MANIFEST after each batch.
  const isAged = async () => (await put(cluster, 'n1', 'day', 10)) && stillAgeing.size === 0
  say(`ageing took ${await timed(() => eventually('the nodes to age', isAged, 600, 100))}`)
  await writeSessions(cluster, 3)

  const termBefore = (await cluster.fetchClusterStatus('n1')).term
  await takeLongestPause(cluster)
  const writes = await writeSessions(cluster, Number(options.seconds))
  const pauseMs = await takeLongestPause(cluster)
  const elections = (await cluster.fetchClusterStatus('n1')).term - termBefore
  const failed = writes.filter((isWritten) => !isWritten).length
  say(`longest pause ${pauseMs} ms, ${elections} elections, ${failed} of ${writes.length} writes failed`)
  say(await describeResources(cluster))

  const backupTime = await timed(async () => {
    const response = await cluster.fetch('n1', '/v1/backup')
    await response.arrayBuffer()
    assert.equal(response.status, 200)
  })
  say(`backup in ${backupTime}, longest pause ${await takeLongestPause(cluster)} ms`)
  say(`new member by snapshot in ${await addMemberBySnapshot(cluster)}`)
  await cluster.kill(...cluster.ids)
  for (const id of cluster.ids) startWithoutAgeing(cluster, id)
  say(
    `all killed, and ready again in ${await timed(() => cluster.ready(cluster.ids, 180))}, ${await describeResources(cluster)}`,
  )
  for (const id of cluster.ids) {
    assert.equal((await (await cluster.fetch(id, '/v1/stores/default/keys/large')).bytes()).length, MiB)
    assert.doesNotMatch(await logOf(cluster, id), /corrupt/)
  }
  return { pauseMs, faults: elections + failed }
}

const headStartBytes = Number(options.days) * manifestBytesPerDay
const aged = await measure('aged', { headStartBytes, stepBytes: 32 * 1024, everyMs: 100 })
const young = await measure('young', { stepBytes: 0, everyMs: 100 })
console.log(`longest pause, aged : young = ${(aged.pauseMs / young.pauseMs).toFixed(2)}`)
process.exitCode = aged.pauseMs <= 2 * young.pauseMs && aged.faults === 0 ? 0 : 1
