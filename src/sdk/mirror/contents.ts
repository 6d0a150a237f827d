// The values of a mirror. Changes are staged, and become visible together.

import { TrivetError } from '../../protocol/errors.ts'
import type { Entry } from '../model/types.ts'
import { isPromise } from '../support/runtime.ts'
import type { MirrorChange } from './types.ts'

/** The approximate memory that the mirror needs for each key, in addition to the key's name and value. */
const overheadBytesPerKey = 200

/**
 * Converts an entry to a mirror's value. `key` lacks the prefix. Throws or rejects for a value that the
 * mirror must not show.
 */
export type DecodeEntry<Value> = (entry: Entry, key: string) => Value | Promise<Value>

type DecodedEntry<Value> = {
  readonly type: 'set'
  readonly entry: Entry
  readonly value: Value
  readonly bytes: number
}

type StagedChange<Value> =
  | DecodedEntry<Value>
  | { readonly type: 'invalid'; readonly error: unknown; readonly bytes: number }
  | { readonly type: 'delete' | 'expire'; readonly bytes: 0 }

/** `errors` has one error for each value that could not be decoded. */
type CommitResult<Value> = {
  readonly changes: readonly MirrorChange<Value>[]
  readonly errors: readonly unknown[]
}

export class MirrorContents<Value> {
  readonly #values: Map<string, Value>
  readonly #decode: DecodeEntry<Value>
  readonly #maxBytes: number
  #visibleRows = new Map<string, DecodedEntry<Value>>()
  #visibleBytes = 0
  #stagedChanges = new Map<string, StagedChange<Value>>()
  #stagedBytes = 0
  #isLoading = true

  /** `values` is the map that the application reads through the mirror. Only a commit changes it. */
  constructor(values: Map<string, Value>, decode: DecodeEntry<Value>, maxBytes: number) {
    this.#values = values
    this.#decode = decode
    this.#maxBytes = maxBytes
  }

  /**
   * True while a snapshot loads. The next commit then removes every key that the snapshot did not contain.
   */
  get isLoading(): boolean {
    return this.#isLoading
  }

  get stagedKeyCount(): number {
    return this.#stagedChanges.size
  }

  /** Drops the staged changes, because a new snapshot follows. */
  beginLoad(): void {
    this.#stagedChanges.clear()
    this.#stagedBytes = 0
    this.#isLoading = true
  }

  /**
   * Decodes an entry for `stageEntry`, and never fails. Returns a promise only if the decoder does, because an
   * await for each key slows down a load.
   */
  decodeEntry(key: string, entry: Entry): StagedChange<Value> | Promise<StagedChange<Value>> {
    const visibleRow = this.#visibleRows.get(key)
    if (visibleRow !== undefined && isSameEntry(visibleRow.entry, entry)) return visibleRow
    const bytes = overheadBytesPerKey + utf8Length(entry.key) + entry.value.length
    try {
      const value = this.#decode(entry, key)
      return isPromise(value) ? whenDecoded(value, entry, bytes) : { type: 'set', entry, value, bytes }
    } catch (error) {
      return { type: 'invalid', error, bytes }
    }
  }

  /** Stages a new value. Throws `result-too-large` if the staged values alone exceed `maxBytes`. */
  stageEntry(key: string, decodedEntry: StagedChange<Value>): void {
    this.#stageChange(key, decodedEntry)
    this.#checkSize(this.#stagedBytes)
  }

