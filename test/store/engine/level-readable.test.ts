// Tests that LevelDB's files are read before LevelDB maps them into memory, so that unreadable sectors are
// found without a SIGBUS.

import { describe, expect, it } from 'vitest'
import { checkFilesReadable } from '../../../src/store/engine/level-readable.ts'
import { StateCorruptError } from '../../../src/store/rows/record.ts'
import { MemoryDisk } from '../../../src/testing/simulator/storage/memory-disk.ts'

const mebibyte = 1024 * 1024

async function files(sizes: Readonly<Record<string, number>>): Promise<MemoryDisk> {
  const disk = new MemoryDisk({ seed: 1 })
  await disk.makeDirectory('/state-0')
  for (const [name, size] of Object.entries(sizes)) {
    const file = await disk.open(`/state-0/${name}`, { access: 'create' })
    await file.write(0, Buffer.alloc(size, 1))
    await file.close()
  }
  return disk
}

describe('the files of a LevelDB', () => {
  it('reads every LevelDB file in full, and reports corruption if any part is unreadable (rule 9)', async () => {
    const sizes = { '000005.ldb': 2 * mebibyte + 1, '000006.log': 10, CURRENT: 16, 'MANIFEST-000004': 100 }
    const reads = { '000005.ldb': 3, '000006.log': 1, CURRENT: 1, 'MANIFEST-000004': 1 }
    for (const [name, count] of Object.entries(reads)) {
      for (let skip = 0; skip < count; skip++) {
        const disk = await files(sizes)
        disk.fail({ call: 'read', path: name, code: 'EIO', skip })
        const refused = checkFilesReadable(disk, '/state-0')
        await expect(refused, `${name}, read ${skip}`).rejects.toThrow(StateCorruptError)
        await expect(refused).rejects.toThrow(
          `The state in /state-0 is corrupt: the disk cannot read ${name}.`,
        )
      }
    }
    await checkFilesReadable(await files(sizes), '/state-0')
  })

  it("does not report corruption for a read error in LevelDB's LOG or LOCK file, or for a permission error on a table", async () => {
    const disk = await files({ LOG: 10, 'LOG.old': 10, LOCK: 0, '000005.ldb': 10 })
    for (const path of ['LOG', 'LOCK']) disk.fail({ call: 'read', path, code: 'EIO' })
    disk.fail({ call: 'open', path: '000005.ldb', code: 'EACCES' })
    await checkFilesReadable(disk, '/state-0')
  })
})
