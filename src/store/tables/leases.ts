// Keeps the leases in memory, with the keys that are attached to each lease. A leased record stores no expiry
// time, so a renewal changes only the lease's row.

import assert from 'node:assert/strict'
import type { RowWriter } from '../engine/digest.ts'
import type { Row } from '../engine/overlay.ts'
import type { DueRecord } from '../model/commands.ts'
import type { LeaseQuery, LeaseRow, LeaseStatus } from '../model/leases.ts'
import type { Limits } from '../model/limits.ts'
import { subjectKeyOf } from '../model/subject-share.ts'
import {
  decodeLease,
  decodeLeasedKey,
  encodeLease,
  encodeLeasedKey,
  keySizeOfRowName,
  leaseKey,
  splitRowName,
} from '../rows/lease-rows.ts'
import { corruptStateError, rowName } from '../rows/record.ts'
import type { NearLimits } from './near-limits.ts'
import { compareText, SortedSet } from './sorted-set.ts'
import { isOpen, type StoreTable } from './stores.ts'

/** A lease in memory. `keys` has the row names of the attached records. */
export type OpenLease = Omit<LeaseRow, 'expires'> & { expires: number; readonly keys: Set<string> }

type KeyAttachment = { readonly lease: OpenLease; readonly revision: number; readonly valueBytes: number }

/** Each count of a `LeaseUsage`, and its name in a refusal. */
export const leaseUsageFields = [
  ['leases', 'leases'],
  ['keys', 'leased keys'],
  ['keyBytes', 'leased key bytes'],
  ['valueBytes', 'leased value bytes'],
] as const

/** The counts that `leaseLimits` restricts. */
export type LeaseUsage = { leases: number; keys: number; keyBytes: number; valueBytes: number }

export function emptyLeaseUsage(): LeaseUsage {
  return { leases: 0, keys: 0, keyBytes: 0, valueBytes: 0 }
}

/** Adds a record with a value of `valueBytes` bytes to the usage, or subtracts it if `sign` is -1. */
export function countKey(usage: LeaseUsage, name: string, valueBytes: number, sign: 1 | -1): void {
  usage.keys += sign
  usage.keyBytes += sign * keySizeOfRowName(name)
  usage.valueBytes += sign * valueBytes
}

/**
 * The status of a lease lists at most this many attached keys, and this many bytes of keys. The response must
 * stay small, because the node reserves no memory for it.
 */
const leaseStatusListLimits = { keys: 1000, bytes: 64 * 1024 } as const

