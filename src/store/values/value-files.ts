// Value files store large rows outside LevelDB. They are append-only, and are removed only as a whole.
//
// A header precedes each row, with the row's key, both sizes and a checksum over them. So a file can be read
// sequentially without LevelDB. The row itself has its own checksum.

import { join } from 'node:path'
import { crc32 } from 'node:zlib'
import { TrivetError } from '../../protocol/errors.ts'
import { Mutex } from '../../runtime/mutex.ts'
import type { Disk, DiskFile } from '../disk/disk.ts'
import { hasCode, ignoreMissing, isUnreadable } from '../disk/disk.ts'
import { causeMessage, StateDiskError } from '../engine/failure.ts'
import type { PinnedValues } from '../engine/level.ts'
import { corruptStateError, StateCorruptError } from '../rows/record.ts'
import { closedError, sharedFile } from './shared-file.ts'
import { rowPrefixSize, type ValueFileUsage, type ValueLocation } from './value-pointer.ts'

/** The names of value files. LevelDB ignores files with such names in its directory. */
const namePattern = /^(\d+)\.values$/

function fileNameOf(file: number): string {
  return `${String(file).padStart(6, '0')}.values`
}

/** Returns the number in a value file's name, or undefined for any other name. */
export function numberOfFile(name: string): number | undefined {
  const [, number] = namePattern.exec(name) ?? []
  return number === undefined ? undefined : Number(number)
}

/** A large row, with the key under which LevelDB stores the pointer to it. */
export type RowToAppend = { readonly key: Uint8Array; readonly value: Uint8Array }

/**
 * A row that was found in a value file. `firstBytes` is the beginning of the row. It includes at least the
 * row's checksum and revision (`rowPrefixSize`).
 */
export type ValueFileRow = {
  readonly key: Uint8Array
  readonly location: ValueLocation
  readonly firstBytes: Uint8Array
}

// The header before each row: crc u32 over the rest of the header | row size u32 | key size u16 | key
const rowHeaderBytes = 4 + 4 + 2

/** The space that a row takes in its value file, including its header. */
export function bytesInFile(key: Uint8Array, { size }: ValueLocation): number {
  return rowHeaderBytes + key.length + size
}

/** Splits rows into groups. A group ends once it takes `maxBytes` in value files, or has `maxRows` rows. */
export function* groupRows<Row extends Omit<ValueFileRow, 'firstBytes'>>(
  rows: readonly Row[],
  maxBytes: number,
  maxRows: number,
): Generator<readonly Row[]> {
  const group: Row[] = []
  let bytes = 0
  for (const row of rows) {
    bytes += bytesInFile(row.key, row.location)
    group.push(row)
    if (group.length < maxRows && bytes < maxBytes) continue
    yield group.splice(0)
    bytes = 0
  }
  if (group.length > 0) yield group
}

/** A buffer of at least this size is written directly. Smaller buffers are concatenated first. */
const minUnbatchedWriteBytes = 128 * 1024

/**
 * A file's garbage count is saved to LevelDB only once it has changed by more than 1/32 of the file's size,
 * so that most batches need not write it.
 */
const garbageSaveThresholdDivisor = 32

/** The size of one read when a file is scanned for its rows. */
const scanReadBytes = 64 * 1024

/** The size of one read when a deleted file is restored by copying. */
const copyChunkBytes = 1024 * 1024

type OpenFile = {
  /** Undefined if the file was missing when it was opened. */
  handle: DiskFile | undefined
  size: number
  garbageBytes: number
  isUndercounted?: boolean
  /** The size and the garbage count that were last saved to LevelDB. */
  savedUsage: ValueFileUsage
  /**
   * Set if the file contains a value that an admin has purged. The garbage collector must then rewrite the
   * file, however little garbage it has.
   */
  isCollectionForced?: true
}

/** A reader's claim on the files that existed when it began. Their numbers are below `nextFileNumber`. */
type Pin = { readonly nextFileNumber: number }

