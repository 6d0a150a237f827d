// A follower answers a write before the leader knows that it is committed, and reads allow for that (rule 40).

import assert from 'node:assert/strict'
import { setTimeout as delay } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { featureVersions } from '../../../src/store/model/features.ts'
import type { SimulatedCluster } from '../../support/simulated-cluster.ts'
import { inVirtualTime } from '../../support/virtual-time.ts'
import { makeLeader, startScheduleCluster, unlessRefused, write } from './steps.ts'

/** n1 leads, and its state has the command version. */
async function start(commandVersion: number = featureVersions.followerCommit): Promise<SimulatedCluster> {
  const cluster = await startScheduleCluster({ commandVersion })
  await makeLeader(cluster, 'n1')
  await write(cluster, 'n1', 'first')
  await delay(1000)
  return cluster
}

function delayEntries(cluster: SimulatedCluster, to: string, ms: number): void {
  cluster.network.slowDown('peer-n1', `peer-${to}`, ms, 'bulk')
}

function delayApply(cluster: SimulatedCluster, id: string, ms: number): void {
  const machine = cluster.node(id).internals?.machine
  assert(machine !== undefined, `${id} has a state`)
  const apply = machine.apply.bind(machine)
  machine.apply = (...parameters) => delay(ms).then(() => apply(...parameters))
}

it.for([
  [featureVersions.followerCommit, true],
  [featureVersions.followerCommit - 1, false],
] as const)(
  'a read sees what a follower has answered, at command version %i (rule 40)',
  inVirtualTime(async ([commandVersion, isFollowerAhead]: readonly [number, boolean]) => {
    await using cluster = await start(commandVersion)
    delayEntries(cluster, 'n3', 300)
    cluster.network.slowDown('peer-n2', 'peer-n1', 100)
    await cluster.set('n2', 'paid', 'v')
    const commitIndexOf = (id: string) => cluster.node(id).status?.commitIndex ?? 0
    expect(commitIndexOf('n2') > commitIndexOf('n1')).toBe(isFollowerAhead)
    expect(await Promise.all(cluster.ids.map((id) => cluster.get(id, 'paid')))).toEqual(['v', 'v', 'v'])
  }),
)

it(
  'the next leader releases the reads that wait for entries which never commit (rule 40)',
  inVirtualTime(async () => {
    await using cluster = await start()
    const followers = ['n2', 'n3']
    for (const id of followers) delayEntries(cluster, id, 60_000)
    // The next leader's log stays shorter than these entries.
    for (let count = 0; count < 5; count++) await unlessRefused(cluster.set('n2', 'lost', 'v', 50))
    const reads = followers.map((id) => cluster.read(id, 'lost', 10_000))
    expect(await Promise.race([...reads, delay(100, 'waiting')])).toBe('waiting')
    await cluster.crash('n1')
    expect(await Promise.all(reads)).toEqual([undefined, undefined])
  }),
)

it(
  'a later term releases no read before an entry of that term is applied (rule 40)',
  inVirtualTime(async () => {
    await using cluster = await start()
    delayApply(cluster, 'n3', 2000)
    await cluster.set('n1', 'other', 'v')
    await delay(100)
    await cluster.set('n1', 'paid', 'v')
    const read = cluster.read('n3', 'paid', 10_000)
    await delay(100)
    await makeLeader(cluster, 'n2')
    expect(await read).toBeDefined()
  }),
)

it(
  'a leader announces nothing while only its configuration has the command version (rule 21) (rule 40)',
  inVirtualTime(async () => {
    await using cluster = await start(featureVersions.followerCommit - 1)
    const leader = cluster.node('n1')
    const versionsAtAnnouncements = new Set<number>()
    delayApply(cluster, 'n1', 1000)
    cluster.network.slowDown('peer-n2', 'peer-n1', 20)
    delayEntries(cluster, 'n3', 50)
    cluster.network.change({
      commandVersion: undefined,
      tap(_from, _to, sent) {
        if (sent.type === 'raft' && sent.message.type === 'saved')
          versionsAtAnnouncements.add(leader.state.versionInForce)
      },
    })
    for (const end = performance.now() + 5000; performance.now() < end; await delay(200))
      await write(cluster, 'n2', 'key')
    expect([...versionsAtAnnouncements]).toEqual([featureVersions.followerCommit])
  }),
)
