// The reply to a command that went through the log. It has a revision and a timing even if the state machine
// refused the command.

import type { CommandResult, WriteTiming } from '../node/node-api.ts'
import { TrivetError } from '../protocol/errors.ts'
import { isOutcome, type Outcome } from '../store/model/outcomes.ts'
import { type CommandSender, errorForRefusal, type MessageOverrides } from './refusals.ts'

export class Reply<Type extends Outcome['type']> {
  /**
   * The outcome as the state machine returned it. A caller that expects frequent refusals inspects this field
   * instead of calling `unwrap`, because creating the error for a refusal costs more time than the write
   * itself.
   */
  readonly outcome: Outcome
  /** The revision of this node's state after the command. */
  readonly revision: number
  readonly timing: WriteTiming
  readonly #successType: Type
  readonly #sender: CommandSender
  readonly #messageOverrides: MessageOverrides | undefined

  constructor(result: CommandResult, successType: Type, sender: CommandSender, messages?: MessageOverrides) {
    this.outcome = result.outcome
    this.revision = result.revision
    this.timing = result.timing
    this.#successType = successType
    this.#sender = sender
    this.#messageOverrides = messages
  }

  /** Whether the request was a retry, and the outcome is that of its first attempt. */
  get replayed(): boolean {
    return this.outcome.replayed === true
  }

  /** Returns the outcome if the command succeeded. Throws a `TrivetError` if the command was refused. */
  unwrap(): Extract<Outcome, { type: Type }> {
    const { outcome } = this
    if (isOutcome(outcome, this.#successType)) return outcome
    if (outcome.type === 'refused') throw errorForRefusal(outcome, this.#sender, this.#messageOverrides)
    // The outcome has the wrong type if the client has used one sequence number of its session for two kinds
    // of writes. The cluster takes the second write for a retry, and returns the outcome of the first.
    if (this.replayed) {
      throw new TrivetError(
        'invalid-request',
        'The session has already used this sequence number for another kind of write: give each new write a new number',
      )
    }
    throw new Error(`the node returned ${outcome.type} for a command whose success is ${this.#successType}`)
  }
}
