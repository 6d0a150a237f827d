// The lock of a data directory. One process at a time has it, until the process ends in any way.

import { join } from 'node:path'
import { type Disk, hasCode } from '../../store/disk/disk.ts'
import type { StateLevel } from '../../store/engine/level.ts'
import { StateDamagedError } from '../../store/rows/record.ts'
import type { DataPath } from './data-directory.ts'
import { isFullDisk, type StateDirectoriesOptions } from './state-directories.ts'

/** Held until it is closed, or until the process has ended. */
export type DirectoryLock = Pick<StateLevel, 'close'>

/**
 * Locks an existing data directory. The lock is that of a LevelDB without rows, so it exists whatever happens to log and state. Rejects
 * with a sentence for the operator if another process has the lock.
 */
export async function lockDirectory(
  options: Pick<StateDirectoriesOptions, keyof DataPath | 'openLevel'>,
): Promise<DirectoryLock> {
  const { disk, directory, openLevel } = options
  const path = join(directory, 'lock')
  const open = async (): Promise<StateLevel> => {
    await disk.makeDirectory(path)
    await disk.syncDirectory(directory)
    return openLevel(path)
  }
  try {
    return await open()
  } catch (error) {
    if (error instanceof StateDamagedError) await disk.removeDirectory(path)
    else if (isFullDisk(error)) await removeSpareFiles(disk, directory)
    else throw error
    return open()
  }
}

/**
 * The lock needs a few blocks, and no data may be removed without it. These files hold none: the reserve, the diagnostic logs of the
 * states, and the lock's own files. `LOCK` stays, because another process may take it meanwhile.
 */
async function removeSpareFiles(disk: Disk, directory: string): Promise<void> {
  const names = await disk.list(directory)
  const states = names.filter((name) => /^state-\d+$/.test(name))
  const logs = states.flatMap((state) => [join(state, 'LOG'), join(state, 'LOG.old')])
  const own = names.includes('lock') ? await disk.list(join(directory, 'lock')) : []
  for (const name of [
    'reserve',
    ...logs,
    ...own.filter((name) => name !== 'LOCK').map((name) => join('lock', name)),
  ]) {
    await disk.remove(join(directory, name)).catch((error: unknown) => {
      if (!hasCode(error, 'ENOENT')) throw error
    })
  }
}
