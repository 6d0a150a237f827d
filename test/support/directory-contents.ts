// Lists and fingerprints the files below a directory.

import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { crc32 } from 'node:zlib'

/** The sorted paths of all regular files. */
export function filesBelow(directory: string): string[] {
  return readdirSync(directory, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map(({ parentPath, name }) => join(parentPath, name))
    .sort()
}

/** Differs after a name or a byte has changed. */
export function contentsOf(directory: string): string[] {
  return [
    ...readdirSync(directory),
    ...filesBelow(directory).map((path) => `${path} ${crc32(readFileSync(path))}`),
  ]
}
