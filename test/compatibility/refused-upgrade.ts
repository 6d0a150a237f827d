// Upgrades one node of a cluster that is too old for it. The node must name the upgrade steps, while the others
// serve on. Then one of those steps must work.

import { expect } from 'vitest'
import { eventually } from '../../src/testing/eventually.ts'
import { clientOf, createProcessCluster, type ProcessCluster } from '../support/process-cluster.ts'
import { Writers } from '../system/integration/load.ts'
import { report, seconds } from '../system/integration/rollout.ts'
import type { Executable } from './release.ts'
import { expectUpgraded, pace, settings } from './replicas.ts'

type Refusal = {
  /** The release that creates the cluster. */
  readonly first: Executable
  /** Whether that release has a command version that no hold can keep. */
  readonly hasOldFormats: boolean
  /** A later release that takes the cluster over with `--hold-upgrade`. */
  readonly held?: Executable | undefined
  /** The release to go through, node by node. Without it, all nodes are stopped. */
  readonly through?: Executable | undefined
}

export async function expectRefusedUpgrade({ first, hasOldFormats, held, through }: Refusal): Promise<void> {
  await using cluster = await createProcessCluster({ settings })
  const old = held ?? first
  const oldFlags = held ? ['--hold-upgrade'] : []
  await restart(cluster, cluster.ids, first)
  if (held) await restart(cluster, cluster.ids, held, oldFlags)
  await using client = clientOf(cluster, { timeout: seconds * 1000 })
  const writers = await Writers.start([client], 3, () => pace(cluster))
  await writers.gapAfter(performance.now(), seconds)

  await cluster.stop('n1')
  cluster.useExecutable('n1')
  if (hasOldFormats) await expectRefusedHold(cluster)
  cluster.start('n1')
  const steps = /stop all nodes.*0\.8\.0/
  const refusal = async () => {
    const response = await cluster.fetch('n1', '/readyz')
    const { detail } = (await response.json()) as { detail: string }
    expect([response.status, detail]).toEqual([503, expect.stringMatching(steps)])
    expect(cluster.output('n1')).toMatch(steps)
    report(`n1 refuses: ${detail}`)
  }
  await eventually(refusal, { seconds, pauseMs: 200 })
  await writers.gapAfter(performance.now(), seconds)

  if (through) {
    // The refused node must have written nothing that keeps it from going back.
    await restart(cluster, ['n1'], old, oldFlags)
    for (const id of cluster.ids) await restart(cluster, [id], through)
    const isFinished = async () => (await client.cluster()).upgrade?.wayBack === 'closed'
    await eventually('the first upgrade to finish', isFinished, seconds)
    for (const id of cluster.ids) await restart(cluster, [id])
  } else await restart(cluster, cluster.ids)
  await writers.gapAfter(performance.now(), seconds)
  await writers.stop()
  expect(writers.failures).toEqual(new Map())
  await expectUpgraded(cluster, writers.acknowledged)
}

async function expectRefusedHold(cluster: ProcessCluster): Promise<void> {
  cluster.start('n1', '--hold-upgrade')
  await eventually('n1 to end', () => cluster.state('n1') === 'down', seconds)
  expect(cluster.process('n1').exitCode).toBe(1)
  const [refusal] = /--hold-upgrade cannot keep .*0\.8\.0.*without the hold/.exec(cluster.output('n1')) ?? []
  expect(refusal, cluster.output('n1')).toBeDefined()
  report(`n1 ends: ${refusal}`)
}

/** Stops these nodes, and then starts them together. Without an executable, they get the current version. */
async function restart(
  cluster: ProcessCluster,
  ids: readonly string[],
  executable?: Executable,
  flags: readonly string[] = [],
): Promise<void> {
  await Promise.all(ids.map((id) => cluster.stop(id)))
  for (const id of ids) {
    cluster.useExecutable(id, executable)
    cluster.start(id, ...flags)
  }
  await cluster.ready(cluster.ids, seconds)
}
