// Makes reads with `minRevision` wait until this node has applied that revision.

import { TrivetError } from '../../protocol/errors.ts'
import { EarliestDeadline, Waiter } from '../model/waiters.ts'
import type { WaitOptions } from '../node-api.ts'

type RevisionWaiter = { readonly revision: number; readonly waiter: Waiter<void> }

export class RevisionWaiters {
  readonly #maxWaiting: number
  /** Returns the revision that this node has applied. */
  readonly #appliedRevision: () => number
  #waiters: RevisionWaiter[] = []
  readonly #deadlines = new EarliestDeadline()

  constructor(options: { readonly maxWaiting: number; readonly appliedRevision: () => number }) {
    this.#maxWaiting = options.maxWaiting
    this.#appliedRevision = options.appliedRevision
  }

  /** The number of reads that wait. */
  get waitingCount(): number {
    return this.#waiters.length
  }

  /** Resolves once `revision` is applied. Rejects with `overloaded` or `deadline-exceeded`. */
  add(revision: number, options: WaitOptions): Promise<void> {
    if (this.#appliedRevision() >= revision) return Promise.resolve()
    if (this.#waiters.length >= this.#maxWaiting) {
      const limit = this.#maxWaiting
      return Promise.reject(
        new TrivetError('overloaded', `${limit} reads are waiting for a revision already`, {
          field: 'waiting reads',
          limit,
          actual: limit + 1,
        }),
      )
    }
    const waiter = new Waiter<void>(options, () => this.#dropSettled())
    if (waiter.isSettled) return waiter.promise
    this.#deadlines.add(waiter.deadline)
    this.#waiters.push({ revision, waiter })
    return waiter.promise
  }

  /** Releases the reads whose revision is now applied. Call this after every apply. */
  releaseAppliedReads(): void {
    if (this.#waiters.length === 0) return
    const appliedRevision = this.#appliedRevision()
    for (const { revision, waiter } of this.#waiters) if (revision <= appliedRevision) waiter.resolve()
    this.#dropSettled()
  }

  tick(now: number): void {
    if (!this.#deadlines.mayHavePassed(now)) return
    const appliedRevision = this.#appliedRevision()
    for (const { revision, waiter } of this.#waiters) {
      if (waiter.deadline > now) this.#deadlines.add(waiter.deadline)
      else {
        const detail = `This node has applied revision ${appliedRevision}, not yet ${revision}`
        waiter.reject(new TrivetError('deadline-exceeded', detail))
      }
    }
    this.#dropSettled()
  }

  close(reason: TrivetError): void {
    for (const { waiter } of this.#waiters) waiter.reject(reason)
    this.#waiters = []
  }

  #dropSettled(): void {
    this.#waiters = this.#waiters.filter(({ waiter }) => !waiter.isSettled)
  }
}
