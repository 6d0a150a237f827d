// The core's in-memory view of the Raft log: the term of every index, a cache of the newest entries, and the
// indexes up to which the log is saved, committed and applied.

import { assert } from './assert.ts'
import type { Configuration, Entry, Member, MemberId, Position, Snapshot } from './types.ts'

/** The position of the first entry in a sequence of entries that have the same term. */
export type TermRun = Position

/**
 * A configuration, and the index of its log entry. If that entry was compacted away, the index is the one at
 * which the log begins (its base).
 */
export type IndexedConfiguration = { readonly index: number; readonly configuration: Configuration }

/** The durable state from which a `Log` is rebuilt when the node starts. */
export type RecoveredLog = {
  /** The log begins after this position. The state machine covers everything up to it. */
  readonly base: Position
  readonly lastIndex: number
  /**
   * The runs of equal terms in ascending order, starting at `base.index + 1`. Empty if the log has no
   * entries.
   */
  readonly terms: readonly TermRun[]
  /** The configurations in ascending order. The first is the one in force at the base. */
  readonly configurations: readonly IndexedConfiguration[]
  /**
   * The index of the last entry that the state machine has applied. Without a state machine, the index of the
   * base.
   */
  readonly appliedIndex: number
}

/** The last position that a follower's log and the leader's may have in common (see `appendRejected`). */
export type MatchHint = Position

/** The approximate size of an entry in memory and on the wire, in bytes. */
export function entryBytes(entry: Entry): number {
  switch (entry.type) {
    case 'noop':
      return 32
    case 'commands':
      return 32 + entry.data.byteLength
    case 'configuration':
      return 32 + entry.configuration.members.length * 256
    default:
      return entry satisfies never
  }
}

/**
 * Invariants: base ≤ appliedIndex ≤ min(commitIndex, savedIndex), and savedIndex ≤ submittedIndex ≤
 * lastIndex. Entries above `savedIndex` are always in memory. `commitIndex` may exceed `savedIndex` if a
 * majority without this replica has committed. Applying then waits for this replica's own disk (`safety.md`,
 * rule 5).
 */
export class Log {
  #base: Position
  readonly #maxCacheBytes: number
  #lastIndex: number
  #termRuns: TermRun[]
  #configurations: IndexedConfiguration[]
  /** The cached entries, from `#firstCachedIndex` to `#lastIndex`. */
  #entryCache: Entry[]
  #firstCachedIndex: number
  #cachedBytes = 0
  /** The total size of the entries above `#appliedIndex`, both cached and evicted, in bytes. */
  #unappliedBytes = 0
  /**
   * The sizes of the entries that were evicted from the cache before they were applied, in log order. The
   * last size belongs to the entry just before the cache.
   */
  #evictedSizes: number[] = []
  #commitIndex: number
  #appliedIndex: number
  #savedIndex: number
  #submittedIndex: number

  constructor(recovered: RecoveredLog, options: { readonly cacheBytes: number }) {
    const { base, lastIndex, appliedIndex } = recovered
    assert(appliedIndex >= base.index && appliedIndex <= lastIndex, 'the state machine is within its own log')
    assert(recovered.configurations.length > 0, 'a log has a configuration')
    this.#base = base
    this.#maxCacheBytes = options.cacheBytes
    this.#lastIndex = lastIndex
    this.#termRuns = [...recovered.terms]
    this.#configurations = [...recovered.configurations]
    this.#entryCache = []
    this.#firstCachedIndex = lastIndex + 1
    this.#commitIndex = appliedIndex
    this.#appliedIndex = appliedIndex
    this.#savedIndex = lastIndex
    this.#submittedIndex = lastIndex
  }

  /**
   * The log begins after this position. The state machine, or a snapshot of it, covers everything up to it.
   */
  get base(): Position {
    return this.#base
  }

  get lastIndex(): number {
    return this.#lastIndex
  }

  get lastTerm(): number {
    const lastRun = this.#termRuns.at(-1)
    return lastRun === undefined ? this.#base.term : lastRun.term
  }

  /** The highest index that is known to be committed. It never decreases. */
  get commitIndex(): number {
    return this.#commitIndex
  }

  /** The highest index the state machine has applied. */
  get appliedIndex(): number {
    return this.#appliedIndex
  }

  /** The highest index that is durable on this replica's disk and has not been replaced since. */
  get savedIndex(): number {
    return this.#savedIndex
  }

