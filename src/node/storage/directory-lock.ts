// The lock of a data directory. One process at a time has it, until the process ends in any way.

import { join } from 'node:path'
import type { Disk } from '../../store/disk/disk.ts'
import type { StateLevel } from '../../store/engine/level.ts'
import { StateDamagedError } from '../../store/rows/record.ts'

/** Held until it is closed, or until the process has ended. */
export type DirectoryLock = Pick<StateLevel, 'close'>

/**
 * Locks an existing data directory. The lock is that of a LevelDB without rows, so it exists whatever happens to log and state. Rejects
 * with a sentence for the operator if another process has the lock.
 */
export async function lockDirectory(options: {
  readonly disk: Disk
  readonly directory: string
  readonly openLevel: (directory: string) => Promise<StateLevel>
}): Promise<DirectoryLock> {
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
    if (!(error instanceof StateDamagedError)) throw error
    await disk.removeDirectory(path)
    return open()
  }
}