export class ValueFiles {
  readonly #disk: Disk
  readonly #directory: string
  readonly #files: Map<number, OpenFile>
  /**
   * The number of the file that new rows are appended to. Each start of the process begins a new file,
   * because a crash may have left a half-written row at the end of the previous file.
   */
  #currentFile: number | undefined
  #nextFileNumber = 1
  /**
   * Set while disk space is low. A file is then garbage-collected once an eighth of it is garbage, instead of
   * half.
   */
  isEager = false
  #isClosed = false
  readonly #corruptFiles = new Set<number>()
  readonly #pins = new Set<Pin>()
  /** The files that have lost their name in the directory, and stay open for the readers that pin them. */
  readonly #removedFiles = new Map<
    number,
    { readonly handle: DiskFile; readonly size: number; readonly pins: Set<Pin> }
  >()
  /** Serializes appends, removals and restores. */
  readonly #mutex = new Mutex()

  private constructor(disk: Disk, directory: string, files: Map<number, OpenFile>) {
    this.#disk = disk
    this.#directory = directory
    this.#files = files
  }

  /** Opens the files that LevelDB lists. A file that is missing or truncated is added to `corruptFiles`. */
  static async open(
    disk: Disk,
    directory: string,
    listedFiles: ReadonlyMap<number, ValueFileUsage>,
  ): Promise<ValueFiles> {
    const files = new Map<number, OpenFile>()
    const valueFiles = new ValueFiles(disk, directory, files)
    try {
      for (const [number, savedUsage] of listedFiles) {
        const name = fileNameOf(number)
        const handle = await disk.open(join(directory, name), { access: 'read' }).catch((error: unknown) => {
          if (hasCode(error, 'ENOENT') || isUnreadable(error)) return undefined
          throw readFailure(error, number)
        })
        files.set(number, { handle: handle && sharedFile(handle), ...savedUsage, savedUsage })
        if (handle === undefined || (await handle.size()) < savedUsage.size)
          valueFiles.#corruptFiles.add(number)
      }
      valueFiles.#nextFileNumber = Math.max(0, ...listedFiles.keys()) + 1
      return valueFiles
    } catch (error) {
      await valueFiles.close()
      throw error
    }
  }

  /** Opens all value files in a directory, without asking LevelDB. The result supports only `read`. */
  static async openAll(disk: Disk, directory: string): Promise<ValueFiles> {
    const numbers = (await disk.list(directory)).flatMap((name) => numberOfFile(name) ?? [])
    return ValueFiles.open(
      disk,
      directory,
      new Map(numbers.map((number) => [number, { size: 0, garbageBytes: 0 }])),
    )
  }

