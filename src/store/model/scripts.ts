// The two commands of a script: the request to evaluate the script, and the write set that results
// (`safety.md`, rule 30).

import { createHash, hash } from 'node:crypto'
import type { LogTime } from './times.ts'

/**
 * Asks the leader to evaluate a script, and to log the resulting `writeSet` under the id of this command. A
 * leader that cannot evaluate scripts logs the `evaluate` itself, which changes nothing and has the outcome
 * `done`.
 */
export type EvaluateCommand = {
  readonly type: 'evaluate'
  readonly token: string
  readonly store: string
  /**
   * The leader defers other writes of these keys during the evaluation, for at most `holdMs` milliseconds.
   */
  readonly keys: readonly Uint8Array[]
  readonly holdMs: number
  /** If true, the leader defers the writes of all keys in the store. */
  readonly isExclusive: boolean
  /** The encoded script. Only the evaluator decodes it. */
  readonly request: Uint8Array
}

/**
 * The state of a key that a script has read, which must be unchanged when the write set is applied. It
 * includes the expiry, because a touch may change the expiry without a new revision.
 */
export type Expectation =
  | { readonly type: 'exists'; readonly key: Uint8Array; readonly exists: boolean }
  | {
      readonly type: 'revision'
      readonly key: Uint8Array
      readonly revision: number
      readonly expires: LogTime | undefined
    }
  /**
   * Expects a key to have this content. A script may read a value that an earlier script has written but that
   * is not applied yet. Such a value has no revision, so the expectation describes its content instead.
   */
  | {
      readonly type: 'content'
      readonly key: Uint8Array
      readonly size: number
      readonly fingerprint: Uint8Array
      readonly contentType: string
      readonly expires: LogTime | undefined
    }
  /** Expects the set of keys that begin with the prefix `key`, identified by a digest. */
  | { readonly type: 'listing'; readonly key: Uint8Array; readonly digest: Uint8Array }

export type ScriptWrite =
  | {
      readonly type: 'set'
      readonly key: Uint8Array
      readonly value: Uint8Array
      readonly contentType: string
      readonly expires: LogTime | undefined
    }
  | { readonly type: 'delete'; readonly key: Uint8Array }

/**
 * A list of expectations or writes that stays encoded in its command. Each iteration decodes it again, and
 * creates new objects.
 */
export class EncodedWriteSetList<Part extends Expectation | ScriptWrite> {
  readonly length: number
  /** The number of parts of each type. */
  readonly countByType: Readonly<Partial<Record<Part['type'], number>>>
  readonly #createIterator: () => Iterator<Part>

  constructor(
    length: number,
    counts: EncodedWriteSetList<Part>['countByType'],
    createIterator: () => Iterator<Part>,
  ) {
    this.length = length
    this.countByType = counts
    this.#createIterator = createIterator
  }

  [Symbol.iterator](): Iterator<Part> {
    return this.#createIterator()
  }
}

export type WriteSetParts<Part extends Expectation | ScriptWrite> =
  readonly Part[] | EncodedWriteSetList<Part>

export function countOfType<Part extends Expectation | ScriptWrite>(
  parts: WriteSetParts<Part>,
  type: Part['type'],
): number {
  if (parts instanceof EncodedWriteSetList) return parts.countByType[type] ?? 0
  return parts.reduce((count, part) => (part.type === type ? count + 1 : count), 0)
}

/**
 * The result of a script: a transaction on one store that takes effect only if all expectations are met. Each
 * item of `steps` is a list of writes that share one new revision.
 */
export type WriteSetCommand = {
  readonly type: 'writeSet'
  readonly token: string
  readonly store: string
  readonly expected: WriteSetParts<Expectation>
  readonly steps: readonly WriteSetParts<ScriptWrite>[]
  readonly reply: Uint8Array
}

export type WriteSetOutcome =
  /**
   * The writes took effect. `revision` is the revision of the last step, or 0 without writes. If the command
   * was resent, a reply above `maxRememberedReplyBytes` is missing, because the state has not stored it.
   */
  | { readonly type: 'committed'; readonly revision: number; readonly reply?: Uint8Array }
  /**
   * An expectation failed, and nothing changed. `key` is the key of the first failed expectation. It is
   * absent if that expectation was about a listing of keys.
   */
  | { readonly type: 'conflict'; readonly key?: Uint8Array }

/**
 * The largest script reply that is kept for a resent command, in bytes. It affects replicated rows, so it
 * must never change.
 */
export const maxRememberedReplyBytes = 1024

/**
 * Returns the value itself if it is short, and otherwise its SHA-256. Fingerprint and size together identify
 * a value.
 */
export function fingerprintOf(value: Uint8Array): Uint8Array {
  return value.length <= 32 ? value : hash('sha256', value, 'buffer')
}

/** Computes the digest of the keys in a listing. Add the keys in order. */
export class ListingDigest {
  readonly #hash = createHash('sha256')

  add(key: Uint8Array): void {
    this.#hash.update(`${key.length}:`).update(key)
  }

  finish(): Buffer {
    return this.#hash.digest()
  }
}

/** Yields the keys that a write set expects or writes, in order and with repetitions. */
export function* keysOfWriteSet({ expected, steps }: WriteSetCommand): Generator<Uint8Array, void> {
  for (const { type, key } of expected) if (type !== 'listing') yield key
  for (const step of steps) for (const { key } of step) yield key
}

/** Returns the prefixes whose listings a write set expects, in order. */
export function listedPrefixesOf({ expected }: WriteSetCommand): Uint8Array[] {
  const prefixes: Uint8Array[] = []
  const listingCount = countOfType(expected, 'listing')
  for (const { type, key } of expected) {
    if (prefixes.length === listingCount) break
    if (type === 'listing') prefixes.push(key)
  }
  return prefixes
}

/** An upper bound for the size of the encoded command, without its fields of fixed size. */
export function maxEncodedScriptBytes(command: EvaluateCommand | WriteSetCommand): number {
  if (command.type === 'evaluate')
    return command.keys.reduce((sum, key) => sum + 3 + key.length, command.request.length)
  let bytes = command.reply.length
  for (const list of [command.expected, ...command.steps]) {
    for (const part of list) {
      bytes += part.key.length + (part.type === 'set' ? 26 + part.value.length : 56)
      if ('contentType' in part) bytes += part.contentType.length
    }
  }
  return bytes
}

/**
 * Whether a write set names at most four keys and no listing. Apply fetches the rows of such a write set
 * together with the rows of other commands, which is much cheaper than a separate fetch.
 */
export function isSmallWriteSet({ expected, steps }: WriteSetCommand): boolean {
  const count = steps.reduce((sum, { length }) => sum + length, expected.length)
  return count <= 4 && countOfType(expected, 'listing') === 0
}
