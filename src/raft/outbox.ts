// Queues outgoing Raft messages, and delays those that make a claim about this replica's disk until that
// claim is true.
//
// An ordinary message may be sent at once. A vote, an acknowledgement or a vote request is called a promise.
// A promise depends on the term, the vote and the log entries at the moment when it is made. So it is sent
// only after the save that contains them, and every earlier save, has finished.

import { assert } from './assert.ts'
import type { Log } from './log.ts'
import type { Action, HardState, MemberId, Message } from './types.ts'

export type SaveAction = Extract<Action, { type: 'save' }>

export type OutboxOptions = {
  readonly self: MemberId
  /** The term and vote that are on disk when the process starts. */
  readonly hardState: HardState
  /**
   * A save that takes this many ticks counts as stalled. A leader then transfers leadership, and any other
   * replica does not campaign (rule 14).
   */
  readonly saveStallTicks: number
}

/** A save in progress, with the votes and acknowledgements (promises) that may be sent once it is durable. */
type PendingSave = {
  readonly action: SaveAction
  readonly promises: readonly Message[]
  elapsedTicks: number
}

export class Outbox {
  readonly #options: OutboxOptions
  readonly #log: Log
  /** The messages that may be sent at once. */
  #messages: Message[] = []
  /** The messages that may be sent only after the next save. */
  #messagesAwaitingSave: Message[] = []
  /** The term and vote in the last save action, remembered so that only changes are saved. */
  #submittedHardState: HardState
  #runningSave: PendingSave | undefined
  #isStalled = false

  constructor(options: OutboxOptions, log: Log) {
    this.#options = options
    this.#log = log
    this.#submittedHardState = options.hardState
  }

  /** True if a save has taken too long, and no save has finished since. */
  get isSaveStalled(): boolean {
    return this.#isStalled
  }

  get isSaving(): boolean {
    return this.#runningSave !== undefined
  }

  tick(): void {
    if (this.#runningSave === undefined) return
    this.#runningSave.elapsedTicks++
    if (this.#runningSave.elapsedTicks >= this.#options.saveStallTicks) this.#isStalled = true
  }

  send(message: Message): void {
    this.#messages.push(message)
  }

  /**
   * Queues a vote, a vote request or an acknowledgement until the next save is durable. A candidate's vote
   * for itself is queued too. It is not sent over the network, but returned by `onSaved`.
   */
  sendAfterSave(message: Message): void {
    if (message.type !== 'appended' || !this.#mergeAcknowledgement(message))
      this.#messagesAwaitingSave.push(message)
  }

  /**
   * Merges an acknowledgement into a queued one for the same leader and term, so that the appends that arrive
   * during a save share one acknowledgement. Returns false if none is queued.
   */
  #mergeAcknowledgement(message: Extract<Message, { type: 'appended' }>): boolean {
    const position = this.#messagesAwaitingSave.findLastIndex(
      ({ type, to }) => type === 'appended' && to === message.to,
    )
    const queuedAcknowledgement = this.#messagesAwaitingSave[position]
    if (queuedAcknowledgement?.type !== 'appended' || queuedAcknowledgement.term !== message.term)
      return false
    if (message.matchIndex > queuedAcknowledgement.matchIndex) this.#messagesAwaitingSave[position] = message
    return true
  }

  /** Removes and returns all messages that may be sent now. */
  takeMessages(): readonly Message[] {
    const messages = this.#messages
    this.#messages = []
    return messages
  }

  /** Returns the next save action. Undefined while a save is in progress, or if there is nothing to save. */
  nextSave(hardState: HardState): SaveAction | undefined {
    if (this.#runningSave !== undefined) return undefined
    const entries = this.#log.takeUnsavedEntries()
    const promises = this.#messagesAwaitingSave
    this.#messagesAwaitingSave = []
    const submittedHardState = this.#submittedHardState
    const isHardStateChanged =
      hardState.term !== submittedHardState.term || hardState.votedFor !== submittedHardState.votedFor
    if (entries.length === 0 && !isHardStateChanged) {
      // There is nothing to save, so the state behind the queued votes and acknowledgements is already
      // durable. They may be sent now.
      const promisesToSelf = this.#releasePromises(promises)
      assert(promisesToSelf.length === 0, 'a candidate votes for itself in a term that is not durable yet')
      return undefined
    }
    this.#submittedHardState = hardState
    const action: SaveAction = {
      type: 'save',
      hardState: isHardStateChanged ? hardState : undefined,
      entries,
    }
    this.#runningSave = { action, promises, elapsedTicks: 0 }
    return action
  }

  /**
   * Records that the save is durable, and releases the votes and acknowledgements that waited for it. Returns
   * the messages that this replica addressed to itself, namely a candidate's own vote (rule 5).
   */
  onSaved(action: SaveAction): readonly Message[] {
    const runningSave = this.#runningSave
    assert(runningSave?.action === action, 'the finished save is the running save')
    this.#runningSave = undefined
    this.#isStalled = false
    const lastEntry = action.entries.at(-1)
    if (lastEntry !== undefined) this.#log.markSaved(lastEntry)
    return this.#releasePromises(runningSave.promises)
  }

  #releasePromises(promises: readonly Message[]): readonly Message[] {
    const { self } = this.#options
    for (const promise of promises) if (promise.to !== self) this.#messages.push(promise)
    return promises.filter((promise) => promise.to === self)
  }
}
