// The request of a revert, and the cursor that carries its progress from one page to the next.

import { hash } from 'node:crypto'
import { TrivetError } from '../../protocol/errors.ts'
import type { Growth } from '../../protocol/quota.ts'
import { asBuffer } from '../../runtime/bytes.ts'
import type { Permit } from '../permit.ts'

export type RevertRequest = {
  /** A request must have exactly one of `key`, `prefix` and `all`. */
  readonly key?: string | undefined
  readonly prefix?: string | readonly string[] | undefined
  readonly all?: boolean | undefined
  /** The revision or time to revert to. */
  readonly to: string
  /** Reverts only the changes that the token with this name has made. */
  readonly by?: string | undefined
  readonly includeMinted?: boolean | undefined
  /**
   * The revision at which the user planned the revert, for example with a dry run. Keys that changed after
   * this revision are skipped. Default: the current revision when the first page is read.
   */
  readonly asOf?: number | undefined
  readonly includeExpired?: boolean | undefined
  /** Reverts each key by itself, even if that undoes only a part of a transaction. */
  readonly independentKeys?: boolean | undefined
  readonly dryRun?: boolean | undefined
  readonly cursor?: string | undefined
}

export type CursorPosition = {
  /** A random name that all pages of one revert share. */
  readonly run: string
  /** The revision that the keys are reverted to. */
  readonly targetRevision: number
  readonly plannedAtRevision: number
  readonly hasAuditEntry: boolean
  /** The position of the next page's prefix among the sorted prefixes. */
  readonly prefixIndex: number
  /** The last key of the previous page. */
  readonly afterKey: Uint8Array
  /**
   * How many keys and bytes the earlier pages of a dry run would have added to the store. It is tracked only
   * for a store with a quota.
   */
  readonly dryRunGrowth: Growth
}

/**
 * Encodes the cursor for the next page of a revert. It has a checksum over the request, which detects
 * mistakes such as continuing a dry run as a real revert. The checksum is not a signature: a forged cursor
 * gains nothing, because the token is authorized for every page.
 */
export function encodeCursor(permit: Permit, request: RevertRequest, position: CursorPosition): string {
  const { key, prefix, to, by, asOf, includeMinted, includeExpired, independentKeys, dryRun } = request
  const positionText = [
    position.run,
    position.targetRevision,
    position.plannedAtRevision,
    Number(position.hasAuditEntry),
    position.prefixIndex,
    asBuffer(position.afterKey).toString('base64url'),
    position.dryRunGrowth.keys,
    position.dryRunGrowth.bytes,
  ].join('.')
  const flags = [includeMinted, includeExpired, independentKeys, dryRun].map(Boolean)
  const hashedFields = JSON.stringify([permit.storeNumber, key, prefix, to, by, asOf, flags, positionText])
  return `${positionText}.${hash('sha256', hashedFields, 'base64url').slice(0, 22)}`
}

/** Returns the position in the request's cursor, or undefined for the first page. */
export function decodeCursor(permit: Permit, request: RevertRequest): CursorPosition | undefined {
  const { cursor } = request
  if (cursor === undefined) return undefined
  const [, run, to, asOf, hasAuditEntry, prefixIndex, after, keys, bytes] =
    /^(\w{16})\.(\d{1,15})\.(\d{1,15})\.([01])\.(\d{1,3})\.([\w-]*)\.(-?\d{1,15})\.(-?\d{1,15})\./.exec(
      cursor,
    ) ?? []
  if (run !== undefined && after !== undefined) {
    const position = {
      run,
      targetRevision: Number(to),
      plannedAtRevision: Number(asOf),
      hasAuditEntry: hasAuditEntry === '1',
      prefixIndex: Number(prefixIndex),
      afterKey: Buffer.from(after, 'base64url'),
      dryRunGrowth: { keys: Number(keys), bytes: Number(bytes) },
    }
    if (encodeCursor(permit, request, position) === cursor) return position
  }
  throw invalidCursorError()
}

export function invalidCursorError(): TrivetError {
  return new TrivetError(
    'invalid-cursor',
    'The cursor must come from the previous page of a revert with the same parameters',
    { field: 'cursor' },
  )
}
