// `trivet recover`: shows which data a stopped node still has after the cluster has lost its quorum. With
// `--force`, it creates a new cluster from that data.

import { randomBytes } from 'node:crypto'
import { existsSync } from 'node:fs'
import { rename } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { decideRecovery, type ReadinessResponse } from '../../node/diagnosis/recovery-decision.ts'
import { recoverFlags } from '../../node/diagnosis/steps.ts'
import { peerKeyPath, renewPeerKey } from '../../node/libp2p/peer-key.ts'
import {
  executePlan,
  type InspectionResult,
  inspectStoppedNode,
  type RecoveryOptions,
  type RecoveryResult,
  recover,
} from '../../node/storage/recovery.ts'
import { plannedIdentity } from '../../node/storage/recovery-plan.ts'
import { isFullDisk } from '../../node/storage/state-directories.ts'
import { findingText, stepLines } from '../../protocol/diagnosis.ts'
import { escapeControls } from '../../protocol/hidden-characters.ts'
import { shellWord } from '../../protocol/shell-word.ts'
import { realClock } from '../../runtime/clock.ts'
import { openLevel } from '../../store/apply/open.ts'
import { realDisk } from '../../store/disk/real-disk.ts'
import { checkLevelFiles } from '../../store/leveldb/level-files.ts'
import { probeReadiness } from '../readiness-probe.ts'
import { becomeUserOfData } from './data-owner.ts'
import { checkKey, type KeyCheck } from './key-check.ts'
import { type LaunchRecord, readLaunchRecord } from './launch-record.ts'
import { withLevelCopies } from './level-copies.ts'
import { nodePidPath, withPidInLockError } from './pid-file.ts'
import { describeSalvage } from './recover-losses.ts'

export type RecoverOptions = {
  readonly data: string
  readonly force: boolean
  readonly salvage: boolean
  readonly settleDispute: boolean
}

/** How long to wait for a node's response, in milliseconds. */
const probeTimeoutMs = 5000

/**
 * Reports the node's data, and with `force` recovers from it. Returns the exit status, which is 1 if nothing
 * was changed. Rejects with a message for the user.
 */
export async function recoverNode({ data, force, salvage, settleDispute }: RecoverOptions): Promise<number> {
  becomeUserOfData(data, [peerKeyPath(data), join(data, 'log')])
  if (!existsSync(data)) throw new Error(`There is no directory ${data}.`)
  const key = await checkKey(data)
  const recoveryOptions = recoveryOptionsOf(data, key)
  if ((await plannedIdentity(recoveryOptions))?.isNew) return finishInterrupted(recoveryOptions, force)
  const inspectBelow = (parent: string) =>
    withLevelCopies(parent, (openCopy) =>
      inspectStoppedNode({ ...recoveryOptions, openLevel: openCopy }, { salvage }),
    )
  const inspection = await withPidInLockError(data, nodePidPath(data), () =>
    // The data's disk comes first, because a container may have no temporary directory.
    inspectBelow(data).catch((error: unknown) => {
      const lacksLinks = error instanceof Error && 'syscall' in error && error.syscall === 'symlink'
      if (lacksLinks || isFullDisk(error)) return inspectBelow(tmpdir())
      throw error
    }),
  )
  const launchRecord = await readLaunchRecord(data)
  const readinessByNode = await probeOtherNodes(inspection, launchRecord)
  const isPod = (process.env['TRIVET_STATEFUL_SET'] ?? '') !== ''
  const host = launchRecord?.host ?? { type: isPod ? 'kubernetes' : 'shell' }
  const decision = decideRecovery({
    stoppedNode: inspection,
    data: resolve(data),
    hasLostKey: key.loss !== undefined,
    settleDispute,
    host,
    responses: readinessByNode,
  })
  printLines(process.stdout, describeNode(inspection, readinessByNode, key))
  if (decision.type === 'refused') {
    printLines(process.stderr, [findingText(decision.finding), '', 'Nothing was changed.'])
    return 1
  }
  printLines(process.stdout, describeConsequences(inspection, force))
  if (!force) {
    const command = `trivet recover --data ${shellWord(data)} ${recoverFlags({ salvage, settleDispute })}`
    printLines(process.stdout, [
      '',
      'If you have stopped the nodes by the steps of trivet status, go on with that list, and ignore the advice below.',
      'This command cannot tell a node that you have stopped from one that has failed.',
      '',
      findingText(decision.finding),
      '',
      `Nothing was changed. To recover from this node: ${command}`,
    ])
    return 1
  }
  const recoveryResult = await withPidInLockError(data, nodePidPath(data), () =>
    recover(recoveryOptions, inspection),
  )
  printLines(process.stdout, [
    '',
    ...describeOutcome(inspection, recoveryResult),
    '',
    'If you follow the steps of trivet status, go on with that list, and ignore the one below.',
    '',
    'Otherwise:',
    ...stepLines(decision.nextSteps),
  ])
  return 0
}

