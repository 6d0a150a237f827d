// Decides which scheduled backups may be deleted, and which one is restored. It goes by their headers and not by
// their names, because a clock may be wrong, and a cluster that has lost all volumes goes on taking backups.

import { messageOf } from '../../protocol/errors.ts'
import { readHeader } from '../transfer/backup.ts'
import type { BackupStorage } from './backup-storage.ts'

/**
 * A cluster whose revision is at least this high has been restored or recovered. Both operations make the
 * revision jump to this value or above (`revisionAfterLoss`), and ordinary writes never reach it.
 */
export const minRestoredRevision = 1e12

type Backup = { readonly name: string; readonly clusterId: string; readonly revision: number }

/** `reason` completes the sentence "The backup …". */
type DoubtfulBackup = { readonly name: string; readonly reason: string }

type ScheduledBackups = {
  /** The highest revision comes first. Among equal revisions, the last name does. */
  readonly readable: readonly Backup[]
  readonly unreadable: readonly DoubtfulBackup[]
}

export function newBackupName(): string {
  return `trivet-${new Date().toISOString().replace(/[-:]|\.\d+/g, '')}.backup`
}

/** Files with other names are never deleted, and are restored only by name. */
export function isScheduledBackup(name: string): boolean {
  return /^trivet-\d{8}T\d{6}Z\.backup$/.test(name)
}

/** Reads the header of each scheduled backup among the files `names` of a directory. */
export async function readScheduledBackups(
  storage: BackupStorage,
  directory: string,
  names: readonly string[],
): Promise<ScheduledBackups> {
  const readable: Backup[] = []
  const unreadable: DoubtfulBackup[] = []
  for (const name of names.filter(isScheduledBackup).sort().reverse()) {
    try {
      const input = await storage.open(storage.pathOf(directory, name))
      const { clusterId, revision } = await readHeader(input.read())
      readable.push({ name, clusterId, revision })
    } catch (error) {
      unreadable.push({ name, reason: `cannot be read (${messageOf(error)})` })
    }
  }
  return { readable: readable.sort((one, other) => other.revision - one.revision), unreadable }
}

/**
 * Returns the backups that have an earlier state of the same cluster as the backup `name`, the latest first. All
 * others must be kept. Throws if that backup cannot be read.
 */
export function backupsReplacedBy(
  name: string,
  { readable, unreadable }: ScheduledBackups,
): { readonly replaced: readonly string[]; readonly kept: readonly DoubtfulBackup[] } {
  const own = readable.find((backup) => backup.name === name)
  if (own === undefined) {
    const reason = unreadable.find((backup) => backup.name === name)?.reason ?? 'is not listed'
    throw new Error(`The new backup ${name} ${reason}: check the storage.`)
  }
  const replaced: string[] = []
  const kept = [...unreadable]
  for (const other of readable) {
    if (other.clusterId !== own.clusterId) kept.push({ name: other.name, reason: 'is of another cluster' })
    else if (other.revision > own.revision) kept.push({ name: other.name, reason: 'has a later state' })
    else if (other !== own) replaced.push(other.name)
  }
  return { replaced, kept }
}

/**
 * Returns the name of the backup with the latest state, or undefined if there is no backup. Throws if another
 * backup might be the one that the operator wants.
 */
export function latestBackupOf({ readable, unreadable }: ScheduledBackups): string | undefined {
  const advice = 'name the file to restore, in the chart with restore.file'
  const [latest] = readable
  const [damaged] = unreadable
  if (damaged !== undefined) throw new Error(`The backup ${damaged.name} ${damaged.reason}: ${advice}.`)
  if (latest === undefined) return undefined
  // A restored cluster has a new id, and finds the backups of the cluster that it continues.
  const isContinued = ({ name }: Backup) => latest.revision >= minRestoredRevision && name < latest.name
  const rival = readable.find((other) => other.clusterId !== latest.clusterId && !isContinued(other))
  if (rival === undefined) return latest.name
  throw new Error(
    `${latest.name} (revision ${latest.revision}) and ${rival.name} (revision ${rival.revision}) are backups of different clusters, as after a loss of all volumes: ${advice}.`,
  )
}
