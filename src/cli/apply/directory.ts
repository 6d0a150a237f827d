// Reads the files of a directory. Whoever commits to it must not make a job publish other files, so links stay inside.

import { isUtf8 } from 'node:buffer'
import { readdir, readFile, realpath, stat } from 'node:fs/promises'
import { isAbsolute, join, relative, sep } from 'node:path'
import { hasCode } from '../../store/disk/disk.ts'
import { bytesText } from '../progress-bar.ts'

/** Far above one transaction. It stops the walk of a wrong directory, and of links that multiply. */
export const sourceLimits = { names: 100_000, bytes: 128 * 1024 * 1024 } as const

/** Paths are relative to the directory, and have `/`. */
export type Directory = {
  readonly files: ReadonlyMap<string, Buffer>
  /** A directory with a file such as `.gitkeep` is not among these, because somebody has meant it to be empty. */
  readonly emptyDirectories: readonly string[]
}

/** Rejects with one sentence that names the file. */
export async function readDirectory(path: string): Promise<Directory> {
  for (;;) {
    const root = await rootOf(path)
    const reading = filesIn(root, path)
    await Promise.allSettled([reading])
    // Kubernetes deletes the old files after an update, so a part of them may be missing.
    if (root === (await rootOf(path))) return reading
  }
}

/** In a mounted ConfigMap or Secret, `..data` leads to all files of one version. */
async function rootOf(path: string): Promise<string> {
  const root = await realpath(path)
  const data = await targetOf(join(root, '..data'))
  return data !== undefined && /^\.\.[^./\\][^/\\]*$/.test(relative(root, data)) ? data : root
}

async function filesIn(root: string, shownRoot: string): Promise<Directory> {
  const emptyDirectories: string[] = []
  const files = new Map<string, Buffer>()
  const used = { names: 0, bytes: 0 }
  const walk = async (directory: string, prefix: string, ancestors: readonly string[]): Promise<void> => {
    const entries = await readdir(directory, { encoding: 'buffer' })
    // A submodule whose checkout has failed has only `.git`.
    if (entries.every((bytes) => bytes.toString() === '.git')) emptyDirectories.push(prefix.slice(0, -1))
    for (const bytes of entries) {
      if (bytes.toString().startsWith('.')) continue
      const name = prefix + bytes.toString()
      const refusal = (why: string) => new Error(`${join(shownRoot, name)} ${why}.`)
      if (!isUtf8(bytes)) throw refusal('must have a name in UTF-8')
      const target = await targetOf(join(directory, bytes.toString()))
      if (target === undefined) throw refusal('is a link that leads nowhere: remove it')
      const steps = relative(root, target).split(sep)
      if (steps[0] === '..' || isAbsolute(steps.join(sep)))
        throw refusal('is a link that leaves the directory: replace it with a copy')
      // Such as .git/config, which has the credentials of a CI job.
      if (steps.some((step) => step.startsWith('.')))
        throw refusal('is a link to a name that begins with a dot: replace it with a copy')
      if (ancestors.includes(target)) throw refusal('is a link to a directory that contains it: remove it')
      const stats = await stat(target)
      used.names += 1
      used.bytes += stats.isFile() ? stats.size : 0
      if (used.names > sourceLimits.names || used.bytes > sourceLimits.bytes)
        throw refusal(
          `takes the source beyond ${sourceLimits.names} files or ${bytesText(sourceLimits.bytes)}`,
        )
      if (stats.isDirectory()) await walk(target, `${name}/`, [...ancestors, target])
      else if (stats.isFile()) files.set(name, await readFile(target))
      else throw refusal('must be a regular file or a directory')
    }
  }
  await walk(root, '', [root])
  return { files, emptyDirectories }
}

function targetOf(path: string): Promise<string | undefined> {
  return realpath(path).catch((error: unknown) => {
    if (hasCode(error, 'ENOENT') || hasCode(error, 'ELOOP')) return undefined
    throw error
  })
}
