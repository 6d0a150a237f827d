// Bounds the memory that long reads keep alive. A read pins LevelDB's memtable and the unwritten values of the
// moment when it began. Reads that began at about the same time pin the same memory, which counts once.

/** The sizes of the things that a read pins, in bytes. Equal keys stand for the same memory. */
export type PinnedSizes = ReadonlyMap<object | number, number>

export class PinnedMemory<Reader> {
  /** The readers, in the order in which they last read. */
  readonly #readers = new Map<Reader, PinnedSizes>()
  readonly #readerCounts = new Map<object | number, number>()
  #bytes = 0

  get bytes(): number {
    return this.#bytes
  }

  get readerCount(): number {
    return this.#readers.size
  }

  get readers(): readonly Reader[] {
    return [...this.#readers.keys()]
  }

  /** The reader that has not read for the longest time. */
  get idlestReader(): Reader | undefined {
    return this.#readers.keys().next().value
  }

  add(reader: Reader, sizes: PinnedSizes): void {
    this.#readers.set(reader, sizes)
    for (const [pinned, bytes] of sizes) {
      const count = this.#readerCounts.get(pinned) ?? 0
      if (count === 0) this.#bytes += bytes
      this.#readerCounts.set(pinned, count + 1)
    }
  }

  recordProgress(reader: Reader): void {
    const sizes = this.#readers.get(reader)
    if (sizes === undefined) return
    this.#readers.delete(reader)
    this.#readers.set(reader, sizes)
  }

  /** Does nothing for an unknown reader. */
  remove(reader: Reader): void {
    for (const [pinned, bytes] of this.#readers.get(reader) ?? []) {
      const count = (this.#readerCounts.get(pinned) ?? 0) - 1
      if (count > 0) this.#readerCounts.set(pinned, count)
      else {
        this.#readerCounts.delete(pinned)
        this.#bytes -= bytes
      }
    }
    this.#readers.delete(reader)
  }
}
