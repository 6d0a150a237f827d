// Checks that the wall time follows the voters' clocks in a healed cluster, while the log time only counts on
// (rule 23).

import type { Cluster } from '../cluster.ts'

/** The offset may lie a second outside the middle clocks. The rest is for the latency of a status. */
const toleranceMs = 1020

/**
 * Within this many milliseconds, a leader has heard every clock, and has logged the offset. A status from before
 * the healing counts for 3 s.
 */
const followMs = 5000

/** Waits until the wall time of the committed log lies between the middle clocks of the voters. */
export async function checkWallTime({ world, logTime, machines, observer }: Cluster): Promise<void> {
  const deadline = world.now + followMs
  for (;;) {
    const { voters } = observer.committedConfiguration
    const clocks = machines
      .filter(({ peer }) => voters.includes(peer))
      .map(({ clockOffsetMs }) => clockOffsetMs)
      .sort((a, b) => a - b)
    const [min = 0, max = 0] = [clocks[(clocks.length - 1) >> 1], clocks[clocks.length >> 1]]
    const error = logTime.wallErrorMs
    if (error === undefined || (min - toleranceMs <= error && error <= max + toleranceMs)) return
    if (world.now > deadline) {
      const facts = `it is ${error} ms ahead, and the clocks are ${clocks.join(', ')} ms ahead`
      return observer.reportViolation("the wall time follows the voters' clocks (rule 23)", facts)
    }
    await world.sleep(100)
  }
}

/** Moves all wall clocks, as a faulty common time source could. Only the wall time may follow them. */
export async function stepAllClocks(cluster: Cluster, stepMs: number): Promise<void> {
  const { world, machines, observer, time: before } = cluster
  for (const machine of machines) machine.clockOffsetMs += stepMs
  await world.sleep(2000)
  const { time: after } = cluster
  // A change of the leader loses the latency of a status.
  if (before !== undefined && after !== undefined && (after - before < 1900 || after - before > 2002))
    observer.reportViolation(
      'the log time neither jumps nor stops when clocks are set (rule 23)',
      `${after - before} ms in 2000`,
    )
  await checkWallTime(cluster)
}
