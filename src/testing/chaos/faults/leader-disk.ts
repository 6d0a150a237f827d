// Faults that make the leader's disk slow or hang while its process keeps running. The leader must transfer
// its leadership and raise an alarm (rule 14).

import { alarmsOf, hasProblem } from '../../../protocol/alarms.ts'
import { eventually } from '../../eventually.ts'
import type { DiskControl } from '../cluster/disk-control.ts'
import { nodePollIntervalMs } from '../cluster/local-nodes.ts'
import type { Fault } from './fault.ts'

/** How long the leader may take to transfer its leadership, in seconds after the planned end of the fault. */
const handoverSeconds = 30

function leaderDiskFault(
  name: string,
  symptom: string,
  setFaulty: (disk: DiskControl, isFaulty: boolean) => Promise<void>,
): Fault {
  return {
    name,
    description: `${symptom} at the leader, until it has handed over and raised an alarm`,
    needsDiskHook: true,
    canRunInBackground: false,
    // A second fault could make the other nodes unhealthy too, and then no node could take over the
    // leadership.
    mustRunAlone: true,
    staysAvailable: true,
    begin: async ({ cluster }) => {
      const leader = await cluster.leader()
      const { disk } = cluster.node(leader)
      await setFaulty(disk, true)
      const hasReacted = async () => {
        const status = await cluster.tryFetchClusterStatus(leader)
        const own = status?.members.find(({ self }) => self)
        const hasAlarm = own && alarmsOf(own).some((alarm) => hasProblem(alarm, 'disk-slow', 'disk-hung'))
        return hasAlarm === true && (status?.leader ?? leader) !== leader ? true : undefined
      }
      return {
        description: `${leader}: ${symptom}`,
        nodes: [leader],
        waitForReaction: () =>
          eventually(
            `${leader} to hand over and raise an alarm`,
            hasReacted,
            handoverSeconds,
            nodePollIntervalMs,
          ),
        heal: () => setFaulty(disk, false),
      }
    },
  }
}

export const leaderDiskFaults: readonly Fault[] = [
  leaderDiskFault('state-hangs', 'syncs of the state hang', (disk, isFaulty) =>
    disk.hangStateSyncs(isFaulty),
  ),
  leaderDiskFault('leader-slow', 'every sync takes 700 ms', (disk, isFaulty) =>
    disk.setSyncDelay(isFaulty ? 700 : 0),
  ),
]
