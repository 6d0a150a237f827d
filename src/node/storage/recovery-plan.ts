// Stores and executes the plan that `trivet recover --force` makes. The plan is synced to the file
// `recovering` before anything else changes.
//
// The recovered node becomes the first member of a new cluster with a new id. If members of the old cluster
// come back, they and this node refuse each other's connections, because their cluster ids differ. So none of
// their messages, votes, entries or snapshots can reach this node. If enough of them come back, they still
// form the old cluster with the old id, and everybody can tell the two apart. If the new cluster kept the old
// id, an old member could be added again with its old data, and its old votes and entries would count in the
// new cluster.
//
// Each step is idempotent. So after a crash at any point, the next start of the node or of the command
// continues the plan.

import { join } from 'node:path'
import { assert } from '../../raft/assert.ts'
import type { MemberId, Position } from '../../raft/types.ts'
import type { Disk } from '../../store/disk/disk.ts'
import { readSmallFile, removeSmallFile, writeSmallFile } from '../../store/disk/small-file.ts'
import {
  type BootstrapRecord,
  decodeBootstrapRecord,
  type EncodedBootstrapRecord,
  encodeBootstrapRecord,
} from '../../store/model/bootstrap-record.ts'
import { reassignCluster } from '../../store/snapshots/reassign-cluster.ts'
import { StateMachine } from '../../store/state-machine.ts'
import { LogError, Wal } from '../../store/wal/wal.ts'
import type { LogOptions } from '../../store/wal/wal-options.ts'
import { listSegments } from '../../store/wal/wal-segment.ts'
import type { DataPath } from './data-directory.ts'
import { lostLogPrefix } from './lost-log.ts'
import type { StateDirectoriesOptions } from './state-directories.ts'
import { forgetVerification } from './state-verification.ts'

export type RecoveryPlan = {
  /** The bootstrap record of the new cluster. Its configuration has only this node. */
  readonly bootstrapRecord: BootstrapRecord
  /**
   * The last entry of the old log, and the LevelDB directory to use. The recovery applies all entries up to
   * that one, and starts the new log after it.
   */
  readonly base: Position & { readonly directory: string }
  /** The first term of the new cluster. */
  readonly term: number
  /** The number of this node's last start (its incarnation) in the old cluster. */
  readonly incarnation: number
  /** The directory to which the log of the old cluster is moved. */
  readonly aside: string
  /**
   * Set if the recovery salvages corrupt data. `damaged` is the corrupt LevelDB directory, and `copy` is a
   * new directory with its readable rows. `usesLog` is true if the remaining entries of the old log are
   * applied to the copy.
   */
  readonly salvage?: { readonly damaged: string; readonly copy: string; readonly usesLog: boolean }
  /** Set if the node has lost its key, and gets a new peer id. The old log belongs to this peer id. */
  readonly formerPeer?: MemberId
}

/** The plan with the field names that released versions write to the file. */
type StoredPlan = Omit<RecoveryPlan, 'bootstrapRecord' | 'incarnation'> & {
  readonly founding: EncodedBootstrapRecord
  readonly boot: number
}

const fileName = 'recovering'

/** The recovery reads and applies this many bytes of the log at a time. */
const applyBatchBytes = 4 * 1024 * 1024

/** The name prefix of the directories that keep the logs from before a recovery. */
const oldLogPrefix = 'log.before-recovery-'

export function writePlan(disk: Disk, directory: string, plan: RecoveryPlan): Promise<void> {
  const { bootstrapRecord, base, term, incarnation, ...fields } = plan
  const storedPlan: StoredPlan = {
    founding: encodeBootstrapRecord(bootstrapRecord),
    base,
    term,
    boot: incarnation,
    ...fields,
  }
  return writeSmallFile(disk, join(directory, fileName), storedPlan)
}

/** Whether a recovery was begun and not finished. */
export async function hasPlan(disk: Disk, directory: string): Promise<boolean> {
  return (await disk.list(directory)).includes(fileName)
}

/** The peer id that the node has after an unfinished recovery. Undefined if there is no readable plan. */
export async function plannedIdentity({
  disk,
  directory,
}: DataPath): Promise<{ readonly peer: MemberId; readonly isNew: boolean } | undefined> {
  const storedPlan = await readSmallFile(disk, join(directory, fileName))
  if (!isPlan(storedPlan)) return undefined
  return { peer: peerOf(storedPlan), isNew: storedPlan.formerPeer !== undefined }
}

function peerOf({ founding }: StoredPlan): MemberId {
  const [member] = founding.configuration.members
  assert(member !== undefined, 'a recovered cluster has a member')
  return member.peer
}

/** Returns an unused directory name to which the old log can be moved. */
export async function nextOldLogDirectoryName(disk: Disk, directory: string): Promise<string> {
  const names = await disk.list(directory)
  const directoryNumbers = names.flatMap(
    (name) => /^(?:log|state)\.before-recovery-(\d+)$/.exec(name)?.slice(1).map(Number) ?? [],
  )
  return oldLogPrefix + (Math.max(0, ...directoryNumbers) + 1)
}

