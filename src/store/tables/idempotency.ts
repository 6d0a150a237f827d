// Deduplicates writes by idempotency key. A client chooses a key for a write, and the state keeps the write's
// outcome under that key for ten minutes (`safety.md`, rule 18).

import { hash } from 'node:crypto'
import { statusOf } from '../../protocol/errors.ts'
import { asBuffer } from '../../runtime/bytes.ts'
import { outcomeLayout } from '../commands/outcome-bytes.ts'
import type { Row } from '../engine/overlay.ts'
import { decodeOwner, encodeOwner, type Owner } from '../model/identity.ts'
import type { Limits } from '../model/limits.ts'
import type { Outcome } from '../model/outcomes.ts'
import { limitForShare, subjectKeyOf } from '../model/subject-share.ts'
import { bytes, sealedRowCodec, storedAs, text, u16 } from '../rows/layout.ts'
import { rowName } from '../rows/record.ts'
import { hashRow, type RowHash } from '../rows/row-hash.ts'
import { tables } from '../rows/row-keys.ts'
import { compareLogPoints, type LogPoint, logPointLayout } from './log-point.ts'
import type { NearLimits } from './near-limits.ts'
import { overloadedRefusal, UsageCounter, type WriteSender } from './shares.ts'

/**
 * Returns the row key for an idempotency key: 128 bits of a hash over the principal and the key. So every key
 * takes the same small amount of memory.
 */
export function idempotencyKeyRow(principal: string, key: string): Buffer {
  const digest = hash('sha256', JSON.stringify([principal, key]), 'buffer')
  return Buffer.concat([Buffer.of(tables.idempotencyKeys), digest], 1 + 16)
}

/**
 * Whether a write's outcome is kept under its idempotency key, so that a retry gets the same outcome.
 * Successes and failed conditions (HTTP 409 and 412) are kept. Other refusals are not, so that a retry can
 * succeed.
 */
export function isOutcomeKept(outcome: Outcome): boolean {
  return outcome.type !== 'refused' || [409, 412].includes(statusOf(outcome.code))
}

/** The data that is kept in memory for each idempotency key. It takes less than 200 bytes. */
type TrackedIdempotencyKey = {
  /** The name of the key's row. */
  readonly rowName: string
  /**
   * The hash with which the row counts in the state's digest. Deleting a row must subtract that hash, so
   * keeping it saves a read.
   */
  readonly rowHash: RowHash
  readonly identity: string
  readonly team: string
  readonly logPoint: LogPoint
}

/** A row to delete: its name, and its hash in the state's digest. */
export type ExpiredRow = Pick<TrackedIdempotencyKey, 'rowName' | 'rowHash'>

export const idempotencyRows = sealedRowCodec(2, {
  logPoint: logPointLayout,
  digest: bytes(32),
  owner: storedAs(text('utf8', u16), encodeOwner, decodeOwner),
  outcome: outcomeLayout,
})

type IdempotencyRowContent = ReturnType<typeof idempotencyRows.decode>

/**
 * Tracks when each idempotency key expires, and how many keys each principal has. The outcomes are only in
 * the rows, which apply fetches with the other rows of a command.
 */
export class IdempotencyKeys {
  readonly #limits: Limits
  /** The unexpired keys in the order in which they expire, starting at the index `#firstLiveIndex`. */
  #liveKeys: TrackedIdempotencyKey[] = []
  #firstLiveIndex = 0
  #isSorted = true
  /** The expired keys whose rows still exist, by row name, in the order in which they expired. */
  readonly #expiredKeys = new Map<string, TrackedIdempotencyKey>()
  readonly #keyCountByIdentity = new UsageCounter()
  readonly #keyCountBySubject = new UsageCounter()
  readonly #keyCountByTeam = new UsageCounter()

  constructor(limits: Limits) {
    this.#limits = limits
  }

