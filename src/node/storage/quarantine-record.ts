// Reads and writes the file `stateless`, called the quarantine record. It says which LevelDB directory is
// corrupt and must not be used, and how that was found (`safety.md`, rule 9).

import { join } from 'node:path'
import { readSmallFile, removeSmallFile, writeSmallFile } from '../../store/disk/small-file.ts'
import type { DataPath } from './data-directory.ts'

export type CorruptionEvidence =
  /** A recheck of the reopened state has found that rows are lost. */
  | 'confirmed'
  /**
   * The digest of this node's data differed from the majority's digest. Such data passes every local check,
   * so no local check may clear it.
   */
  | 'diverged'
  /**
   * An earlier version declared the data corrupt after a single failed read. The data may be intact, because
   * that read may only have hit a closed file.
   */
  | 'unconfirmed'

export type QuarantineRecord = {
  readonly directory: string
  readonly why: string
  readonly evidence: CorruptionEvidence
}

const fileName = 'stateless'

/**
 * The directory in which corrupt data is kept while the Raft log is replayed to replace it. No node opens
 * this directory.
 */
export const quarantineDirectoryName = 'state.condemned'

/** Whether the reason of a repair says that the state's digest differed from the majority's digest. */
export function isDivergence(why: string): boolean {
  return why.includes('is not that of a majority')
}

/**
 * Reads the record of which LevelDB directory is corrupt. Returns `corrupt` if the record itself is
 * unreadable. No directory can be trusted then.
 */
export async function readQuarantineRecord({
  disk,
  directory,
}: DataPath): Promise<QuarantineRecord | 'corrupt' | undefined> {
  const fileContent = await readSmallFile(disk, join(directory, fileName))
  if (fileContent === 'absent') return undefined
  if (fileContent === 'corrupt' || !('directory' in fileContent && 'why' in fileContent)) return 'corrupt'
  // Earlier versions wrote no `evidence`, so infer it from the reason.
  const why = String(fileContent.why)
  const mayHaveDiverged = isDivergence(why) || why.includes('stateless is damaged')
  return { evidence: mayHaveDiverged ? 'diverged' : 'unconfirmed', ...fileContent } as QuarantineRecord
}

/**
 * Returns the quarantine record for the state directory `name`; undefined if that state is not quarantined.
 */
export async function quarantineRecordOf(
  data: DataPath,
  name: string,
): Promise<QuarantineRecord | undefined> {
  const record = await readQuarantineRecord(data)
  if (record !== 'corrupt') return record?.directory === name ? record : undefined
  return { directory: name, why: `${join(data.directory, fileName)} is corrupt.`, evidence: 'diverged' }
}

export function writeQuarantineRecord(
  { disk, directory }: DataPath,
  record: QuarantineRecord,
): Promise<void> {
  return writeSmallFile(disk, join(directory, fileName), record)
}

export function removeQuarantineRecord({ disk, directory }: DataPath): Promise<void> {
  return removeSmallFile(disk, join(directory, fileName))
}
