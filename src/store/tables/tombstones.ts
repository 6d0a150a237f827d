// The tombstones in memory, and those of a state in LevelDB.

import assert from 'node:assert/strict'
import type { Ledger } from '../engine/digest.ts'
import type { Rows } from '../engine/level.ts'
import { StateDamagedError } from '../rows/record.ts'
import type { Meta } from '../rows/rows.ts'
import { decodeTombstone, encodeTombstone, type Tombstone, tombstoneKey } from '../rows/tombstone.ts'

export class TombstoneTable {
  readonly #ledger: Ledger
  #all: readonly Tombstone[] = []
  #collectedTo: string | undefined

  constructor(ledger: Ledger, collectedTo?: string) {
    this.#ledger = ledger
    this.#collectedTo = collectedTo
  }

  /** Oldest first. A change replaces the list, so a reader can keep it while it waits for a row. */
  get all(): readonly Tombstone[] {
    return this.#all
  }

  /** Its part of the first row. */
  get meta(): Pick<Meta, 'tombstones' | 'collectedTo'> {
    const revisions = this.#all.map(({ stamp }) => stamp.revision)
    return { tombstones: revisions.length === 0 ? undefined : revisions, collectedTo: this.#collectedTo }
  }

  load(key: Uint8Array, value: Uint8Array): void {
    this.#all = [...this.#all, decodeTombstone(key, value)]
  }

  add(tombstone: Tombstone): void {
    this.#all = [...this.#all, tombstone]
    this.#ledger.write(encodeTombstone(tombstone))
  }

  /** For a command that removes its rows itself: hides them until it calls the returned function. No row is written. */
  addForNow(tombstone: Tombstone): () => void {
    const before = this.#all
    this.#all = [...before, tombstone]
    return () => {
      this.#all = before
    }
  }

  /** Called when the oldest tombstone has no rows before this name any more. Without a name it has none at all, and goes. */
  advance(next: string | undefined): void {
    const [oldest, ...others] = this.#all
    assert(oldest !== undefined, 'Only a tombstone is collected')
    this.#collectedTo = next
    if (next !== undefined) return
    this.#all = others
    this.#ledger.write({ key: tombstoneKey(oldest.stamp.revision), value: undefined })
  }
}

/** The tombstones of the state with this first row, oldest first. Those in `loaded` need not be read. */
export async function readTombstones(
  rows: Pick<Rows, 'get'>,
  meta: Meta,
  loaded: readonly Tombstone[] = [],
): Promise<readonly Tombstone[]> {
  const all: Tombstone[] = []
  for (const revision of meta.tombstones ?? [])
    all.push(loaded.find(({ stamp }) => stamp.revision === revision) ?? (await readTombstone(rows, revision)))
  return all
}

async function readTombstone(rows: Pick<Rows, 'get'>, revision: number): Promise<Tombstone> {
  const key = tombstoneKey(revision)
  const row = await rows.get(key)
  if (row !== undefined) return decodeTombstone(key, row)
  throw new StateDamagedError(
    `The state on this disk is corrupt: the tombstone of revision ${revision} is missing.`,
  )
}
