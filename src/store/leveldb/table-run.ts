// Reads the rows of tables that follow each other in the order of their keys.

import { join } from 'node:path'
import type { Disk, DiskFile } from '../disk/disk.ts'
import { blockEntries, LevelFormatError, unsnap } from './level-bytes.ts'
import { changeBytes, type LiveTable, tableFile, userKey } from './level-records.ts'
import { type BlockHandle, footerSize, onlyHandle, readFooter, trailerSize } from './level-table.ts'

/** The kind of the change of a row that was deleted. */
const deletion = 0

/** About so many bytes of a table are read at once. */
const readBytes = 256 * 1024

/** Blocks that lie one behind the other in a table, and their bytes. */
type Piece = { readonly bytes: Buffer; readonly blocks: readonly BlockHandle[] }

/**
 * A cursor over the rows. The fields describe the present row, and are valid until the next step. `advance` steps to the next row
 * in memory. When it returns false, `load` reads more from the disk.
 */
export class TableRun {
  /** The first `keySize` bytes are the key. */
  key: Buffer = Buffer.alloc(256)
  keySize: number = -changeBytes
  /** The value lies in these bytes, from `valueFrom` to `valueTo`. */
  bytes: Buffer = Buffer.alloc(0)
  valueFrom = 0
  valueTo = 0
  /** There is a newer version of this row. */
  isOld = false
  readonly #from: Uint8Array
  readonly #pieces: AsyncGenerator<Piece, void>
  /** The read that is under way. */
  #ahead: Promise<IteratorResult<Piece, void>>
  #blocks: readonly BlockHandle[] = []
  #piece: Buffer = Buffer.alloc(0)
  #block = 0
  /** Where the next row begins in `bytes`, and where the rows of this block end. */
  #at = 0
  #end = 0

  constructor(disk: Disk, directory: string, tables: readonly LiveTable[], from: Uint8Array) {
    this.#from = from
    this.#pieces = pieces(disk, directory, tables, from)
    this.#ahead = this.#readAhead()
  }

  /** The row was deleted. */
  get isDeletion(): boolean {
    return this.key[this.keySize] === deletion
  }

  /** Steps to the next row. Returns false if more must be read before. */
  advance(): boolean {
    while (this.#at === this.#end) {
      const block = this.#blocks[this.#block]
      if (block === undefined) return false
      this.#block += 1
      this.#enter(block)
    }
    const shared = this.#varint()
    const added = this.#varint()
    const size = this.#varint()
    const keyEnd = shared + added
    const { bytes } = this
    let at = this.#at
    if (shared > this.keySize + changeBytes || keyEnd < changeBytes || added + size > this.#end - at) {
      throw new LevelFormatError('a row in a table is longer than its block')
    }
    if (keyEnd > this.key.length) this.key = Buffer.concat([this.key], keyEnd * 2)
    const { key } = this
    const keySize = keyEnd - changeBytes
    let isSame = keySize === this.keySize
    for (let into = shared; into < keyEnd; into++, at++) {
      const byte = bytes[at] ?? 0
      if (into < keySize && key[into] !== byte) isSame = false
      key[into] = byte
    }
    this.keySize = keySize
    this.isOld = isSame
    this.valueFrom = at
    this.valueTo = at + size
    this.#at = this.valueTo
    return true
  }

  /** Steps to the first row. Returns false if there is none. */
  async start(): Promise<boolean> {
    let isThere = await this.load()
    while (isThere && Buffer.compare(this.key.subarray(0, this.keySize), this.#from) < 0) {
      isThere = this.advance() || (await this.load())
    }
    return isThere
  }

  /** Negative if this row comes first, and 0 if it is a newer version of the same row. */
  compare(other: TableRun): number {
    const size = Math.min(this.keySize, other.keySize)
    const [one, two] = [this.key, other.key]
    for (let at = 0; at < size; at++) {
      const order = (one[at] ?? 0) - (two[at] ?? 0)
      if (order !== 0) return order
    }
    if (this.keySize !== other.keySize) return this.keySize - other.keySize
    return one.readBigUInt64LE(size) >= two.readBigUInt64LE(size) ? 0 : 1
  }

  /** Reads more rows and steps to the next one. Returns false at the end. */
  async load(): Promise<boolean> {
    for (;;) {
      const read = await this.#ahead
      if (read.done === true) return false
      this.#piece = read.value.bytes
      this.#blocks = read.value.blocks
      this.#block = 0
      this.#ahead = this.#readAhead()
      if (this.advance()) return true
    }
  }

  async close(): Promise<void> {
    await this.#ahead.catch(() => 'a read that nobody waits for')
    await this.#pieces.return()
  }

  #readAhead(): Promise<IteratorResult<Piece, void>> {
    const ahead = this.#pieces.next()
    // Its error is thrown when the rows are needed.
    ahead.catch(() => {})
    return ahead
  }

