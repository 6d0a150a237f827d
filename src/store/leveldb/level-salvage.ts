// Reads the surviving rows of a corrupt LevelDB directly from its files. LevelDB itself refuses to open if a
// file is missing, and changes the files if it does open.

import { join } from 'node:path'
import { type Disk, hasCode, isUnreadable } from '../disk/disk.ts'
import { catchFormatError, LevelFormatError, levelReader } from './level-bytes.ts'
import { isManifestLost, loadManifest } from './level-files.ts'
import { selectLogFiles, tableFile, userKey } from './level-records.ts'
import { salvageBatches } from './log-salvage.ts'
import { type CorruptRange, compareByKeyThenNewest, type RowVersion, salvageTable } from './table-salvage.ts'

export type CorruptFileRange = CorruptRange & { readonly file: string }

type SalvageSource = {
  readonly disk: Disk
  readonly directory: string
  readonly onCorruption: (range: CorruptFileRange) => void
}

/**
 * A LevelDB table file, and the keys of its first and last row as latin1 strings. `lastRowName` is undefined
 * if the MANIFEST is lost.
 */
type TableFile = {
  readonly file: string
  readonly firstRowName: string
  readonly lastRowName: string | undefined
}

/** A row's key with its surviving values, newest first. An undefined value is a deletion. */
export type SalvagedRow = {
  readonly key: Buffer
  readonly valuesNewestFirst: readonly (Buffer | undefined)[]
}

/**
 * If the disk cannot read a whole file, the file is read in blocks of this size, and unreadable blocks are
 * skipped.
 */
const sectorBytes = 4096

/**
 * A batch in LevelDB's log begins with its first sequence number (u64) and the count of its changes (u32).
 */
const batchHeaderSize = 12

/**
 * Yields all readable rows in key order, and changes no file. Only tables whose key ranges overlap are in
 * memory together.
 */
export async function* salvageLevel(source: SalvageSource): AsyncGenerator<SalvagedRow, void> {
  const { tables, logs } = await listFiles(source)
  const unopenedTables = tables.toSorted((one, other) => (one.firstRowName < other.firstRowName ? 1 : -1))
  /** The open tables and logs, sorted by the row version that each will deliver next. */
  const openSources: { readonly version: RowVersion; readonly laterVersions: Iterator<RowVersion> }[] = []
  const advanceSource = (laterVersions: Iterator<RowVersion>): void => {
    const { done, value: version } = laterVersions.next()
    if (done === true) return
    const at = openSources.findIndex((run) => compareByKeyThenNewest(version, run.version) < 0)
    openSources.splice(at < 0 ? openSources.length : at, 0, { version, laterVersions })
  }
  advanceSource((await readLogs(source, logs)).values())
  for (;;) {
    const name = openSources[0]?.version.name
    const table = unopenedTables.at(-1)
    if (table !== undefined && (name === undefined || table.firstRowName <= name)) {
      unopenedTables.pop()
      advanceSource(await readTable(source, table))
      continue
    }
    if (name === undefined) return
    const valuesNewestFirst: (Buffer | undefined)[] = []
    for (let run = openSources[0]; run?.version.name === name; run = openSources[0]) {
      valuesNewestFirst.push(run.version.value)
      openSources.shift()
      advanceSource(run.laterVersions)
    }
    yield { key: Buffer.from(name, 'latin1'), valuesNewestFirst }
  }
}

/**
 * Lists the live tables and logs from the MANIFEST. If the MANIFEST is unreadable, lists all tables and logs
 * in the directory.
 */
