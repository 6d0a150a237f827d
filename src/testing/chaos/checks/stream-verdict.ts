// Checks the listings and watches of a chaos run. Each response shows that certain keys changed at certain
// revisions. The check collects these changes from all responses, and reports each response that contradicts
// them or misses one.

import type { HistoryEvent } from '../../linearizability/history.ts'
import { callsOf } from '../../linearizability/history.ts'
import { singleKeyPartsOf } from '../../linearizability/key-value.ts'
import { valueSizeOf } from '../clients/values.ts'

/** A change of a key at a revision. `value` and `size` are absent if the response did not include them. */
export type Change = {
  readonly type: 'set' | 'delete'
  readonly key: string
  readonly revision: number
  readonly value?: string
  readonly size?: number
}

/** The keys that a client saw at one revision: in a page, a streamed listing, or the snapshot of a watch. */
export type Listing = {
  readonly client: string
  readonly prefix: string
  /** A page covers the keys after `afterKey`, up to and including `throughKey`. */
  readonly afterKey?: string | undefined
  readonly throughKey?: string | undefined
  /**
   * The highest revision that was acknowledged before the request. A listing at an older revision is stale.
   */
  readonly minRevision: number
  readonly revision: number
  readonly items: readonly Change[]
}

/**
 * The changes that a watch delivered. They must include every change after `fromRevision`, up to and
 * including `toRevision`.
 */
export type WatchRecord = {
  readonly client: string
  readonly prefix: string
  readonly fromRevision: number
  readonly toRevision: number
  readonly changes: readonly Change[]
}

export type RecordedListingsAndWatches = {
  readonly listings: readonly Listing[]
  readonly watches: readonly WatchRecord[]
  /**
   * Writes that a client sent completely, and then abandoned by disconnecting. They may have taken effect,
   * although the history of calls does not include them.
   */
  readonly abandonedWrites: readonly { readonly key: string; readonly value: string }[]
}

type StreamViolation = { readonly type: 'wrong-listing' | 'wrong-watch'; readonly text: string }

export function findStreamViolations(
  events: readonly HistoryEvent[],
  listingsAndWatches: RecordedListingsAndWatches,
): readonly StreamViolation[] {
  const knownChanges = new KnownChanges(events, listingsAndWatches)
  return [
    ...listingsAndWatches.listings.flatMap((listing) => {
      const [firstError] = listingErrors(listing, knownChanges)
      const messagePrefix = `${listing.client}, listing of "${listing.prefix}" at revision ${listing.revision}`
      return firstError === undefined
        ? []
        : [{ type: 'wrong-listing', text: `${messagePrefix}: ${firstError}` } as const]
    }),
    ...listingsAndWatches.watches.flatMap((watch) => {
      const [firstError] = watchErrors(watch, knownChanges)
      const messagePrefix = `${watch.client}, watch of "${watch.prefix}" from revision ${watch.fromRevision} to ${watch.toRevision}`
      return firstError === undefined
        ? []
        : [{ type: 'wrong-watch', text: `${messagePrefix}: ${firstError}` } as const]
    }),
  ]
}

function* listingErrors(listing: Listing, knownChanges: KnownChanges): Generator<string> {
  const { prefix, afterKey, throughKey, revision, minRevision, items } = listing
  // All keys of a chaos run are ASCII, so JavaScript's string order equals the server's byte order.
  const coversKey = (key: string) =>
    key.startsWith(prefix) &&
    (afterKey === undefined || key > afterKey) &&
    (throughKey === undefined || key <= throughKey)
  if (revision < minRevision) yield `it is stale, because revision ${minRevision} was acknowledged before`
  for (const [index, item] of items.entries()) {
    if (!coversKey(item.key) || item.key <= (items[index - 1]?.key ?? '')) yield `${item.key} is out of place`
    if (item.revision > revision) yield `it has the later ${describeChange(item)}`
    yield* knownChanges.findContradictions(item)
  }
  const listedItems = new Map(items.map((item) => [item.key, item]))
  for (const key of knownChanges.keys.filter(coversKey)) {
    const lastChange = knownChanges.changesOf(key).findLast((change) => change.revision <= revision)
    if (lastChange === undefined) continue
    const item = listedItems.get(key)
    const isItemCorrect =
      item === undefined
        ? lastChange.type === 'delete' || knownChanges.mayBeDeleted(lastChange, revision)
        : item.revision === lastChange.revision
    if (!isItemCorrect) yield `it misses the ${describeChange(lastChange)}`
  }
}

function* watchErrors(
  { prefix, fromRevision, toRevision, changes }: WatchRecord,
  knownChanges: KnownChanges,
): Generator<string> {
  const deliveredIds = new Set<string>()
  let previousRevision = fromRevision + 1
  for (const change of changes) {
    if (!change.key.startsWith(prefix) || change.revision < previousRevision)
      yield `the ${describeChange(change)} is out of place`
    if (deliveredIds.has(changeIdOf(change))) yield `the ${describeChange(change)} came twice`
    yield* knownChanges.findContradictions(change)
    deliveredIds.add(changeIdOf(change))
    previousRevision = change.revision
  }
  for (const key of knownChanges.keys.filter((one) => one.startsWith(prefix))) {
    for (const change of knownChanges.changesOf(key)) {
      const isInWatchedRange = change.revision > fromRevision && change.revision <= toRevision
      if (isInWatchedRange && !deliveredIds.has(changeIdOf(change)))
        yield `it misses the ${describeChange(change)}`
    }
  }
}

