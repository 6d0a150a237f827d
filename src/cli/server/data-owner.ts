// Handles a command that root runs on another user's data directory, because that user's node could not read
// the files that root creates.

import { existsSync, type Stats, statSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { shellWord } from '../../protocol/shell-word.ts'
import { hasCode } from '../../store/engine/failure.ts'

/**
 * Continues as the user who has last opened this data directory. If nobody has, the owner of the first
 * existing path of `fallbacks` counts. The directory's own owner does not decide, because a container may
 * always run as root on a directory of the host's user.
 */
export function becomeUserOfData(data: string, fallbacks: readonly string[]): void {
  const owner = otherUserOf(data, fallbacks)
  if (owner === undefined) return
  process.setgroups?.([owner.gid])
  process.setgid?.(owner.gid)
  process.setuid?.(owner.uid)
  process.stderr.write(
    `Running as user ${owner.uid} instead of root, because ${data} belongs to that user.\n`,
  )
}

/** A node stays root, because it may need root's rights for its ports and its TLS key. */
export function warnIfRootTakesOver(data: string): void {
  const owner = otherUserOf(data, [])
  if (owner === undefined) return
  process.stderr.write(
    `Warning: this node runs as root, so user ${owner.uid}, who has used ${data} before, cannot read its new files. ` +
      `To go back, stop it, run "chown -R ${owner.uid}:${owner.gid} ${shellWord(data)}", and start it as that user, for example with runuser.\n`,
  )
}

/** Undefined unless this process is root, and the data is that of another user. */
function otherUserOf(data: string, fallbacks: readonly string[]): Stats | undefined {
  if (process.getuid?.() !== 0) return undefined
  // LevelDB replaces the file CURRENT whenever a process takes the directory's lock.
  const path = [join(data, 'lock', 'CURRENT'), ...fallbacks].find((candidate) => existsSync(candidate))
  if (path === undefined) return undefined
  const owner = statSync(path)
  return owner.uid !== 0 && canReachAs(owner, resolve(path)) ? owner : undefined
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