/**
 * Finishes a recovery under a new key. The directory cannot be inspected first, because its log and its state
 * may each have either peer id.
 */
async function finishInterrupted(options: RecoveryOptions, force: boolean): Promise<number> {
  const { directory } = options
  if (!force) throw new Error(`A recovery of ${directory} was interrupted: add --force to finish it.`)
  const { peer } = await withPidInLockError(directory, nodePidPath(directory), () => executePlan(options))
  printLines(process.stdout, ['The interrupted recovery is finished.', describeNewKey(peer)])
  return 0
}

/** Prints lines with their control characters escaped, because they may contain text from other nodes. */
function printLines(stream: NodeJS.WriteStream, lines: readonly string[]): void {
  stream.write(`${escapeControls(lines.join('\n'))}\n`)
}

function recoveryOptionsOf(data: string, { keyPeer, dataPeer, loss }: KeyCheck): RecoveryOptions {
  const self = dataPeer ?? keyPeer
  if (self === undefined) {
    throw new Error(
      `There is no peer key in ${data}, and no log that names its node: check the path, or recover another node.`,
    )
  }
  return {
    disk: realDisk,
    directory: data,
    self,
    replaceLostKey: loss === undefined ? undefined : () => replaceKey(data),
    openLevel,
    checkFiles: (directory, how) => checkLevelFiles(realDisk, directory, how),
    clock: realClock,
    generateClusterId: () => randomBytes(16).toString('hex'),
  }
}

/**
 * Makes a random key, and returns its peer id. A wrong key is not used, because another node may run with it.
 * Its file is kept, because it may be that node's only copy.
 */
async function replaceKey(data: string): Promise<string> {
  const path = peerKeyPath(data)
  if (existsSync(path)) await rename(path, `${path}.before-recovery-${randomBytes(4).toString('hex')}`)
  return (await renewPeerKey(data)).peer
}

// ── probing the other nodes ──────────────────────────────────────────────────────────────────────────────────

/**
 * Probes the members that the node's data lists, and the nodes in the configuration file of its last start.
 */
async function probeOtherNodes(
  { self, configuration }: InspectionResult,
  launchRecord: LaunchRecord | undefined,
): Promise<ReadonlyMap<string, ReadinessResponse>> {
  const ownMember = configuration.members.find(({ peer }) => peer === self)
  const otherNodes = [...configuration.members, ...(launchRecord?.nodes ?? [])].filter(
    ({ id }) => id !== ownMember?.id,
  )
  const addresses = [...new Set(otherNodes.map(({ http }) => http))]
  // Do not verify certificates. A running node whose certificate this machine does not trust would otherwise
  // seem to be down, and the recovery would go ahead although that node still runs.
  const probeByAddress = new Map(
    addresses.map((http) => [
      http,
      probeReadiness(http, { timeoutMs: probeTimeoutMs, verifiesCertificate: false }),
    ]),
  )
  const readinessByNode = new Map<string, ReadinessResponse>()
  for (const { id, http } of otherNodes) {
    const answer = await probeByAddress.get(http)
    if (answer === undefined || readinessByNode.get(id)?.isReady) continue
    // A node that is opening its data cannot report it yet. Like a node that is down, it may have the latest.
    if (answer.progress?.step === 'opening') continue
    readinessByNode.set(id, { isReady: answer.isReady, report: answer.member })
  }
  return readinessByNode
}