  /**
   * The size of the entries that this process has appended but not applied, in bytes, including those evicted
   * from the cache.
   */
  get unappliedBytes(): number {
    return this.#unappliedBytes
  }

  /** The unapplied entries that are still in the cache. */
  get cachedUnappliedEntries(): readonly Entry[] {
    return this.#entryCache.slice(Math.max(0, this.#appliedIndex + 1 - this.#firstCachedIndex))
  }

  get cachedBytes(): number {
    return this.#cachedBytes
  }

  /** The configuration in force, which is the newest one in the log, committed or not. */
  get configuration(): IndexedConfiguration {
    const newestConfiguration = this.#configurations.at(-1)
    assert(newestConfiguration !== undefined, 'a log has a configuration')
    return newestConfiguration
  }

  /**
   * The newest configuration that is known to be committed. The log's oldest configuration is always
   * committed.
   */
  get committedConfiguration(): IndexedConfiguration {
    const newestCommitted = this.#configurations.findLast(
      ({ index }, at) => at === 0 || index <= this.#commitIndex,
    )
    assert(newestCommitted !== undefined, 'a log has a configuration')
    return newestCommitted
  }

  /** The voters of the configuration in force. */
  get voters(): readonly MemberId[] {
    const { members } = this.configuration.configuration
    return members.filter((member) => member.voter).map((member) => member.peer)
  }

  /**
   * Whether a member may campaign: it is a voter, or it was a voter before a change that is not known to be
   * committed. In the second case its log may be the only one that can commit that change (thesis 4.2.2).
   */
  mayLead(peer: MemberId): boolean {
    const isVoter = ({ configuration }: IndexedConfiguration) =>
      configuration.members.some((member) => member.peer === peer && member.voter)
    const previousConfiguration =
      this.configuration.index > this.#commitIndex ? this.#configurations.at(-2) : undefined
    return (
      isVoter(this.configuration) || (previousConfiguration !== undefined && isVoter(previousConfiguration))
    )
  }

  /** Looks up a peer in the configuration in force. Undefined if the peer is not a member. */
  member(peer: MemberId): Member | undefined {
    return this.configuration.configuration.members.find((member) => member.peer === peer)
  }

  /** Every configuration that the log still holds, oldest first. */
  get configurations(): readonly IndexedConfiguration[] {
    return this.#configurations
  }

  /** The term of the entry at `index`. Undefined if the index is before the base or after the last entry. */
  term(index: number): number | undefined {
    if (index === this.#base.index) return this.#base.term
    if (index < this.#base.index || index > this.#lastIndex) return undefined
    let low = 0
    let high = this.#termRuns.length - 1
    while (low < high) {
      const middle = (low + high + 1) >> 1
      if (this.#termRunAt(middle).index <= index) low = middle
      else high = middle - 1
    }
    return this.#termRunAt(low).term
  }

  /**
   * Whether a log that ends at `last` is at least as up to date as this log (section 5.4.1). Only such a log
   * can have all committed entries.
   */
  isUpToDate(last: Position): boolean {
    return last.term > this.lastTerm || (last.term === this.lastTerm && last.index >= this.#lastIndex)
  }

  /** Whether a log with an entry at this position conflicts with an entry that this replica has committed. */
  isContradictedBy({ index, term }: Position): boolean {
    if (index > this.#commitIndex) return false
    // The entry at this index may be compacted, so that its term is unknown. Terms never decrease along a
    // log, so that term is at most the term of the log's base. Only a higher term is then a certain conflict.
    return index < this.#base.index ? term > this.#base.term : term !== this.term(index)
  }

  /** Adds entries at the end, as a leader does. */
  append(entries: readonly Entry[]): void {
    for (const entry of entries) {
      assert(entry.index === this.#lastIndex + 1, 'entries are appended without a gap')
      assert(entry.term >= this.lastTerm, 'terms never go back within a log')
      if (entry.term !== this.lastTerm || this.#termRuns.length === 0) {
        this.#termRuns.push({ index: entry.index, term: entry.term })
      }
      if (entry.type === 'configuration') {
        this.#configurations.push({ index: entry.index, configuration: entry.configuration })
      }
      const bytes = entryBytes(entry)
      this.#entryCache.push(entry)
      this.#cachedBytes += bytes
      this.#unappliedBytes += bytes
      this.#lastIndex = entry.index
    }
  }

  /**
   * Appends the leader's entries after (`prevIndex`, `prevTerm`), and replaces conflicting entries. Returns
   * undefined on success, or a hint for the leader if this log lacks that position. Entries that the log
   * already has are skipped, so that a late or duplicated message never shortens the log (figure 2,
   * AppendEntries 3 and 4).
   */
  appendFromLeader(prevIndex: number, prevTerm: number, entries: readonly Entry[]): MatchHint | undefined {
    if (prevIndex < this.#base.index) {
      // All entries up to the base are committed, so they match. Entries above the base are compared as
      // usual.
      const entriesAfterBase = entries.filter((entry) => entry.index > this.#base.index)
      const firstEntry = entriesAfterBase[0]
      if (firstEntry === undefined || firstEntry.index !== this.#base.index + 1) return undefined
      return this.appendFromLeader(this.#base.index, this.#base.term, entriesAfterBase)
    }
    if (this.term(prevIndex) !== prevTerm)
      return this.#findMatchHint(Math.min(prevIndex, this.#lastIndex), prevTerm)
    const firstNewPosition = entries.findIndex((entry) => this.term(entry.index) !== entry.term)
    if (firstNewPosition === -1) return undefined
    const firstNewEntry = entries[firstNewPosition]
    assert(firstNewEntry !== undefined, 'the first new entry exists')
    if (firstNewEntry.index <= this.#lastIndex) this.#truncate(firstNewEntry.index)
    this.append(firstNewPosition === 0 ? entries : entries.slice(firstNewPosition))
    return undefined
  }

  /**
   * Finds the last entry that may match another log which has `term` at `index`. That is the last position at
   * or below `index` whose term is at or below `term`.
   */
  #findMatchHint(index: number, term: number): MatchHint {
    for (let at = this.#termRuns.length - 1; at >= 0; at--) {
      const termRun = this.#termRunAt(at)
      if (termRun.index > index) continue
      if (termRun.term <= term) {
        const nextRun = this.#termRuns[at + 1]
        const runEndIndex = nextRun === undefined ? this.#lastIndex : nextRun.index - 1
        return { index: Math.min(index, runEndIndex), term: termRun.term }
      }
    }
    return this.#base
  }

  /**
   * Returns the highest index at which a follower's log can still match this leader's log. `hint` is the
   * position that the follower sent when it rejected an append.
   */
  lastPossibleMatch(hint: MatchHint): number {
    return this.#findMatchHint(Math.min(hint.index, this.#lastIndex), hint.term).index
  }

  /** Removes all entries from `index` on, including their configurations (thesis 4.1). */
  #truncate(index: number): void {
    assert(index > this.#commitIndex, 'committed entries are never replaced')
    const cachePosition = Math.max(0, index - this.#firstCachedIndex)
    for (const entry of this.#entryCache.splice(cachePosition)) this.#subtractSize(entry)
    const truncatedCount = Math.min(this.#evictedSizes.length, Math.max(0, this.#firstCachedIndex - index))
    this.#unappliedBytes -= sum(this.#evictedSizes.splice(this.#evictedSizes.length - truncatedCount))
    this.#firstCachedIndex = Math.min(this.#firstCachedIndex, index)
    this.#termRuns = this.#termRuns.filter((termRun) => termRun.index < index)
    this.#configurations = this.#configurations.filter((at) => at.index < index)
    this.#lastIndex = index - 1
    this.#savedIndex = Math.min(this.#savedIndex, index - 1)
    this.#submittedIndex = Math.min(this.#submittedIndex, index - 1)
  }

  /** Subtracts the size of an entry that is removed from both the cache and the log. */
  #subtractSize(entry: Entry): void {
    const bytes = entryBytes(entry)
    this.#cachedBytes -= bytes
    if (entry.index > this.#appliedIndex) this.#unappliedBytes -= bytes
  }

  /**
   * Returns at least one entry and about `maxBytes` of entries, starting at `from`. Undefined if they are no
   * longer cached.
   */
  slice(from: number, maxBytes: number): readonly Entry[] | undefined {
    assert(from > this.#base.index && from <= this.#lastIndex + 1, 'a slice begins within the log')
    if (from < this.#firstCachedIndex) return undefined
    return this.#cachedEntries(from, this.#lastIndex, maxBytes)
  }

  #cachedEntries(from: number, to: number, maxBytes: number): readonly Entry[] {
    let totalBytes = 0
    let end = from
    while (end <= to) {
      const entry = this.#entryCache[end - this.#firstCachedIndex]
      assert(entry !== undefined, 'the requested entry is in the cache')
      totalBytes += entryBytes(entry)
      if (totalBytes > maxBytes && end > from) break
      end++
    }
    return this.#entryCache.slice(from - this.#firstCachedIndex, end - this.#firstCachedIndex)
  }

  /** Returns the entries that no save action contains yet, and marks them as submitted for saving. */
  takeUnsavedEntries(): readonly Entry[] {
    const entries = this.#entryCache.slice(this.#submittedIndex + 1 - this.#firstCachedIndex)
    this.#submittedIndex = this.#lastIndex
    return entries
  }

  /**
   * Records that a save up to this position is durable. If those entries were replaced during the save, the
   * term at that index differs and the call has no effect. A later save contains the new entries.
   */
  markSaved(position: Position): void {
    if (this.term(position.index) === position.term && position.index > this.#savedIndex) {
      this.#savedIndex = position.index
      this.#evict()
    }
  }

  /** Raises the commit index. Returns whether it advanced. */
  commit(index: number): boolean {
    assert(index <= this.#lastIndex, 'what is committed is in the log')
    if (index <= this.#commitIndex) return false
    this.#commitIndex = index
    return true
  }

  /** The highest index that may be applied: it is both committed and durable on this replica's disk. */
  get applicableIndex(): number {
    return Math.min(this.#commitIndex, this.#savedIndex)
  }

  /** Returns about `maxBytes` of the next entries to apply. Undefined if they are no longer cached. */
  entriesToApply(maxBytes: number): readonly Entry[] | undefined {
    const from = this.#appliedIndex + 1
    if (from > this.applicableIndex) return []
    return from < this.#firstCachedIndex
      ? undefined
      : this.#cachedEntries(from, this.applicableIndex, maxBytes)
  }

  /**
   * Whether the state machine is the bottleneck: more than `maxBytes` of entries are unapplied, and some of
   * them are committed. A follower then accepts no more entries. A backlog of only uncommitted entries does
   * not count. Such entries may be unable to commit until later entries arrive, so refusing those would block
   * the log for ever.
   */
  lagsInApplying(maxBytes: number): boolean {
    return this.#unappliedBytes > maxBytes && this.#appliedIndex < this.#commitIndex
  }

  markApplied(index: number): void {
    assert(index > this.#appliedIndex, 'entries are applied once')
    assert(
      index <= this.#commitIndex && index <= this.#savedIndex,
      'only what is committed and durable is applied',
    )
    this.#unappliedBytes -= sum(this.#evictedSizes.splice(0, this.#evictedCountUpTo(index)))
    for (let at = Math.max(this.#appliedIndex + 1, this.#firstCachedIndex); at <= index; at++) {
      const entry = this.#entryCache[at - this.#firstCachedIndex]
      assert(entry !== undefined, 'the cache has no holes')
      this.#unappliedBytes -= entryBytes(entry)
    }
    this.#appliedIndex = index
    this.#evict()
  }

  /**
   * Evicts the oldest saved entries when the cache exceeds its limit. The newest entries stay cached for the
   * state machine and for followers that lag slightly. Evicted entries are read from disk when needed.
   */
  #evict(): void {
    if (this.#cachedBytes <= this.#maxCacheBytes) return
    // Evict an eighth of the cache at a time, to amortize the cost of shifting the remaining entries.
    const targetBytes = this.#maxCacheBytes - this.#maxCacheBytes / 8
    let totalBytes = this.#cachedBytes
    let entryCount = 0
    while (totalBytes > targetBytes && this.#firstCachedIndex + entryCount <= this.#savedIndex) {
      const entry = this.#entryCache[entryCount]
      assert(entry !== undefined, 'the cache has every entry that its size counts')
      totalBytes -= entryBytes(entry)
      entryCount++
    }
    for (const entry of this.#entryCache.splice(0, entryCount)) {
      const entrySize = entryBytes(entry)
      this.#cachedBytes -= entrySize
      // Keep counting an evicted entry as unapplied. The unapplied bytes limit how many new entries are
      // accepted, so the log of a slow cluster could otherwise grow without bound.
      if (entry.index > this.#appliedIndex) this.#evictedSizes.push(entrySize)
    }
    this.#firstCachedIndex += entryCount
  }

  /** How many entries of `#evictedSizes` are at or below `index`. */
  #evictedCountUpTo(index: number): number {
    const firstEvictedIndex = this.#firstCachedIndex - this.#evictedSizes.length
    return Math.max(0, Math.min(this.#evictedSizes.length, index + 1 - firstEvictedIndex))
  }

  /**
   * Moves the base of the log to `index`, after the caller has removed the applied entries up to that index
   * from the disk.
   */
  compact(index: number): void {
    assert(index <= this.#appliedIndex, 'only what is applied is compacted')
    if (index <= this.#base.index) return
    this.#moveBaseTo({ index, term: this.#termWithin(index), configuration: this.#configurationAt(index) })
  }

  /**
   * Whether the log contains the last entry of a snapshot. If so, installing the snapshot keeps the later
   * entries (section 7).
   */
  containsPosition(base: Position): boolean {
    return this.term(base.index) === base.term
  }

  /**
   * Records that a snapshot is durably installed: it is now the state machine's content and the base of the
   * log.
   */
  install(base: Snapshot): void {
    assert(base.index >= this.#base.index, 'a snapshot is never older than the one before')
    if (!this.containsPosition(base)) {
      assert(base.index > this.#commitIndex, 'what is committed agrees with every snapshot')
      for (const entry of this.#entryCache.splice(0)) this.#subtractSize(entry)
      this.#evictedSizes = []
      this.#termRuns = []
      this.#configurations = []
      this.#lastIndex = base.index
      this.#savedIndex = base.index
      this.#submittedIndex = base.index
      this.#firstCachedIndex = base.index + 1
    }
    this.#evictedSizes.splice(0, this.#evictedCountUpTo(base.index))
    this.#moveBaseTo(base)
    this.#commitIndex = Math.max(this.#commitIndex, base.index)
    this.#savedIndex = Math.max(this.#savedIndex, base.index)
    this.#appliedIndex = base.index
    this.#countUnapplied()
  }

  /**
   * Lowers the applied index, because a replacement state machine has applied only up to `index`. The later
   * entries are applied again.
   */
  reapplyAfter(index: number): void {
    assert(index >= this.#base.index && index <= this.#appliedIndex, 'a state is regained within the log')
    this.#appliedIndex = index
    this.#countUnapplied()
  }

  #countUnapplied(): void {
    this.#unappliedBytes = sum(this.#evictedSizes)
    for (const entry of this.#entryCache) {
      if (entry.index > this.#appliedIndex) this.#unappliedBytes += entryBytes(entry)
    }
  }

  #moveBaseTo({ index, term, configuration }: Snapshot): void {
    const entryCount = Math.max(0, Math.min(index + 1 - this.#firstCachedIndex, this.#entryCache.length))
    for (const entry of this.#entryCache.splice(0, entryCount)) this.#subtractSize(entry)
    this.#firstCachedIndex = Math.max(this.#firstCachedIndex, index + 1)
    const laterTermRuns = this.#termRuns.filter((termRun) => termRun.index > index + 1)
    const nextTerm = this.#lastIndex > index ? this.#termWithin(index + 1) : undefined
    this.#termRuns = nextTerm === undefined ? [] : [{ index: index + 1, term: nextTerm }, ...laterTermRuns]
    const laterConfigurations = this.#configurations.filter((at) => at.index > index)
    this.#configurations = [{ index, configuration }, ...laterConfigurations]
    this.#base = { index, term }
  }

  #termWithin(index: number): number {
    const term = this.term(index)
    assert(term !== undefined, 'the index is within the log')
    return term
  }

  /** The configuration that is in force at `index`. */
  #configurationAt(index: number): Configuration {
    const configurationInForce = this.#configurations.findLast((candidate) => candidate.index <= index)
    assert(configurationInForce !== undefined, 'a log has a configuration at its base')
    return configurationInForce.configuration
  }

  #termRunAt(at: number): TermRun {
    const termRun = this.#termRuns[at]
    assert(termRun !== undefined, 'the run of terms exists')
    return termRun
  }
}

function sum(sizes: readonly number[]): number {
  return sizes.reduce((total, entrySize) => total + entrySize, 0)
}
