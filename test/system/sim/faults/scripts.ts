// Scripted sequences of faults, with the order and timing that are most likely to reveal a bug.

import { logEvents } from '../../../../src/node/model/log-events.ts'
import { type Machine, peersOf } from '../../../../src/testing/simulator/machine.ts'
import type { Random } from '../../../../src/testing/simulator/random.ts'
import type { Cluster } from '../cluster.ts'
import { addMember, removeMember, replaceMember } from './member-faults.ts'

/**
 * Cuts off the leader. The other nodes notice at once and elect a new leader, while the old leader still
 * believes that it leads.
 */
export function depose(cluster: Cluster, random: Random): string | undefined {
  const { leader, network, world } = cluster
  if (leader === undefined || cluster.machines.length < 3) return undefined
  const others = cluster.machines.filter((machine) => machine !== leader)
  network.partition([leader.peer], peersOf(others))
  for (const other of others) network.breakConnection(leader.peer, other.peer)
  if (random.happens(0.5)) world.after(random.below(200), () => network.heal())
  return leader.id
}

/**
 * Like `depose`, but the learners and a minority of the voters stay with the old leader, and keep sending it
 * ReadIndex requests.
 */
export async function deposeWithMinority(cluster: Cluster, random: Random): Promise<string | undefined> {
  const { leader, network, world, machines, electionMs } = cluster
  const { voters } = cluster.observer.committedConfiguration
  if (leader === undefined || voters.length < 3) return undefined
  const followers = machines.filter((machine) => machine !== leader && voters.includes(machine.peer))
  const majority = random.shuffled(followers).slice(0, Math.floor(voters.length / 2) + 1)
  network.heal()
  network.partition(peersOf(majority), peersOf(machines.filter((machine) => !majority.includes(machine))))
  for (const { peer } of majority) network.breakConnection(leader.peer, peer)
  // Once a new leader exists, its followers may reach the old leader before the new leader does.
  const forget = cluster.listen((from, { type }) => {
    if (type !== 'append' || from === leader.peer) return
    forget()
    if (random.happens(0.5)) return
    world.after(0, () => {
      if (cluster.isHealed) return
      network.heal()
      network.partition([leader.peer], [from])
    })
  })
  world.after(electionMs - 1, forget)
  world.after(electionMs, () => network.heal())
  await play(cluster, random, 2 * electionMs)
  return leader.id
}

/** Isolates the leader, and reconnects it just when its successor crashes or is cut off. */
export function reviveOldLeader(cluster: Cluster, random: Random): string | undefined {
  const { leader, network, world, machines } = cluster
  if (leader === undefined || machines.length < 3) return undefined
  const others = machines.filter((machine) => machine !== leader)
  network.partition([leader.peer], peersOf(others))
  for (const other of others) network.breakConnection(leader.peer, other.peer)
  world.after(60 + random.below(400), () => {
    if (cluster.isHealed) return
    const successor = others.find(({ node }) => node?.status?.role === 'leader')
    network.heal()
    if (successor === undefined || !cluster.stoppable.includes(successor)) return
    if (random.happens(0.5)) void cluster.crash(successor, random.pick(['process', 'power']))
    else network.partition([successor.peer], peersOf(machines.filter((machine) => machine !== successor)))
  })
  return leader.id
}

/** Delays the followers' responses, so that they reach the leader when the followers no longer follow it. */
export function answerLate(cluster: Cluster, random: Random): string | undefined {
  const { leader, network, world, machines } = cluster
  if (leader === undefined || machines.length < 3) return undefined
  const others = machines.filter((machine) => machine !== leader)
  const late = random.pick([100, 250, 500])
  for (const other of others) network.slowDown(other.peer, leader.peer, late)
  world.after(5 + random.below(60), () => {
    if (cluster.isHealed) return
    for (const other of others) network.cutOneWay(leader.peer, other.peer)
  })
  world.after(late * 2 + random.below(500), () => network.heal())
  return `to ${leader.id} by ${late} ms`
}

/**
 * Delays the responses to heartbeats but not the acknowledgements of entries, and restarts a follower in the
 * meantime.
 */
