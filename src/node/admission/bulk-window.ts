// Limits how many keys of bulk writes a node has on their way through the log. In the log a write can no longer
// be refused, so a burst that is too large would end with `outcome-unknown`. Here the writes wait in the order
// of their arrival, and those that cannot finish in time are refused without effect.
//
// Decoding all requests of a burst would take the time that its first requests need. So a large request can
// wait here before it is decoded, too.

import { TrivetError } from '../../protocol/errors.ts'
import type { Clock } from '../../runtime/clock.ts'
import { EarliestDeadline, Waiter } from '../model/waiters.ts'
import type { WaitOptions } from '../node-api.ts'
import { type CommandResults, type EncodedCommands, failAll, isOutcomeUnknown } from '../writes/calls.ts'
import { firstWindowKeys, minWindowKeys, windowMs } from './bulk-window-size.ts'
import type { LeaderLag } from './leader-lag.ts'

type BulkWindowOptions = {
  /** The most bytes of commands that may wait. A single call may be larger. */
  readonly maxBytes: number
  /** Resolves when this node has applied what it has proposed, or has stopped waiting. Never rejects. */
  readonly waitUntilApplied: () => Promise<void>
  readonly leaderLag: Pick<LeaderLag, 'isBehind' | 'whenCaughtUp'>
  readonly clock: Pick<Clock, 'monotonic'>
}

type WaitingCall = {
  readonly bytes: number
  readonly wait: WaitOptions
  /** Called in the call's turn, so that the window counts its keys before the next call is considered. */
  readonly start: (() => Promise<CommandResults>) | undefined
  readonly waiter: Waiter<CommandResults | TrivetError>
  readonly refuseAt: number
}

/** A call with fewer keys never waits here, so a flood delays it only by the window. */
export const minBulkKeys = 50

/**
 * A team with fewer keys than this in the window and its queue overtakes the other teams' floods. Such calls have
 * a second window of the same size, because they could otherwise keep the first window full for ever.
 */
const guaranteedKeysPerTeam = 1000

/** A call waits for at most this fraction of its time. */
const maxWaitFraction = 0.8

/** A call that has waited needs this many times the duration of the last call, or it is refused. */
const durationMargin = 1.5

export class BulkWindow {
  readonly #options: BulkWindowOptions
  readonly #waitingCalls = new Set<WaitingCall>()
  /** The requests that are not decoded yet. They have no `start`. */
  readonly #waitingRequests = new Set<WaitingCall>()
  readonly #deadlines = new EarliestDeadline()
  /** The waiting and proposed keys of each team that has any. */
  readonly #keysByTeam = new Map<string | undefined, number>()
  #waitingBytes = 0
  #proposedKeys = 0
  /** The part of `#proposedKeys` in the second window. */
  #overtakingKeys = 0
  /** The applied keys. The count fades over `windowMs`, but not while no keys are proposed. */
  #recentKeys = 0
  #fadedAt = 0
  /** When a call would end if it had started at the end of the last call, with a margin. */
  #minDeadline = 0

  constructor(options: BulkWindowOptions) {
    this.#options = options
  }

  get waitingCount(): number {
    return this.#waitingCalls.size + this.#waitingRequests.size
  }

  mustWait({ keyCount = 0, team, deadline }: WaitOptions): boolean {
    return keyCount >= minBulkKeys && this.#hasQueue(deadline) && !this.#mayOvertake(team)
  }