type FinishOptions = StateDirectoriesOptions & {
  /** The directory and the options of the write-ahead log. */
  readonly log: LogOptions
}

/** Finishes a recovery that was planned but not completed, if there is one. */
export async function finishRecovery(options: FinishOptions): Promise<void> {
  const { directory, openLevel, clock, log } = options
  const { disk } = log
  const path = join(directory, fileName)
  const storedPlan = await readSmallFile(disk, path)
  if (storedPlan === 'absent') return
  if (!isPlan(storedPlan)) {
    throw new Error(
      `${path} is corrupt, so the interrupted recovery cannot be finished. Recover the cluster from another ` +
        'node, or from a copy of this directory.',
    )
  }
  const { base, term, boot: incarnation, aside, salvage, formerPeer } = storedPlan
  const peer = peerOf(storedPlan)
  const bootstrapRecord = decodeBootstrapRecord(storedPlan.founding)
  if (salvage !== undefined) {
    await renameIfPresent(options, { from: salvage.copy, to: base.directory })
    await renameIfPresent(options, { from: salvage.damaged, to: aside.replace('log', 'state') })
  }
  await forgetVerification(disk, directory)
  const { clusterId, configuration, bootstrappedAt } = bootstrapRecord
  if (!(await hasNewLog(log, clusterId))) {
    if ((await listSegments(disk, log.directory)).segments.length > 0) {
      if (salvage?.usesLog !== false)
        await applyAllLogEntries({ ...options, log: { ...log, node: formerPeer ?? peer } }, base)
      await disk.rename(log.directory, join(directory, aside))
      await disk.syncDirectory(directory)
    }
    const level = await openLevel(join(directory, base.directory))
    try {
      await reassignCluster(level, { clusterId, configuration, bootstrappedAt }, clock)
      await level.stopSweeping?.()
      await level.logKeeper?.flushBeforeClose({ hasFailed: false })
    } finally {
      await level.close()
    }
    const wal = await Wal.create({
      ...log,
      node: peer,
      base: { ...base, configuration, bootstrapRecord },
      hardState: { term, votedFor: undefined },
      previousIncarnation: incarnation,
      id: configuration.members[0]?.log?.id,
    })
    await wal.close()
    await disk.syncDirectory(directory)
  }
  if (formerPeer !== undefined) await retireLostLogs(options, aside)
  // Remove the markers of earlier repairs, because they concern only the old cluster.
  for (const name of ['rebuilding', 'stateless', 'copied']) await removeSmallFile(disk, join(directory, name))
  await removeSmallFile(disk, path)
}

/** Renames the remains of lost logs, because a later repair would read them, and refuse their peer id. */
async function retireLostLogs(options: FinishOptions, aside: string): Promise<void> {
  for (const name of await options.log.disk.list(options.directory)) {
    if (name.startsWith(lostLogPrefix))
      await renameIfPresent(options, { from: name, to: name.replace('log', aside) })
  }
}

async function renameIfPresent(
  { directory, log: { disk } }: FinishOptions,
  { from, to }: { readonly from: string; readonly to: string },
): Promise<void> {
  if ((await disk.list(directory)).includes(from))
    await disk.rename(join(directory, from), join(directory, to))
  await disk.syncDirectory(directory)
}

/**
 * Applies every entry of the old log as if it were committed, because this node may have the only copy of an
 * acknowledged write. A write that was never acknowledged may thus take effect, which is allowed because its
 * client does not know the outcome. The recovery plan must be durable first, because the node cannot return
 * to the old cluster after it has applied uncommitted entries.
 */
async function applyAllLogEntries(
  { directory, openLevel, clock, log }: FinishOptions,
  base: RecoveryPlan['base'],
): Promise<void> {
  const bootstrapRecord = (await Wal.peek(log))?.base.bootstrapRecord
  assert(bootstrapRecord !== undefined, 'the old log exists until it is moved aside')
  const level = await openLevel(join(directory, base.directory))
  // No failure handler is needed, because a failure also rejects the awaited calls.
  const machine = await StateMachine.open({ level, bootstrapRecord, clock, onFailure: () => {} })
  try {
    const { lastApplied, lastAppliedTerm } = machine
    const wal = await Wal.open({ ...log, applied: { index: lastApplied, term: lastAppliedTerm } })
    try {
      while (machine.lastApplied < base.index) {
        const firstIndex = machine.lastApplied + 1
        await machine.apply(
          await wal.read({ from: firstIndex, to: base.index, maxBytes: applyBatchBytes }),
          () => false,
        )
      }
      await machine.flush()
    } finally {
      await wal.close()
    }
  } finally {
    await machine.close()
  }
}

/** Whether the log of the new cluster already exists. */
async function hasNewLog(log: LogOptions, clusterId: string): Promise<boolean> {
  try {
    const logHeader = await Wal.peek(log)
    return logHeader?.base.bootstrapRecord.clusterId === clusterId
  } catch (error) {
    if (error instanceof LogError && error.code === 'corrupt') return false
    throw error
  }
}

function isPlan(storedPlan: object | string): storedPlan is StoredPlan {
  return typeof storedPlan === 'object' && 'founding' in storedPlan && 'aside' in storedPlan
}
