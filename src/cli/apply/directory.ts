// Reads the files of a source directory for `trivet apply`. Symbolic links must stay inside the directory.
// Otherwise anyone who can commit a link to the repository could make a CI job publish any file of its
// machine.

import { isUtf8 } from 'node:buffer'
import { readdir, readFile, realpath, stat } from 'node:fs/promises'
import { isAbsolute, join, relative, sep } from 'node:path'
import { hasCode } from '../../store/disk/disk.ts'
import { bytesText } from '../progress-bar.ts'

/**
 * The most files and directories, and the most bytes, that a source may have. The limits are far above the
 * size of one transaction. They only stop the walk if the user has named a wrong directory, or if symbolic
 * links repeat the same files many times.
 */
export const sourceLimits = { names: 100_000, bytes: 128 * 1024 * 1024 } as const

/** The contents of a source directory. Paths are relative to the directory, with `/` as the separator. */
export type DirectoryContents = {
  readonly files: ReadonlyMap<string, Buffer>
  /**
   * The subdirectories without any entry. A directory with a file such as `.gitkeep` is not listed, because
   * it is empty on purpose.
   */
  readonly emptyDirectories: readonly string[]
}

/** Reads all files below a directory. Rejects with one sentence that names the offending file. */
export async function readDirectory(path: string): Promise<DirectoryContents> {
  for (;;) {
    const root = await resolveRootDirectory(path)
    const directoryPromise = readFilesBelow(root, path)
    await Promise.allSettled([directoryPromise])
    // Return the files only if the directory's real path is still the same. When Kubernetes updates a mounted
    // ConfigMap, it deletes the old directory, so the walk may have missed files and must be repeated.
    if (root === (await resolveRootDirectory(path))) return directoryPromise
  }
}

/**
 * Returns the real path of the directory to read. Kubernetes mounts a ConfigMap or Secret with a link
 * `..data`, which points to a directory with all files of one version. If that link exists, its target is
 * returned.
 */
async function resolveRootDirectory(path: string): Promise<string> {
  const root = await realpath(path)
  const dataLinkTarget = await realPathIfExists(join(root, '..data'))
  return dataLinkTarget !== undefined && /^\.\.[^./\\][^/\\]*$/.test(relative(root, dataLinkTarget))
    ? dataLinkTarget
    : root
}

async function readFilesBelow(root: string, displayedRoot: string): Promise<DirectoryContents> {
  const emptyDirectories: string[] = []
  const files = new Map<string, Buffer>()
  const totalsSoFar = { names: 0, bytes: 0 }
  const readSubdirectory = async (
    directory: string,
    prefix: string,
    ancestorDirectories: readonly string[],
  ): Promise<void> => {
    const entries = await readdir(directory, { encoding: 'buffer' })
    // Count a directory that contains only `.git` as empty, because it is a Git submodule whose checkout has
    // failed.
    if (entries.every((nameBytes) => nameBytes.toString() === '.git'))
      emptyDirectories.push(prefix.slice(0, -1))
    for (const nameBytes of entries) {
      if (nameBytes.toString().startsWith('.')) continue
      const name = prefix + nameBytes.toString()
      const refusalError = (problem: string) => new Error(`${join(displayedRoot, name)} ${problem}.`)
      if (!isUtf8(nameBytes)) throw refusalError('must have a name in UTF-8')
      const resolvedPath = await realPathIfExists(join(directory, nameBytes.toString()))
      if (resolvedPath === undefined) throw refusalError('is a link that leads nowhere: remove it')
      const pathSegments = relative(root, resolvedPath).split(sep)
      if (pathSegments[0] === '..' || isAbsolute(pathSegments.join(sep)))
        throw refusalError('is a link that leaves the directory: replace it with a copy')
      // Refuse links to hidden files, because such a file may be secret. For example, .git/config has the
      // credentials of a CI job.
      if (pathSegments.some((segment) => segment.startsWith('.')))
        throw refusalError('is a link to a name that begins with a dot: replace it with a copy')
      if (ancestorDirectories.includes(resolvedPath))
        throw refusalError('is a link to a directory that contains it: remove it')
      const stats = await stat(resolvedPath)
      totalsSoFar.names += 1
      totalsSoFar.bytes += stats.isFile() ? stats.size : 0
      if (totalsSoFar.names > sourceLimits.names || totalsSoFar.bytes > sourceLimits.bytes)
        throw refusalError(
          `takes the source beyond ${sourceLimits.names} files or ${bytesText(sourceLimits.bytes)}`,
        )
      if (stats.isDirectory())
        await readSubdirectory(resolvedPath, `${name}/`, [...ancestorDirectories, resolvedPath])
      else if (stats.isFile()) files.set(name, await readFile(resolvedPath))
      else throw refusalError('must be a regular file or a directory')
    }
  }
  await readSubdirectory(root, '', [root])
  return { files, emptyDirectories }
}

function realPathIfExists(path: string): Promise<string | undefined> {
  return realpath(path).catch((error: unknown) => {
    if (hasCode(error, 'ENOENT') || hasCode(error, 'ELOOP')) return undefined
    throw error
  })
}
