// Reads rows from LevelDB, and follows the pointers to large rows in value files.

import type {
  KeyValuePair,
  PageIterator,
  PointerFilter,
  RowIterator,
  RowRange,
  Rows,
} from '../engine/level.ts'
import type { SlowReadDetector } from '../engine/slow-read-detector.ts'
import type { ValueFiles } from './value-files.ts'
import { decodePointer, isPointer, pointedRowSize } from './value-pointer.ts'

/** One read of an iterator returns about this many bytes, unless the range sets `highWaterMarkBytes`. */
const defaultPageBytes = 256 * 1024

/** A row up to this size is read on the event loop, as long as recent reads were fast. */
const maxBlockingReadBytes = 16 * 1024

export class ValueRows implements Rows {
  readonly #rows: Rows
  readonly #files: ValueFiles
  readonly #slowReads: SlowReadDetector | undefined

  /** Without `slowReads`, `getMany` always reads value files in the thread pool. */
  constructor(rows: Rows, files: ValueFiles, slowReads?: SlowReadDetector) {
    this.#rows = rows
    this.#files = files
    this.#slowReads = slowReads
  }

  async get(key: Uint8Array): Promise<Uint8Array | undefined> {
    const row = await this.#rows.get(key)
    return row !== undefined && isPointer(row) ? this.#files.read(decodePointer(key, row)) : row
  }

  async getMany(keys: Uint8Array[], shouldReadValue?: PointerFilter): Promise<(Uint8Array | undefined)[]> {
    const rows = await this.#rows.getMany(keys)
    if (!rows.some((row) => row !== undefined && isPointer(row))) return rows
    return Promise.all(
      rows.map((row, at) => {
        const key = keys[at]
        return row !== undefined &&
          key !== undefined &&
          isPointer(row) &&
          shouldReadValue?.(key, row) !== false
          ? this.#readPointedRow(key, row)
          : row
      }),
    )
  }

  getSync(key: Uint8Array): Uint8Array | undefined {
    const row = this.#rows.getSync(key)
    return row !== undefined && isPointer(row) ? this.#files.readBlocking(decodePointer(key, row)) : row
  }

  iterator(range: RowRange = {}): RowIterator {
    return new ValueIterator(this.#rows.iterator(range), this.#files, range)
  }

  keys(range?: RowRange): ReturnType<Rows['keys']> {
    return this.#rows.keys(range)
  }

  #readPointedRow(key: Uint8Array, pointer: Uint8Array): Buffer | Promise<Buffer> {
    const location = decodePointer(key, pointer)
    const slowReads = this.#slowReads
    return slowReads === undefined || slowReads.prefersThreadPool || location.size > maxBlockingReadBytes
      ? this.#files.read(location)
      : slowReads.timeRead(() => this.#files.readBlocking(location))
  }
}

export class ValueIterator implements RowIterator {
  readonly #rows: PageIterator
  readonly #files: Pick<ValueFiles, 'read'>
  readonly #maxPageBytes: number
  readonly #pointerFilter: RowRange['follows']
  /** Rows that were read from LevelDB but not yet returned, because earlier large rows filled the page. */
  #leftoverRows: KeyValuePair[] = []

  constructor(
    rows: PageIterator,
    files: Pick<ValueFiles, 'read'>,
    { highWaterMarkBytes = defaultPageBytes, follows: shouldReadValue }: RowRange,
  ) {
    this.#rows = rows
    this.#files = files
    this.#maxPageBytes = highWaterMarkBytes
    this.#pointerFilter = shouldReadValue
  }

  async nextv(size: number): Promise<KeyValuePair[]> {
    const rows = this.#leftoverRows.length > 0 ? this.#leftoverRows : await this.#rows.nextv(size)
    // Most pages have small rows only.
    if (rows.length <= size && !rows.some((row) => isPointer(row[1]))) {
      this.#leftoverRows = []
      return rows
    }
    const pageRows: { readonly row: KeyValuePair; readonly readsValueFile: boolean }[] = []
    let bytes = 0
    for (const row of rows) {
      if (pageRows.length >= size || bytes >= this.#maxPageBytes) break
      const readsValueFile = isPointer(row[1]) && this.#pointerFilter?.(...row) !== false
      if (readsValueFile) bytes += pointedRowSize(row[1])
      pageRows.push({ row, readsValueFile })
    }
    this.#leftoverRows = rows.slice(pageRows.length)
    return Promise.all(
      pageRows.map(({ row, readsValueFile }) => (readsValueFile ? this.#resolvePointer(row) : row)),
    )
  }

  async all(): Promise<KeyValuePair[]> {
    const allRows: KeyValuePair[] = []
    for await (const row of this) allRows.push(row)
    return allRows
  }

  close(): Promise<void> {
    return this.#rows.close()
  }

  async *[Symbol.asyncIterator](): AsyncGenerator<KeyValuePair, void> {
    try {
      for (let page = await this.nextv(1000); page.length > 0; page = await this.nextv(1000)) yield* page
    } finally {
      await this.close()
    }
  }

  async #resolvePointer([key, pointer]: KeyValuePair): Promise<KeyValuePair> {
    return [key, await this.#files.read(decodePointer(key, pointer))]
  }
}