export function slowControl(cluster: Cluster, random: Random): string | undefined {
  const { leader, network, world, machines } = cluster
  if (leader === undefined || machines.length < 3) return undefined
  const others = machines.filter((machine) => machine !== leader)
  const slow = random.pick([50, 100, 300])
  for (const other of others) network.slowDown(other.peer, leader.peer, slow, 'control')
  world.after(slow * 3 + random.below(500), () => network.heal())
  const follower = random.pick(others)
  world.after(slow + random.below(50), () => {
    if (cluster.isHealed || !cluster.stoppable.includes(follower)) return
    void follower.crash().then(() => {
      if (follower.mayStart) follower.start()
    })
  })
  return `to ${leader.id} by ${slow} ms, and ${follower.id} starts anew`
}

/**
 * Pauses the leader during a heartbeat round, for long enough that another leader is elected. The responses
 * arrive when the old leader resumes.
 */
export function freezeInRound(cluster: Cluster, random: Random): string | undefined {
  const { leader, world } = cluster
  if (leader === undefined) return undefined
  const { process } = leader
  const ms = random.pick([250, 500, 800])
  const forget = cluster.listen((from, { type }) => {
    if (from !== leader.peer || type !== 'heartbeat') return
    forget()
    if (cluster.isHealed) return
    world.after(0, () => process.freeze())
    world.after(ms, () => process.thaw())
  })
  return `${leader.id} for ${ms} ms`
}

/**
 * Delays the followers' responses more and more, each time by less than the election timeout, so that the
 * leader never doubts its leadership. Then the followers stop hearing from the leader and elect another one,
 * while their earlier responses are still arriving.
 */
export async function creepingDelay(cluster: Cluster, random: Random): Promise<string | undefined> {
  const { leader, network, world, machines, electionMs } = cluster
  if (leader === undefined || machines.length < 3) return undefined
  network.heal()
  const others = machines.filter((machine) => machine !== leader)
  const steps = random.pick([4, 5, 6])
  const more = 0.6 * electionMs
  for (let step = 1; step <= steps; step++) {
    world.after((step - 1) * electionMs, () => {
      if (cluster.isHealed || cluster.leader !== leader) return
      for (const other of others) network.slowDown(other.peer, leader.peer, step * more)
    })
  }
  const cutAt = (steps + 0.2 + random.next() / 2) * electionMs
  world.after(cutAt, () => {
    if (cluster.isHealed || cluster.leader !== leader) return
    for (const other of others) network.cutOneWay(leader.peer, other.peer)
  })
  const end = cutAt + steps * more + random.below(300)
  world.after(end, () => network.heal())
  await play(cluster, random, end)
  return `to ${leader.id} by ${steps * more} ms in the end`
}

/**
 * Restarts a follower twice. At the second restart, the leader has just received the follower's first
 * ReadIndex requests, and no heartbeat round has confirmed them yet. The other followers acknowledge entries,
 * but get no heartbeats. So the responses reach a node that has restarted, has sent new requests, and lags
 * behind.
 */
export async function restartDuringReadIndex(cluster: Cluster, random: Random): Promise<string | undefined> {
  const { leader, network, world, machines, electionMs } = cluster
  const members = machines.filter((machine) => machine !== leader && machine.node?.internals !== undefined)
  if (leader === undefined || members.length < 2) return undefined
  const follower = random.pick(members)
  const slow = electionMs * random.pick([1, 2, 3])
  const again = () => {
    if (cluster.isHealed || !cluster.stoppable.includes(follower)) return false
    void follower.crash().then(() => {
      if (follower.mayStart) follower.start()
    })
    return true
  }
  if (!again()) return undefined
  network.heal()
  const forget = cluster.listen((from, { type, to }) => {
    if (from !== follower.peer || to !== leader.peer || type !== 'readIndex') return
    forget()
    for (const member of members) network.slowDown(leader.peer, member.peer, slow, 'control')
    // Waits long enough for a few requests, so that their ids exceed those that the next start uses up before
    // it knows a leader.
    world.after((0.1 + random.next() / 2) * slow, () => {
      if (!again()) return
      network.slowDown(leader.peer, follower.peer, 3 * slow, 'bulk')
      network.slowDown(follower.peer, leader.peer, slow / 2, 'control')
    })
    world.after(4 * slow, () => network.heal())
  })
  world.after(1000, forget)
  await play(cluster, random, 4 * slow + 200)
  return `${follower.id}, which asks ${leader.id}, by ${slow} ms`
}

/** Usually waits until the scripted sequence has ended, so that no other fault interferes with it. */
async function play(cluster: Cluster, random: Random, ms: number): Promise<void> {
  if (random.happens(0.8)) await cluster.world.sleep(ms)
}

