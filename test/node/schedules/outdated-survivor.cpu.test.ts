// Of three voters, n2 is lost, the state of n1 is corrupt, and n3 lacks entries that n1 has compacted. So neither
// survivor can repair the other, and the advice must say so.

import { setTimeout as delay } from 'node:timers/promises'
import { assert, expect, it } from 'vitest'
import { decideRecovery } from '../../../src/node/diagnosis/recovery-decision.ts'
import { inspectStoppedNode } from '../../../src/node/storage/recovery.ts'
import type { SimulatedCluster } from '../../support/simulated-cluster.ts'
import { inVirtualTime } from '../../support/virtual-time.ts'
import { makeLeader, startNodes, startScheduleCluster, write } from './steps.ts'

async function startSurvivors(): Promise<SimulatedCluster> {
  const parts = { segmentBytes: 4096, keptLogBytes: 0, maxLogBytes: 4096 }
  const cluster = await startScheduleCluster({ parts })
  await makeLeader(cluster, 'n1')
  await write(cluster, 'n1', 'early')
  await delay(1000)
  const lastIndex = cluster.node('n3').status?.lastIndex ?? 0
  await cluster.crash('n3')
  while ((cluster.node('n1').status?.baseIndex ?? 0) <= lastIndex + 5) {
    await write(cluster, 'n1', 'late', 'x'.repeat(500))
    await delay(200)
  }
  await cluster.crash('n2')
  const rows = await cluster.level('n1').rows()
  const [key, value] =
    rows.find(([row]) => Buffer.from(row).includes('early') && row[0] !== 0) ?? assert.fail()
  await cluster.level('n1').corrupt([{ type: 'put', key, value: value.map((byte) => byte ^ 1) }])
  await cluster.crash('n1')
  await startNodes(cluster, 'n1', 'n3')
  await delay(20_000)
  return cluster
}

it(
  'no node advises only to wait, or says that the cluster serves, while no member can repair another',
  inVirtualTime(async () => {
    await using cluster = await startSurvivors()
    // Leadership comes and goes, so each node is asked several times.
    for (let look = 0; look < 20; look++) {
      await delay(700)
      for (const id of ['n1', 'n3']) {
        const findings = cluster.node(id).diagnosis()
        expect(findings.flatMap(({ steps }) => steps).some(({ action }) => action !== 'wait')).toBe(true)
        expect(findings.map(({ summary }) => summary).join()).not.toContain('The cluster serves')
      }
      const repair = cluster
        .node('n1')
        .diagnosis()
        .find(({ problem }) => problem === 'repairing')
      expect(repair?.summary).toContain('That of n3 is too old.')
      expect(repair?.ifLost?.steps).toContainEqual(
        expect.objectContaining({ members: ['n1'], salvage: true }),
      )
    }
  }),
)

it(
  'trivet recover promises no write that only a member without a state has, and names that member',
  inVirtualTime(async () => {
    await using cluster = await startSurvivors()
    await cluster.stop('n3')
    await delay(10_000)
    const { finding } = decideRecovery({
      stoppedNode: await inspectStoppedNode(cluster.dataDirectory('n3')),
      data: '/data',
      host: { type: 'shell' },
      responses: new Map([['n1', { isReady: false, report: cluster.node('n1').notReadyReport()?.member }]]),
    })
    expect(finding.ifLost?.dataAtRisk).toMatch(
      /^Acknowledged writes that n3 lacks are lost\. .* n1 has later writes, but no intact state/,
    )
  }),
)
