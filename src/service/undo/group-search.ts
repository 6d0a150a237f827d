// Finds the groups of keys that a revert must undo together. Two keys are tied if a revision that the revert
// would undo has written both. A group is all keys that are tied, directly or through other keys.

import assert from 'node:assert/strict'
import { TrivetError } from '../../protocol/errors.ts'
import { type Growth, growthOf } from '../../protocol/quota.ts'
import { operationLimits } from '../../protocol/rest.ts'
import { asBuffer } from '../../runtime/bytes.ts'
import type { ChangedKeyRow, HistoryPosition, RevisionKey } from '../../store/model/history.ts'
import { mayStay, type Revert, readListedKeys } from './revert-keys.ts'

/**
 * The most writes of one group, and the most bytes of their keys. The limits bound a request's memory. They
 * leave room for the largest range delete, and for as many writes again.
 */
export const groupLimits = { writes: 200_000, keyBytes: 64 * 1024 * 1024 } as const

/** After this many writes, the search finishes only its first group, and the page ends before the others. */
const writesPerPage = 20_000

/** One page writes no more keys than this in transactions, so the search ends once it has found as many. */
export const keysPerPage = 4 * operationLimits.operations

/**
 * The shares of a request's time after which the search finishes only its first group, and after which it gives
 * up. The rest is for reading and writing the groups, or for the refusal to reach the client.
 */
const timeShares = { endPage: 0.25, giveUp: 0.9 }

/** The most revisions or writes that one step of the search follows. */
const stepSize = operationLimits.operations

export type Member = {
  /** The key's bytes as a `latin1` string, which sorts in key order (`nameOf`). */
  readonly name: string
  /** The revisions up to `asOf` that reverting the key would undo, and that may have other keys. */
  readonly revisions: readonly number[]
  readonly earlierValueBytes: number
  readonly growth: Growth
  readonly mayStay: boolean
  readonly hasChangedSincePlan: boolean
  group: Group | undefined
}

/** A write of one of the group's revisions that the revert will not undo. */
export type KeptWrite = {
  readonly tie: 'tied' | 'outside'
  /** Undefined if the key is in another store, or the token may not read it. */
  readonly key: string | undefined
}

type Write = { readonly revision: number; readonly name: string }

export type Group = {
  readonly members: Member[]
  readonly revisions: number[]
  keptWrite: KeptWrite | undefined
  readonly unreadRevisions: number[]
  readonly unreadWrites: Write[]
  writeCount: number
  keyBytes: number
  mergedInto: Group | undefined
}

export function nameOf(key: Uint8Array): string {
  return asBuffer(key).toString('latin1')
}

export function keyOf(name: string): Buffer {
  return Buffer.from(name, 'latin1')
}

/** Returns the revisions by which a key may be tied to other keys. */
export function tyingRevisionsOf({ asOf }: Revert, { sharedRevisions = [] }: ChangedKeyRow): number[] {
  return sharedRevisions.filter((revision) => revision <= asOf)
}

/**
 * Searches the groups of a page's keys. It follows all groups in the same steps, because each read of the
 * history must wait for LevelDB.
 */
export class GroupSearch {
  readonly #revert: Revert
  /** A key without a change to revert maps to undefined. */
  readonly #memberByName = new Map<string, Member | undefined>()
  readonly #groupByRevision = new Map<number, Group>()
  #writeCount = 0

  /** `knownRows` are the rows of the page, which the search need not read again. */
  constructor(revert: Revert, knownRows: readonly ChangedKeyRow[]) {
    this.#revert = revert
    for (const row of knownRows) this.#addMember(row)
  }

