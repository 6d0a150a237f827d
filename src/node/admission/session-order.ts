// Keeps a session's writes to each key in their order of arrival, even if some of them wait for admission
// (`safety.md`, rule 16).
//
// A client need not wait for an earlier range delete or transaction on a key, unless it sends
// `Trivet-Order: client`. Without this module its write would overtake that command while its cost is
// measured, and would then be deleted or overwritten. The header cannot be required, because the SDK in a
// browser does not send it.

import { TrivetError } from '../../protocol/errors.ts'
import { countWhile } from '../../runtime/binary-search.ts'
import type { Clock } from '../../runtime/clock.ts'
import { decodeCommand, requestIdOf, tokenHashOf } from '../../store/commands/commands.ts'
import type { Command, Operation } from '../../store/model/commands.ts'
import { formatLimits } from '../../store/model/limits.ts'
import { keysNamedBy } from '../../store/model/overlap.ts'
import { type RowNameRange, unionOfRanges } from '../../store/rows/tombstone.ts'
import { withDeadline } from '../model/waiters.ts'
import type { WaitOptions } from '../node-api.ts'
import type { EncodedCommands } from '../writes/calls.ts'

/** A call (the commands that a client has submitted together) that is not proposed yet. */
type UnproposedCall = {
  /**
   * The key ranges that the call may write, prefixed by their store's name. The ranges are sorted and
   * disjoint.
   */
  readonly writtenRanges: readonly RowNameRange[]
  /**
   * True if the call only deletes ranges. Two such calls may be reordered, because either order deletes the
   * same keys.
   */
  readonly onlyDeletesRanges: boolean
  readonly leftQueue: Promise<void>
}

type SessionQueue = { readonly calls: Set<UnproposedCall>; writtenRangeCount: number }

/** A call's position in the queue of its session. */
export type QueuePosition = {
  /**
   * Resolves when the earlier calls on the same keys have left the queue. Undefined if there are none.
   * Rejects with `overloaded` or with the signal's reason.
   */
  readonly earlierCallsDone: Promise<void> | undefined
  /**
   * Removes the call from the queue. Call this when its commands are proposed or have failed. Calling it
   * twice is harmless.
   */
  readonly leave: () => void
}

/**
 * A new call normally waits only for the earlier calls of its session that write the same keys. If the
 * session has more key ranges queued than this, the call waits for all earlier calls instead, because
 * comparing the ranges would block the event loop.
 */
const maxComparedRanges = 16_384

export class SessionOrder {
  readonly #clock: Clock
  readonly #sessions = new Map<string, SessionQueue>()

  constructor(clock: Clock) {
    this.#clock = clock
  }

  /**
   * Whether an earlier call of the same session is still unproposed. If not, a cheap call can be proposed
   * without entering the queue.
   */
  hasEarlierCallInSession(commands: EncodedCommands): boolean {
    const sessionKey = this.#sessions.size === 0 ? undefined : sessionOf(commands)
    return sessionKey !== undefined && this.#sessions.has(sessionKey)
  }

  /** Adds a call to its session's queue. Returns undefined if the commands have no session. */
  enter(commands: EncodedCommands, wait: WaitOptions): QueuePosition | undefined {
    const sessionKey = sessionOf(commands)
    if (sessionKey === undefined) return undefined
    const session = this.#sessions.get(sessionKey) ?? { calls: new Set(), writtenRangeCount: 0 }
    // Refuse the call at once if the session has reached its limit of unfinished writes, because apply would
    // refuse it anyway.
    if (session.calls.size >= formatLimits.sessionWrites)
      return { earlierCallsDone: Promise.reject(overloadedError()), leave: () => {} }
    const leftQueue = Promise.withResolvers<void>()
    const call = { ...writtenRangesOf(commands), leftQueue: leftQueue.promise }
    const hasTooManyRanges = session.writtenRangeCount > maxComparedRanges
    const earlierCalls = [...session.calls].filter((other) => hasTooManyRanges || mustKeepOrder(other, call))
    this.#sessions.set(sessionKey, session)
    session.calls.add(call)
    session.writtenRangeCount += call.writtenRanges.length
    const leave = (): void => {
      if (!session.calls.delete(call)) return
      session.writtenRangeCount -= call.writtenRanges.length
      if (session.calls.size === 0) this.#sessions.delete(sessionKey)
      leftQueue.resolve()
    }
    if (earlierCalls.length === 0) return { earlierCallsDone: undefined, leave }
    const earlierCallsDone = Promise.all(earlierCalls.map((other) => other.leftQueue)).then(() => undefined)
    // Wait for at most half of the timeout. The call needs the other half to commit, or its outcome would be
    // unknown.
    const deadline = (this.#clock.monotonic() + wait.deadline) / 2
    return {
      earlierCallsDone: withDeadline(earlierCallsDone, { ...wait, deadline }, this.#clock, overloadedError),
      leave,
    }
  }
}

function sessionOf(commands: EncodedCommands): string | undefined {
  const firstEncoded = commands.find((bytes) => bytes instanceof Uint8Array)
  if (firstEncoded === undefined) return undefined
  const requestId = requestIdOf(firstEncoded)
  return requestId?.type === 'session' ? `${tokenHashOf(firstEncoded)} ${requestId.session}` : undefined
}

function writtenRangesOf(commands: EncodedCommands): Omit<UnproposedCall, 'leftQueue'> {
  const writtenRanges: RowNameRange[] = []
  let onlyDeletesRanges = true
  for (const bytes of commands) {
    for (const operation of bytes instanceof Uint8Array ? operationsOf(decodeCommand(bytes)) : []) {
      if (operation.type === 'get' || operation.type === 'head' || operation.type === 'exists') continue
      writtenRanges.push(...keysNamedBy(operation))
      onlyDeletesRanges &&= !('key' in operation)
    }
  }
  return { writtenRanges: unionOfRanges(writtenRanges), onlyDeletesRanges }
}

function operationsOf(command: Command): readonly (Command | Operation)[] {
  return command.type === 'transaction' ? [...command.then, ...command.else] : [command]
}

function mustKeepOrder(earlier: UnproposedCall, later: UnproposedCall): boolean {
  if (earlier.onlyDeletesRanges && later.onlyDeletesRanges) return false
  return earlier.writtenRanges.some(({ from, to }) => {
    const candidateRange = later.writtenRanges[countWhile(later.writtenRanges, (range) => range.to <= from)]
    return candidateRange !== undefined && candidateRange.from < to
  })
}

function overloadedError(): TrivetError {
  return new TrivetError(
    'overloaded',
    'An earlier large request of this session still waits, so this write has no effect: try again in a few seconds',
  )
}
