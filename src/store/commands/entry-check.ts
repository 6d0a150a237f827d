// Tells whether a log entry is still what its first leader made (`safety.md`, rule 2).
//
// The checksums of the transport and of the log cannot tell that. Each node computes them anew, from bytes
// that its memory may already have garbled.

import assert from 'node:assert/strict'
import type { Entry } from '../../raft/types.ts'
import { GarbledEntryError } from '../wal/wal-format.ts'
import { EntryReader, hasValidChecksum } from './entry-data.ts'

/**
 * Whether the entry passes its check. Only entries with commands have one. Format 1 has no checksum, so it
 * only has to be well-formed. That refuses a later format whose format byte has turned into 1.
 */
export function isEntryIntact(entry: Entry): boolean {
  if (entry.type !== 'commands') return true
  return entry.data[0] === 1 ? isWellFormed(entry.data) : hasValidChecksum(entry.data, entry)
}

/** Throws `GarbledEntryError` unless every entry passes its check. */
export function requireIntactEntries(entries: readonly Entry[]): void {
  for (const entry of entries) if (!isEntryIntact(entry)) throw new GarbledEntryError(entry)
}

function isWellFormed(data: Uint8Array): boolean {
  try {
    const reader = new EntryReader(data)
    while (reader.nextBatch() !== undefined) while (reader.nextCommand());
    return true
  } catch (error) {
    if (error instanceof assert.AssertionError) return false
    throw error
  }
}