  /**
   * Removes the value files in the directory that LevelDB does not list. A killed process may have left them.
   */
  async removeUnlistedFiles(): Promise<void> {
    for (const name of await this.#disk.list(this.#directory)) {
      const number = numberOfFile(name)
      if (number === undefined || this.#files.has(number)) continue
      await this.#disk.remove(join(this.#directory, name))
    }
  }

  get isEmpty(): boolean {
    return this.#files.size === 0
  }

  /**
   * The files in which corrupt bytes were found. These bytes may belong to deleted rows, so such a file does
   * not by itself make the state corrupt.
   */
  get corruptFiles(): ReadonlySet<number> {
    return this.#corruptFiles
  }

  /** Records that a file has corrupt bytes. Does nothing if the file was removed meanwhile. */
  markCorrupt(file: number): void {
    if (this.#files.has(file)) this.#corruptFiles.add(file)
  }

  /**
   * The next corrupt file whose live rows the garbage collector should move away. The file that is being
   * appended to is excluded.
   */
  get nextCorruptFile(): number | undefined {
    for (const file of this.#corruptFiles) if (file !== this.#currentFile) return file
    return undefined
  }

  /**
   * The best file for garbage collection. Collecting a file copies its live rows, and a full disk has little
   * space for that. So among the files with enough garbage, the file with the fewest live bytes is chosen.
   * The file that is being appended to is excluded.
   */
  get bestFileToCollect(): number | undefined {
    let bestFile: { readonly number: number; readonly liveBytes: number } | undefined
    for (const [number, file] of this.#files) {
      if (number === this.#currentFile || !this.#isWorthCollecting(file)) continue
      const liveBytes = file.size - file.garbageBytes
      if (bestFile === undefined || liveBytes < bestFile.liveBytes) bestFile = { number, liveBytes }
    }
    return bestFile?.number
  }

  /** A file whose garbage count may be too low, so that the sweeper must read the file to recount it. */
  get nextUndercountedFile(): number | undefined {
    for (const [number, { isUndercounted }] of this.#files) if (isUndercounted === true) return number
    return undefined
  }

  /**
   * Stops appending to the current file if it has enough garbage to be collected, and at least
   * `minGarbageBytes`. The garbage collector skips the file that is being appended to, so only then can it
   * collect this file.
   */
  retireCurrentFile(minGarbageBytes: number): void {
    const currentFile = this.#currentFile === undefined ? undefined : this.#files.get(this.#currentFile)
    if (
      currentFile !== undefined &&
      currentFile.garbageBytes >= minGarbageBytes &&
      this.#isWorthCollecting(currentFile)
    )
      this.#currentFile = undefined
  }

  /** Marks a file for collection, however little garbage it has. */
  forceCollection(file: number): void {
    const openFile = this.#files.get(file)
    if (openFile !== undefined) openFile.isCollectionForced = true
    if (this.#currentFile === file) this.#currentFile = undefined
  }

  #isWorthCollecting({ size, garbageBytes, isCollectionForced }: OpenFile): boolean {
    return isCollectionForced === true || (this.isEager ? 8 : 2) * garbageBytes > size
  }

  /** Adds `bytes` to a file's garbage count. */
  addGarbage(file: number, bytes: number): void {
    // The file may already be gone. The garbage collector removes a corrupt file even if a pointer to one of
    // its corrupt rows remains, and that pointer may be deleted later.
    const openFile = this.#files.get(file)
    if (openFile !== undefined) openFile.garbageBytes = Math.min(openFile.size, openFile.garbageBytes + bytes)
  }

  /** Returns a file's garbage count, in bytes. */
  garbageIn(file: number): number {
    return this.#getOpenFile(file).garbageBytes
  }

  /**
   * Corrects a file's garbage count after a scan, and returns whether the file is worth collecting.
   * `liveBytes` is the size of the live rows that the scan found, and `garbageBeforeScan` is the garbage
   * count from before the scan. Garbage that arose during the scan is added, because the scan may have
   * counted those rows as live.
   */
  recountGarbage(
    file: number,
    { liveBytes, garbageBeforeScan }: { readonly liveBytes: number; readonly garbageBeforeScan: number },
  ): boolean {
    const openFile = this.#getOpenFile(file)
    openFile.garbageBytes = Math.min(
      openFile.size,
      openFile.size - liveBytes + openFile.garbageBytes - garbageBeforeScan,
    )
    openFile.isUndercounted = false
    return this.#isWorthCollecting(openFile)
  }

  /**
   * Returns the files whose size or garbage count must be saved to LevelDB, and marks them as saved. The
   * caller writes their rows.
   */
  takeUnsavedUsage(): readonly (readonly [file: number, bytes: ValueFileUsage])[] {
    const changes: (readonly [number, ValueFileUsage])[] = []
    for (const [number, file] of this.#files) {
      const { size, garbageBytes, isUndercounted = false, savedUsage } = file
      const isGarbageChangeNegligible =
        size === savedUsage.size &&
        Math.abs(garbageBytes - savedUsage.garbageBytes) * garbageSaveThresholdDivisor <= size
      if (isGarbageChangeNegligible && isUndercounted === (savedUsage.isUndercounted ?? false)) continue
      file.savedUsage = { size, garbageBytes, isUndercounted }
      changes.push([number, file.savedUsage])
    }
    return changes
  }

  /**
   * Appends rows, and resolves with their locations when they are durable. Starts a new file if the current
   * file has `fullFileBytes`. After a failure nothing more may be appended.
   */
  append(rows: readonly RowToAppend[], fullFileBytes: number): Promise<readonly ValueLocation[]> {
    return this.#mutex.run(() => this.#append(rows, fullFileBytes))
  }

  async #append(rows: readonly RowToAppend[], fullFileBytes: number): Promise<readonly ValueLocation[]> {
    const { number, file, isNew } = await this.#currentOrNewFile(fullFileBytes)
    const buffers: Uint8Array[] = []
    const locations: ValueLocation[] = []
    let end = file.size
    for (const { key, value } of rows) {
      const header = encodeRowHeader(key, value.length)
      buffers.push(header, value)
      locations.push({ file: number, position: end + header.length, size: value.length })
      end += header.length + value.length
    }
    const handle = this.#getHandle(number)
    await writeAll(handle, file.size, buffers)
    await handle.sync()
    if (isNew) await this.#disk.syncDirectory(this.#directory)
    file.size = end
    return locations
  }

  /**
   * Reads a row. Throws `StateCorruptError` if the file is truncated. The caller verifies the row's checksum.
   * `into` must be at least as large as the row.
   */
  async read({ file, position, size }: ValueLocation, into?: Buffer): Promise<Buffer> {
    const row = into?.subarray(0, size) ?? Buffer.allocUnsafe(size)
    const handle = this.#getHandle(file)
    const bytesRead = await handle.read(position, row).catch((error: unknown) => {
      throw readFailure(error, file)
    })
    return requireFullRead(row, bytesRead, file)
  }

  /** Like `read`, but blocks the event loop. */
  readBlocking({ file, position, size }: ValueLocation): Buffer {
    const row = Buffer.allocUnsafe(size)
    const handle = this.#getHandle(file)
    try {
      return requireFullRead(row, handle.readBlocking(position, row), file)
    } catch (error) {
      throw readFailure(error, file)
    }
  }

  /** The numbers of all files. */
  get fileNumbers(): readonly number[] {
    return [...this.#files.keys()]
  }

  /**
   * Yields all rows of a file in order, each with up to `maxFirstBytes` of its content. Throws
   * `StateCorruptError` if a row's header is corrupt, or if the file is truncated.
   *
   * `firstBytes` is valid only until the next row, because the reads share one buffer. With a new buffer for
   * each row, V8 spends most of a long start in full garbage collections.
   */
  async *scanRows(file: number, maxFirstBytes = rowPrefixSize): AsyncGenerator<ValueFileRow, void> {
    const { size: end } = this.#getOpenFile(file)
    let sharedBuffer = Buffer.alloc(0)
    let readBuffer: Buffer = sharedBuffer
    let bufferStart = 0
    const readBytesAt = async (at: number, length: number): Promise<Buffer> => {
      if (at < bufferStart || at + length > bufferStart + readBuffer.length) {
        const size = Math.min(end - at, Math.max(length, scanReadBytes))
        if (size > sharedBuffer.length) sharedBuffer = Buffer.allocUnsafe(size)
        readBuffer = await this.read({ file, position: at, size }, sharedBuffer)
        bufferStart = at
      }
      return readBuffer.subarray(at - bufferStart, at - bufferStart + length)
    }
    for (let at = 0; at < end;) {
      if (end - at < rowHeaderBytes) throw corruptStateError(`${fileNameOf(file)} ends within a row`)
      const header = await readBytesAt(at, rowHeaderBytes)
      const crc = header.readUInt32BE(0)
      const size = header.readUInt32BE(4)
      const keySize = header.readUInt16BE(8)
      const position = at + rowHeaderBytes + keySize
      if (position + size > end) throw corruptStateError(`${fileNameOf(file)} has a row that does not fit`)
      const headerAndFirstBytes = await readBytesAt(
        at,
        rowHeaderBytes + keySize + Math.min(size, maxFirstBytes),
      )
      if (crc32(headerAndFirstBytes.subarray(4, rowHeaderBytes + keySize)) !== crc)
        throw corruptStateError(`${fileNameOf(file)} has a row that fails its checksum`)
      const key = Buffer.from(headerAndFirstBytes.subarray(rowHeaderBytes, rowHeaderBytes + keySize))
      yield {
        key,
        location: { file, position, size },
        firstBytes: headerAndFirstBytes.subarray(rowHeaderBytes + keySize),
      }
      at = position + size
    }
  }

  /**
   * Hard-links all value files into another directory, or copies them if the file system has no links.
   * Returns the list of files to pass to `open` for that directory.
   */
  async linkInto(directory: string): Promise<ReadonlyMap<number, ValueFileUsage>> {
    const linkedFiles = new Map<number, ValueFileUsage>()
    for (const [file, { handle, size, garbageBytes }] of this.#files) {
      if (handle === undefined) continue
      const name = fileNameOf(file)
      try {
        await this.#disk.link(join(this.#directory, name), join(directory, name))
        linkedFiles.set(file, { size, garbageBytes })
      } catch (error) {
        // The garbage collector may have removed the file meanwhile. No row points into it then, so its
        // absence is no error.
        if (this.#files.has(file) || !hasCode(error, 'ENOENT')) throw error
      }
    }
    return linkedFiles
  }

  /** Keeps the current files readable until `release` (`StateLevel.pinValues`). A later `read` is refused without harm. */
  pin({
    isLazy,
  }: {
    readonly isLazy: boolean
  }): Pick<ValueFiles, 'read'> & Omit<PinnedValues, 'followPointers'> {
    const pin = { nextFileNumber: this.#nextFileNumber }
    let isReleased = false
    if (!isLazy) this.#pins.add(pin)
    return {
      read: (location) => {
        if (isReleased || this.#isClosed) return Promise.reject(closedError())
        this.#pins.add(pin)
        const isGone =
          isLazy && !this.#files.has(location.file) && !this.#removedFiles.get(location.file)?.pins.has(pin)
        return isGone ? Promise.reject(collectedError()) : this.read(location)
      },
      removedBytes: () =>
        [...this.#removedFiles.values()].reduce((sum, { size, pins }) => sum + (pins.has(pin) ? size : 0), 0),
      release: async () => {
        isReleased = true
        this.#pins.delete(pin)
        for (const [file, { handle, pins }] of this.#removedFiles) {
          if (!pins.delete(pin) || pins.size > 0) continue
          this.#removedFiles.delete(file)
          await handle.close()
        }
      },
    }
  }

  /** Removes a file. No pointer may refer to the file any more. */
  remove(file: number): Promise<void> {
    return this.#mutex.run(async () => {
      const { handle, size } = this.#getOpenFile(file)
      this.#files.delete(file)
      this.#corruptFiles.delete(file)
      const pins = new Set([...this.#pins].filter(({ nextFileNumber }) => file < nextFileNumber))
      if (handle !== undefined && pins.size > 0) this.#removedFiles.set(file, { handle, size, pins })
      else await handle?.close()
      await this.#disk.remove(join(this.#directory, fileNameOf(file))).catch(ignoreMissing)
    })
  }

  /**
   * Recreates value files that another process or an operator has deleted, and returns their names. That is
   * possible because the operating system keeps a file's content while this process has the file open.
   */
  async restoreDeletedFiles(): Promise<readonly string[]> {
    const handles = [...this.#files].flatMap(([file, { handle }]) => (handle ? [{ file, handle }] : []))
    if (handles.length === 0) return []
    const names = new Set(await this.#disk.list(this.#directory))
    const restoredNames: string[] = []
    for (const { file, handle } of handles) {
      if (names.has(fileNameOf(file))) continue
      await this.#mutex.run(async () => {
        // The file was collected meanwhile, or another call has restored it.
        if (this.#files.get(file)?.handle !== handle) return
        await this.#restoreFile(file)
        restoredNames.push(fileNameOf(file))
      })
    }
    return restoredNames
  }

  async #restoreFile(file: number): Promise<void> {
    const openFile = this.#getOpenFile(file)
    // The temporary copy gets a file number that LevelDB does not list. So if the process crashes now, the
    // next start removes the copy (`removeUnlistedFiles`).
    const path = join(this.#directory, fileNameOf(this.#nextFileNumber++))
    const copy = await this.#disk.open(path, { access: 'create' })
    try {
      for (let position = 0; position < openFile.size; position += copyChunkBytes) {
        const size = Math.min(copyChunkBytes, openFile.size - position)
        await copy.write(position, await this.read({ file, position, size }))
      }
      await copy.sync()
      await this.#disk.rename(path, join(this.#directory, fileNameOf(file)))
    } catch (error) {
      await copy.close()
      await this.#disk.remove(path)
      throw error
    }
    const deletedHandle = openFile.handle
    openFile.handle = sharedFile(copy)
    await deletedHandle?.close()
    await this.#disk.syncDirectory(this.#directory)
  }

  async close(): Promise<void> {
    this.#isClosed = true
    await this.#mutex.idle
    const openFiles = [...this.#files.values(), ...this.#removedFiles.values()]
    this.#removedFiles.clear()
    this.#files.clear()
    this.#currentFile = undefined
    for (const { handle } of openFiles) await handle?.close()
  }

  #getOpenFile(file: number): OpenFile {
    if (this.#isClosed) throw closedError()
    const openFile = this.#files.get(file)
    if (openFile === undefined) throw corruptStateError(`${fileNameOf(file)} is missing`)
    return openFile
  }

  #getHandle(file: number): DiskFile {
    const { handle } = this.#removedFiles.get(file) ?? this.#getOpenFile(file)
    if (handle === undefined) throw corruptStateError(`${fileNameOf(file)} is missing`)
    return handle
  }

  async #currentOrNewFile(
    fullFileBytes: number,
  ): Promise<{ number: number; file: OpenFile; isNew: boolean }> {
    const currentFile = this.#currentFile === undefined ? undefined : this.#files.get(this.#currentFile)
    if (this.#currentFile !== undefined && currentFile !== undefined && currentFile.size < fullFileBytes)
      return { number: this.#currentFile, file: currentFile, isNew: false }
    const number = this.#nextFileNumber
    this.#nextFileNumber += 1
    const handle = await this.#disk.open(join(this.#directory, fileNameOf(number)), { access: 'create' })
    const file = {
      handle: sharedFile(handle),
      size: 0,
      garbageBytes: 0,
      savedUsage: { size: 0, garbageBytes: 0 },
    }
    this.#files.set(number, file)
    this.#currentFile = number
    return { number, file, isNew: true }
  }
}

function encodeRowHeader(key: Uint8Array, size: number): Buffer {
  const header = Buffer.allocUnsafe(rowHeaderBytes + key.length)
  header.writeUInt32BE(size, 4)
  header.writeUInt16BE(key.length, 8)
  header.set(key, rowHeaderBytes)
  header.writeUInt32BE(crc32(header.subarray(4)), 0)
  return header
}

/**
 * Writes the buffers consecutively from the offset `startPosition`. Small buffers are concatenated, because a copy is
 * cheaper than a write.
 */
async function writeAll(
  handle: DiskFile,
  startPosition: number,
  buffers: readonly Uint8Array[],
): Promise<void> {
  const writes: Promise<void>[] = []
  let position = startPosition
  let smallBuffers: Uint8Array[] = []
  const write = (bytes: Uint8Array): void => {
    if (bytes.length === 0) return
    writes.push(handle.write(position, bytes))
    position += bytes.length
  }
  for (const buffer of buffers) {
    if (buffer.length < minUnbatchedWriteBytes) smallBuffers.push(buffer)
    else {
      write(Buffer.concat(smallBuffers))
      smallBuffers = []
      write(buffer)
    }
  }
  write(Buffer.concat(smallBuffers))
  await Promise.all(writes)
}

function requireFullRead(bytes: Buffer, bytesRead: number, file: number): Buffer {
  if (bytesRead === bytes.length) return bytes
  throw corruptStateError(`${fileNameOf(file)} is truncated`)
}

function readFailure(error: unknown, file: number): Error {
  if (error instanceof StateCorruptError || error instanceof TrivetError) return error
  if (isUnreadable(error)) return corruptStateError(`the disk cannot read ${fileNameOf(file)}`, error)
  return new StateDiskError(`The state on this disk can no longer be read: ${causeMessage(error)}.`, {
    cause: error,
  })
}

function collectedError(): TrivetError {
  return new TrivetError(
    'overloaded',
    'This node has rewritten old values during the listing: repeat the listing',
  )
}