// ── output ───────────────────────────────────────────────────────────────────────────────────────────────────

function describeNode(
  inspection: InspectionResult,
  readinessByNode: ReadonlyMap<string, ReadinessResponse>,
  { loss }: KeyCheck,
): readonly string[] {
  const { self, cluster, clusterId, configuration, log, state } = inspection
  const ownMember = configuration.members.find(({ peer }) => peer === self)
  const stateMetadata = state.type === 'readable' ? state.meta : undefined
  const nonMemberAnswers = [...readinessByNode].filter(
    ([id]) => !configuration.members.some((member) => member.id === id),
  )
  return [
    `${ownMember?.id} of cluster ${cluster}, id ${clusterId}:`,
    ...(loss === undefined
      ? []
      : [
          `  key      ${loss}. If you have the peer.key of ${self}, put it back. A recovery makes a new key.`,
        ]),
    log.type === 'intact'
      ? `  log      intact, up to entry ${log.last.index} of term ${log.last.term}; the last term it knows is ${log.term}`
      : `  log      lost. ${log.why}`,
    stateMetadata === undefined
      ? `  state    lost; it will be rebuilt from the log. ${state.type === 'lost' ? state.why : ''}`
      : `  state    up to entry ${stateMetadata.lastApplied} of term ${stateMetadata.lastAppliedTerm}, revision ${stateMetadata.revision}`,
    ...configuration.members.map((member) => {
      const memberType = member.voter ? 'voter' : member.readOnly ? 'read replica' : 'learner'
      return `  member   ${member.id}, ${memberType}, ${member.http}: ${member === ownMember ? 'this node' : describeAnswer(readinessByNode.get(member.id))}`
    }),
    ...nonMemberAnswers.map(
      ([id, answer]) => `  node     ${id}, only in cluster.yml: ${describeAnswer(answer)}`,
    ),
    '',
  ]
}

function describeAnswer(answer: ReadinessResponse | undefined): string {
  if (answer === undefined) return 'down'
  if (answer.isReady) return 'serves'
  const lastEntry = answer.report?.last
  return `running, but not ready${lastEntry === undefined ? '' : `; up to entry ${lastEntry.index} of term ${lastEntry.term}`}`
}

/** Describes what a recovery from this node does to the data. */
function describeConsequences(inspection: InspectionResult, force: boolean): readonly string[] {
  return [
    ...(inspection.salvage === undefined ? [] : describeSalvage(inspection.salvage)),
    ...describeLoss(inspection),
    `It ${force ? 'becomes' : 'would be'} the only voter of a new cluster with a new id, with the stores, keys, tokens and sessions that it has.`,
  ]
}

function describeLoss({ log, state }: InspectionResult): readonly string[] {
  const lastAppliedIndex = state.type === 'readable' ? state.meta.lastApplied : 0
  if (log.type === 'lost') {
    return [`Writes acknowledged after entry ${lastAppliedIndex} are lost, and no other node may have them.`]
  }
  const { index } = log.last
  const unappliedEntries = index - lastAppliedIndex
  return [
    `Any writes acknowledged after entry ${index} are lost.`,
    ...(unappliedEntries === 0
      ? []
      : [
          `${unappliedEntries} ${unappliedEntries === 1 ? 'entry' : 'entries'} before that may not have been acknowledged, and will take effect.`,
        ]),
  ]
}

function describeOutcome(inspection: InspectionResult, recoveryResult: RecoveryResult): readonly string[] {
  const { clusterId, formerClusterId, last, revision, peer } = recoveryResult
  const ownMember = inspection.configuration.members.find(({ peer }) => peer === inspection.self)
  return [
    `${ownMember?.id} begins cluster ${clusterId} with everything ${inspection.salvage?.isComplete === false ? 'readable ' : ''}up to entry ${last.index}, and rejects the members of ${formerClusterId}.`,
    `Revisions jump to ${revision} on purpose, so that no new write gets a revision that a lost write had.`,
    ...(peer === inspection.self ? [] : [describeNewKey(peer)]),
  ]
}

function describeNewKey(peer: string): string {
  return `The node has a new peer key. Before you start it, set its peer to ${peer} in every cluster.yml that names one.`
}
