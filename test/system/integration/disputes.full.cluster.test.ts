// Real processes whose states differ without a majority: the commands that must not settle that by themselves, and
// the steps of "The members' states differ" in `docs/troubleshooting.md` (rule 9).

import { cp, readdir, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { loadPeerKey } from '../../../src/node/libp2p/peer-key.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { trivet } from '../../support/cli-process.ts'
import { createProcessCluster, type ProcessCluster } from '../../support/process-cluster.ts'

const keys = '/v1/stores/default/keys'

async function put(cluster: ProcessCluster, key: string, body: string): Promise<void> {
  const write = async () => (await cluster.fetch('n2', `${keys}/${key}`, { method: 'PUT', body })).ok
  await eventually(`a write of ${key}`, write, 120)
}

function run(cluster: ProcessCluster, id: string, ...words: readonly string[]) {
  return trivet([...words, '--endpoint', cluster.url(id)], { env: { TRIVET_TOKEN: cluster.token } })
}

async function accountAt(cluster: ProcessCluster, id: string): Promise<string> {
  return (await run(cluster, id, 'get', 'account', '--consistency', 'stale')).stdout.toString().trim()
}

async function alarmsAt(cluster: ProcessCluster, id: string): Promise<string> {
  const members = (await cluster.tryFetchClusterStatus(id))?.members ?? []
  return members.flatMap(({ alarms }) => alarms).join('\n')
}

/** Writes until these nodes have dropped all the segments that their logs have now. */
async function outrunLogs(cluster: ProcessCluster, ids: readonly string[]): Promise<void> {
  const segmentsOf = (id: string) => readdir(join(cluster.node(id).data, 'log'))
  const before = await Promise.all(ids.map(segmentsOf))
  const areGone = async () => {
    await put(cluster, 'filler', 'x'.repeat(200_000))
    const now = await Promise.all(ids.map(segmentsOf))
    return now.every((names, at) =>
      names.every((name) => !name.endsWith('.wal') || !before[at]?.includes(name)),
    )
  }
  await eventually('the logs to be compacted', areGone, 90, 200)
}

/** A member in a dispute is not ready, but it knows its leader. */
async function untilInDispute(cluster: ProcessCluster, ids: readonly string[]): Promise<void> {
  for (const id of ids) {
    const isInDispute = async () => {
      const status = await cluster.tryFetchClusterStatus(id)
      return (
        status?.leader !== undefined &&
        status.members.some(({ self, alarms }) => self && /differ/.test(alarms.join()))
      )
    }
    await eventually(`${id} to take part`, isInDispute, 180)
  }
}

async function deleteState(cluster: ProcessCluster, id: string): Promise<void> {
  const { data } = cluster.node(id)
  await cluster.stop(id)
  for (const name of await readdir(data))
    if (name.startsWith('state-')) await rm(join(data, name), { recursive: true })
  cluster.start(id)
}

/** n1 is right and n2 is wrong, and both have noticed. n3 is down, and needs a snapshot. */
async function startInDispute(): Promise<ProcessCluster> {
  const main = join(import.meta.dirname, '../../../src/cli/main.ts')
  await using onFailure = new AsyncDisposableStack()
  const cluster = onFailure.use(await createProcessCluster({ main, threads: 2 }))
  cluster.nodeFlags = [`--import=${new URL('faulty-memory.ts', import.meta.url)}`]
  for (const id of cluster.ids) cluster.start(id)
  await cluster.ready(cluster.ids, 120)
  await cluster.stop('n3')
  await outrunLogs(cluster, ['n1', 'n2'])
  await put(cluster, 'account', 'balance=100')
  await eventually('both alarms', async () => /differ.*\n.*differ/.test(await alarmsAt(cluster, 'n1')), 30)
  onFailure.move()
  return cluster
}

async function expectAllRight(cluster: ProcessCluster): Promise<void> {
  await cluster.ready(cluster.ids, 120)
  for (const id of cluster.ids) expect(await accountAt(cluster, id), id).toBe('balance=100')
  await eventually('the alarms to end', async () => !(await alarmsAt(cluster, 'n1')).includes('differ'))
}

it('backups name a dispute, no command settles it unasked, and deleting the wrong state ends it', async () => {
  await using cluster = await startInDispute()
  const file = join(cluster.directory, 'disputed.backup')
  const warning = expect.stringContaining('The states of n1 and n2 differ, so this backup may have wrong')
  expect(await run(cluster, 'n2', 'backup', file)).toMatchObject({ status: 0, stderr: warning })

  const refusal = { status: 1, stderr: expect.stringContaining('--settle-dispute') }
  const { http, p2p } = cluster.node('n1')
  const { peer } = await loadPeerKey(join(cluster.directory, 'new'))
  const replace = ['replace', 'n1', '--http', http, '--p2p', p2p, '--peer', peer, '--no-wait']
  expect(await run(cluster, 'n2', 'member', ...replace, '--force')).toMatchObject(refusal)
  expect(await run(cluster, 'n1', 'member', 'remove', 'n2', '--force')).toMatchObject(refusal)

  await cluster.kill('n1', 'n2')
  const { data } = cluster.node('n2')
  expect(await trivet(['backup', file, '--data', data])).toMatchObject({ status: 0, stderr: warning })
  expect(await trivet(['recover', '--data', data, '--force'])).toMatchObject(refusal)

  for (const id of cluster.ids) cluster.start(id)
  await untilInDispute(cluster, ['n1', 'n2'])
  expect([await accountAt(cluster, 'n1'), await accountAt(cluster, 'n2')]).toEqual([
    'balance=100',
    'balance=900',
  ])
  await deleteState(cluster, 'n2')
  await expectAllRight(cluster)
}, 400_000)

it('a copy of the wrong state is not served, and the right member repairs both when it returns', async () => {
  await using cluster = await startInDispute()
  await cluster.kill('n1', 'n2')
  cluster.start('n2')
  cluster.start('n3')
  await untilInDispute(cluster, ['n3'])
  expect((await cluster.fetch('n3', `${keys}/account`)).status).toBe(503)
  cluster.start('n1')
  await untilInDispute(cluster, ['n1'])
  expect([await accountAt(cluster, 'n1'), await accountAt(cluster, 'n3')]).toEqual([
    'balance=100',
    'balance=900',
  ])
  // The faulty memory is replaced.
  cluster.nodeFlags = []
  await Promise.all(['n2', 'n3'].map((id) => deleteState(cluster, id)))
  await cluster.ready(cluster.ids, 180)
  await eventually(() => expectAllRight(cluster))
}, 600_000)

it('with --settle-dispute, a member in a dispute can be removed, and a recovery keeps the chosen state', async () => {
  await using cluster = await startInDispute()
  await cluster.kill('n1', 'n2')
  const copy = `${cluster.node('n1').data}-copy`
  await cp(cluster.node('n1').data, copy, { recursive: true })
  expect(await trivet(['recover', '--data', copy, '--force', '--settle-dispute'])).toMatchObject({
    status: 0,
    stderr: '',
  })

  cluster.start('n1')
  cluster.start('n2')
  await untilInDispute(cluster, ['n1', 'n2'])
  expect(await run(cluster, 'n1', 'member', 'remove', 'n3'), 'n3 is in no dispute').toMatchObject({
    status: 0,
  })
  expect(await run(cluster, 'n1', 'member', 'remove', 'n2', '--settle-dispute')).toMatchObject({ status: 0 })
  await eventually('the alarm to end', async () => !(await alarmsAt(cluster, 'n1')).includes('differ'))
  expect(await accountAt(cluster, 'n1')).toBe('balance=100')
}, 400_000)
