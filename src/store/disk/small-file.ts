// Reads and writes small, human-readable JSON files. Each file has a checksum, and is replaced atomically and
// durably.

import { dirname } from 'node:path'
import { crc32 } from 'node:zlib'
import { type Disk, ignoreMissing, withFile } from './disk.ts'

/**
 * Replaces the file atomically: after a crash, the file has either the old or the new content. The new
 * content is durable when the promise resolves.
 */
export async function writeSmallFile(disk: Disk, path: string, value: object): Promise<void> {
  const temporaryPath = `${path}.new`
  await disk.remove(temporaryPath).catch(ignoreMissing)
  const bytes = Buffer.from(`${JSON.stringify({ ...value, crc32: checksum(value) }, undefined, 2)}\n`)
  await withFile(disk, temporaryPath, { access: 'create', durable: true }, (file) => file.write(0, bytes))
  await disk.rename(temporaryPath, path)
  await disk.syncDirectory(dirname(path))
}

/**
 * Returns the parsed content, `absent` if there is no such file, or `corrupt` if the file fails its checksum.
 */
export async function readSmallFile(disk: Disk, path: string): Promise<object | 'absent' | 'corrupt'> {
  const bytes = await withFile(disk, path, { access: 'read' }, async (file) => {
    const content = Buffer.alloc(await file.size())
    await file.read(0, content)
    return content
  }).catch(ignoreMissing)
  if (bytes === undefined) return 'absent'
  try {
    const { crc32: storedChecksum, ...value } = JSON.parse(bytes.toString())
    return storedChecksum === checksum(value) ? value : 'corrupt'
  } catch {
    // `writeSmallFile` writes only valid JSON, so a parse error means corruption.
    return 'corrupt'
  }
}

/** Removes the file durably, if it exists. */
export async function removeSmallFile(disk: Disk, path: string): Promise<void> {
  await disk.remove(path).catch(ignoreMissing)
  await disk.syncDirectory(dirname(path))
}

function checksum(value: object): string {
  return crc32(JSON.stringify(value)).toString(16).padStart(8, '0')
}
