// Runs the code of `trivet recover` on the disk of a simulated machine.

import {
  decideRecovery,
  type ReadinessResponse,
  type RecoveryDecision,
} from '../../../../src/node/diagnosis/recovery-decision.ts'
import { inspectStoppedNode, type RecoveryOptions, recover } from '../../../../src/node/storage/recovery.ts'
import { Storage } from '../../../../src/node/storage/storage.ts'
import type { DirectoryCopy, Machine } from '../../../../src/testing/simulator/machine.ts'
import { isDefect } from '../checks/node-reports.ts'
import type { Cluster } from '../cluster.ts'

type RecoverOptions = {
  readonly salvage: boolean
  readonly settleDispute?: boolean
  /**
   * If set, the command runs as with `--force`, and calls this function before it changes anything. Otherwise
   * the command is a dry run.
   */
  readonly beforeChange?: () => Promise<void>
}

/** Runs `trivet recover` and returns its decision, or undefined if it fails with an error. */
export async function runRecover(
  cluster: Cluster,
  machine: Machine,
  { salvage, settleDispute = false, beforeChange }: RecoverOptions,
): Promise<RecoveryDecision | undefined> {
  const says = (words: string): void =>
    cluster.world.transcript.write(`trivet recover at ${machine.id} says: ${words}`)
  try {
    if (machine.isRunning) throw new Error(`The directory of ${machine.id} is in use by another process.`)
    const place = placeOf(machine)
    const stopped = await inspectStoppedNode(place, { salvage })
    const answers = answersOf(cluster, [...stopped.configuration.members, ...machine.settings.nodes])
    const decision = decideRecovery({
      stoppedNode: stopped,
      data: place.directory,
      host: { type: 'shell' },
      responses: answers,
      settleDispute,
    })
    says(`${decision.type}: ${decision.finding.summary}`)
    if (decision.type === 'refused' || beforeChange === undefined) return decision
    await beforeChange()
    await recover(place, stopped)
    return decision
  } catch (error) {
    if (isDefect(error)) throw error
    says(String(error))
    return undefined
  }
}

/** The responses of these nodes to `/readyz`. */
function answersOf(
  { machines }: Cluster,
  asked: readonly { readonly id: string }[],
): ReadonlyMap<string, ReadinessResponse> {
  const answers = new Map<string, ReadinessResponse>()
  for (const { id, node } of machines) {
    if (node === undefined || !asked.some((one) => one.id === id)) continue
    answers.set(id, { isReady: node.notReadyReasons().length === 0, report: node.notReadyReport()?.member })
  }
  return answers
}

/**
 * Returns those of `keys` that a cluster would have after a recovery from this directory. `scratch` only
 * provides the disk.
 */
export async function keysAfterRecovery(
  scratch: Machine,
  {
    directory,
    store,
    keys,
  }: { readonly directory: DirectoryCopy; readonly store: string; readonly keys: readonly string[] },
): Promise<ReadonlySet<string>> {
  await scratch.putBack(directory)
  const place = placeOf(scratch)
  try {
    await recover(place, await inspectStoppedNode(place))
  } catch (error) {
    if (isDefect(error)) throw error
    // The command refuses this directory, so no key can be recovered from it.
    return new Set()
  }
  const storage = await Storage.open({ ...place, onNotice: () => {}, onFailure: () => {} })
  const listed = await storage.logAndState?.machine.reads.list({ store, limit: 1000, maxBytes: 2 ** 20 })
  await storage.close()
  return new Set(listed?.items.map(({ key }) => Buffer.from(key).toString())).intersection(new Set(keys))
}

function placeOf(machine: Machine): RecoveryOptions {
  const { data, generateClusterId, restored: _, ...dependencies } = machine.offlineDependencies()
  if (generateClusterId === undefined) throw new Error('A simulated machine draws its own cluster ids.')
  return { ...dependencies, directory: data, self: machine.peer, generateClusterId }
}
