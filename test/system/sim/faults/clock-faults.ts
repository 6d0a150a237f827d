// The simulator's faults of wall clocks. They are set at any moment, and at the moments at which no process
// counts the log time, or only an outdated one (rule 23).

import { idsOf, type Machine, peersOf } from '../../../../src/testing/simulator/machine.ts'
import type { Random } from '../../../../src/testing/simulator/random.ts'
import type { Cluster } from '../cluster.ts'

/** The names of these faults. After one of them, the log time may jump within the exception of rule 23. */
export const clockFaults = ['clock jump', 'clocks set while all are down', 'stale count'] as const

/** Moves the wall clock of one machine, or of most or all machines, as a faulty common time source would. */
export function jumpClock({ machines }: Cluster, random: Random): string {
  const size = random.pick([1000, 60_000, 86_400_000, 10 * 365 * 86_400_000])
  const offset = random.happens(0.3) ? 0 : random.happens(0.5) ? size : -size
  const count = random.pick([1, 1, (machines.length >> 1) + 1, machines.length, machines.length])
  const wrong = random.shuffled(machines).slice(0, count)
  for (const machine of wrong) machine.clockOffsetMs = offset
  return `${idsOf(wrong)} by ${offset} ms`
}

/** Stops all nodes, and moves clocks before any node starts again. */
export async function jumpClockWhileDown(cluster: Cluster, random: Random): Promise<string | undefined> {
  const { running } = cluster
  if (running.length === 0 || !(await restart(cluster, running, random))) return undefined
  return jumpClock(cluster, random)
}

/**
 * Freezes or cuts off a member, while the others restart under clocks that are set back. Their log time omits the
 * downtime, so the member's count is ahead. The member returns either to a leader, or when the others have
 * restarted once more, so that it has the only count.
 */
export async function leaveStaleCount(cluster: Cluster, random: Random): Promise<string | undefined> {
  const { machines, network, world, electionMs } = cluster
  const absent = cluster.victim(random)
  const others = () => cluster.running.filter((machine) => machine !== absent)
  if (absent === undefined || cluster.observer.committedConfiguration.voters.length < 3) return undefined
  if (!(await restart(cluster, others(), random))) return undefined
  const { process, peer } = absent
  network.heal()
  network.partition([peer], peersOf(machines.filter((machine) => machine !== absent)))
  const isFrozen = random.happens(0.5)
  if (isFrozen) process.freeze()
  for (const machine of machines) machine.clockOffsetMs -= 600_000
  // The others start within 1.5 s. Their new leader logs the step of the clocks.
  await world.sleep(1500 + 4 * electionMs)
  if (random.happens(0.7)) await restart(cluster, others(), random)
  network.heal()
  process.thaw()
  return `${absent.id} was ${isFrozen ? 'frozen' : 'cut off'}`
}

/** Stops all these nodes, or none if a fault may not stop one of them. Each starts after its own delay. */
async function restart(cluster: Cluster, machines: readonly Machine[], random: Random): Promise<boolean> {
  const { stoppable } = cluster
  if (!machines.every((machine) => stoppable.includes(machine))) return false
  const how = random.pick(['process', 'power'] as const)
  for (const machine of machines) await cluster.crash(machine, how)
  return true
}
