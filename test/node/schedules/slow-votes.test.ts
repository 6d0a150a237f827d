// A vote is synced to disk before it is sent, so slow disks delay elections.

import { expect, it } from 'vitest'
import { inVirtualTime } from '../../support/virtual-time.ts'
import { makeLeader, readWithRetries, startScheduleCluster, write } from './steps.ts'

it(
  'elects a leader although every synced write takes longer than the election timeout (rule 12)',
  inVirtualTime(async () => {
    await using cluster = await startScheduleCluster({
      bootstrapRecord: { heartbeatMs: 20, electionMs: 100 },
    })
    await makeLeader(cluster, 'n1')
    await write(cluster, 'n1', 'paid')
    for (const id of cluster.ids) cluster.machine(id).syncDelayMs = { log: 160, state: 0 }
    await cluster.crash('n1')
    expect(await readWithRetries(cluster, 'n2', 'paid', 10_000)).toEqual({ value: 'v' })
  }),
)
