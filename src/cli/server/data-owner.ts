// Makes a command that root runs on another user's data directory continue as that user, because the node
// could not read the files that root creates.

import { existsSync, type Stats, statSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { hasCode } from '../../store/engine/failure.ts'

/**
 * Continues as the user who has last opened this data directory. If nobody has, the owner of the first
 * existing path of `fallbacks` counts. The directory's own owner does not decide, because a container may
 * always run as root on a directory of the host's user.
 */
export function becomeUserOfData(data: string, fallbacks: readonly string[] = []): void {
  if (process.getuid?.() !== 0) return
  // LevelDB replaces the file CURRENT whenever a process takes the directory's lock.
  const path = [join(data, 'lock', 'CURRENT'), ...fallbacks].find((candidate) => existsSync(candidate))
  if (path === undefined) return
  const owner = statSync(path)
  if (owner.uid === 0 || !canReachAs(owner, resolve(path))) return
  process.setgroups?.([owner.gid])
  process.setgid?.(owner.gid)
  process.setuid?.(owner.uid)
  process.stderr.write(
    `Running as user ${owner.uid} instead of root, because ${data} belongs to that user.\n`,
  )
}

/** False for a copy in root's home, for example, and in a container that may not change its user. */
function canReachAs({ uid, gid }: Stats, path: string): boolean {
  const ownGid = process.getegid?.() ?? 0
  try {
    process.setegid?.(gid)
    process.seteuid?.(uid)
    statSync(path)
    return true
  } catch (error) {
    if (['EACCES', 'EPERM', 'EINVAL'].some((code) => hasCode(error, code))) return false
    throw error
  } finally {
    process.seteuid?.(0)
    process.setegid?.(ownGid)
  }
}
