// Catches a watch stream up to the current revision: reads its snapshot, and the past changes in the watch
// log (the node's record of recent changes) or in the store's history.
//
// A resumed stream reads the watch log up to a fixed revision. Once it is close to the current revision, the
// stream is registered for live changes before it reads the rest. So every later change is in its outbox, the
// queue of events for its client. Changes that are in both places are dropped from the outbox. No change is
// missed, and none is delivered twice.

import { TrivetError } from '../../protocol/errors.ts'
import type { Clock } from '../../runtime/clock.ts'
import type { ChangePosition } from '../../store/model/change.ts'
import type { ItemOrMetadata } from '../../store/model/items.ts'
import { type Namespace, namespaceOf } from '../../store/model/namespaces.ts'
import type { KeyRange } from '../../store/model/reads.ts'
import type { StateMachine } from '../../store/state-machine.ts'
import {
  WatchLogGoneError,
  type WatchLogPage,
  type WatchLogQuery,
} from '../../store/watch-log/watch-log-reader.ts'
import type { WatchEnd, WatchEvent } from '../watch-api.ts'
import type { CatchUpScheduler } from './catch-up-scheduler.ts'
import { keyAsLatin1, type WatchedRange } from './watch-filter.ts'
import type { WatchIndex } from './watch-index.ts'
import { progressIntervalMs, type Watcher } from './watcher.ts'

/**
 * A stream's last page of past changes counts as small if it has fewer events than this. After a small page
 * the next stream may read almost without a pause. That speeds up a failover, after which all streams resume
 * and each has missed only a few events.
 */
const smallPageEventLimit = 32

/**
 * A watch stream that is at most this many revisions behind already subscribes to live changes, while it
 * reads the remaining past changes from disk.
 */
const maxRevisionsBehindToSubscribe = 10_000

/**
 * A stream may read its snapshot or past changes for at most this many milliseconds, because the rows that it
 * reads are pinned on disk meanwhile.
 */
const maxReadMs = 600_000

/**
 * The maximum number of keys and bytes in one page of a snapshot. A page has few keys, because the client is idle
 * until the first page arrives.
 */
export const pageSize = { limit: 250, maxBytes: 1024 * 1024 } as const

/**
 * The changes that one round of a catch-up reads: from the position `after` (exclusive) to the revision
 * `lastRevision`.
 */
type ChangeSpan = { readonly after: ChangePosition; readonly lastRevision: number }

/** Thrown inside a catch-up to end the stream with the reason `end`. */
class StreamEndedError extends Error {
  readonly end: WatchEnd

  constructor(end: WatchEnd) {
    super(end.type)
    this.end = end
  }
}

/** The parts of the state machine that a catch-up needs. */
export type ReadableState = Pick<StateMachine, 'revision' | 'isPublished'> & {
  readonly catalog: Pick<StateMachine['catalog'], 'token' | 'store'>
  readonly reads: Pick<
    StateMachine['reads'],
    'openWatchLog' | 'openRead' | 'historyEvents' | 'waitForLargeCommand'
  >
}

type CatchUpReaderOptions = {
  readonly clock: Clock
  readonly scheduler: CatchUpScheduler
  /** The watchers that receive live changes. Adding a watcher to this index subscribes it. */
  readonly liveWatchers: WatchIndex<Watcher>
  /** Resolves when the rows of expired keys have been removed, so that a snapshot contains no expired key. */
  readonly removeExpiredRows: () => Promise<void>
  /** Spreads the streams that wake up together over several turns of the event loop. */
  readonly staggerWakeUp: () => Promise<void>
  /** Returns the team (the tenant) of the token with this hash. */
  readonly teamOf: (token: string) => string
}

export class CatchUpReader {
  readonly #options: CatchUpReaderOptions
  readonly #scheduler: CatchUpScheduler

  constructor(options: CatchUpReaderOptions) {
    this.#options = options
    this.#scheduler = options.scheduler
  }

  /**
   * Yields all changes after `from`, or a snapshot if `from` is undefined. It ends when the watcher has
   * caught up and receives live changes.
   */
  async *catchUpToPresent(
    watcher: Watcher,
    state: ReadableState,
    from: ChangePosition | undefined,
  ): AsyncGenerator<readonly WatchEvent[], void> {
    try {
      const position = yield* this.#readPastChanges(
        watcher,
        state,
        from ?? (yield* this.#readSnapshot(watcher, state)),
      )
      if (watcher.endReason === undefined && watcher.fellBehindAt === undefined) {
        watcher.dropEventsThrough(position.revision)
        watcher.isLive = true
        watcher.nextProgressAt = this.#options.clock.monotonic() + progressIntervalMs
        yield [progressEventOf(position.revision)]
        return
      }
      if (watcher.fellBehindAt !== undefined) watcher.fellBehindAt = position
    } catch (error) {
      if (error instanceof StreamEndedError) watcher.end(error.end)
      // The watch log existed when the read began, but was trimmed because the client read too slowly.
      else if (error instanceof WatchLogGoneError) watcher.end({ type: 'lagged' })
      // The state was closed during a read. The code that closed it has also ended the stream.
      else if (watcher.endReason === undefined) throw error
    }
    // The stream has ended or fallen behind before it caught up. Drop its queued live events, because the
    // client has not received the changes before them.
    watcher.takeEvents()
  }

