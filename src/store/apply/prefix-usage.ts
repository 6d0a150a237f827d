// Caches how many keys and bytes are under the prefixes of users with a quota (`safety.md`, rule 33).
//
// The counts are not replicated, because they follow from the rows. A member counts a prefix before the
// user's first write, and from then on every change of a record updates the count. `saved-usage.ts` keeps
// the counts across a restart.

import assert from 'node:assert/strict'
import type { Row } from '../engine/overlay.ts'
import { writeGrantsOf } from '../model/grants.ts'
import { teamOf } from '../model/identity.ts'
import { namespaceOf, selfStoreName } from '../model/namespaces.ts'
import type { Outcome } from '../model/outcomes.ts'
import type { Token } from '../model/tokens.ts'
import { maxGrantsWithQuota, maxMintersUnderQuota, type UserQuota } from '../model/user-quota.ts'
import { rowName } from '../rows/record.ts'
import type { RecordRange } from '../rows/record-range.ts'
import { keyOfRecord, recordKey, recordRangeWithPrefix, storeNumberOfRecord } from '../rows/row-keys.ts'
import type { Digest } from '../rows/rows.ts'
import { countWriteGrants, hasQuota, mintersWithQuota } from '../tables/minter-quotas.ts'
import type { StoreTable } from '../tables/stores.ts'
import type { TokenTable } from '../tables/tokens.ts'
import type { PrefixUsage, SavedUsage } from './saved-usage.ts'

/** A prefix under which a token may write, up to `quota`. The names of its rows begin with `name`. */
export type LimitedPrefix = {
  readonly store: number
  readonly name: string
  readonly quota: UserQuota
  /** Whether the quota is the writer's own, or that of one of its minters. */
  readonly owner: 'user' | 'minter'
}

/**
 * The prefixes whose quotas bind a token. If finding or counting them would be too much work, this is the refusal
 * that every growth gets instead, because the token would otherwise evade a quota.
 */
export type LimitedPrefixes = readonly LimitedPrefix[] | Extract<Outcome, { type: 'refused' }>

const quotaRefusal = { type: 'refused', code: 'quota-exceeded' } as const

/** The records that a range delete removes. Their names are sorted. */
type DeletedRows = { readonly rowNames: readonly string[]; readonly bytes: number }

type RangeCounter = (bounds: RecordRange, maxKeys: number) => Promise<PrefixUsage>

const bytesPerEntry = 260

/** Returns the prefixes to which the quotas of a token and its minters apply, or undefined without a quota. */
export function limitedPrefixesOf(
  token: Token,
  { stores, tokens }: { readonly stores: StoreTable; readonly tokens: TokenTable },
): LimitedPrefixes | undefined {
  const { principal } = token
  if (principal.type === 'app') {
    const namespace = namespaceOf(principal, selfStoreName)
    const store = stores.byNamespace(namespace)
    if (store?.definition.userQuota === undefined || typeof namespace === 'string') return undefined
    return [limitedPrefix(store.number, namespace.prefix, store.definition.userQuota, 'user')]
  }
  if ((token.quota ?? token.mintedBy) === undefined) return undefined
  const { minters, isComplete } = mintersWithQuota(token, tokens)
  if (!isComplete && tokens.quotasByTeam.usageOf(teamOf(token)) > 0)
    return { ...quotaRefusal, limit: maxMintersUnderQuota, field: 'minters under a quota' }
  const holders = hasQuota(token) ? [token, ...minters] : minters
  if (holders.length === 0) return undefined
  const limit = maxGrantsWithQuota.withMinters
  // A login's own quota has no such limit, because command version 11 has none, and members must decide alike.
  if (holders.some(({ login }) => login !== true) && countWriteGrants(holders) > limit)
    return { ...quotaRefusal, limit, field: 'grants with a quota of minters' }
  const prefixes: LimitedPrefix[] = []
  for (const holder of holders) {
    const owner = holder === token ? 'user' : 'minter'
    for (const { store: storeName, prefix = '' } of writeGrantsOf(holder.principal)) {
      const store = stores.byNamespace(storeName)
      if (store !== undefined)
        prefixes.push(limitedPrefix(store.number, Buffer.from(prefix), holder.quota, owner))
    }
  }
  return prefixes
}

function limitedPrefix(
  store: number,
  prefix: Uint8Array,
  quota: UserQuota,
  owner: LimitedPrefix['owner'],
): LimitedPrefix {
  return { store, name: rowName(recordKey(store, prefix)), quota, owner }
}

export function areAllUnderPrefix({ rowNames }: DeletedRows, prefix: string): boolean {
  return rowNames[0]?.startsWith(prefix) === true && rowNames.at(-1)?.startsWith(prefix) === true
}

