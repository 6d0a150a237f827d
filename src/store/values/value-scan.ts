// Reads all rows of a frozen LevelDB whose large rows lie in value files.

import { asBuffer } from '../../runtime/bytes.ts'
import type { FrozenRows } from '../engine/level.ts'
import type { TakeRow } from '../leveldb/level-scan.ts'
import type { ValueFiles } from './value-files.ts'
import { decodePointer, isPointer, type ValueLocation } from './value-pointer.ts'

type Scan = NonNullable<FrozenRows['scan']>
type PointedRow = { readonly key: Buffer; readonly location: ValueLocation }

/** Large rows are read together, up to about so many bytes. */
const readBytes = 256 * 1024

/** Large rows come a little later than their place in the order of the keys. `open` opens the value files, which this function closes. */
export function scanWithValues(scan: Scan, open: () => Promise<ValueFiles>): Scan {
  return async function* (from, take) {
    let files: ValueFiles | undefined
    let pointed: PointedRow[] = []
    const rows = scan(from, (key, value) => {
      if (isPointer(value)) pointed.push({ key: Buffer.from(key), location: decodePointer(key, value) })
      else take(key, value)
    })
    async function* takePointed(): AsyncGenerator<void, void> {
      if (pointed.length === 0) return
      files ??= await open()
      const all = pointed
      pointed = []
      yield* readEach(files, all, take)
    }
    try {
      for await (const _ of rows) {
        yield
        yield* takePointed()
      }
      yield* takePointed()
    } finally {
      await files?.close()
    }
  }
}

async function* readEach(
  files: ValueFiles,
  rows: readonly PointedRow[],
  take: TakeRow,
): AsyncGenerator<void, void> {
  let group: PointedRow[] = []
  let bytes = 0
  for (const [at, row] of rows.entries()) {
    group.push(row)
    bytes += row.location.size
    if (bytes < readBytes && at < rows.length - 1) continue
    const read = group.map(async ({ key, location }) => ({ key, value: await files.read(location) }))
    for (const { key, value } of await Promise.all(read)) take(key, asBuffer(value))
    group = []
    bytes = 0
    yield
  }
}
