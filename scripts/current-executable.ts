// The `trivet` command of the current sources, as a bundle. It is built when its inputs have changed, and kept in `.cache/executable`.
//
// Each build has a directory of its own, named by the hash of its inputs. So a node that is running never sees its files change.

import { execFileSync } from 'node:child_process'
import { createHash } from 'node:crypto'
import {
  copyFileSync,
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  statSync,
  utimesSync,
} from 'node:fs'
import { join, relative } from 'node:path'

const root = join(import.meta.dirname, '..')
const cache = join(root, '.cache/executable')

/**
 * An older build is deleted only after it has been unused for this time, because a cluster may still run from
 * it.
 */
const kept = { builds: 5, ms: 24 * 60 * 60 * 1000 }

/** The path of the command's main file. Throws if the sources cannot be bundled. */
export function currentExecutable(): string {
  for (;;) {
    const hash = hashInputs()
    const directory = join(cache, hash)
    if (!existsSync(directory)) build(hash)
    if (!existsSync(directory)) continue
    utimesSync(directory, new Date(), new Date())
    return join(directory, 'dist/cli/main.js')
  }
}

function hashInputs(): string {
  const sources = [
    ...readdirSync(join(root, 'src'), { recursive: true, withFileTypes: true }),
    // Without subfolders, because `scripts/node` holds Node and the packages that are installed globally with it.
    ...readdirSync(join(root, 'scripts'), { withFileTypes: true }),
  ]
    .filter((entry) => entry.isFile())
    .map((entry) => relative(root, join(entry.parentPath, entry.name)))
  const hash = createHash('sha256')
  // npm rewrites the lock file in `node_modules` whenever it installs something. Other package managers have none.
  const others = ['package.json', 'tsconfig.json', 'LICENSE', 'node_modules/.package-lock.json']
  for (const path of [...sources.sort(), ...others.filter((other) => existsSync(join(root, other)))]) {
    const content = readFileSync(join(root, path))
    hash.update(`${path} ${content.length}\n`).update(content)
  }
  return hash.digest('hex').slice(0, 16)
}

/** Leaves no build if a file is edited meanwhile, because its content would not match its name. */
function build(hash: string): void {
  mkdirSync(cache, { recursive: true })
  deleteOldBuilds()
  const temporary = mkdtempSync(join(cache, 'building-'))
  try {
    const buildDirectory = join(temporary, hash)
    // In other processes, because the bundler keeps its threads and memory.
    for (const script of ['scripts/build-executable.ts', 'scripts/build-dashboard.ts'])
      execFileSync(process.execPath, [join(root, script), join(buildDirectory, 'dist')], { stdio: 'pipe' })
    copyFileSync(join(root, 'package.json'), join(buildDirectory, 'package.json'))
    if (hashInputs() === hash) renameSync(buildDirectory, join(cache, hash))
  } catch (error) {
    // Another process may have built the same sources at the same time.
    if (!existsSync(join(cache, hash))) throw error
  } finally {
    rmSync(temporary, { recursive: true, force: true })
  }
}

function deleteOldBuilds(): void {
  const builds = readdirSync(cache)
    .map((name) => join(cache, name))
    .map((path) => ({ path, usedAt: statSync(path, { throwIfNoEntry: false })?.mtimeMs ?? 0 }))
    .sort((a, b) => b.usedAt - a.usedAt)
  for (const { path, usedAt } of builds.slice(kept.builds))
    if (Date.now() - usedAt > kept.ms) rmSync(path, { recursive: true, force: true })
}

// `npm run build` copies the bundle into `dist`, so the first `npm start` builds nothing.
if (import.meta.main) cpSync(join(currentExecutable(), '../..'), join(root, 'dist'), { recursive: true })