  async *#readSnapshot(
    watcher: Watcher,
    state: ReadableState,
  ): AsyncGenerator<readonly WatchEvent[], ChangePosition> {
    yield* pageReservationEvents(watcher)
    await this.#options.removeExpiredRows()
    const store = watchedNamespace(state, watcher)
    const ranges = watcher.filter.ranges.map((range) => rangeOf(store, range))
    const snapshotRead = await state.reads.openRead(ranges, {
      ...pageSize,
      valueBytes: watcher.query.values ? Number.POSITIVE_INFINITY : 0,
    })
    const deadline = this.#options.clock.monotonic() + maxReadMs
    try {
      for await (const items of snapshotRead.pages()) {
        if (watcher.endReason !== undefined) return { revision: snapshotRead.revision }
        if (this.#options.clock.monotonic() >= deadline) throw new StreamEndedError({ type: 'lagged' })
        yield mapAndClear(items, (item) => snapshotEvent(item, watcher.query.values))
        yield* pageReservationEvents(watcher)
      }
    } catch (error) {
      // The store ends the idlest reads when slow readers pin too much memory.
      const isTooSlow = error instanceof TrivetError && error.code === 'overloaded'
      throw isTooSlow ? new StreamEndedError({ type: 'lagged' }) : error
    } finally {
      await snapshotRead.close()
    }
    yield [progressEventOf(snapshotRead.revision)]
    return { revision: snapshotRead.revision }
  }

  /**
   * Yields the past changes after `from`, in several rounds if the stream is far behind. Returns the position
   * that the stream has reached.
   */
  async *#readPastChanges(
    watcher: Watcher,
    state: ReadableState,
    from: ChangePosition,
  ): AsyncGenerator<readonly WatchEvent[], ChangePosition> {
    let position = from
    // Repeat if the watcher falls behind again while it reads. Each round drops the queued live events,
    // because the watch log has the same changes.
    for (
      let isLive = false;
      (!isLive || watcher.fellBehindAt !== undefined) && watcher.endReason === undefined;
    ) {
      watcher.takeEvents()
      watcher.fellBehindAt = undefined
      // Do not subscribe to live changes while a large revision is still being applied, because the watcher
      // would only fall behind again.
      isLive = state.isPublished && state.revision - position.revision <= maxRevisionsBehindToSubscribe
      if (isLive) this.#options.liveWatchers.add(watcher)
      if (position.n === undefined && position.revision >= state.revision && state.isPublished) break
      // Opening the watch log (the record of recent changes) waits until all applied changes are written to
      // disk. That takes seconds after a large revision, so send keep-alives meanwhile.
      const watchLogOpening = state.reads.openWatchLog(watcher.store)
      this.#scheduler.pauseForFlush(watchLogOpening)
      yield* watcher.yieldKeepAlivesUntil(watchLogOpening)
      const watchLog = await watchLogOpening
      await this.#options.staggerWakeUp()
      const { revision, n } = position
      const isInWatchLog = n === undefined ? revision >= watchLog.since : revision > watchLog.since
      const query = watchLogQueryOf(watcher, position)
      // If the watch log no longer has the position, fall back to the store's history, which reaches further
      // back but is slower to read.
      if (!isInWatchLog && state.catalog.store(watchedNamespace(state, watcher))?.reach === undefined) {
        throw new StreamEndedError(
          position === from ? { type: 'compacted', oldest: watchLog.since } : { type: 'lagged' },
        )
      }
      try {
        const pages = isInWatchLog
          ? watchLog.pages(query)
          : state.reads.historyEvents(query, watchLog.through)
        yield* this.#readEventPages(watcher, pages, { after: position, lastRevision: watchLog.through })
      } catch (error) {
        if (!(error instanceof TrivetError) || error.code !== 'compacted') throw error
        const { revision: compactedRevision = watchLog.since } = error
        const historyStartRevision =
          state.catalog.store(watchedNamespace(state, watcher))?.reach?.revision ?? watchLog.through
        throw new StreamEndedError({
          type: 'compacted',
          oldest: isInWatchLog
            ? Math.max(compactedRevision, historyStartRevision)
            : Math.min(watchLog.since, compactedRevision),
        })
      }
      position = { revision: watchLog.through }
    }
    return position
  }

  /** Yields the pages with the changes of `span`, and periodic progress events. */
  async *#readEventPages(
    watcher: Watcher,
    pages: AsyncIterable<WatchLogPage>,
    span: ChangeSpan,
  ): AsyncGenerator<readonly WatchEvent[], void> {
    const deadline = this.#options.clock.monotonic() + maxReadMs
    let nextProgressAt = this.#options.clock.monotonic() + progressIntervalMs
    let lastSentRevision = span.after.revision
    const iterator = pages[Symbol.asyncIterator]()
    try {
      for (;;) {
        const page = yield* this.#readPage(watcher, iterator, span)
        if (page === undefined || watcher.endReason !== undefined) return
        const { events, through } = page
        const now = this.#options.clock.monotonic()
        if (now >= deadline) throw new StreamEndedError({ type: 'lagged' })
        lastSentRevision = events.at(-1)?.revision ?? lastSentRevision
        // A progress event names the last complete revision. Send none after a part of the next revision was
        // sent, because it would move the client's position backwards.
        const isProgressDue = now >= nextProgressAt && through >= lastSentRevision
        if (isProgressDue) nextProgressAt = now + progressIntervalMs
        const watchEvents: WatchEvent[] = mapAndClear(events, (event) => watcher.eventOf(event))
        if (isProgressDue) watchEvents.push(progressEventOf(through))
        // If the page is empty, tell the stream's consumer to release the memory that it has reserved for the
        // page. The stream may wait a long time for its next page.
        if (watchEvents.length > 0) yield watchEvents.splice(0)
        else if (watcher.query.isFlowControlled === true)
          yield [{ type: 'reserve', bytes: 0, needsSpaceForValue: false }]
        // Stop right after the last page. Another call of the iterator would only report the end, but the
        // stream would have to wait in the scheduler's queues for that call.
        if (through >= span.lastRevision) return
      }
    } finally {
      await iterator.return?.()
    }
  }

  /**
   * Waits for the scheduler, and returns the next page. Returns undefined if the pages or the stream have
   * ended.
   */
  async *#readPage(
    watcher: Watcher,
    pages: AsyncIterator<WatchLogPage>,
    { after, lastRevision }: ChangeSpan,
  ): AsyncGenerator<readonly WatchEvent[], WatchLogPage | undefined> {
    const firstRevision = after.n === undefined ? after.revision + 1 : after.revision
    const { token } = watcher.query
    const ticket = this.#scheduler.requestSlot({ team: this.#options.teamOf(token), token }, firstRevision)
    try {
      yield* watcher.yieldKeepAlivesUntil(ticket.mayReserveMemory.promise)
      if (watcher.endReason !== undefined) return undefined
      yield* pageReservationEvents(watcher)
      const pageRead = this.#scheduler.read(
        ticket,
        () => pages.next(),
        ({ done, value }) =>
          done === true || (value.through >= lastRevision && value.events.length < smallPageEventLimit),
      )
      yield* watcher.yieldKeepAlivesUntil(pageRead)
      if (watcher.endReason !== undefined) return undefined
      const pageResult = await pageRead
      return pageResult.done === true ? undefined : pageResult.value
    } finally {
      this.#scheduler.releaseTicket(ticket)
    }
  }
}

