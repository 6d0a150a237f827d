// Checks the integrity of a LevelDB's files, without opening LevelDB and without decoding rows.
//
// LevelDB writes a CRC for every block of its tables, but checks it neither when it reads nor when it
// compacts. So a flipped bit in a key makes a row disappear without an error. LevelDB also drops the
// unreadable records of its log. So this module reads the files once, sequentially, before LevelDB opens
// them.
//
// The files are `intact`, which means that nothing is missing, if all of these conditions are met:
// - CURRENT names the only MANIFEST. The MANIFEST is intact to its last byte, and lists the live tables and
//   logs.
// - Each live table exists, and has the listed size, first key and last key. Every byte of it is checked
//   (`level-table.ts`).
// - The first live log exists. All live logs are intact to their last byte, and their sequence numbers have
//   no gap.
//
// The check cannot see whole records that are missing from the end of the log or of the MANIFEST. Such a loss
// removes only whole batches. If the last batches are missing, the state is merely older, and the node
// replays its Raft log. If other batches are missing, the batch numbers have a gap (`engine/writer.ts`).

import { join } from 'node:path'
import { messageOf } from '../../protocol/errors.ts'
import { type Disk, type DiskFile, hasCode, ignoreMissing } from '../disk/disk.ts'
import { catchFormatError, LevelFormatError } from './level-bytes.ts'
import {
  type LiveTable,
  type Manifest,
  readManifest,
  type SequenceRange,
  selectLogFiles,
  sequenceRangeOfLog,
  tableFile,
} from './level-records.ts'
import { checkTable } from './level-table.ts'
import { salvageBatches } from './log-salvage.ts'
import { readAhead } from './read-ahead.ts'

/**
 * The result of checking a LevelDB's files. `why` is a clause for a message.
 * - `unverified`: the files do not show that the state is complete. Perhaps only the end of a log is torn.
 *   The caller must open LevelDB and verify all rows.
 * - `corrupt`: a table is missing or altered, or the list of tables is lost. If only a table's filter is
 *   corrupt, verifying all rows finds nothing, although lookups by key may miss rows.
 */
export type LevelFileCheckResult =
  | { readonly type: 'intact'; readonly bytes: number }
  | { readonly type: 'unverified'; readonly why: string }
  | { readonly type: 'corrupt'; readonly why: string }

/**
 * The file names that may be in a LevelDB directory. The check reads only the live files. It ignores obsolete
 * tables and logs, LevelDB's info log, checkpoints (`engine/level.ts`) and value files. Corruption in a value
 * file is found when its row is read.
 */
const knownFileNamePattern = /^(CURRENT|LOCK|LOG|LOG\.old|MANIFEST-\d+|\d+\.(log|ldb|dbtmp|values)|frozen)$/

/** Only the first record of a MANIFEST has this name. */
const comparatorName = 'leveldb.BytewiseComparator'

/** The options of `checkLevelFiles`. */
export type FileCheckOptions = {
  /** Called after each table with the bytes read so far, so that the caller can throttle the check. */
  readonly throttle?: (bytes: number) => Promise<void>
}

/**
 * Reads and checks all live files. The LevelDB must be closed. If a disk read fails, the result is
 * `unverified`.
 */
export async function checkLevelFiles(
  disk: Disk,
  directory: string,
  options: FileCheckOptions = {},
): Promise<LevelFileCheckResult> {
  let names: ReadonlySet<string>
  let tables: readonly LiveTable[]
  let reasonLogsAreIncomplete: string | undefined
  try {
    names = new Set(await disk.list(directory))
    // LevelDB must not open tables without their list, because it would remove them as unused.
    const hasTables = [...names].some((name) => name.endsWith('.ldb'))
    if (hasTables && (await isManifestLost(disk, directory)))
      return { type: 'corrupt', why: 'CURRENT or its MANIFEST is lost' }
    const unknownFileName = [...names].find((name) => !knownFileNamePattern.test(name))
    if (unknownFileName !== undefined) return { type: 'unverified', why: `${unknownFileName} is not known` }
    const liveFiles = await readCurrentManifest(disk, directory, names)
    tables = liveFiles.tables
    reasonLogsAreIncomplete = await findGapInLogs(disk, directory, { names, from: liveFiles.logNumber })
  } catch (error) {
    return { type: 'unverified', why: messageOf(error) }
  }
  const tableCheck = await checkTables(disk, directory, tables, options)
  return tableCheck.type === 'intact' && reasonLogsAreIncomplete !== undefined
    ? { type: 'unverified', why: reasonLogsAreIncomplete }
    : tableCheck
}

/**
 * Returns the name of a LevelDB log file in which an intact batch follows a corrupt batch. A crash can damage
 * only the end of a log, so this is corruption. LevelDB must not open such a log, because it would
 * permanently drop the batches around the corruption.
 */
export async function findCorruptLog(disk: Disk, directory: string): Promise<string | undefined> {
  for (const name of await disk.list(directory)) {
    if (!name.endsWith('.log')) continue
    const batches = salvageBatches(await readFileFrom(disk, join(directory, name)))
    if (batches.some(({ isIntact }) => !isIntact)) return name
  }
  return undefined
}