  /**
   * Returns the group of each of these known rows, in order. The list ends early if the search has grown too
   * large, but always has the first group. Rejects with `range-too-large` if that group exceeds `groupLimits`
   * or the request's time.
   */
  async groupsOf(rows: readonly ChangedKeyRow[]): Promise<Group[]> {
    const seeds = rows.flatMap(({ key }) => this.#memberByName.get(nameOf(key)) ?? [])
    const seedGroups = seeds.map((member) => this.#join(emptyGroup(), member))
    const { context, permit } = this.#revert
    const startedAt = context.clock.monotonic()
    for (;;) {
      const groups = seedGroups.map(rootOf)
      const firstOpenIndex = groups.findIndex(isOpen)
      if (firstOpenIndex === -1) return groups
      const foundGroups = groups.slice(0, firstOpenIndex)
      const foundKeyCount = [...new Set(foundGroups)].reduce((sum, { members }) => sum + members.length, 0)
      const hasUsed = (share: number) =>
        context.clock.monotonic() - startedAt > share * (permit.deadline - startedAt)
      const isFull =
        foundKeyCount >= keysPerPage || this.#writeCount > writesPerPage || hasUsed(timeShares.endPage)
      if (firstOpenIndex > 0 && isFull) return foundGroups
      if (hasUsed(timeShares.giveUp))
        throw tooLargeError('too many keys to check in time: allow a longer timeout, or')
      await this.#step([...new Set(isFull ? groups.slice(0, 1) : groups)])
    }
  }

  async #step(groups: readonly Group[]): Promise<void> {
    const writes = takeUnread(groups.map(({ unreadWrites }) => unreadWrites))
    if (writes.length > 0) return this.#followWrites(writes)
    const revisions = takeUnread(groups.map(({ unreadRevisions }) => unreadRevisions))
    await this.#followRevisions(revisions.sort((one, other) => one - other))
  }

  /** Finds the writes of the first revisions, and leaves the other revisions for a later step. */
  async #followRevisions(revisions: readonly number[]): Promise<void> {
    const { context, permit, reservation } = this.#revert
    let page = await context.history.revisionKeys(permit, { revisions })
    const lastRevision = page.next?.revision ?? Number.POSITIVE_INFINITY
    const keysByRevision = Map.groupBy(page.keys, ({ revision }) => revision)
    for (const revision of revisions) {
      const group = this.#groupOf(revision)
      if (revision > lastRevision) {
        group.unreadRevisions.push(revision)
        continue
      }
      let changeCount = 0
      let lastChange: RevisionKey | undefined
      let after: HistoryPosition | undefined = revision === lastRevision ? page.next : undefined
      for (let keys: readonly RevisionKey[] = keysByRevision.get(revision) ?? []; ;) {
        for (const key of keys) this.#addWrite(group, key)
        changeCount += keys.length
        lastChange = keys.at(-1) ?? lastChange
        if (after === undefined) break
        const heldBytes = keys.reduce((sum, { key }) => sum + 100 + key.length, reservation.size)
        await reservation.resize(heldBytes, permit)
        page = await context.history.revisionKeys(permit, { revisions: [revision], after })
        keys = page.keys
        after = page.next
      }
      const hasKeysElsewhere = lastChange?.last !== true || lastChange.n !== changeCount
      if (hasKeysElsewhere) group.keptWrite ??= { tie: 'outside', key: undefined }
    }
  }

