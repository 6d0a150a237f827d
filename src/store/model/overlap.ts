// Finds out which writes overlap, and must therefore keep their order (`safety.md`, rule 16). Two writes
// overlap if they name a common key. A range names all its keys, and a transaction names the keys of its
// conditions and of both branches.

import { TrivetError } from '../../protocol/errors.ts'
import { countWhile } from '../../runtime/binary-search.ts'
import { asBuffer } from '../../runtime/bytes.ts'
import type { Command, CommandOf, Operation, TransactionCondition } from './commands.ts'

/** From `from`, inclusive, to `to`, exclusive. */
type NameRange = { readonly from: string; readonly to: string }

/** Ranges of keys, which are prefixed by their store's name. The ranges may overlap, and none is empty. */
export type NamedKeys = readonly NameRange[]

type DeletedRange = Pick<CommandOf<'deleteRange'>, 'type' | 'store' | 'prefix' | 'start' | 'end'>

/** The keys that a command or a part of it names. Scripts and the commands of admins name none. */
export function keysNamedBy(part: Command | Operation | TransactionCondition | DeletedRange): NamedKeys {
  if (part.type === 'transaction') return [...part.if, ...part.then, ...part.else].flatMap(keysNamedBy)
  if (part.type === 'deleteRange' || part.type === 'deletePrefix' || part.type === 'range')
    return keysOfRange(part)
  if (!('key' in part)) return []
  const from = storeKeyOf(part.store, part.key)
  return [{ from, to: `${from}\0` }]
}

export function keysOfRange({
  store,
  prefix,
  start,
  end,
}: {
  readonly store: string
  readonly prefix: Uint8Array
  readonly start?: Uint8Array | undefined
  readonly end?: Uint8Array | undefined
}): NamedKeys {
  let from = storeKeyOf(store, prefix)
  // Keys are compared as Latin-1 strings, so the character U+0100 sorts after every key that has the prefix.
  let to = `${from}\u0100`
  if (start !== undefined && storeKeyOf(store, start) > from) from = storeKeyOf(store, start)
  if (end !== undefined && storeKeyOf(store, end) < to) to = storeKeyOf(store, end)
  return from < to ? [{ from, to }] : []
}

function storeKeyOf(store: string, key: Uint8Array): string {
  return `${store}\n${asBuffer(key).toString('latin1')}`
}

type MarkedRange = NameRange & { readonly mark: number }

/** A set of keys, each marked with a number. Ranges that overlap are merged, and keep the highest mark. */
export class MarkedKeys {
  /** Sorted and disjoint. */
  readonly #ranges: MarkedRange[] = []

  get isEmpty(): boolean {
    return this.#ranges.length === 0
  }

  add(keys: NamedKeys, newMark = 0): void {
    for (const range of keys) {
      const [start, end] = this.#positionsOf(range)
      let { from, to } = range
      let mark = newMark
      for (const other of this.#ranges.slice(start, end)) {
        if (other.from < from) from = other.from
        if (other.to > to) to = other.to
        mark = Math.max(mark, other.mark)
      }
      this.#ranges.splice(start, end - start, { from, to, mark })
    }
  }

  /** The highest mark of any of these keys, or -1 if the set has none of them. */
  highestMark(keys: NamedKeys): number {
    let mark = -1
    for (const range of keys) {
      const [start, end] = this.#positionsOf(range)
      for (let at = start; at < end; at++) mark = Math.max(mark, this.#ranges[at]?.mark ?? -1)
    }
    return mark
  }

  overlaps(keys: NamedKeys): boolean {
    return this.highestMark(keys) >= 0
  }

  #positionsOf({ from, to }: NameRange): readonly [start: number, end: number] {
    return [
      countWhile(this.#ranges, (other) => other.to <= from),
      countWhile(this.#ranges, (other) => other.from < to),
    ]
  }
}

/**
 * Remembers the keys of a batch's writes that have failed, and that the client will retry. The later writes
 * of those keys must be refused too, because the retry would otherwise take effect after them.
 */
export class RefusedKeys {
  /** Each mark is a position in `#errors`. */
  readonly #keys = new MarkedKeys()
  readonly #errors: TrivetError[] = []

  get isEmpty(): boolean {
    return this.#keys.isEmpty
  }

  /** Records the failure of a write, unless the error is final. */
  add(keys: NamedKeys, error: TrivetError): void {
    const errorOfLaterWrites =
      error.code === 'outcome-unknown' ? new TrivetError('no-leader', earlierWriteFailedMessage) : error
    if (errorOfLaterWrites.retryable || error.code === 'session-expired')
      this.#keys.add(keys, this.#errors.push(errorOfLaterWrites) - 1)
  }

  /**
   * Returns the error for the batch's next write, if it overlaps a failed write. All its keys then count as
   * refused.
   */
  refuseIfOverlapping(keys: NamedKeys): TrivetError | undefined {
    const mark = this.#keys.highestMark(keys)
    if (mark < 0) return undefined
    this.#keys.add(keys, mark)
    return this.#errors[mark]
  }
}

export const earlierWriteFailedMessage =
  'An earlier write of this key in the batch must be sent again: this one has no effect'
