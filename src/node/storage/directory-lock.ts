// Locks a data directory, so that only one process uses it. The lock is released when the process ends, even
// by a crash.

import { join } from 'node:path'
import { type Disk, hasCode } from '../../store/disk/disk.ts'
import type { StateLevel } from '../../store/engine/level.ts'
import { StateCorruptError } from '../../store/rows/record.ts'
import type { DataPath } from './data-directory.ts'
import { blameMissingFile, isFullDisk, type StateDirectoriesOptions } from './state-directories.ts'

/** The lock is held until it is closed, or until the process ends. */
export type DirectoryLock = Pick<StateLevel, 'close'>

/**
 * Locks an existing data directory. The lock is the file lock of an empty LevelDB, so it works whatever
 * happens to the log and the state. Rejects with a message for the operator if another process holds the
 * lock.
 */
export async function lockDirectory(
  options: Pick<StateDirectoriesOptions, keyof DataPath | 'openLevel'>,
): Promise<DirectoryLock> {
  const { disk, directory, openLevel } = options
  const path = join(directory, 'lock')
  const openLockLevel = async (): Promise<StateLevel> => {
    await disk.makeDirectory(path)
    await disk.syncDirectory(directory)
    return openLevel(path).catch(blameMissingFile(path))
  }
  try {
    return await openLockLevel()
  } catch (error) {
    if (error instanceof StateCorruptError) await disk.removeDirectory(path)
    else if (isFullDisk(error)) await removeSpareFiles(disk, directory)
    else throw error
    return openLockLevel()
  }
}

/**
 * Frees a few blocks on a full disk, because locking the directory has to write small files. Only files
 * without user data are removed: the file that reserves disk space, LevelDB's diagnostic logs, and the files
 * in `lock`. The file `LOCK` stays, because another process may lock it meanwhile.
 */
async function removeSpareFiles(disk: Disk, directory: string): Promise<void> {
  const names = await disk.list(directory)
  const stateDirectories = names.filter((name) => /^state-\d+$/.test(name))
  const diagnosticLogs = stateDirectories.flatMap((state) => [join(state, 'LOG'), join(state, 'LOG.old')])
  const lockFiles = names.includes('lock') ? await disk.list(join(directory, 'lock')) : []
  for (const name of [
    'reserve',
    ...diagnosticLogs,
    ...lockFiles.filter((name) => name !== 'LOCK').map((name) => join('lock', name)),
  ]) {
    await disk.remove(join(directory, name)).catch((error: unknown) => {
      if (!hasCode(error, 'ENOENT')) throw error
    })
  }
}
