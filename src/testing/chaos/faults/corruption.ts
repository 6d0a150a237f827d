// Corrupts files in a node's data directory as a failing disk does, by flipping a bit or truncating a file.

import { statSync } from 'node:fs'
import { open, readdir, readFile, readlink, stat, truncate } from 'node:fs/promises'
import { basename, dirname, join } from 'node:path'
import type { Random } from '../../simulator/random.ts'

type DataFile = { readonly path: string; readonly size: number }

/** The part of the data directory to corrupt: the Raft log, LevelDB, or the value files. */
export type DataPart = 'log' | 'level' | 'values'

/**
 * Picks a random non-empty file in this part of the data directory, and prefers larger files. Returns
 * undefined if there is none.
 */
export async function pickFile(
  data: string,
  part: DataPart,
  random: Random,
  excludedPaths: ReadonlySet<string> = new Set(),
): Promise<string | undefined> {
  const directoryEntries = await readdir(data, { withFileTypes: true })
  const partDirectories = directoryEntries.filter(
    (entry) =>
      entry.isDirectory() && (part === 'log' ? entry.name === 'log' : /^state-\d+$/.test(entry.name)),
  )
  const files: DataFile[] = []
  for (const directory of partDirectories) {
    for (const name of (await readdir(join(data, directory.name))).sort()) {
      const path = join(data, directory.name, name)
      // Skips LevelDB's info log and lock file, which contain no data.
      if (/^(LOG|LOG\.old|LOCK)$/.test(name) || excludedPaths.has(path)) continue
      if (name.endsWith('.values') !== (part === 'values')) continue
      // A running node may have removed the file since the directory was read.
      const stats = statSync(path, { throwIfNoEntry: false })
      // Take only files that are not empty. That also skips the directories of checkpoints, which disappear
      // soon.
      if (stats?.isFile() === true && stats.size > 0) files.push({ path, size: stats.size })
    }
  }
  let remainingRandomWeight = random.next() * files.reduce((sum, { size }) => sum + fileWeight(size), 0)
  for (const { path, size } of files) {
    remainingRandomWeight -= fileWeight(size)
    if (remainingRandomWeight < 0) return path
  }
  return files.at(-1)?.path
}

/**
 * A file's weight in the random choice of a file to corrupt. The weight grows more slowly than the size,
 * because small files matter too: LevelDB's manifest is small, but lists all its other files.
 */
function fileWeight(size: number): number {
  return Math.sqrt(size) + 64
}

/**
 * Flips a random bit of a file, and returns a description of the change. The zeros at the end of the file are
 * excluded, because they may be unused space, where a flip would do no harm.
 */
export async function flipBit(path: string, random: Random): Promise<string> {
  const bytes = await readFile(path)
  let dataEnd = bytes.length
  while (dataEnd > 1 && bytes[dataEnd - 1] === 0) dataEnd--
  const byteOffset = random.below(Math.max(1, dataEnd))
  const bit = random.below(8)
  await using file = await open(path, 'r+')
  await file.write(Buffer.of((bytes[byteOffset] ?? 0) ^ (1 << bit)), 0, 1, byteOffset)
  return `bit ${bit} of byte ${byteOffset} of ${dataEnd} in ${shortName(path)} flipped`
}

/** Truncates a file at a random offset. Returns a description of the change. */
export async function truncateFileRandomly(path: string, random: Random): Promise<string> {
  const { size } = await stat(path)
  // Usually cuts off a few bytes, and sometimes nearly the whole file.
  const lostBytes = Math.max(1, Math.floor(size * random.next() ** 3))
  await truncate(path, size - lostBytes)
  return `${shortName(path)} lost its last ${lostBytes} of ${size} bytes`
}

function shortName(path: string): string {
  return `${basename(dirname(path))}/${basename(path)}`
}

/** The target of each file descriptor of a process. Linux only. */
export async function descriptorsOf(pid: number): Promise<readonly string[]> {
  const targets: string[] = []
  for (const fd of await readdir(`/proc/${pid}/fd`)) {
    try {
      targets.push(await readlink(`/proc/${pid}/fd/${fd}`))
    } catch {
      // The process has closed the descriptor in the meantime.
    }
  }
  return targets
}

/** The files that a process has open or mapped (Linux). */
export async function openFilesOf(pid: number): Promise<ReadonlySet<string>> {
  const openPaths = new Set(await descriptorsOf(pid))
  for (const line of (await readFile(`/proc/${pid}/maps`, 'utf8')).split('\n')) {
    const pathStart = line.indexOf('/')
    if (pathStart !== -1) openPaths.add(line.slice(pathStart))
  }
  return openPaths
}
