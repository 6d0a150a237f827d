// Idempotency keys, for deduplication. A client names a write, and the outcome of the write is kept for ten minutes (`safety.md`, rule 18).

import { hash } from 'node:crypto'
import { statusOf } from '../../protocol/errors.ts'
import { asBuffer } from '../../runtime/bytes.ts'
import { outcomeSize, readOutcome, writeOutcome } from '../commands/outcome-bytes.ts'
import type { Row } from '../engine/overlay.ts'
import { decodeOwner, encodeOwner, type Owner } from '../model/identity.ts'
import type { Limits } from '../model/limits.ts'
import type { Outcome } from '../model/types.ts'
import { rowName, seal, sealSize, unseal } from '../rows/record.ts'
import { hashRow, type RowHash } from '../rows/row-hash.ts'
import { idempotencyRowKey } from '../rows/rows.ts'
import { compareMoments, type LogMoment, momentSize, readMoment, writeMoment } from './log-moment.ts'
import { type Client, Shares } from './shares.ts'

/** The row key: 128 bits of a hash over principal and key. So each takes the same small amount of memory. */
export function idempotencyKeyRow(principal: string, key: string): Buffer {
  return idempotencyRowKey(hash('sha256', JSON.stringify([principal, key]), 'buffer').subarray(0, 16))
}

/** Whether the outcome of a write is kept under its key. Refusals other than 409 and 412 are not, so the client may send the write again. */
export function isKept(outcome: Outcome): boolean {
  return outcome.type !== 'refused' || [409, 412].includes(statusOf(outcome.code))
}

/** What is kept in memory for each key: less than 200 bytes. */
type KeptKey = {
  /** The name of its row. */
  readonly name: string
  /** The hash of its row in the digest of the state, so that the row can be deleted without being read. */
  readonly hash: RowHash
  readonly identity: string
  readonly team: string
  readonly moment: LogMoment
}

/** A row to delete: its name, and its hash in the digest of the state. */
export type GoneRow = Pick<KeptKey, 'name' | 'hash'>

/** The content of a key's row. */
type StoredWrite = {
  readonly moment: LogMoment
  readonly owner: Owner
  readonly digest: Uint8Array
  readonly outcome: Outcome
}

/**
 * Knows when each idempotency key expires, and how many keys each principal has. The outcomes are in the rows, which are read with the
 * other rows of a command.
 */
export class IdempotencyKeys {
  readonly #limits: Limits
  /** The keys that have not expired, from `#first` on, in the order in which they expire. */
  #live: KeptKey[] = []
  #first = 0
  #sorted = true
  /** The expired keys whose rows still exist, by name, in the order in which they expired. */
  readonly #ended = new Map<string, KeptKey>()
  /** By identity. */
  readonly #counts = new Map<string, number>()
  readonly #shares = new Shares()

  constructor(limits: Limits) {
    this.#limits = limits
  }