async function listFiles(
  source: SalvageSource,
): Promise<{ tables: readonly TableFile[]; logs: readonly string[] }> {
  const { disk, directory, onCorruption } = source
  const names = await disk.list(directory)
  const logsFrom = (number: number) => selectLogFiles(names, number).map(({ name }) => name)
  try {
    if (await isManifestLost(disk, directory)) throw new LevelFormatError('the MANIFEST is lost')
    const { tables, logNumber = 0 } = await loadManifest(disk, directory)
    const nameOf = (key: Buffer) => userKey(key).toString('latin1')
    return {
      tables: tables.map((table) => ({
        file: tableFile(table),
        firstRowName: nameOf(table.smallestKey),
        lastRowName: nameOf(table.largestKey),
      })),
      logs: logsFrom(logNumber),
    }
  } catch (error) {
    if (!(error instanceof LevelFormatError || isMissingOrUnreadable(error))) throw error
    onCorruption({ file: 'MANIFEST', why: 'it cannot be read' })
  }
  const tables: TableFile[] = []
  for (const file of names.filter((name) => /^\d+\.ldb$/.test(name)).sort()) {
    // Corruption is ignored here, because `readTable` reports it later.
    const [firstVersion] = salvageTable(await readReadableParts(source, file), () => {})
    tables.push({ file, firstRowName: firstVersion?.name ?? '', lastRowName: undefined })
  }
  return { tables, logs: logsFrom(0) }
}

async function readTable(
  source: SalvageSource,
  { file, firstRowName, lastRowName }: TableFile,
): Promise<Iterator<RowVersion>> {
  const bytes = await readReadableParts(source, file)
  return salvageTable(bytes, (range) => {
    const why = bytes.length === 0 ? 'it is missing or empty' : range.why
    source.onCorruption({
      ...range,
      file,
      why,
      from: range.from ?? firstRowName,
      to: range.to ?? lastRowName,
    })
  })
}

/**
 * Reads LevelDB's log files, and returns the last two versions of each row, sorted by key. These versions are
 * newer than any version in a table.
 */
async function readLogs(source: SalvageSource, logs: readonly string[]): Promise<readonly RowVersion[]> {
  const newestVersions = new Map<string, RowVersion>()
  const previousVersions = new Map<string, RowVersion>()
  let sequence = 2 ** 48
  for (const file of logs) {
    for (const { bytes, isIntact } of salvageBatches(await readReadableParts(source, file))) {
      const formatError = catchFormatError(() => {
        for (const reader = levelReader(bytes.subarray(batchHeaderSize)); reader.remainingBytes > 0;) {
          const isDeletion = reader.byte() === 0
          const name = reader.lengthPrefixedBytes().toString('latin1')
          const value = isDeletion ? undefined : reader.lengthPrefixedBytes()
          const olderVersion = newestVersions.get(name)
          if (olderVersion !== undefined) previousVersions.set(name, olderVersion)
          newestVersions.set(name, { name, sequence: sequence++, value })
        }
      })
      if (!isIntact || formatError !== undefined)
        source.onCorruption({ file, why: 'a batch fails its checksum' })
    }
  }
  return [...newestVersions.values(), ...previousVersions.values()].sort(compareByKeyThenNewest)
}

/** Reads a file, with zeros where the disk cannot read it. Returns an empty buffer for a missing file. */
async function readReadableParts({ disk, directory }: SalvageSource, name: string): Promise<Buffer> {
  const ignoreUnreadableFile = (error: unknown): undefined => {
    if (!isMissingOrUnreadable(error)) throw error
  }
  const file = await disk.open(join(directory, name), { access: 'read' }).catch(ignoreUnreadableFile)
  if (file === undefined) return Buffer.alloc(0)
  try {
    const bytes = Buffer.alloc(await file.size())
    if ((await file.read(0, bytes).catch(ignoreUnreadableFile)) !== undefined) return bytes
    for (let at = 0; at < bytes.length; at += sectorBytes) {
      await file.read(at, bytes.subarray(at, at + sectorBytes)).catch(ignoreUnreadableFile)
    }
    return bytes
  } finally {
    await file.close()
  }
}

function isMissingOrUnreadable(error: unknown): boolean {
  return hasCode(error, 'ENOENT') || isUnreadable(error)
}