export class LeaseTable {
  readonly #rowWriter: RowWriter
  readonly #leases = new Map<string, OpenLease>()
  /** The lease, revision and value size of each leased record, by the record's row name. */
  readonly #attachmentByRowName = new Map<string, KeyAttachment>()
  readonly #totalUsage = emptyLeaseUsage()
  readonly #usageByTeam = new Map<string, LeaseUsage>()
  readonly #usageBySubject = new Map<string, LeaseUsage>()
  readonly #byId = new SortedSet<OpenLease>((left, right) => compareText(left.id, right.id))
  readonly #byOwner = new SortedSet<OpenLease>(
    (left, right) => compareText(left.owner, right.owner) || compareText(left.id, right.id),
  )
  readonly #byExpiry = new SortedSet<OpenLease>(
    (left, right) => left.expires - right.expires || compareText(left.id, right.id),
  )
  /** The ids of the leases whose row in LevelDB is out of date. */
  readonly #dirtyIds = new Set<string>()

  constructor(rowWriter: RowWriter) {
    this.#rowWriter = rowWriter
  }

  loadLease(key: Uint8Array, value: Uint8Array): void {
    this.#addToIndexes(decodeLease(key, value))
  }

  /** Loads the row that attaches a key to its lease. Call it after all leases are loaded. */
  loadKey(key: Uint8Array, value: Uint8Array): void {
    const { name, lease: id, revision, valueBytes } = decodeLeasedKey(key, value)
    const lease = this.#leases.get(id)
    if (lease === undefined) throw corruptStateError(`the lease ${id} is missing`)
    this.#attach(name, { lease, revision, valueBytes })
  }

  get totalUsage(): Readonly<LeaseUsage> {
    return this.#totalUsage
  }

  usageOf(team: string): Readonly<LeaseUsage> {
    return this.#usageByTeam.get(team) ?? emptyLeaseUsage()
  }

  findNearLimits(near: NearLimits, limits: Limits['leases']): void {
    for (const [field, resource] of leaseUsageFields) {
      near.check('cluster', '', resource, this.totalUsage[field], limits[`${resource} of the cluster`])
      const teamLimit = limits[`${resource} of a token`]
      for (const [team, usage] of this.#usageByTeam)
        near.check('team', team, resource, usage[field], teamLimit)
    }
  }

  /**
   * Returns the lease usage of one logged-in user. `subject` identifies that user, as `subjectKeyOf` returns it.
   */
  usageOfSubject(subject: string): Readonly<LeaseUsage> {
    return this.#usageBySubject.get(subject) ?? emptyLeaseUsage()
  }

  get(id: string): OpenLease | undefined {
    return this.#leases.get(id)
  }

  /** The id of the lease that the record with this row name is attached to. */
  leaseOf(name: string): string | undefined {
    return this.#attachmentByRowName.get(name)?.lease.id
  }

  add(row: LeaseRow): void {
    this.#addToIndexes(row)
    this.#dirtyIds.add(row.id)
  }

  setExpiry(lease: OpenLease, expires: number): void {
    this.#byExpiry.delete(lease)
    lease.expires = expires
    this.#byExpiry.add(lease)
    this.#dirtyIds.add(lease.id)
  }

  /** Removes a lease. The caller must remove the lease's records before any other command is applied. */
  remove(lease: OpenLease): void {
    this.#leases.delete(lease.id)
    for (const index of [this.#byId, this.#byOwner, this.#byExpiry]) index.delete(lease)
    this.#dirtyIds.add(lease.id)
    this.#updateUsage(lease, (usage) => usage.leases--)
  }

  /**
   * Updates the attachment of a key. Called for every change of a record, with the new record, or with
   * undefined for a delete.
   */
  updateAttachment(
    name: string,
    record:
      | { readonly lease?: string | undefined; readonly revision: number; readonly value: Uint8Array }
      | undefined,
  ): void {
    const previousAttachment = this.#attachmentByRowName.get(name)
    const previousRow =
      previousAttachment &&
      encodeLeasedKey({ ...previousAttachment, name, lease: previousAttachment.lease.id })
    if (previousAttachment !== undefined) this.#detach(name, previousAttachment)
    if (record?.lease === undefined) {
      if (previousRow !== undefined)
        this.#rowWriter.replace(
          { key: previousRow.key, name: rowName(previousRow.key) },
          undefined,
          previousRow.value,
        )
      return
    }
    const lease = this.#leases.get(record.lease)
    assert(lease !== undefined, 'A key must be attached to a lease that exists')
    const attachment = { lease, revision: record.revision, valueBytes: record.value.length }
    this.#attach(name, attachment)
    const row = encodeLeasedKey({ ...attachment, name, lease: lease.id })
    this.#rowWriter.replace({ key: row.key, name: rowName(row.key) }, row.value, previousRow?.value)
  }

  /** Whether any lease expires at this time or before. */
  hasExpiredLease(time: number): boolean {
    const soonestExpiring = this.#byExpiry.first
    return soonestExpiring !== undefined && soonestExpiring.expires <= time
  }

  /**
   * Yields the leases that expire at this time or before, by expiry and then by id. The caller must remove
   * each lease before it asks for the next.
   */
  *expiredLeases(time: number): Generator<OpenLease, void> {
    for (
      let lease = this.#byExpiry.first;
      lease && this.hasExpiredLease(time);
      lease = this.#byExpiry.first
    ) {
      yield lease
      assert(!this.#leases.has(lease.id), 'A due lease must be removed before the next lease is taken')
    }
  }

  /** Returns the records that are attached to a lease, in the order of their row keys. */
  recordsOf({ keys }: OpenLease): readonly DueRecord[] {
    return [...keys].sort().map((name) => ({
      ...splitRowName(name),
      revision: this.#attachmentByRowName.get(name)?.revision ?? 0,
    }))
  }

  /**
   * Returns the keys attached to this lease that clients can see. It omits the keys of a dropped store, which
   * stay attached until their rows are removed.
   */
  visibleKeys(lease: OpenLease, stores: StoreTable): LeaseStatus['keys'] {
    return this.recordsOf(lease).flatMap(({ store: number, key }) => {
      const store = stores.byNumber(number)
      return store !== undefined && isOpen(store) ? [{ store: store.definition.name, key }] : []
    })
  }

  find({ id, owner, after = '', limit }: LeaseQuery, stores: StoreTable): readonly LeaseStatus[] {
    const statuses: LeaseStatus[] = []
    for (const lease of id === undefined ? this.#leasesAfter(owner, after) : [this.#leases.get(id)]) {
      if (lease === undefined || statuses.length === limit) break
      if (lease.id <= after || (owner ?? lease.owner) !== lease.owner) break
      const keys = id === undefined ? undefined : this.visibleKeys(lease, stores)
      statuses.push({
        ...lease,
        keyCount: keys?.length ?? lease.keys.size,
        keys: truncateKeyList(keys ?? []),
      })
    }
    return statuses
  }

  /** Returns the lease rows that have changed since the last call, for the next LevelDB batch. */
  takeDirtyRows(): readonly Row[] {
    const rows = Array.from(this.#dirtyIds, (id) => {
      const lease = this.#leases.get(id)
      return lease === undefined ? { key: leaseKey({ id }), value: undefined } : encodeLease(lease)
    })
    this.#dirtyIds.clear()
    return rows
  }

  /**
   * Iterates over the leases whose id is above `id`. If `owner` is given, the iteration starts at that
   * owner's leases but does not stop after them, so the caller must stop.
   */
  #leasesAfter(owner: string | undefined, id: string): Iterable<OpenLease> {
    return owner === undefined
      ? this.#byId.from((lease) => lease.id > id)
      : this.#byOwner.from((lease) => (lease.owner === owner ? lease.id > id : lease.owner > owner))
  }

  #addToIndexes(row: LeaseRow): void {
    const lease: OpenLease = { ...row, keys: new Set() }
    this.#leases.set(row.id, lease)
    for (const index of [this.#byId, this.#byOwner, this.#byExpiry]) index.add(lease)
    this.#updateUsage(row, (usage) => usage.leases++)
  }

  #attach(name: string, attachment: KeyAttachment): void {
    this.#attachmentByRowName.set(name, attachment)
    attachment.lease.keys.add(name)
    this.#updateUsage(attachment.lease, (usage) => countKey(usage, name, attachment.valueBytes, 1))
  }

  #detach(name: string, { lease, valueBytes }: KeyAttachment): void {
    this.#attachmentByRowName.delete(name)
    lease.keys.delete(name)
    this.#updateUsage(lease, (usage) => countKey(usage, name, valueBytes, -1))
  }

  #updateUsage({ owner, team }: LeaseRow, change: (usage: LeaseUsage) => void): void {
    change(this.#totalUsage)
    changeUsage(this.#usageByTeam, team, change)
    const subject = subjectKeyOf({ identity: owner, team })
    if (subject !== undefined) changeUsage(this.#usageBySubject, subject, change)
  }
}

function changeUsage(
  usages: Map<string, LeaseUsage>,
  key: string,
  change: (usage: LeaseUsage) => void,
): void {
  const usage = usages.get(key) ?? emptyLeaseUsage()
  change(usage)
  if (usage.leases === 0 && usage.keys === 0) usages.delete(key)
  else usages.set(key, usage)
}

function truncateKeyList(keys: LeaseStatus['keys']): LeaseStatus['keys'] {
  let bytes = 0
  return keys.slice(0, leaseStatusListLimits.keys).filter(({ key }) => {
    bytes += key.length
    return bytes <= leaseStatusListLimits.bytes
  })
}
