// Finds the key ranges of LevelDB that consist largely of deleted rows. Such rows take space until a compaction,
// and an iterator steps over each of them, even beyond the end of its range. LevelDB compacts by size alone, so
// the node keeps a sample of its deletes, and starts compactions where they are dense.

import type { KeySpan } from '../leveldb/compaction-steps.ts'

/** Dead rows between two row names (`rowName`), both inclusive. `bytes` is their size before compression. */
type DeadRun = { first: string; last: string; rows: number; bytes: number }

/** On average, one sample stands for this many rows. */
const rowsPerSample = 32
const maxSamples = 4096
/** The density is measured for at most about this many groups of neighbouring samples. */
const maxGroups = 256
const minRowsPerGroup = 4 * rowsPerSample

/** A larger row is in a value file, whose space the sweeper reclaims. */
const maxBytesPerRow = 2048

/** A run is worth a compaction from this many rows or bytes on. */
const minRun = { rows: 1000, bytes: 1024 * 1024 } as const

/** Two dense runs are compacted together if at most this many bytes lie between them: one table of LevelDB. */
const maxGapBytes = 2 * 1024 * 1024

export class DeadRowTracker {
  #samples: DeadRun[] = []
  #randomState = 1

  /** Called when the row with this name is deleted or shrinks. `bytes` is the size that became dead. */
  add(name: string, bytes: number): void {
    // A fixed stride would miss a whole table if deletes alternate between tables.
    this.#randomState = (Math.imul(this.#randomState, 1664525) + 1013904223) | 0
    if ((this.#randomState >>> 24) % rowsPerSample !== 0) return
    this.#samples.push({
      first: name,
      last: name,
      rows: rowsPerSample,
      bytes: rowsPerSample * Math.min(bytes, maxBytesPerRow),
    })
    if (this.#samples.length >= maxSamples)
      this.#samples = groupNeighbours(this.#samples, maxSamples / 4).map(unionOf)
  }

  /**
   * Returns the spans whose dead bytes are at least `minDeadFraction` of their size on disk, and forgets their
   * rows. `bytesIn` does not see LevelDB's memtable, so rows that are only there count as dense.
   */
  async takeDenseSpans(
    bytesIn: (span: KeySpan) => Promise<number>,
    minDeadFraction: number,
  ): Promise<KeySpan[]> {
    if (!isWorthCompacting(unionOf(this.#samples))) return []
    const denseRuns: DeadRun[] = []
    for (const group of groupNeighbours(this.#samples, maxGroups).map(unionOf)) {
      if (group.bytes < minDeadFraction * (await bytesIn(spanOf(group)))) continue
      const previous = denseRuns.at(-1)
      const isNear =
        previous && (await bytesIn(spanOf({ first: previous.last, last: group.first }))) <= maxGapBytes
      denseRuns.push(isNear ? unionOf([...denseRuns.splice(-1), group]) : group)
    }
    const runs = denseRuns.filter(isWorthCompacting)
    this.#samples = this.#samples.filter(
      ({ first, last }) => !runs.some((run) => first >= run.first && last <= run.last),
    )
    return runs.map(spanOf)
  }
}

/** Sorts the samples, and splits them into about `count` groups with equally many rows. */
function groupNeighbours(samples: readonly DeadRun[], count: number): DeadRun[][] {
  const rowsPerGroup = Math.max(minRowsPerGroup, unionOf(samples).rows / count)
  let rows = 0
  const sorted = samples.toSorted((left, right) => (left.first < right.first ? -1 : 1))
  const groups = Map.groupBy(sorted, (sample) => {
    rows += sample.rows
    return Math.ceil(rows / rowsPerGroup)
  })
  return [...groups.values()]
}

function unionOf(runs: readonly DeadRun[]): DeadRun {
  const union = { first: runs[0]?.first ?? '', last: '', rows: 0, bytes: 0 }
  for (const { first, last, rows, bytes } of runs) {
    if (first < union.first) union.first = first
    if (last > union.last) union.last = last
    union.rows += rows
    union.bytes += bytes
  }
  return union
}

function isWorthCompacting({ rows, bytes }: DeadRun): boolean {
  return rows >= minRun.rows || bytes >= minRun.bytes
}

function spanOf({ first, last }: Pick<DeadRun, 'first' | 'last'>): KeySpan {
  return { first: Buffer.from(first, 'latin1'), last: Buffer.from(last, 'latin1') }
}
