// The simulator's process faults: nodes are killed, lose power, pause or restart cleanly.

import { TrivetError } from '../../../../src/protocol/errors.ts'
import { idsOf } from '../../../../src/testing/simulator/machine.ts'
import type { Random } from '../../../../src/testing/simulator/random.ts'
import type { Cluster } from '../cluster.ts'

export async function crashOne(
  cluster: Cluster,
  random: Random,
  how: 'process' | 'power',
): Promise<string | undefined> {
  const machine = cluster.victim(random)
  if (machine === undefined) return undefined
  await cluster.crash(machine, how)
  return machine.id
}

/** Crashes a node during a disk call, either in the first calls of a start or in those of a write. */
export function crashInDiskCall(cluster: Cluster, random: Random): string | undefined {
  const machine = cluster.victim(random)
  if (machine === undefined) return undefined
  const how = random.pick<'process' | 'power'>(['process', 'power'])
  const calls = random.below(random.pick([3, 30]))
  const end = () => {
    if (!cluster.isHealed && cluster.stoppable.includes(machine)) void cluster.crash(machine, how)
  }
  const lay = () => machine.armDiskTrap(calls, end)
  if (random.happens(0.5)) lay()
  else {
    // Crashes the node now, and arms the trap for its next start.
    void cluster.crash(machine, how).then(() => {
      if (machine.mayStart) machine.start()
      lay()
    })
  }
  return `${machine.id} by ${how} after ${calls} calls`
}

export async function crashAll(cluster: Cluster, how: 'process' | 'power'): Promise<string | undefined> {
  const { running, stoppable } = cluster
  if (stoppable.length < running.length || running.length === 0) return undefined
  for (const machine of running) await cluster.crash(machine, how)
  return idsOf(running)
}

export function restartCleanly(cluster: Cluster, random: Random): string | undefined {
  const machine = cluster.victim(random)
  const node = machine?.node
  if (machine === undefined || node === undefined) return undefined
  const { process } = machine
  const end = () => {
    if (process.isAlive) void cluster.crash(machine, 'process')
  }
  // The process exits after the stop, whether the stop succeeds or fails.
  process.runClientCall(() => node.stop()).then(end, end)
  return machine.id
}

/** Pauses a node's process for a while, like SIGSTOP and SIGCONT. */
export function freeze(cluster: Cluster, random: Random): string | undefined {
  const machine = cluster.victim(random)
  if (machine === undefined) return undefined
  const { process } = machine
  const ms = random.pick([30, 200, 1000, 3000])
  process.freeze()
  cluster.world.after(ms, () => process.thaw())
  return `${machine.id} for ${ms} ms`
}

export function transfer(cluster: Cluster, random: Random): string | undefined {
  const [through, to] = random.shuffled(cluster.running)
  if (through?.node === undefined || to === undefined) return undefined
  const call = through.node.transferLeadership(to.id, { deadline: cluster.world.now + 100 })
  call.catch((error: unknown) => {
    // A `TrivetError` is acceptable, because the transfer may be impossible right now.
    if (!(error instanceof TrivetError))
      cluster.observer.reportViolation('a transfer is refused in words', String(error))
  })
  return `to ${to.id} through ${through.id}`
}

/**
 * Stops the voters that have the last committed entry, if some voters lack it. Each restarts after its own
 * random delay.
 */
export async function stopNodesWithLastWrite(cluster: Cluster, random: Random): Promise<string | undefined> {
  const { observer, stoppable, network } = cluster
  const { voters } = observer.committedConfiguration
  const withLastWrite = stoppable.filter(
    (machine) => voters.includes(machine.peer) && observer.hasCommitted(machine),
  )
  if (withLastWrite.length === 0 || withLastWrite.length === voters.length) return undefined
  for (const machine of withLastWrite) {
    await cluster.stop(machine, random.pick(['process', 'power']))
    cluster.startLater(machine, random.pick([0, 500, 1500]))
  }
  // Heals the network, so that the remaining voters can reach the first node that comes back.
  network.heal()
  return idsOf(withLastWrite)
}
