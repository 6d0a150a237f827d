// The liveness tests for a healed cluster. Each test injects one fault, measures how soon the cluster serves
// again, and undoes the fault.

import type { Machine } from '../../../../src/testing/simulator/machine.ts'
import type { Random } from '../../../../src/testing/simulator/random.ts'
import type { Cluster } from '../cluster.ts'

/**
 * The leader and the other voters. All are running, and the other voters could elect a leader on their own.
 */
type Roles = { readonly leader: Machine; readonly others: readonly Machine[] }

/** Returns a description of the failure, or undefined if the test passed. */
type LivenessTest = (cluster: Cluster, random: Random, roles: Roles) => Promise<string | undefined>

const livenessTests: ReadonlyMap<string, LivenessTest> = new Map([
  ['leader on a thin line', thinLine],
  ['more writes than disks take', overload],
  ['leader with a sick disk', slowDiskTrial],
  ['leader with little bandwidth', littleBandwidth],
])

export const livenessTestNames: readonly string[] = [...livenessTests.keys()]

/** Runs the named liveness test, if it exists and the cluster has enough nodes for it. */
export async function runLivenessTest(
  name: string,
  cluster: Cluster,
  random: Random,
): Promise<string | undefined> {
  const livenessTest = livenessTests.get(name)
  const roles = rolesOf(cluster)
  if (livenessTest === undefined || roles === undefined) return undefined
  cluster.count(name)
  cluster.world.transcript.write(`${name}: ${roles.leader.id} leads`)
  return livenessTest(cluster, random, roles)
}

function rolesOf({ leader, intact, observer }: Cluster): Roles | undefined {
  const { voters } = observer.committedConfiguration
  const members = intact.filter(({ peer }) => voters.includes(peer))
  if (leader === undefined || !members.includes(leader) || members.length < Math.max(3, voters.length))
    return undefined
  return { leader, others: members.filter((machine) => machine !== leader) }
}

/**
 * Retries a small write until it is acknowledged, and returns the time taken in milliseconds. Gives up after
 * `within` milliseconds.
 */
async function firstWrite(
  cluster: Cluster,
  through: Machine,
  { within }: { readonly within: number },
): Promise<number> {
  const { world } = cluster
  const begun = world.now
  while (world.now - begun < within) {
    const change = { type: 'set', key: 'small', value: 'x' } as const
    const isDone = await cluster.change(through.id, change, begun + within - world.now).then(
      () => true,
      () => false,
    )
    if (isDone) break
    await world.sleep(10)
  }
  return world.now - begun
}

/**
 * Delays the leader's entries but not its heartbeats, and expects another node to take over and commit a
 * write.
 */
async function thinLine(
  cluster: Cluster,
  random: Random,
  { leader, others }: Roles,
): Promise<string | undefined> {
  const { network, electionMs } = cluster
  // A leader that received its leadership by a transfer keeps trying for thirty election timeouts.
  const within = 40 * electionMs
  for (const { peer } of others) network.slowDown(leader.peer, peer, 3 * within, 'bulk')
  const took = await firstWrite(cluster, random.pick(others), { within })
  network.heal()
  // Drops the messages in flight, because they would delay all later messages.
  for (const { peer } of others) network.breakConnection(leader.peer, peer)
  return took < within ? undefined : `no write in ${Math.round(took)} ms, though the others could commit`
}

/**
 * Gives the leader's links less bandwidth than the writes need, so that the logs still grow, but ever later.
 * Expects another node to take over.
 */
async function littleBandwidth(
  cluster: Cluster,
  random: Random,
  { leader, others }: Roles,
): Promise<string | undefined> {
  const { network, world } = cluster
  // The simulator's small window of entries takes most of a second at this rate.
  const bytesPerSecond = 14_000
  const bytes = 700
  const change = { type: 'set', key: 'large 0', value: 'v'.repeat(bytes) } as const
  const end = world.now + handoverMs
  while ((cluster.leader ?? leader) === leader && world.now < end) {
    // Again for each write, because the timer of an earlier fault can still heal the network.
    for (const { peer } of others) network.throttle(leader.peer, peer, bytesPerSecond)
    cluster.change(random.pick(others).id, change, 2000).catch(() => 'a slow leader lets writes time out')
    await world.sleep((1000 * bytes) / bytesPerSecond)
  }
  network.heal()
  for (const { peer } of others) network.breakConnection(leader.peer, peer)
  return world.now < end ? undefined : `${leader.id} still leads after ${handoverMs} ms`
}

/**
 * Makes the leader's state hang or its log slow, and expects the leader to hand over to a faster follower.
 */
async function slowDiskTrial(
  cluster: Cluster,
  random: Random,
  { leader, others }: Roles,
): Promise<string | undefined> {
  const { world } = cluster
  const release = random.happens(0.5) ? leader.liveState?.state.hang() : undefined
  if (release === undefined) leader.syncDelayMs = { log: 150, state: 0 }
  const end = world.now + handoverMs
  while (cluster.leader === leader && world.now < end) {
    await firstWrite(cluster, random.pick(others), { within: 500 })
    await world.sleep(100)
  }
  release?.()
  leader.syncDelayMs = { log: 0, state: 0 }
  return world.now < end ? undefined : `${leader.id} still leads after ${handoverMs} ms`
}

/**
 * The deadline for the handover, in milliseconds. It allows for followers that report slow writes from the
 * fault phase for five more seconds.
 */
const handoverMs = 15_000

const loading = { clients: 16, ms: 1000, timeoutMs: 300, bytes: 4000 }

/**
 * The deadline for a cluster with slow disks to work off its accepted writes, in milliseconds. The unapplied
 * log is bounded, so a few seconds are enough. A cluster that wasted its time on duplicate commands would
 * accept no more writes.
 */
const backlogMs = 12_000

/**
 * Clients write faster than the followers' slow disks can store, and then stop. A small write must succeed
 * soon afterwards, although the disks stay slow.
 */
async function overload(
  cluster: Cluster,
  random: Random,
  { leader, others }: Roles,
): Promise<string | undefined> {
  const { world } = cluster
  for (const machine of others) machine.diskLatencyFactor = 60
  const end = world.now + loading.ms
  const value = 'v'.repeat(loading.bytes)
  const nodes = [leader, ...others]
  const client = async (number: number) => {
    const through = nodes[number % nodes.length] ?? leader
    while (world.now < end) {
      const change = { type: 'set', key: `large ${number}`, value } as const
      await cluster.change(through.id, change, loading.timeoutMs).catch(() => world.sleep(20))
    }
  }
  await Promise.all(Array.from({ length: loading.clients }, (_, number) => client(number)))
  const took = await firstWrite(cluster, random.pick(others), { within: backlogMs })
  for (const machine of others) machine.diskLatencyFactor = 1
  return took < backlogMs ? undefined : `no small write in ${backlogMs} ms after the load had ended`
}
