// Tracks whether a client, an embedded node or a store handle is still open. Closing a scope ends its watches
// and releases its locks.

import { TrivetError } from '../../protocol/errors.ts'
import { anySignal, captureAsyncContext, hasIsolatedRequests, type RunInContext } from './runtime.ts'

/**
 * `runAsOwner` runs a request in the async context that has registered the cleanup, because a `token` function
 * may need that context, and `close` is usually called outside it.
 */
type Cleanup = (reason: TrivetError, runAsOwner: RunInContext) => Promise<unknown>

type BoundCleanup = (reason: TrivetError) => Promise<unknown>

/**
 * Cleanups run in waves, because a cluster cannot release many thousands of locks or leases within one timeout. Those
 * of later waves stay held and renewed until their turn.
 */
const cleanupsPerWave = 500
/** After a slower wave all other cleanups start at once, so that an outage does not cost a timeout for each wave. */
const maxWaveMs = 4000

export class LifecycleScope {
  readonly #aborter = new AbortController()
  readonly #parent: LifecycleScope | undefined
  readonly #cleanups = new Set<BoundCleanup>()
  /**
   * Combines this scope's abort signal with the parent's. It is created only when it is first read, because
   * the parent's signal keeps a reference to it, and most store handles never need it.
   */
  #signal: AbortSignal | undefined

  constructor(parent?: LifecycleScope) {
    this.#parent = parent
  }

  /** Aborts with `invalid-store` when this scope or its parent is closed. */
  get signal(): AbortSignal {
    this.#signal ??= anySignal(this.#aborter.signal, this.#parent?.signal)
    return this.#signal
  }

  throwIfClosed(): void {
    this.#aborter.signal.throwIfAborted()
    this.#parent?.throwIfClosed()
  }

  /** The scope of the client or node that this scope belongs to. */
  get root(): LifecycleScope {
    return this.#parent?.root ?? this
  }

  /**
   * Registers `cleanup` to run whenever this scope or its parent is closed. Returns a function that
   * unregisters it.
   */
  onClose(cleanup: Cleanup): () => void {
    // In Cloudflare Workers the context may have ended with its request, and would then never run the cleanup.
    const runAsOwner: RunInContext = hasIsolatedRequests ? (run) => run() : captureAsyncContext()
    return this.#add((reason) => cleanup(reason, runAsOwner))
  }

  #add(cleanup: BoundCleanup): () => void {
    const removeFromParent = this.#parent === undefined ? undefined : this.#parent.#add(cleanup)
    this.#cleanups.add(cleanup)
    return () => {
      this.#cleanups.delete(cleanup)
      removeFromParent?.()
    }
  }

  /**
   * Closes the scope, and waits for its cleanups. Later calls fail with the message "SUBJECT is closed",
   * where `subject` is a text such as `The client`.
   */
  async close(subject: string): Promise<void> {
    const reason = new TrivetError('invalid-store', `${subject} is closed`)
    this.#aborter.abort(reason)
    const cleanups = [...this.#cleanups]
    const results: Promise<unknown>[] = []
    let isStalled = false
    while (cleanups.length > 0) {
      const wave = cleanups.splice(0, cleanupsPerWave).map((cleanup) => cleanup(reason))
      results.push(...wave)
      if (cleanups.length > 0 && !isStalled) isStalled = !(await settlesWithin(wave, maxWaveMs))
    }
    await Promise.all(results)
  }
}

function settlesWithin(promises: readonly Promise<unknown>[], ms: number): Promise<boolean> {
  return new Promise((resolve) => {
    const timer = setTimeout(() => resolve(false), ms)
    void Promise.allSettled(promises).then(() => {
      clearTimeout(timer)
      resolve(true)
    })
  })
}
