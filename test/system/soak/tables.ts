// Counts the rows of a running node by table, in a copy of its LevelDB. Most tables have no metric. In the
// size on disk, a leaking table would hide for hours among the rows that LevelDB has not compacted yet.

import { globSync, mkdirSync, readdirSync, rmSync, statSync } from 'node:fs'
import { copyFile } from 'node:fs/promises'
import { join } from 'node:path'
import { Level } from 'level'
import { batchNumberRowsRange, tables, watchLogTables } from '../../../src/store/rows/row-keys.ts'
import type { Values } from './measures.ts'
import { MiB } from './resources.ts'

type Counts = Record<
  | 'keys'
  | 'expiringRows'
  | 'sessions'
  | 'idempotencyKeys'
  | 'leases'
  | 'otherRows'
  | 'batches'
  | 'tokens'
  | 'audit'
  | 'historyRows'
  | 'watchLog',
  number
>

/** Counts the rows of each table. Returns no values if LevelDB changed its table files during the copy. */
export async function tablesOf(data: string, scratch: string): Promise<Values> {
  const [state] = globSync(join(data, 'state-*'))
  if (state === undefined) throw new Error(`${data} has no state`)
  mkdirSync(scratch)
  try {
    return (await copyLevel(state, scratch)) ? await countRows(scratch) : {}
  } finally {
    rmSync(scratch, { recursive: true })
  }
}

/**
 * Copies a live LevelDB. The copy equals what a crash would leave, provided that the manifest did not change
 * in the meantime.
 */
async function copyLevel(state: string, copy: string): Promise<boolean> {
  const manifests = (): string =>
    globSync(join(state, 'MANIFEST-*'))
      .map((file) => `${file} ${statSync(file).size}`)
      .join()
  const before = manifests()
  // The files are copied rather than hard-linked, because opening the copy may overwrite a table that the
  // node is still writing.
  for (const name of readdirSync(state)) {
    if (/^(CURRENT|MANIFEST-\d+|\d+\.(log|ldb))$/.test(name))
      await copyFile(join(state, name), join(copy, name))
  }
  return manifests() === before
}

async function countRows(directory: string): Promise<Counts> {
  const counts: Counts = {
    keys: 0,
    expiringRows: 0,
    sessions: 0,
    idempotencyKeys: 0,
    leases: 0,
    otherRows: 0,
    batches: 0,
    tokens: 0,
    audit: 0,
    historyRows: 0,
    watchLog: 0,
  }
  await using level = new Level<Buffer, Buffer>(directory, { keyEncoding: 'buffer', valueEncoding: 'buffer' })
  for await (const [key, value] of level.iterator()) {
    const [name, amount] = classify(key, key.length + value.length)
    counts[name] += amount
  }
  return counts
}

function classify(key: Buffer, bytes: number): readonly [name: keyof Counts, amount: number] {
  const [table = 0, localTable = 0] = key
  if (table === tables.expiries) return ['expiringRows', 1]
  if (table === tables.records) return [key.includes('expiring/') ? 'expiringRows' : 'keys', 1]
  if (table > tables.records) return ['historyRows', bytes / MiB]
  if (table === tables.sessions) return ['sessions', 1]
  if (table === tables.idempotencyKeys) return ['idempotencyKeys', 1]
  if (table === tables.leases || table === tables.leasedKeys) return ['leases', 1]
  if (table === tables.tokens) return ['tokens', bytes / 1024]
  if (table === tables.audit) return ['audit', bytes / 1024]
  if (key.compare(batchNumberRowsRange.lt) < 0) return ['batches', 1]
  const isWatchLog = table === 0 && Object.values(watchLogTables).some(([, id]) => id === localTable)
  return isWatchLog ? ['watchLog', bytes / MiB] : ['otherRows', 1]
}
