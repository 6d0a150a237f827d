// Decides whether a node may serve its state at a start without reading all rows first. Two conditions must
// hold: the files are as LevelDB wrote them, and all rows were verified earlier.
//
// Intact files (`store/leveldb/level-files.ts`) are not enough, because LevelDB may have written them from
// bad input. If it cannot read one of its logs, it drops the content and writes intact files without it. A
// compaction copies a corrupt block as it is. So all rows must have been compared with the digest once, which
// the file `proven` records. That record is removed durably before LevelDB opens a state whose files are
// unverified.
//
// The daily scrub finds corruption that happened while LevelDB was running. The record also has the time of
// the last verification, so that a node which restarts more than once a day is scrubbed too.

import { join } from 'node:path'
import type { Clock } from '../../runtime/clock.ts'
import type { Disk } from '../../store/disk/disk.ts'
import { readSmallFile, removeSmallFile, writeSmallFile } from '../../store/disk/small-file.ts'
import { checkFilesReadable } from '../../store/engine/level-readable.ts'
import {
  type FileCheckOptions,
  findCorruptLog,
  type LevelFileCheckResult,
} from '../../store/leveldb/level-files.ts'
import { StateCorruptError } from '../../store/rows/record.ts'
import type { DataPath } from './data-directory.ts'

const fileName = 'proven'

/** How many milliseconds ago all rows of a state were last verified, or why they must be verified now. */
export type Verification =
  | { readonly type: 'verified'; readonly verifiedAgoMs: number }
  | { readonly type: 'unverified'; readonly why: string }

/**
 * The content of the file `proven`: a state directory, and when all its rows were last verified, in
 * milliseconds since the epoch.
 */
type LastVerification = { readonly directory: string; readonly readAt: number }

export type StateVerificationOptions = DataPath & {
  /** Checks the files of a closed LevelDB. Without this function, every row is verified after each start. */
  readonly checkFiles?:
    | ((directory: string, options: FileCheckOptions) => Promise<LevelFileCheckResult>)
    | undefined
  readonly clock: Clock
}

/**
 * Checks a state's files. Call this before LevelDB opens the state. Throws `StateCorruptError` if the files
 * are not as LevelDB wrote them. `wasLeftOpen` is true if the last process did not close the state, so that
 * all rows must be verified anyway.
 */
export async function verifyStateFiles(
  options: StateVerificationOptions,
  name: string,
  { wasLeftOpen = false } = {},
): Promise<Verification> {
  const { disk, directory, clock } = options
  const fileCheck = await checkStateFiles(options, name)
  if (fileCheck.type === 'unverified') {
    await forgetVerification(disk, directory, name)
    return fileCheck
  }
  if (wasLeftOpen) {
    await forgetVerification(disk, directory, name)
    return { type: 'unverified', why: 'it was not closed at the last stop' }
  }
  const lastVerification = parseVerification(await readSmallFile(disk, join(directory, fileName)))
  return lastVerification?.directory === name
    ? { type: 'verified', verifiedAgoMs: Math.max(0, clock.wall() - lastVerification.readAt) }
    : { type: 'unverified', why: 'this node has never verified its rows' }
}

/** The part of `verifyStateFiles` that only reads. It is enough if LevelDB opens a copy of the files. */
export async function checkStateFiles(
  { disk, directory, checkFiles }: StateVerificationOptions,
  name: string,
): Promise<Exclude<LevelFileCheckResult, { type: 'corrupt' }>> {
  if (checkFiles === undefined) return { type: 'unverified', why: 'its files cannot be inspected' }
  const path = join(directory, name)
  // Check the files even if all rows will be verified after opening. That would be too late for a table whose
  // keys are out of order, because LevelDB aborts the process when it compacts such a table.
  const fileCheck = await checkFiles(path, {})
  if (fileCheck.type === 'corrupt')
    throw new StateCorruptError(`The state in ${path} is corrupt: ${fileCheck.why}.`)
  if (fileCheck.type === 'unverified') {
    // The file check has stopped at the first file that it could not verify. So check separately that the
    // disk can read all the other files.
    await checkFilesReadable(disk, path)
    const corruptLog = await findCorruptLog(disk, path)
    if (corruptLog !== undefined)
      throw new StateCorruptError(
        `The state in ${path} is corrupt: a batch in ${corruptLog} fails its checksum.`,
      )
  }
  return fileCheck
}

/**
 * Removes the record that the rows in the LevelDB directory `name` were verified. Without a name, removes the
 * record of any directory. Await this before LevelDB opens unverified files, because LevelDB may rewrite them
 * so that they look intact.
 */
export async function forgetVerification(disk: Disk, directory: string, name?: string): Promise<void> {
  const path = join(directory, fileName)
  const fileContent = await readSmallFile(disk, path)
  if (fileContent === 'absent') return
  const verifiedDirectory = parseVerification(fileContent)?.directory
  if (name === undefined || verifiedDirectory === undefined || verifiedDirectory === name)
    await removeSmallFile(disk, path)
}

/** Records durably that all rows of this state matched its digest at the time `readAt`. */
export async function recordVerification(
  disk: Disk,
  directory: string,
  lastVerification: LastVerification,
): Promise<void> {
  await writeSmallFile(disk, join(directory, fileName), lastVerification)
}

/** Parses the file `proven`. An unreadable record counts as absent. */
function parseVerification(fileContent: object | string): LastVerification | undefined {
  if (typeof fileContent !== 'object') return undefined
  const { directory, readAt } = fileContent as Partial<LastVerification>
  return typeof directory === 'string' && typeof readAt === 'number' ? { directory, readAt } : undefined
}
