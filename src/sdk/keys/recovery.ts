// Error handling for mirrors, registrations and campaigns, which keep running through failures: how they
// report errors, and when they give up.

import { TrivetError } from '../../protocol/errors.ts'
import type { Backend } from '../model/backend.ts'
import { isMissingJwt, isProgrammingError, isTransient, nodeRevisionByError } from '../support/failures.ts'

/** A callback for errors in background work. It may be async. */
export type ErrorHandler = (error: unknown) => void

/** Passes errors to the application's `onError`. */
export class ErrorReporter {
  readonly #onError: ErrorHandler
  /** The kind of the last error from `reportOnce`, so that a lasting error is not reported at every retry. */
  #lastErrorKind: string | undefined

  /**
   * Without `onError`, errors go to `console.warn`, where `subject` names their source. Throws
   * `invalid-request` if `onError` is not a function.
   */
  constructor(subject: string, onError: ErrorHandler | undefined) {
    if (onError !== undefined && typeof onError !== 'function')
      throw new TrivetError('invalid-request', 'onError must be a function', { field: 'onError' })
    // biome-ignore lint/suspicious/noConsole: a program without a handler must still learn of errors.
    this.#onError = onError ?? ((error) => console.warn(`Trivet: ${subject}:`, error))
  }

  report(error: unknown): void {
    try {
      this.#onError(error)
    } catch (handlerError) {
      // The application's `onError` has thrown. Its error is rethrown in a microtask, where it becomes an
      // uncaught exception, as from any event handler. Throwing it here would end the background work.
      queueMicrotask(() => {
        throw handlerError
      })
    }
  }

  /** Reports the error, unless the previous error from this method was of the same kind. */
  reportOnce(error: unknown): void {
    const errorKind = error instanceof TrivetError ? `${error.code} ${error.field}` : String(error)
    if (errorKind === this.#lastErrorKind) return
    this.#lastErrorKind = errorKind
    this.report(error)
  }

  resetReported(): void {
    this.#lastErrorKind = undefined
  }
}

/**
 * The error for a cluster whose revision has gone backwards, because the cluster was lost and bootstrapped
 * again. `owner` names the object that has noticed this, such as `mirror`.
 */
export function clusterBehindError(owner: string, revision: number): TrivetError {
  return new TrivetError(
    'condition-failed',
    `The cluster is behind the ${owner}'s revision ${revision}, so it has lost its data; restore it, or open a new ${owner}`,
    { field: 'revision' },
  )
}

/**
 * Keeps a registration or a campaign from writing to a new, empty cluster that replaces a lost one. A backup
 * can be restored only into a cluster without keys, so one such write would prevent the restore. The guard
 * recognizes the new cluster by its revision, which is below the highest revision that the writer has seen.
 */
export class RevisionGuard {
  readonly #backend: Backend
  readonly #store: string
  readonly #ownerName: string
  /** The key that the writer writes, if it has only one. */
  readonly #key: string | undefined
  /** The highest revision that the writer has seen, or -1 before its first success. */
  #highestSeenRevision = -1

  constructor(
    backend: Backend,
    { store, key, owner }: { readonly store: string; readonly key?: string; readonly owner: string },
  ) {
    this.#backend = backend
    this.#store = store
    this.#key = key
    this.#ownerName = owner
  }

  recordRevision(revision: number): void {
    this.#highestSeenRevision = Math.max(this.#highestSeenRevision, revision)
  }

  /** Rejects with `condition-failed` if the cluster is behind the remembered revision. */
  async requireNotBehind(signal: AbortSignal): Promise<void> {
    const highestSeenRevision = this.#highestSeenRevision
    const revision = await this.#backend.revision(this.#store, { signal, readableKey: this.#key })
    if (revision < highestSeenRevision) throw clusterBehindError(this.#ownerName, highestSeenRevision)
    this.recordRevision(revision)
  }

  /**
   * Whether the background work should retry after this error, instead of ending. Before the work's first
   * success, only an outage is retried. An error other than a `TrivetError` comes from the application's
   * `token` function.
   */
  mayRetry(error: unknown): boolean {
    if (isTransient(error)) return true
    if (this.#highestSeenRevision < 0) return false
    if (!(error instanceof TrivetError)) return !isProgrammingError(error)
    // A refusal from a cluster with a lower revision is temporary. That cluster is new and waits for its
    // restore, which will bring back the token and the store.
    if (
      error.field === 'revision' ||
      (nodeRevisionByError.get(error) ?? this.#highestSeenRevision) < this.#highestSeenRevision
    )
      return true
    if (error.code === 'unauthenticated' || error.code === 'access-denied')
      return this.#backend.client.hasTokenFunction
    return error.code === 'no-such-lease' || error.code === 'quota-exceeded' || isMissingJwt(error)
  }
}