/** All changes that any client has observed, through calls, listings or watches. */
class KnownChanges {
  readonly keys: readonly string[]
  readonly #changesById = new Map<string, Change>()
  readonly #changesByKey: ReadonlyMap<string, readonly Change[]>
  readonly #watches: readonly WatchRecord[]
  /** The text `key=value` for each write that may have taken effect. */
  readonly #writtenKeyValuePairs = new Set<string>()
  readonly #counterKeys = new Set<string>()
  /** The keys that a client may have deleted without learning the revision of the delete. */
  readonly #deletedAtUnknownRevision = new Set<string>()
  /** `key@revision` of each delete whose client learned the revision. */
  readonly #knownDeleteIds = new Set<string>()

  constructor(
    events: readonly HistoryEvent[],
    { listings, watches, abandonedWrites }: RecordedListingsAndWatches,
  ) {
    this.#watches = watches
    for (const { key, value } of abandonedWrites) this.#writtenKeyValuePairs.add(`${key}=${value}`)
    for (const { operation, result } of callsOf(events)) {
      for (const part of singleKeyPartsOf(operation, result)) this.#addCall(part)
    }
    for (const { changes } of watches) for (const change of changes) this.#add(change)
    for (const { items } of listings) for (const item of items) this.#add(item)
    const sortedChanges = [...this.#changesById.values()].sort((a, b) => a.revision - b.revision)
    this.#changesByKey = Map.groupBy(sortedChanges, ({ key }) => key)
    this.keys = [...this.#changesByKey.keys()]
  }

  /** The changes of a key, oldest first. */
  changesOf(key: string): readonly Change[] {
    return this.#changesByKey.get(key) ?? []
  }

  /**
   * Whether the key may have been deleted between this change and `revision`, without any client knowing.
   * That needs a delete whose client never learned its revision, and no watch that would have delivered the
   * delete.
   */
  mayBeDeleted({ key, revision: changeRevision }: Change, revision: number): boolean {
    const wouldHaveSeenDelete = ({ prefix, fromRevision, toRevision }: WatchRecord) =>
      key.startsWith(prefix) && fromRevision <= changeRevision && toRevision >= revision
    return this.#deletedAtUnknownRevision.has(key) && !this.#watches.some(wouldHaveSeenDelete)
  }

  *findContradictions(change: Change): Generator<string> {
    const { type, key, value, size } = change
    const knownChange = this.#changesById.get(changeIdOf(change)) ?? change
    const hasDifferentValue = value !== undefined && value !== knownChange.value
    const hasDifferentSize =
      size !== undefined && knownChange.value !== undefined && size !== valueSizeOf(knownChange.value)
    if (type !== knownChange.type || hasDifferentValue || hasDifferentSize) {
      yield `it has the ${describeChange(change)}, but others saw the ${describeChange(knownChange)}`
    }
    const wasCausedByClient =
      type === 'delete'
        ? this.#knownDeleteIds.has(changeIdOf(change)) || this.#deletedAtUnknownRevision.has(key)
        : value === undefined ||
          this.#counterKeys.has(key) ||
          this.#writtenKeyValuePairs.has(`${key}=${value}`)
    if (!wasCausedByClient) yield `the ${describeChange(change)} was refused, or never sent completely`
  }

  #addCall([operation, result]: ReturnType<typeof singleKeyPartsOf>[number]): void {
    if (result?.type === 'refused' || (result?.type === 'deleted' && result.existed === false)) return
    const { key } = operation
    const revision = result !== undefined && 'version' in result ? result.version : undefined
    if (operation.type === 'set') this.#writtenKeyValuePairs.add(`${key}=${operation.value}`)
    if (operation.type === 'increment') this.#counterKeys.add(key)
    if (revision === undefined) {
      if (operation.type === 'delete') this.#deletedAtUnknownRevision.add(key)
    } else if (operation.type === 'delete') {
      this.#add({ type: 'delete', key, revision })
      this.#knownDeleteIds.add(changeIdOf({ key, revision }))
    } else if (operation.type === 'set') {
      this.#add({ type: 'set', key, revision, value: operation.value })
    } else if (result?.type === 'found' || result?.type === 'counted') {
      this.#add({ type: 'set', key, revision, value: String(result.value) })
    }
  }

  /**
   * Records a change that a client has observed. If several clients report it, the first report is kept,
   * unless that report lacks the value.
   */
  #add(change: Change): void {
    const firstReport = this.#changesById.get(changeIdOf(change))
    if (firstReport === undefined || (firstReport.type === change.type && firstReport.value === undefined)) {
      this.#changesById.set(changeIdOf(change), change)
    }
  }
}

function changeIdOf({ key, revision }: Pick<Change, 'key' | 'revision'>): string {
  return `${key}@${revision}`
}

function describeChange({ type, key, revision, value, size }: Change): string {
  const valueSuffix = value === undefined ? '' : ` to ${value}`
  return `${type} of ${key}${valueSuffix}${size === undefined ? '' : ` (${size} bytes)`} at revision ${revision}`
}
