// Reads Spin's `sqlite_key_value.db`, which has one table: `spin_key_value (store, key, value)`.

import { existsSync, statSync } from 'node:fs'
import { access, constants, copyFile, mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { DatabaseSync } from 'node:sqlite'
import { hasCode } from '../../store/disk/disk.ts'
import type { Input } from '../input.ts'
import { printable } from '../terminal-text.ts'
import { type ImportLosses, type ImportRow, keyLocation, rowError } from './rows.ts'

type SpinOptions = {
  /** Read only this store. */
  readonly fromStore?: string | undefined
  /** The store that gets all rows, if the user has named one with `--store`. */
  readonly store?: string | undefined
}

const maxRowsPerYield = 1000
const maxBytesPerYield = 1024 * 1024

/** Whether the header of a database says that it has a write-ahead log. */
function usesWal(firstBytes: Buffer): boolean {
  return firstBytes[18] === 2
}

/**
 * Yields the rows of a Spin database. `chunks` is the whole content of the input, and `firstBytes` is its
 * beginning.
 */
export async function* spinRows(
  {
    path,
    regularFileStats,
    firstBytes,
    chunks,
  }: Input & { readonly firstBytes: Buffer; readonly chunks: AsyncIterable<Buffer> },
  options: SpinOptions,
  losses: ImportLosses,
): AsyncGenerator<readonly ImportRow[]> {
  // Read the database in place if possible, and otherwise from a temporary copy. A pipe must be copied,
  // because SQLite needs a regular file. A database with a write-ahead log in a read-only directory must be
  // copied too, because SQLite creates files next to it even to read it.
  if (regularFileStats !== undefined && (!usesWal(firstBytes) || (await isWritable(dirname(path))))) {
    for await (const _ of chunks) break // Ending the iteration closes the file.
    yield* readDatabase(path, options, losses)
    return
  }
  if (regularFileStats === undefined && usesWal(firstBytes))
    losses.unreadParts.push(
      "any changes in the database's write-ahead log (name the file instead of piping it)",
    )
  const directory = await mkdtemp(join(tmpdir(), 'trivet-import-'))
  try {
    const copyPath = join(directory, 'spin.db')
    await writeFile(copyPath, chunks)
    if (regularFileStats !== undefined && existsSync(`${path}-wal`))
      await copyFile(`${path}-wal`, `${copyPath}-wal`)
    yield* readDatabase(copyPath, options, losses)
  } finally {
    await rm(directory, { recursive: true })
  }
}

function isWritable(directory: string): Promise<boolean> {
  return access(directory, constants.W_OK).then(
    () => true,
    () => false,
  )
}

function* readDatabase(
  path: string,
  options: SpinOptions,
  losses: ImportLosses,
): Generator<readonly ImportRow[]> {
  let database: DatabaseSync | undefined
  try {
    database = new DatabaseSync(path, { readOnly: true, timeout: 5000 })
    database.exec('BEGIN')
    // Check that the file ends at a page boundary. SQLite detects missing pages, but silently reads the
    // missing part of a truncated last page as zeros.
    if (statSync(path).size % Number(database.prepare('PRAGMA page_size').get()?.['page_size']) !== 0)
      throw new Error('The file must be a complete SQLite database, but its last page is truncated.')
    for (const store of selectStores(database, options)) yield* readStore(database, store, losses)
  } catch (cause) {
    if (!(cause instanceof Error) || !hasCode(cause, 'ERR_SQLITE_ERROR')) throw cause
    throw new Error(
      `The file must be a complete sqlite_key_value.db of Spin, but SQLite reports: ${cause.message}.`,
      {
        cause,
      },
    )
  } finally {
    database?.close()
  }
}

function selectStores(database: DatabaseSync, { fromStore, store }: SpinOptions): readonly string[] {
  const storeNames = database
    .prepare('SELECT DISTINCT store FROM spin_key_value ORDER BY store')
    .all()
    .map((row) => String(row['store']))
  const storeList = storeNames.map(printable).join(', ') || 'none'
  if (fromStore !== undefined) {
    if (storeNames.includes(fromStore)) return [fromStore]
    throw new Error(`--from-store must name a store of the database, which has: ${storeList}.`)
  }
  if (store === undefined || storeNames.length <= 1) return storeNames
  throw new Error(
    `The database has several stores (${storeList}): choose one with --from-store, or omit --store to keep their names.`,
  )
}

function* readStore(
  database: DatabaseSync,
  store: string,
  losses: ImportLosses,
): Generator<readonly ImportRow[]> {
  // Read the columns as BLOBs, because text would be truncated at a null character.
  const query = database.prepare(
    'SELECT CAST(key AS BLOB) AS name, CAST(value AS BLOB) AS value FROM spin_key_value WHERE store = ? ORDER BY key',
  )
  let rows: ImportRow[] = []
  let bufferedRowBytes = 0
  const possibleCounters = { count: 0, first: '' }
  for (const { name: keyBytes, value } of query.iterate(store)) {
    if (!(keyBytes instanceof Uint8Array))
      throw rowError(`a row of the store ${printable(store)}`, 'has no key')
    const key = losses.decodeKey(Buffer.from(keyBytes))
    if (key === undefined) continue
    if (!(value instanceof Uint8Array)) throw rowError(keyLocation(key), 'has no value')
    if (mayBeCounter(value)) {
      if (possibleCounters.count === 0) possibleCounters.first = key
      possibleCounters.count += 1
    }
    rows.push({ store, location: keyLocation(key), entry: { key, value, ttl: 'none' } })
    bufferedRowBytes += keyBytes.length + value.length
    if (rows.length < maxRowsPerYield && bufferedRowBytes < maxBytesPerYield) continue
    yield rows
    rows = []
    bufferedRowBytes = 0
  }
  if (possibleCounters.count > 0)
    losses.warnings.push(
      `The store ${JSON.stringify(store)} has values that may be Spin's counters of 8 bytes (${possibleCounters.count}, first ${keyLocation(possibleCounters.first)}): set each counter to its decimal text before you increment it.`,
    )
  yield rows
}

/**
 * Whether a value may be a Spin counter, which is 8 little-endian bytes without any type marker. A value of 8
 * printable ASCII characters counts as text, because as a counter it would be above 2 * 10^18.
 */
function mayBeCounter(value: Uint8Array): boolean {
  return value.length === 8 && value.some((byte) => byte < 0x20 || byte > 0x7e)
}