  #enter({ offset, size }: BlockHandle): void {
    const kind = this.#piece[offset + size]
    if (kind === 0) {
      this.bytes = this.#piece
      this.#at = offset
      this.#end = offset + size
    } else if (kind === 1) {
      this.bytes = unsnap(this.#piece.subarray(offset, offset + size))
      this.#at = 0
      this.#end = this.bytes.length
    } else {
      throw new LevelFormatError('a block is compressed in an unknown way')
    }
    // Behind the rows are the positions of those with a whole key, and their number.
    const restarts = this.#end - this.#at < 4 ? 0 : 4 + 4 * this.bytes.readUInt32LE(this.#end - 4)
    if (restarts === 0 || restarts > this.#end - this.#at) throw new LevelFormatError('a block is too short')
    this.#end -= restarts
  }

  #varint(): number {
    const { bytes } = this
    let byte = bytes[this.#at++] ?? 0
    if (byte < 128) return byte
    let value = byte & 127
    for (let factor = 128; factor <= 2 ** 28; factor *= 128) {
      byte = bytes[this.#at++] ?? 0
      value += (byte & 127) * factor
      if (byte < 128) return value
    }
    throw new LevelFormatError('a number is too large')
  }
}

/** Reads the tables from front to back, without the blocks whose keys all come before `from`. A piece is valid until the next but one. */
async function* pieces(
  disk: Disk,
  directory: string,
  tables: readonly LiveTable[],
  from: Uint8Array,
): AsyncGenerator<Piece, void> {
  const spare = [Buffer.alloc(0), Buffer.alloc(0)]
  let turn = 0
  for (const table of tables) {
    if (isBefore(table.largest, from)) continue
    const file = await disk.open(join(directory, tableFile(table)), { access: 'read' })
    try {
      let blocks: BlockHandle[] = []
      for (const block of [...(await blocksOf(file, table, from)), undefined]) {
        const [first] = blocks
        if (first !== undefined && (block === undefined || endOf(block) - first.offset > readBytes)) {
          turn = 1 - turn
          const size = endOf(blocks.at(-1) ?? first) - first.offset
          let into = spare[turn] ?? Buffer.alloc(0)
          if (into.length < size) into = spare[turn] = Buffer.allocUnsafeSlow(size)
          const bytes = await readPart(file, first.offset, into.subarray(0, size))
          yield {
            bytes,
            blocks: blocks.map(({ offset, size }) => ({ offset: offset - first.offset, size })),
          }
          blocks = []
        }
        if (block !== undefined) blocks.push(block)
      }
    } finally {
      await file.close()
    }
  }
}

/** The places of the blocks that may have rows from the key `from` on. */
async function blocksOf(file: DiskFile, { bytes }: LiveTable, from: Uint8Array): Promise<BlockHandle[]> {
  if (bytes < footerSize) throw new LevelFormatError('a table is too short')
  const { index } = readFooter(await readPart(file, bytes - footerSize, Buffer.alloc(footerSize)))
  if (endOf(index) !== bytes - footerSize) throw new LevelFormatError('an index is not where its table ends')
  const content = await readPart(file, index.offset, Buffer.alloc(index.size + trailerSize))
  const block = content.subarray(0, index.size)
  const blocks: BlockHandle[] = []
  let end = 0
  for (const { key, value } of blockEntries(content[index.size] === 1 ? unsnap(block) : block)) {
    const location = onlyHandle(value)
    if (location.offset !== end || endOf(location) > index.offset) {
      throw new LevelFormatError('a block does not follow the one before it')
    }
    end = endOf(location)
    // No key in the block is larger than its key in the index.
    if (!isBefore(key, from)) blocks.push(location)
  }
  return blocks
}

async function readPart(file: DiskFile, position: number, into: Buffer): Promise<Buffer> {
  if ((await file.read(position, into)) < into.length) throw new LevelFormatError('a table is cut short')
  return into
}

function endOf({ offset, size }: BlockHandle): number {
  return offset + size + trailerSize
}

/** Whether the key of a row, with its change, comes before `from`. */
function isBefore(key: Buffer, from: Uint8Array): boolean {
  return Buffer.compare(userKey(key), from) < 0
}
