// Commands of this node that could be applied only after the rows of a large range are removed. They wait here, because in the log all
// later commands would wait with them (`safety.md`, rule 22).

import { TrivetError } from '../../protocol/errors.ts'
import type { StateMachine } from '../../store/state-machine.ts'
import type { CommandResult, SettledResult, WaitOptions } from '../node-api.ts'
import { EarliestDeadline, Waiter } from './waiters.ts'

type Removing = Pick<StateMachine, 'isRemovingLarge' | 'waitsForRemoval'>

type Results = readonly SettledResult<CommandResult>[]

type WaitingCommand = {
  readonly waiter: Waiter<Results>
  readonly size: number
  readonly propose: () => Promise<Results>
}

type RemovalWaitersOptions = {
  readonly maxWaiting: number
  readonly maxBytes: number
  readonly machine: () => Removing | undefined
}

/** They have no number yet, so waiting here changes neither outcomes nor deduplication. */
export class RemovalWaiters {
  readonly #machine: () => Removing | undefined
  readonly #maxWaiting: number
  readonly #maxBytes: number
  readonly #waiting = new Set<WaitingCommand>()
  readonly #deadlines = new EarliestDeadline()
  /** The command that was proposed last has no outcome yet. It may begin the next removal. */
  #isProposing = false
  #bytes = 0

  constructor(options: RemovalWaitersOptions) {
    this.#machine = options.machine
    this.#maxWaiting = options.maxWaiting
    this.#maxBytes = options.maxBytes
  }

  get waiting(): number {
    return this.#waiting.size
  }

  /** Whether this encoded command must go through `add`. */
  takes(bytes: Uint8Array): boolean {
    return this.#machine()?.waitsForRemoval(bytes) === true
  }

  /** Calls `propose` after the removal, and settles like it. The result is `overloaded` if the deadline comes first, or if too much waits. `size` is in bytes. */
  add(size: number, propose: WaitingCommand['propose'], options: WaitOptions): Promise<Results> {
    if (this.#waiting.size >= this.#maxWaiting || this.#bytes + size > this.#maxBytes)
      return Promise.resolve([{ error: stillRemoving() }])
    const waiter = new Waiter<Results>(options, () => this.#remove(command))
    const command = { waiter, size, propose }
    if (!waiter.settled) {
      this.#waiting.add(command)
      this.#bytes += size
    }
    this.#deadlines.note(waiter.deadline)
    return waiter.promise
  }

  tick(now: number): void {
    if (this.#deadlines.due(now)) this.#expire(now)
    this.#proposeNext()
  }

  close(error: TrivetError): void {
    for (const { waiter } of this.#waiting) waiter.resolve([{ error }])
    this.#waiting.clear()
    this.#bytes = 0
  }

  #remove(command: WaitingCommand): void {
    if (this.#waiting.delete(command)) this.#bytes -= command.size
  }

  #expire(now: number): void {
    for (const command of this.#waiting) {
      if (command.waiter.deadline > now) this.#deadlines.note(command.waiter.deadline)
      else {
        this.#remove(command)
        command.waiter.resolve([{ error: stillRemoving() }])
      }
    }
  }

  #proposeNext(): void {
    if (this.#waiting.size === 0 || this.#isProposing || this.#machine()?.isRemovingLarge === true) return
    const [first] = this.#waiting
    if (first === undefined) return
    this.#remove(first)
    this.#isProposing = true
    void first
      .propose()
      .then(
        (result) => first.waiter.resolve(result),
        (error: unknown) => first.waiter.reject(error),
      )
      .then(() => {
        this.#isProposing = false
        this.#proposeNext()
      })
  }
}

function stillRemoving(): TrivetError {
  return new TrivetError(
    'overloaded',
    'This node is still removing the keys of a large range, so the request has no effect: try again in a few seconds',
  )
}
