// A file of the in-memory disk. It keeps the cached contents, which reads return, and the durable contents,
// which survive a power loss. It also tracks the sectors in which the two differ.

const sectorBytes = 512

export class MemoryFile {
  readonly type = 'file'
  #pageCache = new GrowableBytes()
  #durableBytes = new GrowableBytes()
  /** The sectors that the next sync will make durable. */
  readonly #dirtySectors = new Set<number>()
  /**
   * The sectors whose sync has failed. As on Linux, the page cache treats them as written, so no later sync
   * makes them durable.
   */
  readonly #failedSyncSectors = new Set<number>()
  #lastDurableOffset = 0

  get length(): number {
    return this.#pageCache.length
  }

  /** The whole contents, as a read would return them. */
  get contents(): Uint8Array {
    return this.#pageCache.view
  }

  /** Writes to the cache. A write beyond the end of the file fills the gap with zeros. */
  write(position: number, bytes: Uint8Array): void {
    if (bytes.length === 0) return
    const start = Math.min(position, this.#pageCache.length)
    const end = position + bytes.length
    this.#pageCache.extend(end)
    this.#pageCache.view.set(bytes, position)
    for (const sector of sectorsOf(start, end)) {
      this.#dirtySectors.add(sector)
      this.#failedSyncSectors.delete(sector)
    }
  }

  sync(): void {
    this.#persist(this.#dirtySectors)
  }

  /** Syncs only the sectors of this range, as a durable write does. */
  syncRange(position: number, length: number): void {
    this.#persist(sectorsOf(position, position + length))
    if (!isAllZeros(this.#pageCache.view.subarray(position, position + length)))
      this.#lastDurableOffset = position
  }

  /** The offset of the last durable write that was not all zeros. */
  get lastDurable(): number {
    return this.#lastDurableOffset
  }

  /**
   * Simulates a failed sync. The unsynced sectors do not become durable, but the cache treats them as
   * written, so no later sync retries them.
   */
  failSync(): void {
    for (const sector of this.#dirtySectors) this.#failedSyncSectors.add(sector)
    this.#dirtySectors.clear()
  }

  /**
   * Drops sectors whose sync has failed from the cache, as the kernel may do at any time. Reads of these
   * sectors then return the old, durable bytes.
   */
  evictFailedSyncSectors(shouldEvict: () => boolean): void {
    for (const sector of this.#failedSyncSectors) {
      if (!shouldEvict()) continue
      const start = sector * sectorBytes
      const end = Math.min(start + sectorBytes, this.#pageCache.length)
      this.#pageCache.view.fill(0, start, end)
      this.#pageCache.view.set(this.#durableBytes.view.subarray(start, end), start)
      this.#failedSyncSectors.delete(sector)
    }
  }

  /**
   * Simulates a power loss, which drops the cache. `survivesPowerLoss` decides for each unsynced sector
   * whether it had reached the disk.
   */
  losePower(survivesPowerLoss: () => boolean): void {
    this.#persist([...this.#dirtySectors].sort((a, b) => a - b).filter(survivesPowerLoss))
    // The file's length can become durable without its data. The unwritten part then reads as zeros.
    if (this.#pageCache.length > this.#durableBytes.length && survivesPowerLoss())
      this.#durableBytes.extend(this.#pageCache.length)
    this.#pageCache = this.#durableBytes.copy()
    this.#dirtySectors.clear()
    this.#failedSyncSectors.clear()
  }

  /** Returns a copy of the file in which all current contents are durable. */
  copy(): MemoryFile {
    const copy = new MemoryFile()
    copy.#pageCache = this.#pageCache.copy()
    copy.#durableBytes = this.#pageCache.copy()
    copy.#lastDurableOffset = this.#lastDurableOffset
    return copy
  }

  /** Flips one bit, on the disk and in the cache. */
  flip(bit: number): void {
    const byteOffset = bit >>> 3
    for (const { view } of [this.#pageCache, this.#durableBytes]) {
      if (byteOffset < view.length) view[byteOffset] = (view[byteOffset] ?? 0) ^ (1 << (bit & 7))
    }
  }

  #persist(sectors: Iterable<number>): void {
    for (const sector of sectors) {
      if (!this.#dirtySectors.delete(sector)) continue
      const start = sector * sectorBytes
      const end = Math.min(start + sectorBytes, this.#pageCache.length)
      this.#durableBytes.extend(end)
      this.#durableBytes.view.set(this.#pageCache.view.subarray(start, end), start)
    }
  }
}

const zeros = Buffer.alloc(64 * 1024)

/** Whether these bytes are all zeros. */
export function isAllZeros(bytes: Uint8Array): boolean {
  for (let offset = 0; offset < bytes.length; offset += zeros.length) {
    const chunk = bytes.subarray(offset, offset + zeros.length)
    if (zeros.compare(chunk, 0, chunk.length, 0, chunk.length) !== 0) return false
  }
  return true
}

function sectorsOf(start: number, end: number): number[] {
  const firstSector = Math.floor(start / sectorBytes)
  return Array.from(
    { length: Math.ceil(end / sectorBytes) - firstSector },
    (_, offset) => firstSector + offset,
  )
}

/** A growable byte array. Bytes that were never written are zero. */
class GrowableBytes {
  #buffer = new Uint8Array(4096)
  #length = 0

  get length(): number {
    return this.#length
  }

  get view(): Uint8Array {
    return this.#buffer.subarray(0, this.#length)
  }

  /** Grows the array to at least `length` bytes. */
  extend(length: number): void {
    if (length > this.#buffer.length) {
      const largerBuffer = new Uint8Array(Math.max(length, this.#buffer.length * 2))
      largerBuffer.set(this.view)
      this.#buffer = largerBuffer
    }
    this.#length = Math.max(this.#length, length)
  }

  copy(): GrowableBytes {
    const copy = new GrowableBytes()
    copy.extend(this.#length)
    copy.view.set(this.view)
    return copy
  }
}