  findNearLimits(near: NearLimits): void {
    const { teamIdempotencyKeys: team, clusterIdempotencyKeys: cluster, tokenIdempotencyKeys } = this.#limits
    near.checkTeams('idempotency keys', this.#keyCountByTeam, { team, cluster })
    for (const [identity, used] of this.#keyCountByIdentity.entries())
      near.check('token', identity, 'idempotency keys', used, tokenIdempotencyKeys)
  }

  /**
   * Loads the row of one idempotency key. The order does not matter, but all rows must be loaded before the
   * first `advanceTime`.
   */
  load(key: Uint8Array, value: Uint8Array): void {
    this.#add(rowName(asBuffer(key)), hashRow(key, value), idempotencyRows.decode(key, value))
    this.#isSorted = false
  }

  /**
   * Called when the log time advances. Keys that are too old expire now, although their rows are deleted
   * later.
   */
  advanceTime(time: number): void {
    if (!this.#isSorted) this.#liveKeys.sort((left, right) => compareLogPoints(left.logPoint, right.logPoint))
    this.#isSorted = true
    for (
      let trackedKey = this.#liveKeys[this.#firstLiveIndex];
      trackedKey !== undefined;
      trackedKey = this.#liveKeys[this.#firstLiveIndex]
    ) {
      if (!this.#isExpired(trackedKey.logPoint, time)) break
      this.#firstLiveIndex += 1
      this.#expiredKeys.set(trackedKey.rowName, trackedKey)
      this.#updateCounts(trackedKey, -1)
    }
    if (this.#firstLiveIndex <= this.#liveKeys.length / 2) return
    this.#liveKeys = this.#liveKeys.slice(this.#firstLiveIndex)
    this.#firstLiveIndex = 0
  }

  /** Forgets at most `limit` expired keys, the oldest first. The caller must delete their rows. */
  takeExpiredRows(limit: number): readonly ExpiredRow[] {
    const removedKeys: TrackedIdempotencyKey[] = []
    for (const trackedKey of this.#expiredKeys.values()) {
      if (removedKeys.length >= limit) break
      this.#expiredKeys.delete(trackedKey.rowName)
      removedKeys.push(trackedKey)
    }
    return removedKeys
  }

  /**
   * Looks up a write by its idempotency key. Returns undefined if the key is new, and otherwise the first
   * outcome or a refusal. `row` is the key's current row.
   */
  recall(
    key: Buffer,
    row: Uint8Array | undefined,
    request: { readonly digest: Uint8Array; readonly time: number },
  ): Outcome | undefined {
    const storedWrite = row === undefined ? undefined : idempotencyRows.decode(key, row)
    if (storedWrite === undefined || this.#isExpired(storedWrite.logPoint, request.time)) return undefined
    if (!asBuffer(storedWrite.digest).equals(request.digest)) {
      return { type: 'refused', code: 'idempotency-key-reused' }
    }
    return { ...storedWrite.outcome, replayed: true }
  }

  /**
   * Returns a refusal if one more idempotency key would exceed a limit of this client, and otherwise
   * undefined.
   */
  refuseIfFull({ owner, hasTeamLimits, subjectShare }: WriteSender): Outcome | undefined {
    const limits = this.#limits
    const limit = limits.tokenIdempotencyKeys
    if (this.#keyCountByIdentity.usageOf(owner.identity) >= limit)
      return overloadedRefusal('idempotency keys of a principal', limit)
    if (!hasTeamLimits) return undefined
    const keyLimits = { team: limits.teamIdempotencyKeys, cluster: limits.clusterIdempotencyKeys }
    if (subjectShare !== undefined) {
      const subjectLimit = limitForShare(keyLimits.team, subjectShare)
      if (this.#keyCountBySubject.usageOf(subjectKeyOf(owner) ?? '') >= subjectLimit)
        return overloadedRefusal('idempotency keys of a subject', subjectLimit)
    }
    const exceededScope = this.#keyCountByTeam.exceededLimit(owner.team, 1, keyLimits)
    return (
      exceededScope && overloadedRefusal(`idempotency keys of a ${exceededScope}`, keyLimits[exceededScope])
    )
  }

  /** Adds an idempotency key that `recall` found to be new. Returns the row to write. */
  remember(key: Buffer, rowContent: IdempotencyRowContent): Row {
    const name = rowName(key)
    // An expired idempotency key may still have a row under this name, which awaits deletion. The new row
    // replaces that row, so cancel the deletion.
    this.#expiredKeys.delete(name)
    const { value } = idempotencyRows.encode(key, rowContent)
    this.#add(name, hashRow(key, value), rowContent)
    return { key, value }
  }

  #add(name: string, hash: RowHash, { logPoint, owner }: IdempotencyRowContent): void {
    this.#liveKeys.push({
      rowName: name,
      rowHash: hash,
      identity: owner.identity,
      team: owner.team,
      logPoint,
    })
    this.#updateCounts(owner, 1)
  }

  #updateCounts(owner: Owner, sign: 1 | -1): void {
    this.#keyCountByTeam.add(owner.team, sign)
    this.#keyCountByIdentity.add(owner.identity, sign)
    const subject = subjectKeyOf(owner)
    if (subject !== undefined) this.#keyCountBySubject.add(subject, sign)
  }

  #isExpired({ time }: LogPoint, now: number): boolean {
    return time + this.#limits.idempotencyMs <= now
  }
}