export class PrefixUsageCache {
  readonly #usageByPrefix = new Map<string, PrefixUsage>()
  /** The lengths of the cached prefixes of each store, by which a row finds the prefixes that contain it. */
  readonly #prefixLengthsByStore = new Map<number, Set<number>>()
  readonly #maxBytes: number
  readonly #saved: SavedUsage
  #bytes = 0

  constructor(maxBytes: number, saved: SavedUsage) {
    this.#maxBytes = maxBytes
    this.#saved = saved
    for (const [name, usage] of saved.usageByPrefix)
      this.#add(storeNumberOfRecord(Buffer.from(name, 'latin1')), name, { ...usage })
  }

  /** Returns the local rows for the batch that writes the current state, which has this digest. */
  takeDirtyRows(digest: Digest): readonly Row[] {
    return this.#saved.takeDirtyRows(this.#usageByPrefix, digest)
  }

  /**
   * Counts those of the prefixes that are not cached, for a group of commands. No command may be applied
   * meanwhile. The group deletes at most `maxDeletedKeys` keys before its last decision. So an incomplete
   * count that is above the quota by that number stays above the quota for the whole group.
   */
  async load(prefixes: readonly LimitedPrefix[], maxDeletedKeys: number, count: RangeCounter): Promise<void> {
    // Only the oldest counts go, because all users would otherwise have to be counted again at once.
    if (this.#bytes > this.#maxBytes) {
      for (const name of this.#usageByPrefix.keys()) {
        this.#drop(name)
        if (this.#bytes <= this.#maxBytes) break
      }
    }
    for (const { store, name, quota } of prefixes) {
      const neededKeys = quota.maxKeys + maxDeletedKeys
      const cached = this.#usageByPrefix.get(name)
      if (cached !== undefined && (cached.isComplete || cached.keys > neededKeys)) continue
      const bounds = recordRangeWithPrefix(store, keyOfRecord(Buffer.from(name, 'latin1')))
      // The count goes twice as far as needed, because every delete would otherwise cause another count.
      this.#add(store, name, await count(bounds, 2 * neededKeys))
      this.#saved.markChanged(name)
    }
  }

  #add(store: number, name: string, usage: PrefixUsage): void {
    if (!this.#usageByPrefix.has(name)) this.#bytes += bytesPerEntry + name.length
    this.#usageByPrefix.set(name, usage)
    const lengths = this.#prefixLengthsByStore.get(store) ?? new Set<number>()
    this.#prefixLengthsByStore.set(store, lengths.add(name.length))
  }

  #drop(name: string): void {
    this.#usageByPrefix.delete(name)
    this.#bytes -= bytesPerEntry + name.length
    this.#saved.markChanged(name)
  }

  /**
   * Returns the usage of a loaded prefix, or undefined if it has more keys than its quota. No outcome may
   * depend on the numbers then, because members stop counting at different rows.
   */
  usageOf({ name, quota }: LimitedPrefix): Readonly<PrefixUsage> | undefined {
    const usage = this.#usageByPrefix.get(name)
    assert(usage !== undefined, 'A prefix must be counted before its quota is checked')
    if (usage.keys > quota.maxKeys) return undefined
    assert(usage.isComplete, 'An incomplete count must stay above the quota')
    return usage
  }

  hasPrefixesIn(store: number): boolean {
    return this.#prefixLengthsByStore.has(store)
  }

  /** Adds the change of one record to the prefixes that contain the record. */
  recordChange(store: number, name: string, delta: { readonly keys: number; readonly bytes: number }): void {
    if (delta.keys === 0 && delta.bytes === 0) return
    this.#visitPrefixesOf(store, name, (usage) => {
      usage.keys += delta.keys
      usage.bytes += delta.bytes
    })
  }

  /**
   * Call this for each row of a deleted range. Only the size of the whole range is known, so a prefix that
   * contains just a part of the range is forgotten.
   */
  recordRangeDelete(store: number, name: string, range: DeletedRows): void {
    this.#visitPrefixesOf(store, name, (usage, prefix) => {
      if (!areAllUnderPrefix(range, prefix)) this.#drop(prefix)
      else if (name === range.rowNames[0]) {
        usage.keys -= range.rowNames.length
        usage.bytes -= range.bytes
      }
    })
  }

  #visitPrefixesOf(store: number, name: string, visit: (usage: PrefixUsage, prefix: string) => void): void {
    for (const length of this.#prefixLengthsByStore.get(store) ?? []) {
      if (length > name.length) continue
      const prefix = name.slice(0, length)
      const usage = this.#usageByPrefix.get(prefix)
      if (usage === undefined) continue
      visit(usage, prefix)
      this.#saved.markChanged(prefix)
    }
  }
}