  #addWrite(group: Group, { type, revision, key }: RevisionKey): void {
    // A revision also removes the expired records that it meets, which is no write of its token.
    if (type === 'expire') return
    const { permit, selects } = this.#revert
    if (!selects(asBuffer(key))) {
      group.keptWrite ??= {
        tie: 'outside',
        key: permit.hasGrant('read', key) ? asBuffer(key).toString() : undefined,
      }
      return
    }
    group.unreadWrites.push({ revision, name: nameOf(key) })
    group.writeCount += 1
    group.keyBytes += key.length
    this.#writeCount += 1
    checkSize(group)
  }

  async #followWrites(writes: readonly Write[]): Promise<void> {
    const newNames = new Set(writes.map(({ name }) => name).filter((name) => !this.#memberByName.has(name)))
    for (const name of newNames) this.#memberByName.set(name, undefined)
    for await (const rows of readListedKeys(this.#revert, [...newNames].map(keyOf), { values: false }))
      for (const row of rows) this.#addMember(row)
    for (const { revision, name } of writes) {
      const group = this.#groupOf(revision)
      const member = this.#memberByName.get(name)
      // With `by`, a key returns only to the last write of another token, so its earlier writes stay.
      const isUndone = member !== undefined && (member.revisions[0] ?? Number.POSITIVE_INFINITY) <= revision
      if (isUndone) this.#join(group, member)
      else group.keptWrite ??= { tie: 'tied', key: keyOf(name).toString() }
    }
  }

  #addMember(row: ChangedKeyRow): void {
    const { key, before, current, last } = row
    const { context, includeExpired, asOf } = this.#revert
    const isExpired = before?.expires !== undefined && before.expires <= context.node.time && !includeExpired
    const wantedSize = isExpired || before?.leased ? undefined : before?.size
    const name = nameOf(key)
    this.#memberByName.set(name, {
      name,
      revisions: tyingRevisionsOf(this.#revert, row),
      earlierValueBytes: before?.size ?? 0,
      growth: growthOf(key.length, { before: current?.size, after: wantedSize }),
      mayStay: mayStay(this.#revert, row),
      hasChangedSincePlan: last.revision > asOf,
      group: undefined,
    })
  }

  /** Adds a key to a group, and merges the groups that the key ties together. */
  #join(initialGroup: Group, member: Member): Group {
    if (member.group !== undefined) return merge(initialGroup, rootOf(member.group))
    let group = initialGroup
    member.group = group
    group.members.push(member)
    for (const revision of member.revisions) {
      const otherGroup = this.#groupByRevision.get(revision)
      if (otherGroup !== undefined) {
        group = merge(group, rootOf(otherGroup))
        continue
      }
      this.#groupByRevision.set(revision, group)
      group.revisions.push(revision)
      group.unreadRevisions.push(revision)
    }
    checkSize(group)
    return group
  }

  #groupOf(revision: number): Group {
    const group = this.#groupByRevision.get(revision)
    assert(group !== undefined, 'every revision that is followed has a group')
    return rootOf(group)
  }
}

function emptyGroup(): Group {
  return {
    members: [],
    revisions: [],
    keptWrite: undefined,
    unreadRevisions: [],
    unreadWrites: [],
    writeCount: 0,
    keyBytes: 0,
    mergedInto: undefined,
  }
}

function rootOf(group: Group): Group {
  return group.mergedInto === undefined ? group : rootOf(group.mergedInto)
}

function isOpen({ unreadRevisions, unreadWrites }: Group): boolean {
  return unreadRevisions.length + unreadWrites.length > 0
}

/** Moves the smaller group into the larger, so that no item moves often. */
function merge(one: Group, other: Group): Group {
  if (one === other) return one
  const sizeOf = ({ members, revisions, writeCount }: Group) => members.length + revisions.length + writeCount
  const [larger, smaller] = sizeOf(one) >= sizeOf(other) ? [one, other] : [other, one]
  moveAll(smaller.members, larger.members)
  moveAll(smaller.revisions, larger.revisions)
  moveAll(smaller.unreadRevisions, larger.unreadRevisions)
  moveAll(smaller.unreadWrites, larger.unreadWrites)
  larger.keptWrite ??= smaller.keptWrite
  larger.writeCount += smaller.writeCount
  larger.keyBytes += smaller.keyBytes
  smaller.mergedInto = larger
  return larger
}

function moveAll<Item>(source: Item[], target: Item[]): void {
  for (const item of source.splice(0)) target.push(item)
}

/** Removes the items of one step from these lists. The first lists come first. */
function takeUnread<Item>(lists: readonly Item[][]): Item[] {
  const items: Item[] = []
  for (const list of lists) if (items.length < stepSize) items.push(...list.splice(items.length - stepSize))
  return items
}

function checkSize({ revisions, writeCount, keyBytes }: Group): void {
  if (Math.max(revisions.length, writeCount) > groupLimits.writes)
    throw tooLargeError(`more than ${groupLimits.writes} writes together:`, groupLimits.writes)
  if (keyBytes > groupLimits.keyBytes)
    throw tooLargeError(`more than ${groupLimits.keyBytes} bytes of keys together:`, groupLimits.keyBytes)
}

function tooLargeError(excess: string, limit?: number): TrivetError {
  return new TrivetError(
    'range-too-large',
    `The transactions to revert tie ${excess} revert each key by itself with independentKeys (--independent-keys)`,
    { field: 'independentKeys', ...(limit !== undefined && { limit }) },
  )
}
