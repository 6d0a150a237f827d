// Records the calls of clients and their results, in order. A history can be stored as JSON lines, and
// converted into calls for the linearizability checker.

import type { Operation, Result } from './key-value.ts'
import type { Call } from './model.ts'

export type CallRequest = {
  readonly client: string
  readonly node: string
  readonly operation: Operation
  /** For a stale read: it may return the state of up to this many milliseconds before the call. */
  readonly maxStale?: number | undefined
}

/**
 * The start (`invoke`) or the end of a call. `time` is in milliseconds since the recording began. The checker
 * uses the events' order in the list to decide which calls overlap. It needs `time` only for reads with
 * `maxStale`.
 */
export type HistoryEvent = { readonly call: number; readonly time: number } & (
  | ({ readonly type: 'invoke' } & CallRequest)
  | { readonly type: 'ok'; readonly result: Result }
  /** The call had no effect and will have none. */
  | { readonly type: 'fail'; readonly reason: string }
  /** The outcome is unknown: the call may have taken effect, may still do so, or may never do so. */
  | { readonly type: 'info'; readonly reason: string }
)

/**
 * A call in progress. Call one of these methods when it ends: `ok` if it succeeded, `fail` if it had no
 * effect, and `info` if its outcome is unknown. A call that never ends counts as unknown too.
 */
export type Invocation = {
  ok(result: Result): void
  fail(reason: string): void
  info(reason: string): void
}

/** Records the calls of all clients in one process. */
export class History {
  readonly #events: HistoryEvent[] = []
  readonly #now: () => number
  readonly #startTime: number
  #callCount = 0

  constructor(now: () => number = () => performance.now()) {
    this.#now = now
    this.#startTime = now()
  }

  get events(): readonly HistoryEvent[] {
    return this.#events
  }

  /**
   * Records the start of a call. Call it before the request is sent, and record the end after the response
   * has arrived.
   */
  invoke(request: CallRequest): Invocation {
    const call = this.#callCount++
    this.#events.push({ type: 'invoke', call, time: this.#elapsedMs(), ...request })
    let hasEnded = false
    const recordEnd = (event: HistoryEvent) => {
      if (hasEnded) throw new Error(`call ${call} ends twice`)
      hasEnded = true
      this.#events.push(event)
    }
    return {
      ok: (result) => recordEnd({ type: 'ok', call, time: this.#elapsedMs(), result }),
      fail: (reason) => recordEnd({ type: 'fail', call, time: this.#elapsedMs(), reason }),
      info: (reason) => recordEnd({ type: 'info', call, time: this.#elapsedMs(), reason }),
    }
  }

  #elapsedMs(): number {
    return Math.round((this.#now() - this.#startTime) * 1000) / 1000
  }
}

/**
 * Converts the events of a history into calls for `checkLinearizability`. Omits failed calls, because they
 * had no effect.
 */
export function callsOf(events: readonly HistoryEvent[]): Call<Operation, Result>[] {
  const endByCall = new Map<number, { readonly index: number; readonly event: HistoryEvent }>()
  for (const [index, event] of events.entries()) {
    if (event.type !== 'invoke') endByCall.set(event.call, { index, event })
  }
  const calls: Call<Operation, Result>[] = []
  for (const [index, event] of events.entries()) {
    if (event.type !== 'invoke') continue
    const callEnd = endByCall.get(event.call)
    if (callEnd?.event.type === 'fail') continue
    const { operation, client, node, time, maxStale } = event
    const endTimeText = callEnd === undefined ? '' : callEnd.event.time.toFixed(1)
    const stalenessText = maxStale === undefined ? '' : `, maxStale ${maxStale} ms`
    const originText = `${client} at ${node}, ${time.toFixed(1)}–${endTimeText} ms${stalenessText}`
    const result = callEnd?.event.type === 'ok' ? callEnd.event.result : undefined
    const returnedAt =
      callEnd === undefined || result === undefined ? Number.POSITIVE_INFINITY : callEnd.index
    const invokedAt = maxStale === undefined ? index : positionAt(events, time - maxStale, index)
    calls.push({ operation, result, invokedAt, returnedAt, originText })
  }
  return calls
}

/** Recorded times are rounded to this many milliseconds. */
const resolutionMs = 0.001

/**
 * Converts a time to a position in the list of events, so that it can be compared with the indexes of events.
 * The position lies halfway between the last event before `time` and the next event. It is less than the
 * index `end`.
 */
function positionAt(events: readonly HistoryEvent[], time: number, end: number): number {
  let firstIndex = end
  while ((events[firstIndex - 1]?.time ?? Number.NEGATIVE_INFINITY) >= time - resolutionMs) firstIndex--
  return firstIndex - 0.5
}

const formatVersion = 1

/** Serializes a history: a header line with the format version, and then one JSON line for each event. */
export function serializeHistory(events: readonly HistoryEvent[]): string {
  return [{ history: formatVersion }, ...events].map((line) => `${JSON.stringify(line)}\n`).join('')
}

/** Parses the output of `serializeHistory`. For any other input it throws an error with the line number. */
export function parseHistory(text: string): HistoryEvent[] {
  const [headerLine, ...lines] = text.split('\n')
  if (headerLine !== JSON.stringify({ history: formatVersion }))
    throw new Error(`Line 1 does not begin a history of format ${formatVersion}.`)
  if (lines.pop() !== '') throw new Error(`Line ${lines.length + 2} is cut short.`)
  const startedCalls = new Set<number>()
  const endedCalls = new Set<number>()
  return lines.map((line, index) => {
    const event = parseEvent(line, index + 2)
    const isInvoke = event.type === 'invoke'
    const seenCalls = isInvoke ? startedCalls : endedCalls
    if (seenCalls.has(event.call) || (!isInvoke && !startedCalls.has(event.call)))
      throw new Error(
        `Line ${index + 2}: call ${event.call} ${isInvoke ? 'begins twice' : 'cannot end here'}.`,
      )
    seenCalls.add(event.call)
    return event
  })
}

const requiredFieldByType = { invoke: 'operation', ok: 'result', fail: 'reason', info: 'reason' } as const

function parseEvent(line: string, lineNumber: number): HistoryEvent {
  try {
    const event: unknown = JSON.parse(line)
    if (isEvent(event)) return event
  } catch (cause) {
    throw new Error(`Line ${lineNumber} is not JSON.`, { cause })
  }
  throw new Error(`Line ${lineNumber} is not an event of a history.`)
}

/**
 * Whether a parsed line looks like an event of a history. The check is shallow, because `serializeHistory`
 * wrote the input, so it only needs to detect a file of another kind.
 */
function isEvent(event: unknown): event is HistoryEvent {
  if (typeof event !== 'object' || event === null) return false
  if (!('type' in event && 'call' in event && 'time' in event)) return false
  if (typeof event.call !== 'number' || typeof event.time !== 'number') return false
  const { type } = event
  if (type !== 'invoke' && type !== 'ok' && type !== 'fail' && type !== 'info') return false
  return requiredFieldByType[type] in event
}
