// Opens the LevelDBs of a stopped node as temporary copies, so that the node's own files stay as they are.
// Opening a LevelDB rewrites some of its files, and removes those that seem unused. After damage, the removed
// files may have the last copy of some keys.

import { constants, existsSync, rmSync } from 'node:fs'
import { access, copyFile, mkdtemp, readdir, symlink } from 'node:fs/promises'
import { basename, join, resolve } from 'node:path'
import { openLevel } from '../../store/apply/open.ts'
import { hasCode } from '../../store/disk/disk.ts'
import { realDisk } from '../../store/disk/real-disk.ts'
import type { StateLevel } from '../../store/engine/level.ts'
import { loadManifest } from '../../store/leveldb/level-files.ts'
import { readIntactPartOfManifest, tableFile } from '../../store/leveldb/level-records.ts'
import { StateCorruptError } from '../../store/rows/record.ts'

/** The names of the temporary directories begin with this. */
export const copyPrefix = 'trivet-copy-'

const endingSignals = ['SIGINT', 'SIGTERM', 'SIGHUP'] as const

/**
 * Runs `use` with a replacement for `openLevel`. An open copy holds the lock of its original. The copies are
 * made below `parent`, and are removed at the end, also after Ctrl-C.
 */
export async function withLevelCopies<T>(
  parent: string,
  use: (openCopy: (directory: string) => Promise<StateLevel>) => Promise<T>,
): Promise<T> {
  const home = await mkdtemp(join(parent, copyPrefix))
  const remove = () => {
    for (const signal of endingSignals) process.off(signal, removeAndEnd)
    rmSync(home, { recursive: true, force: true, maxRetries: 3 })
  }
  const removeAndEnd = (signal: NodeJS.Signals) => {
    remove()
    process.kill(process.pid, signal)
  }
  for (const signal of endingSignals) process.on(signal, removeAndEnd)
  try {
    return await use(async (directory) => {
      const copy = await mkdtemp(join(home, `${basename(directory)}-`))
      if (existsSync(directory)) await copyLevel({ from: resolve(directory), to: copy })
      return openLevel(copy).catch((error: unknown) => {
        if (error instanceof StateCorruptError) error.message = error.message.replaceAll(copy, directory)
        throw error
      })
    })
  } finally {
    remove()
  }
}

/**
 * Links the files that a newly opened state only reads or removes. The links are symbolic, because the copy
 * may be on another file system. A table that the MANIFEST does not list is left out, because LevelDB may
 * reuse its name, and would write through a link.
 */
async function copyLevel({ from, to }: { readonly from: string; readonly to: string }): Promise<void> {
  // LevelDB reports an unreadable MANIFEST when it opens the copy.
  const { tables } = await loadManifest(realDisk, from, readIntactPartOfManifest).catch(() => ({
    tables: [],
  }))
  const liveTables = new Set(tables.map(tableFile))
  for (const name of await readdir(from)) {
    if (liveTables.has(name) || /^\d+\.(log|values)$/.test(name))
      await symlink(join(from, name), join(to, name))
    else if (/^(CURRENT|MANIFEST-\d+)$/.test(name)) await copyFile(join(from, name), join(to, name))
  }
  if (await canLock(from)) await symlink(join(from, 'LOCK'), join(to, 'LOCK'))
}

/** Whether a copy can hold the lock of this LevelDB. It cannot if the file `LOCK` is missing or read-only. */
export async function canLock(directory: string): Promise<boolean> {
  try {
    await access(join(directory, 'LOCK'), constants.W_OK)
    return true
  } catch (error) {
    if (['ENOENT', 'EROFS', 'EACCES', 'EPERM'].some((code) => hasCode(error, code))) return false
    throw error
  }
}
