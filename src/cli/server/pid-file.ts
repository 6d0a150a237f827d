// Claims a directory for one process. The process holds a file lock in the directory, which the system
// releases when the process ends. A pid file next to the lock names the process, but only for error messages.
// The pid file cannot replace the lock, because it survives a kill, and another process may then get the same
// id.

import { existsSync } from 'node:fs'
import { mkdir, rm, writeFile } from 'node:fs/promises'
import { join } from 'node:path'

import { lockDirectory } from '../../node/storage/directory-lock.ts'
import { openLevel } from '../../store/apply/open.ts'
import { realDisk } from '../../store/disk/real-disk.ts'
import { hasCode } from '../../store/engine/failure.ts'
import { readIfExists } from '../input.ts'

/** The file where a node writes its process id, in its data directory. */
export function nodePidPath(directory: string): string {
  return join(directory, 'trivet.pid')
}

/**
 * Claims a directory for this process, and creates it if necessary. Resolves with a function that releases
 * the claim. If another process uses the directory, rejects with a message that names that process. `pidPath`
 * is a file in the directory.
 */
export async function claimDirectory(directory: string, pidPath: string): Promise<() => Promise<void>> {
  await mkdir(directory, { recursive: true, mode: 0o700 })
  const lock = await withPidInLockError(directory, pidPath, () =>
    lockDirectory({ disk: realDisk, directory, openLevel }),
  )
  // Ignore a failure to write the pid file. The file only improves an error message, so a full disk must not
  // prevent the start.
  await writeFile(pidPath, `${process.pid}\n`).catch(() => {})
  return async () => {
    await rm(pidPath, { force: true })
    await lock.close()
  }
}

/**
 * Rejects like `claimDirectory` if another process uses the directory. Creates nothing in a directory that
 * was never used.
 */
export async function refuseIfClaimed(directory: string, pidPath: string): Promise<void> {
  if (!existsSync(join(directory, 'lock'))) return
  const releaseDirectory = await claimDirectory(directory, pidPath)
  await releaseDirectory()
}

/**
 * Runs `use`, which needs the directory. If another process uses the directory, rejects with a message that
 * names that process.
 */
export async function withPidInLockError<T>(
  directory: string,
  pidPath: string,
  use: () => Promise<T>,
): Promise<T> {
  try {
    return await use()
  } catch (cause) {
    if (!hasCode(cause, 'LEVEL_LOCKED')) throw cause
    const pid = Number((await readIfExists(pidPath)) ?? '')
    const pidSuffix = Number.isSafeInteger(pid) && pid > 0 ? ` (${pid})` : ''
    throw new Error(`${directory} is in use by another process${pidSuffix}: stop that one first.`, { cause })
  }
}
