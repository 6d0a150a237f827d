// Checks that the disk can read the files that LevelDB is about to map into memory.
//
// If the disk cannot read a page of a mapped file, the process gets SIGBUS and dies without a message, at
// every start. A plain read of the same page fails with EIO instead, which the node can handle. So all files
// are read before LevelDB opens them, unless another check has just read them. The extra read is cheap,
// because LevelDB then finds the data in the page cache.

import { join } from 'node:path'
import type { Disk, DiskFile, FileAccess } from '../disk/disk.ts'
import { allocatePageAligned, isUnreadable } from '../disk/disk.ts'
import { StateCorruptError } from '../rows/record.ts'

/** The files that are checked. `LOCK` and `LOG` have no data, and value files are not mapped. */
const checkedFilePattern = /^(CURRENT|MANIFEST-\d+|\d+\.(log|ldb|sst))$/

/** The size of one read, in pages of 64 KiB: 1 MiB. */
const pagesPerRead = 16

/**
 * The read buffer, allocated at first use. Concurrent reads may share it, because its content is never used.
 */
let readBuffer: Uint8Array | undefined

/**
 * Reads every file of a closed LevelDB. Throws `StateCorruptError` if the disk cannot read a file, because
 * then the state must be replaced. LevelDB itself reports any other fault when it opens. `isUncached`
 * bypasses the page cache.
 */
export async function checkFilesReadable(
  disk: Disk,
  directory: string,
  { isUncached = false } = {},
): Promise<void> {
  readBuffer ??= allocatePageAligned(pagesPerRead)
  const access: FileAccess = { access: 'read', isUncached }
  for (const name of [...(await disk.list(directory))].sort()) {
    if (!checkedFilePattern.test(name)) continue
    try {
      await readToEnd(await disk.open(join(directory, name), access), readBuffer)
    } catch (error) {
      if (!isUnreadable(error)) continue
      throw new StateCorruptError(
        `The state in ${directory} is corrupt: the disk cannot read ${name}. Check the disk: it may be failing.`,
        { cause: error },
      )
    }
  }
}

async function readToEnd(file: DiskFile, buffer: Uint8Array): Promise<void> {
  try {
    let position = 0
    for (let bytesRead = buffer.length; bytesRead === buffer.length; position += bytesRead) {
      bytesRead = await file.read(position, buffer)
    }
  } finally {
    await file.close()
  }
}