/** Makes a member need a snapshot, and crashes the member while it installs the snapshot. */
export async function crashInInstall(cluster: Cluster, random: Random): Promise<string | undefined> {
  const absent = pickStraggler(cluster, random)
  if (absent === undefined) return undefined
  const how = random.pick<'process' | 'power'>(['process', 'power'])
  const forget = cluster.listenToLogs((machine, _sentence, event) => {
    if (machine !== absent || event !== logEvents.snapshotReceived) return
    forget()
    machine.armDiskTrap(random.below(24), () => {
      if (!cluster.isHealed && cluster.stoppable.includes(machine)) void cluster.crash(machine, how)
    })
  })
  await leaveBehind(cluster, random, absent)
  cluster.world.after(2000, forget)
  await play(cluster, random, 500)
  return `${absent.id}, by ${how}`
}

/** Makes a member need a snapshot. When the transfer begins, cuts its links, and may depose the leader. */
export async function cutInSnapshot(cluster: Cluster, random: Random): Promise<string | undefined> {
  const { world, network } = cluster
  const absent = pickStraggler(cluster, random)
  if (absent === undefined) return undefined
  const forget = cluster.listenToLogs((machine, _sentence, event) => {
    if (machine !== absent || event !== logEvents.snapshotStarted) return
    forget()
    world.after(random.below(10), () => {
      if (cluster.isHealed) return
      const others = cluster.machines.filter((other) => other !== absent && random.happens(0.8))
      network.partition([absent.peer], peersOf(others))
      for (const { peer } of others) network.breakConnection(absent.peer, peer)
      const deposed = random.happens(0.5) ? depose(cluster, random) : undefined
      world.transcript.write(`cuts the snapshot of ${absent.id}, and deposes ${deposed ?? 'nobody'}`)
      world.after(random.below(3000), () => network.heal())
    })
  })
  await leaveBehind(cluster, random, absent)
  world.after(2000, forget)
  await play(cluster, random, 500)
  return absent.id
}

function runningMembers({ machines }: Cluster): Machine[] {
  return machines.filter((machine) => machine.node?.internals !== undefined)
}

function pickStraggler(cluster: Cluster, random: Random): Machine | undefined {
  const members = runningMembers(cluster)
  if (members.length < 3) return undefined
  const straggler = random.pick(members)
  return cluster.stoppable.includes(straggler) ? straggler : undefined
}

/**
 * Stops a member while all others restart. They then forget its progress, and compact the log entries that it
 * lacks. So the member needs a snapshot when it returns.
 */
async function leaveBehind(cluster: Cluster, random: Random, absent: Machine): Promise<void> {
  const { world, network } = cluster
  const members = runningMembers(cluster)
  const start = (machine: Machine) => {
    if (machine.mayStart) machine.start()
  }
  network.heal()
  await absent.crash()
  for (const machine of members) {
    if (machine === absent || cluster.isHealed || !cluster.stoppable.includes(machine)) continue
    await machine.crash()
    start(machine)
    await world.sleep(2 * cluster.electionMs)
  }
  await world.sleep(500 + random.below(2000))
  start(absent)
}

/**
 * Requests several membership changes in quick succession, each with a short timeout, while the followers
 * acknowledge slowly.
 */
export async function rapidMemberChanges(cluster: Cluster, random: Random): Promise<string | undefined> {
  const { leader, network, world, machines, electionMs } = cluster
  if (leader === undefined) return undefined
  const slow = electionMs * (0.2 + random.next() * 0.4)
  for (const other of machines) {
    if (other !== leader) network.slowDown(other.peer, leader.peer, slow)
  }
  const count = 2 + random.below(4)
  for (let at = 0; at < count; at++) {
    world.after((at * slow) / 3, () => {
      if (cluster.isHealed) return
      const through = random.happens(0.7) ? leader : undefined
      const ask = random.pick([addMember, removeMember, replaceMember])
      const asked = ask(cluster, random, { timeoutMs: slow / 4, through })
      if (asked !== undefined) world.transcript.write(`asks in a hurry: ${asked}`)
    })
  }
  world.after(slow * (count + 3), () => network.heal())
  await play(cluster, random, slow * (count + 3))
  return `${count} through ${leader.id}, slow by ${Math.round(slow)} ms`
}