/**
 * Returns the event that tells the consumer of a stream to reserve memory for a full page. The event precedes
 * each read from disk, because the page's size is known only after the read. Streams without flow control get
 * no event.
 */
function pageReservationEvents({ query }: Watcher): (readonly WatchEvent[])[] {
  return query.isFlowControlled === true
    ? [[{ type: 'reserve', bytes: pageSize.maxBytes, needsSpaceForValue: query.values }]]
    : []
}

/**
 * Maps a page and empties it, because a suspended generator would otherwise keep its last page in memory
 * while the stream waits.
 */
function mapAndClear<From, To>(items: From[], map: (item: From) => To): To[] {
  return items.splice(0).map(map)
}

function watchLogQueryOf(watcher: Watcher, after: ChangePosition): WatchLogQuery {
  const { filter, store, query } = watcher
  return {
    after,
    store,
    values: query.values,
    matches: (key: Uint8Array) => filter.matches(keyAsLatin1(key)),
  }
}

function watchedNamespace(state: ReadableState, { query }: Watcher): Namespace {
  const token = state.catalog.token(query.token)
  if (token === undefined) throw new StreamEndedError({ type: 'revoked' })
  return namespaceOf(token.principal, query.store)
}

function rangeOf(store: KeyRange['store'], { type, bytes }: WatchedRange): KeyRange {
  if (type === 'prefix') return { store, prefix: bytes }
  return { store, start: bytes, end: Buffer.concat([bytes, Buffer.of(0)]) }
}

function snapshotEvent(
  { key, revision, contentType, expires, value }: ItemOrMetadata,
  includesValue: boolean,
): WatchEvent {
  const record = { contentType, expires, value: includesValue ? value : undefined }
  return { type: 'set', id: undefined, key, revision, record, last: false }
}

function progressEventOf(revision: number): WatchEvent {
  return { type: 'progress', id: { revision }, revision }
}