/** Reads the MANIFEST that CURRENT names. If the MANIFEST is unreliable, throws an error that says why. */
async function readCurrentManifest(
  disk: Disk,
  directory: string,
  names: ReadonlySet<string>,
): Promise<{ readonly logNumber: number; readonly tables: readonly LiveTable[] }> {
  const manifests = [...names].filter((name) => name.startsWith('MANIFEST-'))
  const [name] = manifests
  if (name === undefined || manifests.length > 1) {
    throw new LevelFormatError(`there are ${manifests.length} MANIFESTs`)
  }
  const currentFileContent = await readFileFrom(disk, join(directory, 'CURRENT'))
  if (currentFileContent.toString() !== `${name}\n`)
    throw new LevelFormatError(`CURRENT does not name ${name}`)
  const bytes = await readFileFrom(disk, join(directory, name))
  const { comparator, logNumber, tables } = parseManifest(name, bytes)
  if (comparator !== comparatorName || logNumber === undefined) {
    throw new LevelFormatError(`${name} is incomplete`)
  }
  return { logNumber, tables }
}

function parseManifest(name: string, bytes: Buffer): Manifest {
  try {
    return readManifest(bytes)
  } catch (error) {
    throw new LevelFormatError(`${name}: ${messageOf(error)}`, { cause: error })
  }
}

/** Checks the live logs. Returns a reason if batches may be missing from them, and undefined otherwise. */
async function findGapInLogs(
  disk: Disk,
  directory: string,
  { names, from }: { readonly names: ReadonlySet<string>; readonly from: number },
): Promise<string | undefined> {
  const logs = selectLogFiles(names, from)
  if (logs[0]?.number !== from) return `log ${from} is missing`
  let previousSequences: SequenceRange
  for (const { name } of logs) {
    try {
      const sequenceRange = sequenceRangeOfLog(await readFileFrom(disk, join(directory, name)))
      if (sequenceRange === undefined) continue
      if (previousSequences !== undefined && previousSequences.to !== sequenceRange.from)
        return `batches are missing before ${name}`
      previousSequences = sequenceRange
    } catch (error) {
      return `${name}: ${messageOf(error)}`
    }
  }
  return undefined
}

type TableReadResult = { readonly table: LiveTable; readonly read: PromiseSettledResult<Buffer> }

async function checkTables(
  disk: Disk,
  directory: string,
  tables: readonly LiveTable[],
  options: FileCheckOptions,
): Promise<LevelFileCheckResult> {
  const reusedBuffers = [{ buffer: Buffer.alloc(0) }, { buffer: Buffer.alloc(0) }]
  async function* readTables(): AsyncGenerator<TableReadResult, void> {
    for (const [at, table] of tables.entries()) {
      const pendingRead = readFileFrom(disk, join(directory, tableFile(table)), 0, reusedBuffers[at % 2])
      yield { table, read: (await Promise.allSettled([pendingRead]))[0] }
    }
  }
  let bytes = 0
  for await (const { table, read } of readAhead(readTables())) {
    if (read.status === 'rejected') {
      const type = hasCode(read.reason, 'ENOENT') ? 'corrupt' : 'unverified'
      return { type, why: `${tableFile(table)}: ${messageOf(read.reason)}` }
    }
    const formatError = catchFormatError(() => checkTable(read.value, table))
    if (formatError !== undefined) return { type: 'corrupt', why: `${tableFile(table)}: ${formatError}` }
    bytes += table.bytes
    await options.throttle?.(bytes)
  }
  return { type: 'intact', bytes }
}

/**
 * Reads a file from the offset `from` to its end into `reusable.buffer`, which is replaced if it is too
 * small. Returns a view of the bytes read.
 */
export function readFileFrom(
  disk: Disk,
  path: string,
  from = 0,
  reusable: { buffer: Buffer } = { buffer: Buffer.alloc(0) },
): Promise<Buffer> {
  return withFile(disk, path, async (file) => {
    const size = (await file.size()) - from
    if (reusable.buffer.length < size) reusable.buffer = Buffer.allocUnsafeSlow(size)
    return reusable.buffer.subarray(0, await file.read(from, reusable.buffer.subarray(0, size)))
  })
}

/** Opens a file for reading while `use` runs. */
export async function withFile<T>(disk: Disk, path: string, use: (file: DiskFile) => Promise<T>): Promise<T> {
  const file = await disk.open(path, { access: 'read' })
  try {
    return await use(file)
  } finally {
    await file.close()
  }
}

/** Reads the MANIFEST that CURRENT names. Throws `LevelFormatError` if it is malformed. */
export async function loadManifest(disk: Disk, directory: string, parse = readManifest): Promise<Manifest> {
  const name = (await readFileFrom(disk, join(directory, 'CURRENT'))).toString().trimEnd()
  return parse(await readFileFrom(disk, join(directory, name)))
}

/** Whether CURRENT or its MANIFEST was deleted or emptied, even if LevelDB has appended to it since. */
export async function isManifestLost(disk: Disk, directory: string): Promise<boolean> {
  const read = (name: string) => readFileFrom(disk, join(directory, name)).catch(ignoreMissing)
  const name = (await read('CURRENT'))?.toString().trimEnd() ?? ''
  const bytes = /^MANIFEST-\d+$/.test(name) ? await read(name) : undefined
  return bytes?.includes(comparatorName) !== true
}