  /** Takes a row of its table, in any order. All rows must come before the first `pass`. */
  load(key: Uint8Array, value: Uint8Array): void {
    const { moment, owner } = decodeIdempotencyKey(key, value)
    this.#add({
      name: rowName(asBuffer(key)),
      hash: hashRow(key, value),
      identity: owner.identity,
      team: owner.team,
      moment,
    })
    this.#sorted = false
  }

  /** Called when log time has moved on. Keys that are too old expire now, even if their rows are deleted later. */
  pass(time: number): void {
    if (!this.#sorted) this.#live.sort((left, right) => compareMoments(left.moment, right.moment))
    this.#sorted = true
    for (let location = this.#live[this.#first]; location !== undefined; location = this.#live[this.#first]) {
      if (!this.#isExpired(location.moment, time)) break
      this.#first += 1
      this.#ended.set(location.name, location)
      this.#shares.add(location.team, -1)
      const left = this.#countOf(location.identity) - 1
      if (left === 0) this.#counts.delete(location.identity)
      else this.#counts.set(location.identity, left)
    }
    if (this.#first <= this.#live.length / 2) return
    this.#live = this.#live.slice(this.#first)
    this.#first = 0
  }

  /** Forgets at most `limit` expired keys, the oldest first. The caller must delete their rows. */
  collect(limit: number): readonly GoneRow[] {
    const gone: KeptKey[] = []
    for (const location of this.#ended.values()) {
      if (gone.length >= limit) break
      this.#ended.delete(location.name)
      gone.push(location)
    }
    return gone
  }

  /**
   * Looks a write up. Returns undefined if its key is new, and otherwise the first outcome or a refusal. `row` is the present row of the
   * key.
   */
  recall(
    key: Buffer,
    row: Uint8Array | undefined,
    asked: { readonly digest: Uint8Array; readonly time: number },
  ): Outcome | undefined {
    const found = row === undefined ? undefined : decodeIdempotencyKey(key, row)
    if (found === undefined || this.#isExpired(found.moment, asked.time)) return undefined
    if (!asBuffer(found.digest).equals(asked.digest)) {
      return { type: 'refused', code: 'idempotency-key-reused' }
    }
    return { ...found.outcome, replayed: true }
  }

  /** Returns a refusal if this client cannot have one more key; undefined if it can. */
  refuse({ owner, hasShare }: Client): Outcome | undefined {
    const limits = this.#limits
    const limit = limits.tokenIdempotencyKeys
    if (this.#countOf(owner.identity) >= limit)
      return { type: 'refused', code: 'overloaded', limit, field: 'idempotency keys of a principal' }
    if (!hasShare) return undefined
    const keys = { team: limits.teamIdempotencyKeys, cluster: limits.clusterIdempotencyKeys }
    const scope = this.#shares.exceeded(owner.team, 1, keys)
    return (
      scope && {
        type: 'refused',
        code: 'overloaded',
        limit: keys[scope],
        field: `idempotency keys of a ${scope}`,
      }
    )
  }

  /** Adds a key that `recall` called new. Returns its row. */
  remember(key: Buffer, remembered: StoredWrite): Row {
    const name = rowName(key)
    // The row of an expired key may still exist under this name. It is replaced now, so it must not be deleted later.
    this.#ended.delete(name)
    const value = encodeKey(key, remembered)
    const { owner, moment } = remembered
    this.#add({ name, hash: hashRow(key, value), identity: owner.identity, team: owner.team, moment })
    return { key, value }
  }

  #add(location: KeptKey): void {
    this.#live.push(location)
    this.#shares.add(location.team, 1)
    this.#counts.set(location.identity, this.#countOf(location.identity) + 1)
  }

  #isExpired({ time }: LogMoment, now: number): boolean {
    return time + this.#limits.idempotencyMs <= now
  }

  #countOf(principal: string): number {
    return this.#counts.get(principal) ?? 0
  }
}

// seal | moment | digest, 32 bytes | principal length u16 | principal | outcome
const keyFormat = 2
const fixedSize = sealSize + momentSize + 32 + 2

function encodeKey(key: Buffer, { moment, owner, digest, outcome }: StoredWrite): Buffer {
  const principal = encodeOwner(owner)
  const principalSize = Buffer.byteLength(principal)
  const row = Buffer.allocUnsafe(fixedSize + principalSize + outcomeSize(outcome))
  let at = writeMoment(row, moment, sealSize)
  row.set(digest, at)
  at = row.writeUInt16BE(principalSize, at + 32)
  at += row.write(principal, at)
  writeOutcome(row, outcome, at)
  return seal(key, keyFormat, row)
}

/** Decodes a row that `IdempotencyKeys.remember` returned. */
export function decodeIdempotencyKey(key: Uint8Array, value: Uint8Array): StoredWrite {
  const row = unseal(key, keyFormat, value)
  const end = fixedSize + row.readUInt16BE(fixedSize - 2)
  return {
    moment: readMoment(row, sealSize),
    digest: row.subarray(sealSize + momentSize, fixedSize - 2),
    owner: decodeOwner(row.toString('utf8', fixedSize, end)),
    outcome: readOutcome(row, end).outcome,
  }
}
