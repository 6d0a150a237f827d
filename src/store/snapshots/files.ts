// A snapshot in the form of a checkpoint's LevelDB files. The files are sent to another member unchanged, so
// neither side does any work per row until the receiver verifies all rows. The files include the watch log,
// so watches can resume on the receiver.

import assert from 'node:assert/strict'
import { readdir, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { crc32 } from 'node:zlib'
import type { Configuration } from '../../raft/types.ts'
import { realClock } from '../../runtime/clock.ts'
import { withFile } from '../disk/disk.ts'
import { realDisk } from '../disk/real-disk.ts'
import type { Checkpoint } from '../engine/level.ts'
import { readLastBatch } from '../engine/writer.ts'
import { corruptStateError, StateCorruptError } from '../rows/record.ts'
import { singleVersionMarkerKey } from '../rows/row-keys.ts'
import { decodeBatchMarker, digestOf, type Meta } from '../rows/rows.ts'
import type { Chunk } from './chunk.ts'
import { type ExpectedState, type StateLoaderOptions, verifyAndMarkComplete } from './loader.ts'
import type { VerifiedState, VerifyOptions } from './verify.ts'

/**
 * The version of the format in which a snapshot is sent as files. Version 2 includes the value files, and the
 * node-local rows of this version of Trivet. A receiver that does not know the version asks for a snapshot as
 * rows instead.
 */
export const filesFormat = 2

/** The names of LevelDB's files and of value files. Files with other names are neither sent nor accepted. */
export const fileNamePattern = '^(?:CURRENT|MANIFEST-[0-9]{1,20}|[0-9]{1,20}\\.(?:ldb|log|values))$'

/**
 * The most files in a snapshot. A state with more files is sent as rows instead. One LevelDB table file has
 * about 2 MB.
 */
export const maxFiles = 200_000

/** The name and size of one file of a snapshot. */
export type StateFile = { readonly name: string; readonly bytes: number }

/** A snapshot in files. The files stay on disk until `close` is called. */
export type StateFiles = ExpectedState & {
  readonly configuration: Configuration
  readonly files: readonly StateFile[]
  /** Reads up to `maxBytes` of a file from `offset`. Rejects for a name that is not in `files`. */
  readChunk(name: string, offset: number, maxBytes: number): Promise<Chunk>
  /** Removes the checkpoint, which frees the disk space that only this snapshot needs. */
  close(): Promise<void>
}

/**
 * Turns a checkpoint into a snapshot in files. `meta` is the checkpoint's metadata row. The checkpoint must
 * have a directory, and must not be open.
 */
export async function stateFilesOf(meta: Meta, { directory, close }: Checkpoint): Promise<StateFiles> {
  try {
    assert(directory !== undefined, 'A snapshot in files needs a checkpoint with a directory')
    const names = (await readdir(directory)).filter((name) => new RegExp(fileNamePattern).test(name))
    const files = await Promise.all(
      names.map(async (name) => ({ name, bytes: (await stat(join(directory, name))).size })),
    )
    const readChunk: StateFiles['readChunk'] = async (name, offset, maxBytes) => {
      const file = files.find((candidate) => candidate.name === name)
      if (file === undefined || offset > file.bytes)
        throw new Error(`The snapshot has no file ${name}, or the offset is beyond its end.`)
      const bytes = Buffer.allocUnsafeSlow(Math.min(maxBytes, file.bytes - offset))
      const bytesRead = await withFile(realDisk, join(directory, name), { access: 'read' }, (open) =>
        open.read(offset, bytes),
      )
      if (bytesRead < bytes.length) throw corruptStateError(`${name} is truncated`)
      return { bytes, crc: crc32(bytes) }
    }
    return {
      ...digestOf(meta),
      term: meta.lastAppliedTerm,
      configuration: meta.configuration,
      files,
      readChunk,
      close,
    }
  } catch (error) {
    await close()
    throw error
  }
}

/**
 * Turns the LevelDB files that were received from another member into this node's state. The caller has
 * opened a copy of the files as a database. The function verifies all rows, and rejects with
 * `StateCorruptError` unless they are the expected snapshot.
 */
export async function adoptReceivedFiles(
  { level, expected, clock = realClock }: StateLoaderOptions,
  options: VerifyOptions = {},
): Promise<VerifiedState> {
  const lastWriteBatch = await readLastBatch(level)
  const singleVersionMarker = await level.get(singleVersionMarkerKey)
  // Refuse files that may contain two versions of one key, because a later compaction could bring the older
  // version back. The single-version marker rules that out, but only if it has the number of the last write
  // batch (see `singleVersionMarkerKey`).
  if (
    lastWriteBatch === undefined ||
    singleVersionMarker === undefined ||
    decodeBatchMarker(singleVersionMarkerKey, singleVersionMarker).number !== lastWriteBatch.number
  ) {
    throw new StateCorruptError(
      'The files of the snapshot were written while a snapshot of LevelDB was open.',
    )
  }
  return verifyAndMarkComplete({ level, expected, clock, lastBatch: lastWriteBatch.number }, options)
}
