// Delivers changes to the watchers of one node: first past changes from the disk (`catch-up-reader.ts`), then
// live changes as they are applied. Each watcher has an outbox, the queue of events that its client has not
// read yet.
//
// A revision with very many changes is not delivered to every watcher during apply, because all writes would
// wait for that. Its watchers fall behind instead, and read it from the watch log like resumed streams.
// `catch-up-scheduler.ts` decides which of those readers is next.

import { TrivetError } from '../../protocol/errors.ts'
import type { Clock } from '../../runtime/clock.ts'
import { YieldQueue } from '../../runtime/yielding.ts'
import type { ChangeEvent, ChangePosition, EndedAccess } from '../../store/model/change.ts'
import { teamOf } from '../../store/model/identity.ts'
import { limitForShare } from '../../store/model/subject-share.ts'
import type { Token } from '../../store/model/tokens.ts'
import type { StateMachine } from '../../store/state-machine.ts'
import type { QueueLevel } from '../status-api.ts'
import type { WatchEnd, WatchEvent, WatchQuery, WatchStream } from '../watch-api.ts'
import { CatchUpReader, pageSize, type ReadableState } from './catch-up-reader.ts'
import { CatchUpScheduler } from './catch-up-scheduler.ts'
import { WaitingEvents } from './waiting-events.ts'
import { authorize, reauthorize } from './watch-access.ts'
import { keyAsLatin1 } from './watch-filter.ts'
import { Multimap, WatchIndex } from './watch-index.ts'
import { progressIntervalMs, Watcher } from './watcher.ts'

/** The parts of the state machine that the hub needs. */
export type WatchedState = ReadableState & Pick<StateMachine, 'follow'>

export const defaults = {
  /** Resolves when the rows of expired keys have been removed, so that a snapshot contains no expired key. */
  removeExpiredRows: () => Promise.resolve(),
  /** Called when a node without watchers gets one. */
  onFirstWatcher: (): void => {},
  /** How many bytes of events may wait in the outbox of one slow watcher. */
  outboxBytes: 4 * 1024 * 1024,
  /** How many bytes of events may wait in all outboxes together. The largest possible value fits. */
  totalBytes: 80 * 1024 * 1024,
  /** The maximum number of streams. Tokens that have few streams may exceed it by 5%. */
  maxWatchers: 20_000,
  /**
   * The most events of one revision that are queued for watchers while the revision is applied, for all
   * watchers together. The watchers read the revision's remaining changes from disk.
   */
  maxDeliveries: 100_000,
}

export type WatchHubOptions = Partial<typeof defaults> & { readonly clock: Clock }

/**
 * A revision may queue at most `maxDeliveries` events for watchers while it is applied. That allowance grows
 * with the progress of the revision: after half of its changes, half of the events may be queued. This is the
 * fraction of the allowance that is available from the start.
 */
const minDeliveryFractionPerRevision = 1 / 20

const streamsWokenPerEventLoopTurn = 64

/**
 * A node without a leader ends its streams after this many milliseconds, because it cannot learn whether
 * their tokens were revoked (`safety.md`, rule 20).
 */
const maxLeaderlessMs = 10_000

/**
 * A watch stream to a network client may send this many bytes without reserving memory first. The limit is
 * small, because all streams may do so at once.
 */
const maxUnreservedBytes = 4096

export class WatchHub {
  readonly #options: Required<WatchHubOptions>
  readonly #waitingEvents = new WaitingEvents()
  readonly #watchers = new Set<Watcher>()
  /**
   * The streams grouped by token hash, by logged-in user and by store, and the streams that want values.
   * Streams that are still catching up are included.
   */
  readonly #watchersByToken = new Multimap<string, Watcher>()
  readonly #watchersBySubject = new Multimap<string, Watcher>()
  readonly #watchersByStore = new Multimap<number, Watcher>()
  readonly #valueWatchersByStore = new Multimap<number, Watcher>()
  readonly #liveWatchers = new WatchIndex<Watcher>()
  /** The watchers that have received changes of the current revision, but not its last change. */
  readonly #watchersAwaitingRevisionEnd = new Set<Watcher>()
  /** How many events of the current revision were put into outboxes. */
  #eventsQueuedForRevision = 0
  readonly #scheduler: CatchUpScheduler
  readonly #catchUpReader: CatchUpReader
  readonly #wakeUpQueue: YieldQueue
  #state: WatchedState | undefined
  #unsubscribeFromState: () => void = () => undefined
  #leaderSeenAt: number
  /**
   * The revision of the last restore that this node applied. No stream may resume from an earlier revision.
   */
  #lastRestoreRevision = 0
  #isClosed = false

