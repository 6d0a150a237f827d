// Limits how many keys of bulk writes a node has on their way through the log. In the log a write can no longer
// be refused, so a burst that is too large would end with `outcome-unknown`. Here the writes wait in the order
// of their arrival, and those that cannot finish in time are refused without effect.

import { TrivetError } from '../../protocol/errors.ts'
import type { Clock } from '../../runtime/clock.ts'
import { EarliestDeadline, Waiter } from '../model/waiters.ts'
import type { WaitOptions } from '../node-api.ts'
import { type CommandResults, type EncodedCommands, failAll, isOutcomeUnknown } from '../writes/calls.ts'

type BulkWindowOptions = {
  /** The most bytes of commands that may wait. A single call may be larger. */
  readonly maxBytes: number
  /** Resolves when this node has applied what it has proposed, or has stopped waiting. Never rejects. */
  readonly waitUntilApplied: () => Promise<void>
  readonly clock: Pick<Clock, 'monotonic'>
}

type WaitingCall = {
  readonly commands: EncodedCommands
  readonly bytes: number
  readonly keyCount: number
  readonly propose: () => Promise<CommandResults>
  readonly waiter: Waiter<CommandResults>
  readonly arrivedAt: number
  readonly refuseAt: number
}

/** A call with fewer keys never waits here, so a flood delays it only by the window. */
const minBulkKeys = 50

/**
 * The window has this many keys, plus those that were applied in about the last `windowMs`. So it grows until
 * a write takes longer than that time, however fast or distant the members are.
 */
const minWindowKeys = 5000
const windowMs = 500

/** A call waits for at most this fraction of its time. */
const maxWaitFraction = 0.8

/** A call that has waited needs this many times the duration of the last call, or it is refused. */
const durationMargin = 1.5

export class BulkWindow {
  readonly #options: BulkWindowOptions
  readonly #waitingCalls = new Set<WaitingCall>()
  readonly #deadlines = new EarliestDeadline()
  #waitingBytes = 0
  #proposedKeys = 0
  /** The applied keys. The count fades over `windowMs`, but not while no keys are proposed. */
  #recentKeys = 0
  #fadedAt = 0

  constructor(options: BulkWindowOptions) {
    this.#options = options
  }

  get waitingCount(): number {
    return this.#waitingCalls.size
  }

  mustWait({ keyCount = 0 }: WaitOptions): boolean {
    return keyCount >= minBulkKeys && (this.#waitingCalls.size > 0 || this.#isFull)
  }

  /** Calls `propose` when the window has room, and settles with its results. Or refuses all commands. */
  run(
    commands: EncodedCommands,
    wait: WaitOptions,
    propose: WaitingCall['propose'],
  ): Promise<CommandResults> {
    const { keyCount = 0, deadline } = wait
    if (keyCount < minBulkKeys) return propose()
    if (!this.mustWait(wait)) return this.#start(keyCount, propose)
    const arrivedAt = this.#options.clock.monotonic()
    const maxWaitMs = maxWaitFraction * (deadline - arrivedAt)
    const bytes = commands.reduce(
      (sum, command) => sum + (command instanceof Uint8Array ? command.length : 0),
      0,
    )
    const [oldestCall] = this.#waitingCalls
    if (
      oldestCall !== undefined &&
      (arrivedAt - oldestCall.arrivedAt > maxWaitMs || this.#waitingBytes + bytes > this.#options.maxBytes)
    )
      return Promise.resolve(failAll(commands, overloadedError()))
    const waiter = new Waiter<CommandResults>(wait, () => this.#remove(call))
    const call: WaitingCall = {
      commands,
      bytes,
      keyCount,
      propose,
      waiter,
      arrivedAt,
      refuseAt: arrivedAt + maxWaitMs,
    }
    if (waiter.isSettled) return waiter.promise
    this.#waitingCalls.add(call)
    this.#waitingBytes += bytes
    this.#deadlines.add(call.refuseAt)
    return waiter.promise
  }

  /** Call this at every tick of the replica. */
  tick(now: number): void {
    if (!this.#deadlines.mayHavePassed(now)) return
    for (const call of this.#waitingCalls) {
      if (call.refuseAt > now) this.#deadlines.add(call.refuseAt)
      else this.#refuse(call, overloadedError())
    }
  }

  /** Refuses all calls that wait. */
  close(error: TrivetError): void {
    for (const call of this.#waitingCalls) this.#refuse(call, error)
  }

  get #isFull(): boolean {
    return this.#proposedKeys >= minWindowKeys + this.#recentKeys
  }

  #start(keyCount: number, propose: WaitingCall['propose']): Promise<CommandResults> {
    const startedAt = this.#fade()
    this.#proposedKeys += keyCount
    const finish = (appliedKeys: number): void => {
      const now = this.#fade()
      this.#proposedKeys -= keyCount
      this.#recentKeys += appliedKeys
      this.#startWaitingCalls(now + durationMargin * (now - startedAt))
    }
    // The commands may still be in the log. Otherwise clients that hang up could fill it.
    const finishLater = () => this.#options.waitUntilApplied().then(() => finish(0))
    const proposal = propose()
    void proposal.then((results) => {
      if (results.some(isOutcomeUnknown)) void finishLater()
      else finish(results.some((result) => 'value' in result) ? keyCount : 0)
    }, finishLater)
    return proposal
  }

  /** Brings `#recentKeys` up to date, and returns the time. */
  #fade(): number {
    const now = this.#options.clock.monotonic()
    if (this.#proposedKeys > 0) this.#recentKeys *= Math.exp((this.#fadedAt - now) / windowMs)
    this.#fadedAt = now
    return now
  }

  #startWaitingCalls(minDeadline: number): void {
    for (const call of this.#waitingCalls) {
      const { waiter, keyCount, propose } = call
      if (waiter.deadline < minDeadline) this.#refuse(call, overloadedError())
      else if (this.#isFull) return
      else {
        this.#remove(call)
        this.#start(keyCount, propose).then(
          (results) => waiter.resolve(results),
          (error: unknown) => waiter.reject(error),
        )
      }
    }
  }

  #refuse(call: WaitingCall, error: TrivetError): void {
    this.#remove(call)
    call.waiter.resolve(failAll(call.commands, error))
  }

  #remove(call: WaitingCall): void {
    if (this.#waitingCalls.delete(call)) this.#waitingBytes -= call.bytes
  }
}

function overloadedError(): TrivetError {
  return new TrivetError(
    'overloaded',
    'This node has more large writes than it can finish in time, so this one has no effect: send fewer at once',
  )
}
