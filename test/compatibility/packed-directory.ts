// Packs a data directory into one small file: all files with their paths, compressed.

import { cp, mkdir, mkdtemp, readdir, readFile, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { brotliCompressSync, brotliDecompressSync } from 'node:zlib'
import { pack, unpack } from 'msgpackr'
import { openLevel } from '../../src/store/apply/open.ts'
import { metaKey } from '../../src/store/rows/row-keys.ts'
import { decodeMeta, type Meta } from '../../src/store/rows/rows.ts'

type Files = Readonly<Record<string, Uint8Array>>

/** Packs all files below a directory except the named ones. Paths have `/` on every system. */
export async function packDirectory(directory: string, without: readonly string[]): Promise<Buffer> {
  const files: Record<string, Uint8Array> = {}
  for (const entry of await readdir(directory, { recursive: true, withFileTypes: true })) {
    const path = join(entry.parentPath, entry.name)
    const name = path.slice(directory.length + 1).replaceAll('\\', '/')
    if (entry.isFile() && !without.includes(name)) files[name] = await readFile(path)
  }
  return brotliCompressSync(pack(files))
}

/** Unpacks the output of `packDirectory` into a directory. */
export async function unpackDirectory(packed: Uint8Array, directory: string): Promise<void> {
  const files = unpack(brotliDecompressSync(packed)) as Files
  for (const [name, bytes] of Object.entries(files)) {
    const path = join(directory, name)
    await mkdir(dirname(path), { recursive: true })
    // A node accepts its peer key only if no other user can read it.
    await writeFile(path, bytes, { mode: 0o600 })
  }
}

/**
 * Reads the metadata row of the state in this directory. It opens a copy, because LevelDB changes the files
 * that it opens.
 */
export async function metaOf(state: string): Promise<Meta | undefined> {
  const copy = await mkdtemp(join(tmpdir(), 'trivet-meta-'))
  try {
    await cp(state, copy, { recursive: true })
    const level = await openLevel(copy)
    const meta = level.getSync(metaKey)
    await level.close()
    return meta && decodeMeta(meta)
  } finally {
    await rm(copy, { recursive: true })
  }
}
