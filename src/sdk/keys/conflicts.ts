// Retries an optimistic write, such as that of `update` or `transact`, until it has no conflict. Correctness
// comes from the conditions of the write, not from this file. This file adds backoff and queueing, so that
// competing callers make progress.

import { TrivetError } from '../../protocol/errors.ts'
import type { CallOptions } from '../model/types.ts'
import { type Duration, toMilliseconds } from '../support/duration.ts'
import { hasIsolatedRequests, withResolvers } from '../support/runtime.ts'
import type { LifecycleScope } from '../support/scope.ts'
import { abortable, sleep } from '../support/sleep.ts'

export type RetryOptions = CallOptions & {
  /**
   * How long all attempts together may take. Default 30 s. After that the call rejects with
   * `deadline-exceeded`, and has written nothing. The call still waits for a write that it has already sent.
   */
  readonly timeout?: Duration | undefined
}

/** The outcome of one attempt. After a conflict, `contendedKeyId` is the `keyId` of the contended key. */
export type AttemptOutcome<Result> =
  | { readonly type: 'done'; readonly result: Result }
  | { readonly type: 'conflict'; readonly contendedKeyId: string }

type RetriedWrite<Result> = {
  readonly scope: LifecycleScope
  /** The `keyId` of the contended key, if it is known before the first attempt. */
  readonly contendedKeyId?: string
  /**
   * Runs one attempt. `signal` aborts with the caller's signal, and at the timeout. Use `signal` for the
   * attempt's reads but not for its write, because an aborted write has an unknown outcome.
   */
  readonly runAttempt: (signal: AbortSignal) => Promise<AttemptOutcome<Result>>
}

/**
 * Caps the exponential backoff after a conflict, as a multiple of the duration of one attempt. A random pause
 * of up to N such durations leaves time for about N competing clients to make one attempt each.
 */
const maxPauseInAttemptDurations = 32
/**
 * Caps the backoff after a conflict in milliseconds. The cap is low, because a caller that has just succeeded
 * does not pause at all, and would keep winning against a caller with long pauses.
 */
const maxBackoffMs = 500
/**
 * The callers of one client that update the same key run one after the other. A caller waits at most this
 * long for the previous caller. The limit is needed because the previous caller's function may hang, or may
 * itself update the key, which would deadlock.
 */
const maxPreviousCallerWaitMs = 500
/** The longest delay of `setTimeout`. A timer with a longer delay fires at once. */
const maxTimerMs = 2 ** 31 - 1

/** Rejects with the error of an attempt, with the signal's reason, or with `deadline-exceeded`. */
export async function retryConflicts<Result>(
  { scope, contendedKeyId, runAttempt }: RetriedWrite<Result>,
  options: RetryOptions,
): Promise<Result> {
  options.signal?.throwIfAborted()
  const timeoutMs = Math.min(toMilliseconds(options.timeout ?? 30_000, 'timeout'), maxTimerMs)
  const aborter = new AbortController()
  const { signal } = aborter
  let conflictCount = 0
  const timer = setTimeout(() => aborter.abort(timeoutError(timeoutMs, conflictCount)), timeoutMs)
  const onAbort = () => aborter.abort(options.signal?.reason)
  options.signal?.addEventListener('abort', onAbort)
  let queueEntry = contendedKeyId === undefined ? undefined : joinKeyQueue(scope.root, contendedKeyId)
  try {
    for (;;) {
      if (queueEntry?.previousCallerWait !== undefined) await abortable(queueEntry.previousCallerWait, signal)
      scope.throwIfClosed()
      const attemptStartedAt = performance.now()
      const outcome = await runAttempt(signal)
      if (outcome.type === 'done') return outcome.result
      conflictCount += 1
      const attemptMs = Math.max(1, performance.now() - attemptStartedAt)
      const longestPauseMs = Math.min(
        maxBackoffMs,
        attemptMs * Math.min(2 ** (conflictCount - 1), maxPauseInAttemptDurations),
      )
      queueEntry ??= joinKeyQueue(scope.root, outcome.contendedKeyId)
      await sleep(Math.random() * longestPauseMs, signal)
    }
  } finally {
    queueEntry?.end()
    clearTimeout(timer)
    options.signal?.removeEventListener('abort', onAbort)
  }
}

function timeoutError(timeoutMs: number, conflictCount: number): TrivetError {
  return new TrivetError(
    'deadline-exceeded',
    `Nothing was written within ${timeoutMs} ms, after ${conflictCount} conflicts; raise timeout, or spread the writes over more keys`,
    { field: 'timeout', limit: timeoutMs },
  )
}

type KeyQueueEntry = {
  /**
   * Resolves when the previous caller has finished or has taken too long, so that this caller may begin.
   * Undefined if there is no previous caller.
   */
  readonly previousCallerWait: Promise<void> | undefined
  readonly callerEnded: Promise<void>
  end(): void
}

/**
 * For each client and key, the last entry in the queue of callers that update the key. A new caller waits for
 * that entry, and then replaces it here.
 */
const lastQueueEntriesByClient = new WeakMap<LifecycleScope, Map<string, KeyQueueEntry>>()

/**
 * Adds a caller to its client's queue for a key. The callers run one after the other, because only one of
 * several simultaneous updates of a key can succeed. Returns undefined in Cloudflare Workers, where callers
 * must not wait for each other.
 */
function joinKeyQueue(clientScope: LifecycleScope, key: string): KeyQueueEntry | undefined {
  if (hasIsolatedRequests) return undefined
  const lastEntryByKey = lastQueueEntriesByClient.get(clientScope) ?? new Map<string, KeyQueueEntry>()
  lastQueueEntriesByClient.set(clientScope, lastEntryByKey)
  const previousEntry = lastEntryByKey.get(key)
  const { promise: callerEnded, resolve } = withResolvers<void>()
  const queueEntry: KeyQueueEntry = {
    previousCallerWait: previousEntry && waitForPreviousCaller(previousEntry),
    callerEnded,
    end() {
      resolve()
      if (lastEntryByKey.get(key) === queueEntry) lastEntryByKey.delete(key)
    },
  }
  lastEntryByKey.set(key, queueEntry)
  return queueEntry
}

async function waitForPreviousCaller({ previousCallerWait, callerEnded }: KeyQueueEntry): Promise<void> {
  await previousCallerWait
  const waitTimeout = withResolvers<void>()
  const timer = setTimeout(waitTimeout.resolve, maxPreviousCallerWaitMs)
  await Promise.race([callerEnded, waitTimeout.promise])
  clearTimeout(timer)
}