  constructor(options: WatchHubOptions) {
    this.#options = { ...defaults, ...options }
    this.#wakeUpQueue = new YieldQueue(options.clock, { callersPerTurn: streamsWokenPerEventLoopTurn })
    this.#leaderSeenAt = options.clock.monotonic()
    const waitForApply = (): Promise<void> | undefined => this.#state?.reads.waitForLargeCommand()
    this.#scheduler = new CatchUpScheduler({ clock: options.clock, waitForApply })
    this.#catchUpReader = new CatchUpReader({
      clock: options.clock,
      scheduler: this.#scheduler,
      liveWatchers: this.#liveWatchers,
      removeExpiredRows: this.#options.removeExpiredRows,
      staggerWakeUp: () => this.#staggerWakeUp(),
      teamOf: (token) => this.#teamOf(token),
    })
  }

  /** The number of open watch streams. */
  get size(): number {
    return this.#watchers.size
  }

  /**
   * The current size and the limit of three queues: the open streams, the fullest outbox, and all outboxes
   * together.
   */
  get queues(): readonly QueueLevel[] {
    const { maxWatchers, outboxBytes, totalBytes } = this.#options
    const fullestOutboxBytes = [...this.#watchers].reduce(
      (maxBytes, { waitingBytes }) => Math.max(maxBytes, waitingBytes),
      0,
    )
    return [
      { queue: 'watchers', unit: 'requests', size: this.#watchers.size, bound: maxWatchers },
      { queue: 'watch outbox', unit: 'bytes', size: fullestOutboxBytes, bound: outboxBytes },
      { queue: 'watch events', unit: 'bytes', size: this.#waitingEvents.bytes, bound: totalBytes },
    ]
  }

  /**
   * Switches to another state machine, or to none. All streams of the previous state end, and their clients
   * resume on another node or start again.
   */
  setState(state: WatchedState | undefined): void {
    if (state === this.#state) return
    this.#unsubscribeFromState()
    this.#endAll({ type: 'closing' })
    this.#state = state
    this.#unsubscribeFromState =
      state?.follow({
        onChanges: (events, expectedChangesInRevision) => this.#onChanges(events, expectedChangesInRevision),
        wantsStore: (store) => this.#liveWatchers.has(store) || this.#watchersAwaitingRevisionEnd.size > 0,
        onRestored: (revision) => {
          this.#lastRestoreRevision = revision
          this.#endAll({ type: 'compacted', oldest: revision })
        },
        onAccessEnded: (endedAccess) => this.#reauthorize(state, endedAccess),
        isWatchingStore: (store) => this.#valueWatchersByStore.has(store),
      }) ?? (() => undefined)
  }

  /** Opens a watch stream (see `NodeApi.watch`). */
  watch(query: WatchQuery, { signal }: { readonly signal?: AbortSignal | undefined } = {}): WatchStream {
    const state = this.#requireStateAndCapacity(query.token)
    const { start } = query
    const storeAndFilter = authorize(state, query)
    if (start.type === 'after' && start.position.revision > state.revision) {
      const { revision } = start.position
      throw new TrivetError(
        'invalid-request',
        `The revision ${revision} is in the future: the latest one is ${state.revision}`,
        { field: 'from', limit: state.revision, actual: revision },
      )
    }
    const { outboxBytes } = this.#options
    const subject = this.#checkSubjectLimit(state.catalog.token(query.token))
    const watcher = new Watcher(query, {
      ...storeAndFilter,
      subject,
      outboxBytes,
      waitingEvents: this.#waitingEvents,
    })
    // If only part of the latest revision has been delivered to watchers so far, start before that revision.
    // The new stream then reads all its changes from the watch log.
    const publishedRevision = state.isPublished ? state.revision : state.revision - 1
    const from = start.type === 'after' ? start.position : { revision: publishedRevision }
    return {
      [Symbol.asyncIterator]: () => this.#streamEvents(watcher, state, from, signal),
      close: () => watcher.end({ type: 'closing' }),
    }
  }

  /**
   * Sends progress events and keep-alives, and ends the streams of expired tokens and of a node without a
   * leader. Call this about every second. `isClosed` is true if the node refuses requests, because it was
   * removed from its cluster, doubts that it is a member, or has a disputed state.
   */
  tick({ hasLeader, isClosed = false }: { readonly hasLeader: boolean; readonly isClosed?: boolean }): void {
    const now = this.#options.clock.monotonic()
    if (hasLeader) this.#leaderSeenAt = now
    if (isClosed || now - this.#leaderSeenAt >= maxLeaderlessMs) this.#endAll({ type: 'closing' })
    this.#scheduler.tick()
    // Send no progress event while only part of a revision has been delivered. A client that resumed from
    // that event would miss the revision's remaining changes.
    const revision = this.#state?.isPublished === true ? this.#state.revision : undefined
    const { isStalled } = this.#scheduler
    for (const watcher of this.#watchers) {
      // No command announces that a token is past its wall time (rule 23).
      if (this.#state !== undefined && this.#state.catalog.token(watcher.query.token) === undefined) {
        watcher.end({ type: 'revoked' })
        continue
      }
      if (watcher.nextProgressAt > now) continue
      if (watcher.isLive && revision !== undefined) watcher.enqueueProgress(revision)
      // A node whose disk hangs sends no keep-alives, so that its clients switch to another node.
      else if (!watcher.isLive && !isStalled) watcher.requestKeepAlive()
      else continue
      watcher.nextProgressAt = now + progressIntervalMs
    }
  }

  /** Ends every stream, and refuses new ones. */
  close(): void {
    this.#isClosed = true
    this.setState(undefined)
  }

  #requireStateAndCapacity(token: string): WatchedState {
    if (this.#isClosed) throw new TrivetError('shutting-down', 'This node is stopping')
    if (this.#state === undefined) throw new TrivetError('not-ready', 'This node has no state to watch yet')
    const limit = this.#options.maxWatchers
    if (this.#watchers.size < limit) return this.#state
    // The node has reached its limit of streams. Allow 5% more, but only for tokens with few streams, so that
    // one token cannot keep all others from watching.
    const streamsAllowedAboveLimit = Math.floor(limit / 20)
    const tokenStreams = this.#watchersByToken.of(token).size
    // Half of the streams above the limit are reserved for teams with few streams, so that a team with many
    // tokens cannot take them all.
    const team = this.#teamOf(token)
    const teamHasFewStreams = (): boolean =>
      [...this.#watchers].filter(({ query }) => this.#teamOf(query.token) === team).length <
      streamsAllowedAboveLimit / 4
    const { size } = this.#watchers
    if (
      size < limit + streamsAllowedAboveLimit &&
      tokenStreams < streamsAllowedAboveLimit / 4 &&
      (size < limit + streamsAllowedAboveLimit / 2 || teamHasFewStreams())
    )
      return this.#state
    throw new TrivetError('overloaded', `${limit} streams are open on this node already`, {
      field: 'watchers',
      limit,
      actual: limit + 1,
    })
  }

  /**
   * Throws if a logged-in user (a subject) already has as many streams as its login rule allows. Returns the
   * user's name, or undefined for a token that does not come from a login.
   */
  #checkSubjectLimit(token: Token | undefined): string | undefined {
    if (token?.login !== true) return undefined
    const { name } = token
    const limit = this.#maxWatchersOf(token)
    if (this.#watchersBySubject.of(name).size < limit) return name
    throw new TrivetError(
      'overloaded',
      `The subject ${name} can have at most ${limit} watches on one node, by the "share" of its login rule: close some`,
      { field: 'watchers', limit, actual: limit + 1 },
    )
  }

  #maxWatchersOf(token: Token | undefined): number {
    const share = token?.share
    return share === undefined ? Number.POSITIVE_INFINITY : limitForShare(this.#options.maxWatchers, share)
  }

  /** Returns the team (the tenant) of a token. A token that no longer exists counts as a team of its own. */
  #teamOf(hash: string): string {
    const token = this.#state?.catalog.token(hash)
    return token === undefined ? hash : teamOf(token)
  }

  #reauthorize(state: WatchedState, { tokens = [], store }: EndedAccess): void {
    const reauthorizeAll = (watchers: Iterable<Watcher>): void => {
      for (const watcher of watchers) {
        const end = reauthorize(state, watcher)
        if (end !== undefined) watcher.end(end)
      }
    }
    if (this.#watchers.size === 0) return
    for (const { hash, secrets = [] } of tokens) {
      reauthorizeAll(this.#watchersByToken.of(hash))
      for (const secret of secrets) reauthorizeAll(this.#watchersByToken.of(secret.hash))
    }
    if (store !== undefined) reauthorizeAll(this.#watchersByStore.of(store))
  }

  // ── events ───────────────────────────────────────────────────────────────────────────────────────────────────

  #onChanges(events: readonly ChangeEvent[], expectedChangesInRevision: number): void {
    for (const event of events) {
      if (event.n === 1) this.#eventsQueuedForRevision = 0
      if (this.#liveWatchers.has(event.store)) this.#publish(event, expectedChangesInRevision)
      if (!event.last || this.#watchersAwaitingRevisionEnd.size === 0) continue
      // Send a progress event now. Otherwise these watchers would learn only seconds later that the revision
      // is complete.
      for (const watcher of this.#watchersAwaitingRevisionEnd) watcher.enqueueProgress(event.revision)
      this.#watchersAwaitingRevisionEnd.clear()
    }
  }

  #publish(event: ChangeEvent, expectedChangesInRevision: number): void {
    // Limit the queued events in proportion to the revision's progress. A revision that would exceed
    // `maxDeliveries` then stops live delivery early, since its watchers would have to read the rest from
    // disk anyway.
    const deliveryLimit =
      this.#options.maxDeliveries *
      Math.min(1, Math.max(minDeliveryFractionPerRevision, event.n / expectedChangesInRevision))
    this.#liveWatchers.forEachWatcherOf(event.store, keyAsLatin1(event.key), (watcher) => {
      const mustReadRestFromDisk =
        event.n > 1 && (this.#eventsQueuedForRevision >= deliveryLimit || watcher.isHalfFull)
      if (mustReadRestFromDisk) {
        this.#liveWatchers.remove(watcher)
        watcher.fallBehind(event)
      } else {
        this.#eventsQueuedForRevision += 1
        watcher.publish(event)
      }
      if (event.last || mustReadRestFromDisk) this.#watchersAwaitingRevisionEnd.delete(watcher)
      else this.#watchersAwaitingRevisionEnd.add(watcher)
    })
    if (this.#waitingEvents.bytes > this.#options.totalBytes) this.#shedSlowWatchers()
  }

  /**
   * Ends the slowest streams with `lagged` until the queued events of all streams fit into their limit. The
   * streams are ordered by the backlog of their team, then by that of their token, then by their own.
   */
  #shedSlowWatchers(): void {
    const watchersWithBacklog = [...this.#watchers].filter(({ waitingBytes }) => waitingBytes > 0)
    const backlogByToken = new Map<string, number>()
    const tokenBacklogOf = ({ query }: Watcher): number => backlogByToken.get(query.token) ?? 0
    for (const watcher of watchersWithBacklog)
      backlogByToken.set(watcher.query.token, tokenBacklogOf(watcher) + watcher.waitingBytes)
    const backlogByTeam = new Map<string, { bytes: number }>()
    const teamBacklogByToken = new Map<string, { bytes: number }>()
    for (const [token, bytes] of backlogByToken) {
      const name = this.#teamOf(token)
      const team = backlogByTeam.get(name) ?? { bytes: 0 }
      team.bytes += bytes
      backlogByTeam.set(name, team)
      teamBacklogByToken.set(token, team)
    }
    const teamBacklogOf = ({ query }: Watcher): number => teamBacklogByToken.get(query.token)?.bytes ?? 0
    watchersWithBacklog.sort(
      (a, b) =>
        teamBacklogOf(b) - teamBacklogOf(a) ||
        tokenBacklogOf(b) - tokenBacklogOf(a) ||
        b.waitingBytes - a.waitingBytes,
    )
    for (const watcher of watchersWithBacklog) {
      // End streams until the backlog is well below the limit, so that the next event does not cause another
      // sort of all streams.
      if (this.#waitingEvents.bytes <= this.#options.totalBytes * 0.875) return
      watcher.endAsLagged()
    }
  }

  #endAll(end: WatchEnd): void {
    for (const watcher of this.#watchers) watcher.end(end)
  }

  // ── one stream ───────────────────────────────────────────────────────────────────────────────────────────────

  async *#streamEvents(
    watcher: Watcher,
    state: WatchedState,
    from: ChangePosition,
    signal: AbortSignal | undefined,
  ): AsyncGenerator<readonly WatchEvent[], void> {
    const abort = () => watcher.end('gone')
    signal?.addEventListener('abort', abort, { once: true })
    if (signal?.aborted === true) abort()
    watcher.nextProgressAt = this.#options.clock.monotonic() + progressIntervalMs
    this.#updateWatcherIndexes(watcher, 'add')
    // The state, the tokens and the stores may all have changed between the request and the first read of the
    // stream.
    if (this.#state !== state) watcher.end({ type: 'closing' })
    // Check the logged-in user's limit of streams again. Streams are counted only when they are first read,
    // so many simultaneous requests may all have passed the check in `watch`.
    const subjectStreamCount =
      watcher.subject === undefined ? 0 : this.#watchersBySubject.of(watcher.subject).size
    if (subjectStreamCount > this.#maxWatchersOf(state.catalog.token(watcher.query.token)))
      watcher.end({ type: 'closing' })
    if (from.revision < this.#lastRestoreRevision)
      watcher.end({ type: 'compacted', oldest: this.#lastRestoreRevision })
    const end = reauthorize(state, watcher)
    if (end !== undefined) watcher.end(end)
    try {
      yield* this.#catchUpReader.catchUpToPresent(
        watcher,
        state,
        watcher.query.start.type === 'snapshot' ? undefined : from,
      )
      while (watcher.endReason === undefined || watcher.waitingBytes > 0) {
        await watcher.waitForEvents()
        if (watcher.fellBehindAt !== undefined)
          yield* watcher.yieldKeepAlivesUntil(state.reads.waitForLargeCommand())
        await this.#staggerWakeUp()
        if (watcher.waitingBytes === 0 && watcher.fellBehindAt !== undefined)
          yield* this.#catchUpReader.catchUpToPresent(watcher, state, watcher.fellBehindAt)
        const isFlowControlled = watcher.query.isFlowControlled === true
        const bytes = isFlowControlled ? watcher.peekBytes(pageSize.maxBytes) : watcher.waitingBytes
        // Let the stream's consumer reserve memory before the events are taken from the watcher's queue. The
        // consumer may have to wait for memory, and events that stay queued cost nothing extra, because all
        // watchers share them.
        if (isFlowControlled && bytes > maxUnreservedBytes)
          yield [{ type: 'reserve', bytes, needsSpaceForValue: false }]
        if (watcher.waitingBytes > 0) yield watcher.takeEvents(bytes)
      }
      if (watcher.endReason !== 'gone') yield [watcher.endReason]
    } finally {
      signal?.removeEventListener('abort', abort)
      watcher.end('gone')
      watcher.takeEvents()
      this.#updateWatcherIndexes(watcher, 'delete')
      this.#liveWatchers.remove(watcher)
    }
  }

  /**
   * Spreads wake-ups over several turns of the event loop, because one change may wake thousands of streams.
   * The streams keep their order.
   */
  #staggerWakeUp(): Promise<void> {
    return this.#wakeUpQueue.wait()
  }

  #updateWatcherIndexes(watcher: Watcher, change: 'add' | 'delete'): void {
    const { store, query } = watcher
    this.#watchers[change](watcher)
    if (change === 'add' && this.#watchers.size === 1) this.#options.onFirstWatcher()
    this.#watchersByToken[change](query.token, watcher)
    if (watcher.subject !== undefined) this.#watchersBySubject[change](watcher.subject, watcher)
    this.#watchersByStore[change](store, watcher)
    if (query.values) this.#valueWatchersByStore[change](store, watcher)
  }
}
