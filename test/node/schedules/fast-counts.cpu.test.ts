// A member whose monotonic clock runs fast has too high a count of the log time (rule 23). The simulator's runs
// cannot show this, because their monotonic clocks are exact.

import { setTimeout as delay } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { inVirtualTime } from '../../support/virtual-time.ts'
import { makeLeader, readWithRetries, startScheduleCluster } from './steps.ts'

const ttl = 20_000

it(
  'a new leader does not continue from a count that is ahead of the clocks, so a fast machine cuts no TTL (rule 23)',
  inVirtualTime(async () => {
    await using cluster = await startScheduleCluster()
    await makeLeader(cluster, 'n2')
    await delay(2000)
    cluster.partition(['n3'], ['n1', 'n2'])
    const sentAt = performance.now()
    await cluster.change('n1', { type: 'set', key: 'lock', value: 'held', ttl })
    cluster.machine('n3').uptimeOffsetMs = 10_000
    expect(cluster.node('n3').time - cluster.node('n1').time).toBeGreaterThan(9000)
    await cluster.crash('n2')
    cluster.network.heal()
    while ((await readWithRetries(cluster, 'n1', 'lock'))?.value !== undefined) await delay(100)
    expect(performance.now() - sentAt).toBeGreaterThanOrEqual(ttl)
    expect(performance.now() - sentAt).toBeLessThan(ttl + 1000)
  }),
)
