// Checks out a released version of Trivet from its commit, with the npm packages of that release.

import { execFile } from 'node:child_process'
import { mkdtemp, readFile, rm, symlink } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { pathToFileURL } from 'node:url'
import { promisify } from 'node:util'
import { bundleExecutable } from '../../scripts/build-executable.ts'
import { commitOf } from './versions.ts'

type Package = { readonly version?: string; readonly dev?: boolean; readonly optional?: boolean }
type LockFile = { readonly packages: Readonly<Record<string, Package>> }

const run = promisify(execFile)
const root = resolve(import.meta.dirname, '../..')

/** `threads` is undefined if the release has no such flag. */
export type Executable = { readonly main: string; readonly threads: number | undefined }

export type Release = AsyncDisposable & { readonly main: string }

/**
 * Extracts a release from this repository's Git history. Rejects if the history lacks the commit. The release
 * may share the packages of `others`, which must then stay checked out for as long as it is used.
 */
export async function checkOutRelease(version: string, others: readonly Release[] = []): Promise<Release> {
  const directory = await mkdtemp(join(tmpdir(), 'trivet-release-'))
  const remove = () => rm(directory, { recursive: true, force: true })
  try {
    await extract(version, ['src', 'package.json', 'package-lock.json'], directory)
    await installPackages(directory, [root, ...others.map(directoryOf)])
  } catch (error) {
    await remove()
    throw error
  }
  return { main: join(directory, 'src/cli/main.ts'), [Symbol.asyncDispose]: remove }
}

/** Loads the SDK of a release, with this checkout's packages, so that it needs no registry. */
export async function importReleasedSdk(version: string): Promise<typeof import('../../src/sdk/index.ts')> {
  const directory = await mkdtemp(join(tmpdir(), 'trivet-release-'))
  try {
    await extract(version, ['src', 'package.json'], directory)
    await symlink(join(root, 'node_modules'), join(directory, 'node_modules'), 'junction')
    return await import(pathToFileURL(join(directory, 'src/sdk/index.ts')).href)
  } finally {
    await rm(directory, { recursive: true, force: true })
  }
}

async function extract(version: string, files: readonly string[], directory: string): Promise<void> {
  const commit = commitOf(version)
  await run('git', ['cat-file', '-e', `${commit}^{commit}`], { cwd: root }).catch((cause: unknown) => {
    throw new Error(
      `This clone does not have the released version ${version}, which its upgrade is tested from: fetch the whole history with "git fetch --unshallow".`,
      { cause },
    )
  })
  const archive = join(directory, 'release.tar')
  await run('git', ['archive', '--output', archive, commit, ...files], { cwd: root })
  await run('tar', ['-xf', archive, '-C', directory])
}

function directoryOf({ main }: Release): string {
  return join(main, '../../..')
}

/** Bundles a checked-out release, so that its nodes start faster. Resolves with the main file. */
export async function bundleRelease(release: Release): Promise<string> {
  const directory = directoryOf(release)
  await bundleExecutable({ root: directory, dist: join(directory, 'dist') })
  return join(directory, 'dist/cli/main.js')
}

/**
 * Gives a release exactly the packages of its lock file, because users upgrade from those packages, and old
 * and new nodes must communicate. If one of `checkouts` has the same packages, they are reused; otherwise
 * they are installed.
 */
async function installPackages(directory: string, checkouts: readonly string[]): Promise<void> {
  const released = await readLockFile(join(directory, 'package-lock.json'))
  for (const checkout of checkouts) {
    const installed = await readLockFile(join(checkout, 'node_modules/.package-lock.json'))
    const isSame = Object.entries(released.packages).every(([path, { version, dev, optional }]) => {
      const present = installed.packages[path]
      return (
        path === '' ||
        dev === true ||
        (present === undefined ? optional === true : present.version === version)
      )
    })
    if (isSame) return symlink(join(checkout, 'node_modules'), join(directory, 'node_modules'), 'junction')
  }
  const flags = ['--omit=dev', '--ignore-scripts', '--no-audit', '--no-fund', '--prefer-offline']
  await run('npm', ['ci', ...flags], { cwd: directory })
}

async function readLockFile(path: string): Promise<LockFile> {
  return JSON.parse(await readFile(path, 'utf8')) as LockFile
}
