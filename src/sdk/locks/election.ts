// Elections: a lock whose holder everybody can see, with all changes.

import { checkOptions } from '../options.ts'
import { anySignal } from '../runtime.ts'
import type { Scope } from '../scope.ts'
import type { CallOptions } from '../types.ts'
import { acquire, type Lock, type LockOptions } from './lock.ts'
import type { Holder, LockQueue } from './queue.ts'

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
  /** The current leader; undefined when there is none. A leader that has died still counts until its lock expires. */
  leader(options?: CallOptions): Promise<Leader | undefined>
  /** Yields the current leader and then every change. Resumes and ends as `Store.watch` does. */
  watch(options?: CallOptions): AsyncIterable<Leader | undefined>
}

export class NamedElection implements Election {
  readonly #scope: Scope
  readonly #queue: LockQueue

  constructor(queue: LockQueue, scope: Scope) {
    this.#scope = scope
    this.#queue = queue
  }

  get name(): string {
    return this.#queue.name
  }

  run(options: LockOptions = {}): Promise<Lock> {
    return acquire(this.#queue, this.#scope, options)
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
