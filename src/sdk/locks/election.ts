// Elections: a lock whose holder everybody can see, with all changes.

import type { Backend } from '../backend.ts'
import { checkOptions } from '../options.ts'
import { anySignal } from '../runtime.ts'
import type { Scope } from '../scope.ts'
import type { CallOptions } from '../types.ts'
import { type CampaignOptions, campaign } from './campaign.ts'
import { acquire, type Lock, type LockOptions } from './lock.ts'
import { type Holder, LockQueue } from './queue.ts'

export type Leader = {
  /** What the leader has published of itself, such as its address. */
  readonly value: string
  /** The fencing token of its lock. Later leaders have larger ones. */
  readonly token: number
}

/**
 * An election among all that run under one name.
 *
 * ```ts
 * const election = store.elect('scheduler')
 * await using lead = await election.run({ value: 'http://10.0.0.7:8080' })
 * ```
 */
export interface Election {
  readonly name: string
  /** Waits until this candidate leads. It leads until the lock is released or its signal aborts. */
  run(options?: LockOptions): Promise<Lock>
  /**
   * Calls `lead` each time that this candidate leads. `lead` should end when the signal of its lock aborts. If the lock is lost, or
   * `lead` fails by an outage, the candidate campaigns again once `lead` has ended. Otherwise the call releases the lock, and
   * ends as `lead` does.
   *
   * ```ts
   * await election.campaign((lock) => schedule({ fence: lock, signal: lock.signal }), { signal })
   * ```
   */
  campaign<Result>(lead: (lock: Lock) => Result | Promise<Result>, options?: CampaignOptions): Promise<Result>
  /** The current leader; undefined when there is none. A leader that has died still counts until its lock expires. */
  leader(options?: CallOptions): Promise<Leader | undefined>
  /** Yields the current leader and then every change. Resumes and ends as `Store.watch` does. */
  watch(options?: CallOptions): AsyncIterable<Leader | undefined>
}

export class NamedElection implements Election {
  readonly #backend: Backend
  readonly #scope: Scope
  readonly #queue: LockQueue

  constructor(backend: Backend, lock: { readonly store: string; readonly name: string }, scope: Scope) {
    this.#backend = backend
    this.#scope = scope
    this.#queue = new LockQueue(backend, lock)
  }

  get name(): string {
    return this.#queue.name
  }

  run(options: LockOptions = {}): Promise<Lock> {
    return acquire(this.#queue, this.#scope, options)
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
    const [first] = await this.#queue.listAll(options)
    return leaderOf(first)
  }

  async *watch(options: CallOptions = {}): AsyncGenerator<Leader | undefined, void, undefined> {
    checkOptions('this call', options)
    const signal = anySignal(this.#scope.signal, options.signal)
    for await (const first of this.#queue.holders({ signal })) yield leaderOf(first)
  }
}

function leaderOf(first: Holder | undefined): Leader | undefined {
  return first === undefined ? undefined : { value: first.value, token: first.revision }
}