  stageRemoval(key: string, type: 'delete' | 'expire'): void {
    this.#stageChange(key, { type, bytes: 0 })
    // If the key is not visible in the mirror, there is nothing to remove. So its staged change is dropped,
    // and subscribers hear of no deletion.
    if (!this.#visibleRows.has(key)) this.#stagedChanges.delete(key)
  }

  /**
   * Makes the staged changes visible. Throws `result-too-large`, and changes nothing, if the result would
   * exceed `maxBytes`.
   */
  commit(): CommitResult<Value> {
    if (this.#isLoading) {
      for (const key of this.#visibleRows.keys())
        if (!this.#stagedChanges.has(key)) this.stageRemoval(key, 'delete')
    }
    let bytesAfterCommit = this.#visibleBytes
    for (const [key, stagedChange] of this.#stagedChanges) {
      if (stagedChange.type !== 'invalid')
        bytesAfterCommit += stagedChange.bytes - (this.#visibleRows.get(key)?.bytes ?? 0)
    }
    this.#checkSize(bytesAfterCommit)
    const changes: MirrorChange<Value>[] = []
    const errors: unknown[] = []
    for (const [key, stagedChange] of this.#stagedChanges) {
      const visibleRow = this.#visibleRows.get(key)
      if (stagedChange.type === 'invalid') errors.push(stagedChange.error)
      else if (stagedChange.type === 'set') {
        if (stagedChange === visibleRow) continue
        this.#visibleRows.set(key, stagedChange)
        this.#values.set(key, stagedChange.value)
        changes.push({ type: 'set', key, value: stagedChange.value, previous: visibleRow?.value })
      } else if (visibleRow !== undefined) {
        this.#visibleRows.delete(key)
        this.#values.delete(key)
        changes.push({ type: stagedChange.type, key, value: undefined, previous: visibleRow.value })
      }
    }
    this.#visibleBytes = bytesAfterCommit
    this.#stagedChanges.clear()
    this.#stagedBytes = 0
    this.#isLoading = false
    return { changes, errors }
  }

  /**
   * Like `commit`, for the first load. Nobody can have subscribed yet, so it lists no changes, and the staged rows
   * become the visible rows as they are.
   */
  commitFirst(): CommitResult<Value> {
    const rows = this.#stagedChanges
    const errors: unknown[] = []
    this.#values.clear()
    this.#visibleBytes = 0
    for (const [key, row] of rows) {
      if (row.type === 'invalid') errors.push(row.error)
      if (row.type !== 'set') rows.delete(key)
      else {
        this.#values.set(key, row.value)
        this.#visibleBytes += row.bytes
      }
    }
    this.#visibleRows = rows as Map<string, DecodedEntry<Value>>
    this.#stagedChanges = new Map()
    this.#stagedBytes = 0
    this.#isLoading = false
    return { changes: [], errors }
  }

  #stageChange(key: string, stagedChange: StagedChange<Value>): void {
    this.#stagedBytes += stagedChange.bytes - (this.#stagedChanges.get(key)?.bytes ?? 0)
    this.#stagedChanges.set(key, stagedChange)
  }

  #checkSize(neededBytes: number): void {
    const limit = this.#maxBytes
    if (neededBytes <= limit) return
    throw new TrivetError(
      'result-too-large',
      `The keys of the mirror need more than its maxBytes of ${limit}; raise maxBytes, or mirror a longer prefix`,
      { field: 'maxBytes', limit, actual: neededBytes },
    )
  }
}

function whenDecoded<Value>(
  decoding: Promise<Value>,
  entry: Entry,
  bytes: number,
): Promise<StagedChange<Value>> {
  return decoding.then(
    (value) => ({ type: 'set', entry, value, bytes }),
    (error: unknown) => ({ type: 'invalid', error, bytes }),
  )
}

/**
 * Whether two entries are the same version of a key. Equal revisions are not enough, because a cluster that
 * replaces a lost one may use the same revision for another value.
 */
function isSameEntry(one: Entry, other: Entry): boolean {
  return (
    one.revision === other.revision &&
    one.contentType === other.contentType &&
    one.value.length === other.value.length &&
    one.value.every((byte, index) => byte === other.value[index])
  )
}

const utf8Encoder = new TextEncoder()

function utf8Length(text: string): number {
  return /[^\0-\x7f]/.test(text) ? utf8Encoder.encode(text).length : text.length
}
