// Leader election: a lock whose holder every client can read and watch.

import type { Backend } from '../model/backend.ts'
import { checkOptions } from '../model/options.ts'
import type { CallOptions } from '../model/types.ts'
import { anySignal } from '../support/runtime.ts'
import type { LifecycleScope } from '../support/scope.ts'
import { type CampaignOptions, campaign } from './campaign.ts'
import { acquireLock, type Lock, type LockOptions } from './lock.ts'
import { LockQueue, type TicketWithHolderValue } from './queue.ts'

export type Leader = {
  /** The `value` that the leader has passed to `run` or `campaign`, such as its address. */
  readonly value: string
  /** The fencing token of the leader's lock. Every later leader has a larger token. */
  readonly token: number
}

/**
 * An election among all candidates that use the same name in a store.
 *
 * ```ts
 * const election = store.elect('scheduler')
 * await using lead = await election.run({ value: 'http://10.0.0.7:8080' })
 * ```
 */
export interface Election {
  readonly name: string
  /**
   * Waits until this candidate is the leader, and resolves with its lock. The candidate leads until the lock
   * is released or the lock's signal aborts. Rejects like `Store.lock`.
   */
  run(options?: LockOptions): Promise<Lock>
  /**
   * Calls `lead` each time that this candidate becomes the leader. `lead` should end when the signal of its
   * lock aborts. If the lock is lost, or an outage makes `lead` fail, the candidate waits for `lead` to end
   * and campaigns again. Otherwise the call releases the lock, and ends with the result or error of `lead`.
   *
   * ```ts
   * await election.campaign((lock) => schedule({ fence: lock, signal: lock.signal }), { signal })
   * ```
   */
  campaign<Result>(lead: (lock: Lock) => Result | Promise<Result>, options?: CampaignOptions): Promise<Result>
  /**
   * Resolves with the current leader, or with undefined if there is none. A dead leader still counts until
   * its lock expires.
   */
  leader(options?: CallOptions): Promise<Leader | undefined>
  /**
   * Yields the current leader, and then each new leader. Yields undefined while there is no leader. Resumes
   * and ends like `Store.watch`.
   *
   * ```ts
   * for await (const leader of election.watch()) console.log(leader?.value)
   * ```
   */
  watch(options?: CallOptions): AsyncIterable<Leader | undefined>
}

export class NamedElection implements Election {
  readonly #backend: Backend
  readonly #scope: LifecycleScope
  readonly #queue: LockQueue

  constructor(
    backend: Backend,
    lock: { readonly store: string; readonly name: string },
    scope: LifecycleScope,
  ) {
    this.#backend = backend
    this.#scope = scope
    this.#queue = new LockQueue(backend, lock)
  }

  get name(): string {
    return this.#queue.name
  }

  run(options: LockOptions = {}): Promise<Lock> {
    return acquireLock(this.#queue, this.#scope, options)
  }

  campaign<Result>(
    lead: (lock: Lock) => Result | Promise<Result>,
    options: CampaignOptions = {},
  ): Promise<Result> {
    return campaign({ backend: this.#backend, queue: this.#queue, scope: this.#scope }, lead, options)
  }

  async leader(options: CallOptions = {}): Promise<Leader | undefined> {
    checkOptions('this call', options)
    this.#scope.throwIfClosed()
    const [holder] = await this.#queue.listAllTickets(options)
    return leaderOf(holder)
  }

  async *watch(options: CallOptions = {}): AsyncGenerator<Leader | undefined, void, undefined> {
    checkOptions('this call', options)
    const signal = anySignal(this.#scope.signal, options.signal)
    for await (const holder of this.#queue.holders({ signal })) yield leaderOf(holder)
  }
}

function leaderOf(holder: TicketWithHolderValue | undefined): Leader | undefined {
  return holder === undefined ? undefined : { value: holder.value, token: holder.revision }
}