  /** Calls `propose` when the window has room, and settles with its results. Or refuses all commands. */
  run(
    commands: EncodedCommands,
    wait: WaitOptions,
    propose: () => Promise<CommandResults>,
  ): Promise<CommandResults> {
    if (!this.mustWait(wait)) return this.runNow(wait, propose)
    let bytes = 0
    for (const command of commands) if (command instanceof Uint8Array) bytes += command.length
    return this.#wait(this.#waitingCalls, wait, bytes, () => this.#start(wait, propose)).then((results) =>
      results instanceof TrivetError ? failAll(commands, results) : results,
    )
  }

  /** Like `run`, after `mustWait` has returned false. That depends on the time, so a second check could differ. */
  runNow(wait: WaitOptions, propose: () => Promise<CommandResults>): Promise<CommandResults> {
    const { keyCount = 0 } = wait
    if (keyCount < minBulkKeys) return propose()
    const proposal = this.#start(wait, propose, { overtakes: this.#hasQueue(wait.deadline) })
    this.#advance()
    return proposal
  }

  /** See `NodeApi.waitForBulkRoom`. */
  async waitForRoom(wait: WaitOptions): Promise<void> {
    // Each arrival lets one request go, so that the ticks do not limit the rate of requests with few keys.
    this.#advance()
    if ((this.waitingCount === 0 && !this.#isFull(wait.deadline)) || this.#mayOvertake(wait.team)) return
    // The request counts as large, so that no later request of its team overtakes it.
    const refusal = await this.#wait(
      this.#waitingRequests,
      { ...wait, keyCount: guaranteedKeysPerTeam },
      0,
      undefined,
    )
    if (refusal instanceof TrivetError) throw refusal
  }

  /** Call this at every tick of the replica. */
  tick(now: number): void {
    if (this.#deadlines.mayHavePassed(now)) {
      for (const call of [...this.#waitingCalls, ...this.#waitingRequests]) {
        if (call.refuseAt > now) this.#deadlines.add(call.refuseAt)
        else this.#end(call, overloadedError())
      }
    }
    this.#advance()
  }

  /** Refuses all calls that wait. */
  close(error: TrivetError): void {
    for (const call of [...this.#waitingCalls, ...this.#waitingRequests]) this.#end(call, error)
  }

  #wait(
    queue: Set<WaitingCall>,
    wait: WaitOptions,
    bytes: number,
    start: WaitingCall['start'],
  ): Promise<CommandResults | TrivetError> {
    const arrivedAt = this.#options.clock.monotonic()
    const maxWaitMs = maxWaitFraction * (wait.deadline - arrivedAt)
    if (queue.size > 0 && this.#waitingBytes + bytes > this.#options.maxBytes)
      return Promise.resolve(overloadedError())
    const waiter: WaitingCall['waiter'] = new Waiter(wait, () => this.#remove(call))
    const call = { bytes, wait, start, waiter, refuseAt: arrivedAt + maxWaitMs }
    if (waiter.isSettled) return waiter.promise
    queue.add(call)
    this.#countTeamKeys(wait, 1)
    this.#waitingBytes += bytes
    this.#deadlines.add(call.refuseAt)
    return waiter.promise
  }

  #hasQueue(deadline: number): boolean {
    return this.#waitingCalls.size > 0 || this.#isFull(deadline)
  }

  #isFull(deadline: number): boolean {
    const load = {
      recentKeys: this.#recentKeys,
      overtakingKeys: this.#overtakingKeys,
      isLeaderBehind: this.#options.leaderLag.isBehind,
    }
    const size = firstWindowKeys(load, deadline - this.#options.clock.monotonic())
    return this.#proposedKeys - this.#overtakingKeys >= size
  }

  #mayOvertake(team: string | undefined): boolean {
    return (
      (this.#keysByTeam.get(team) ?? 0) < guaranteedKeysPerTeam &&
      this.#overtakingKeys < minWindowKeys + this.#recentKeys
    )
  }

  #countTeamKeys({ team, keyCount = 0 }: WaitOptions, sign: 1 | -1): void {
    const keys = (this.#keysByTeam.get(team) ?? 0) + sign * keyCount
    if (keys === 0) this.#keysByTeam.delete(team)
    else this.#keysByTeam.set(team, keys)
  }

  #start(
    wait: WaitOptions,
    propose: () => Promise<CommandResults>,
    { overtakes = false } = {},
  ): Promise<CommandResults> {
    const { keyCount = 0 } = wait
    const startedAt = this.#fade()
    this.#proposedKeys += keyCount
    if (overtakes) this.#overtakingKeys += keyCount
    this.#countTeamKeys(wait, 1)
    const release = (appliedKeys: number): void => {
      this.#fade()
      this.#proposedKeys -= keyCount
      if (overtakes) this.#overtakingKeys -= keyCount
      this.#countTeamKeys(wait, -1)
      this.#recentKeys += appliedKeys
      this.#advance()
      if (this.#proposedKeys === 0 && this.waitingCount === 0) this.#minDeadline = 0
    }
    const finish = (appliedKeys: number): void => {
      const now = this.#options.clock.monotonic()
      if (appliedKeys > 0) this.#minDeadline = now + durationMargin * (now - startedAt)
      // The keys fade while they wait for the leader. Otherwise each of its long applies would widen the window.
      this.#options.leaderLag.whenCaughtUp(() =>
        release(appliedKeys * Math.exp((now - this.#options.clock.monotonic()) / windowMs)),
      )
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

  #advance(): void {
    for (const queue of [this.#waitingCalls, this.#waitingRequests]) {
      for (const call of queue) {
        const { waiter, start } = call
        if (waiter.deadline < this.#minDeadline) this.#end(call, overloadedError())
        else if (this.#isFull(waiter.deadline)) return
        else if (start === undefined) {
          // The request's keys are not known yet. So the next request follows when they are, or at a tick.
          this.#end(call, [])
          return
        } else {
          this.#remove(call)
          start().then(
            (results) => waiter.resolve(results),
            (error: unknown) => waiter.reject(error),
          )
        }
      }
    }
  }

  #end(call: WaitingCall, result: CommandResults | TrivetError): void {
    this.#remove(call)
    call.waiter.resolve(result)
  }

  #remove(call: WaitingCall): void {
    if (!this.#waitingRequests.delete(call) && !this.#waitingCalls.delete(call)) return
    this.#waitingBytes -= call.bytes
    this.#countTeamKeys(call.wait, -1)
  }
}

function overloadedError(): TrivetError {
  return new TrivetError(
    'overloaded',
    'This node has more large writes than it can finish in time, so this one has no effect: send fewer at once',
  )
}
