// Checks that a wrong state accepts no write once its node has reported a dispute for some seconds (rule 9).

import { alarmsOf, isDispute } from '../../../../src/protocol/alarms.ts'
import { TrivetError } from '../../../../src/protocol/errors.ts'
import type { Machine } from '../../../../src/testing/simulator/machine.ts'
import { type Cluster, token } from '../cluster.ts'
import { garbling, hasWrongState } from '../faults/data-fault-tracker.ts'
import { isDefect } from './node-reports.ts'

const intervalMs = 250

/** A new dispute may wait three seconds for the digests of a majority. */
const maxServingMs = 3000

export function reportsDispute({ node }: Machine): boolean {
  if (node?.internals === undefined) return false
  return node.cluster().members.some((member) => member.self && alarmsOf(member).some(isDispute))
}

/** Call this when the machine is about to apply an entry wrongly. The check ends when the cluster is healed. */
export async function checkDisputedWrites(cluster: Cluster, machine: Machine): Promise<void> {
  const { world, observer } = cluster
  const isWrongAndDisputed = () => hasWrongState(machine) && reportsDispute(machine)
  const command = {
    type: 'delete',
    token,
    store: garbling.meant,
    key: Buffer.from('probe'),
    conditions: [],
  } as const
  let since: number | undefined
  for (; !cluster.isHealed; await world.sleep(intervalMs)) {
    since = isWrongAndDisputed() ? (since ?? world.now) : undefined
    if (since === undefined || world.now <= since + maxServingMs) continue
    try {
      await cluster.within(machine.id, (node) => node.execute(command, { deadline: world.now + intervalMs }))
      if (isWrongAndDisputed())
        observer.reportViolation('a disputed state serves no write (rule 9)', machine.id)
    } catch (error) {
      if (isDefect(error)) observer.reportViolation('a write is refused in words', String(error))
      if (error instanceof TrivetError) world.transcript.write(`${machine.id} is disputed: ${error.code}`)
    }
  }
}
