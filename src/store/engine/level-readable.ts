// Checks that the disk can read the files that LevelDB is about to map into memory.
//
// LevelDB maps its tables. If the disk cannot read a page of a mapped file, the process gets the signal SIGBUS and ends without a message,
// and again at every start. A plain read of the same page fails with EIO instead. So all files are read here before LevelDB opens them,
// unless that has just been done. The page cache keeps what was read, and LevelDB finds it there.

import { join } from 'node:path'
import type { Disk, DiskFile, FileAccess } from '../disk/disk.ts'
import { isUnreadable, pageMemory } from '../disk/disk.ts'
import { StateDamagedError } from '../rows/record.ts'

/** The files that are read in the directory of a LevelDB: not `LOCK`, and not `LOG`, which only has messages. Value files are not mapped. */
const read = /^(CURRENT|MANIFEST-\d+|\d+\.(log|ldb|sst))$/

/** One mebibyte. */
const stepPages = 16

/** Allocated at the first use. Nobody looks at the bytes that are read into it, so all reads may share it. */
let shared: Uint8Array | undefined

/**
 * Reads every file of a LevelDB that nobody has open. Throws `StateDamagedError` if the disk cannot read one of them, because then the
 * state must be replaced. Any other fault of a file is left to LevelDB, which reports it when it opens. `isUncached`: see `FileAccess`.
 */
export async function refuseUnreadable(
  disk: Disk,
  directory: string,
  { isUncached = false } = {},
): Promise<void> {
  shared ??= pageMemory(stepPages)
  const how: FileAccess = { access: 'read', isUncached }
  for (const name of [...(await disk.list(directory))].sort()) {
    if (!read.test(name)) continue
    try {
      await readThrough(await disk.open(join(directory, name), how), shared)
    } catch (error) {
      if (!isUnreadable(error)) continue
      throw new StateDamagedError(
        `The state in ${directory} is corrupt: the disk cannot read ${name}. Check the disk: it may be failing.`,
        { cause: error },
      )
    }
  }
}

async function readThrough(file: DiskFile, into: Uint8Array): Promise<void> {
  try {
    let position = 0
    for (let count = into.length; count === into.length; position += count) {
      count = await file.read(position, into)
    }
  } finally {
    await file.close()
  }
}
