// Records what clients did and saw, in the order of events. A history can be stored as lines of JSON, and turned into
// calls for the checker.

import type { Operation, Result } from './key-value.ts'
import type { Call } from './model.ts'

export type Request = {
  readonly client: string
  readonly node: string
  readonly operation: Operation
  /** A read may take effect up to so many milliseconds before its call. */
  readonly maxStale?: number | undefined
}

/** Times are in milliseconds since the recording began. The order of the events is exact. The checker needs times only for `maxStale`. */
export type HistoryEvent = { readonly call: number; readonly time: number } & (
  | ({ readonly type: 'invoke' } & Request)
  | { readonly type: 'ok'; readonly result: Result }
  /** The call had no effect and will have none. */
  | { readonly type: 'fail'; readonly reason: string }
  /** The outcome is unknown: the call may have taken effect, may still do so, or may never do so. */
  | { readonly type: 'info'; readonly reason: string }
)

/** A call that is under way. It ends once. If its client ends first, its outcome counts as unknown (`info`). */
export type Invocation = {
  ok(result: Result): void
  fail(reason: string): void
  info(reason: string): void
}

/** Records one process's clients. */
export class History {
  readonly #events: HistoryEvent[] = []
  readonly #now: () => number
  readonly #begun: number
  #calls = 0

  constructor(now: () => number = () => performance.now()) {
    this.#now = now
    this.#begun = now()
  }

  get events(): readonly HistoryEvent[] {
    return this.#events
  }

  /** Must be called before the request is sent. The end must be recorded after the answer has arrived. */
  invoke(what: Request): Invocation {
    const call = this.#calls++
    this.#events.push({ type: 'invoke', call, time: this.#time(), ...what })
    let ended = false
    const end = (event: HistoryEvent) => {
      if (ended) throw new Error(`call ${call} ends twice`)
      ended = true
      this.#events.push(event)
    }
    return {
      ok: (result) => end({ type: 'ok', call, time: this.#time(), result }),
      fail: (reason) => end({ type: 'fail', call, time: this.#time(), reason }),
      info: (reason) => end({ type: 'info', call, time: this.#time(), reason }),
    }
  }

  #time(): number {
    return Math.round((this.#now() - this.#begun) * 1000) / 1000
  }
}

/** The calls of a history, for `check`. Those that failed are left out: they are as if never made. */
export function callsOf(events: readonly HistoryEvent[]): Call<Operation, Result>[] {
  const ends = new Map<number, { readonly at: number; readonly event: HistoryEvent }>()
  for (const [at, event] of events.entries()) {
    if (event.type !== 'invoke') ends.set(event.call, { at, event })
  }
  const calls: Call<Operation, Result>[] = []
  for (const [at, event] of events.entries()) {
    if (event.type !== 'invoke') continue
    const end = ends.get(event.call)
    if (end?.event.type === 'fail') continue
    const { operation, client, node, time, maxStale } = event
    const until = end === undefined ? '' : end.event.time.toFixed(1)
    const bound = maxStale === undefined ? '' : `, maxStale ${maxStale} ms`
    const note = `${client} at ${node}, ${time.toFixed(1)}–${until} ms${bound}`
    const result = end?.event.type === 'ok' ? end.event.result : undefined
    const returned = end === undefined || result === undefined ? Number.POSITIVE_INFINITY : end.at
    const invoked = maxStale === undefined ? at : positionAt(events, time - maxStale, at)
    calls.push({ operation, result, invoked, returned, note })
  }
  return calls
}

/** Times are rounded to this many milliseconds. */
const resolution = 0.001

/** The position between the events before this time and the others. It is before `end`. */
function positionAt(events: readonly HistoryEvent[], time: number, end: number): number {
  let first = end
  while ((events[first - 1]?.time ?? Number.NEGATIVE_INFINITY) >= time - resolution) first--
  return first - 0.5
}

const format = 1

/** One line for each event, after a line that names the format. */
export function toLines(events: readonly HistoryEvent[]): string {
  return [{ history: format }, ...events].map((line) => `${JSON.stringify(line)}\n`).join('')
}

/** Throws, with the number of the line, for what `toLines` has not written. */
export function fromLines(text: string): HistoryEvent[] {
  const [head, ...lines] = text.split('\n')
  if (head !== JSON.stringify({ history: format }))
    throw new Error(`Line 1 does not begin a history of format ${format}.`)
  if (lines.pop() !== '') throw new Error(`Line ${lines.length + 2} is cut short.`)
  const begun = new Set<number>()
  const ended = new Set<number>()
  return lines.map((line, at) => {
    const event = parse(line, at + 2)
    const isInvoke = event.type === 'invoke'
    const known = isInvoke ? begun : ended
    if (known.has(event.call) || (!isInvoke && !begun.has(event.call)))
      throw new Error(`Line ${at + 2}: call ${event.call} ${isInvoke ? 'begins twice' : 'cannot end here'}.`)
    known.add(event.call)
    return event
  })
}

const required = { invoke: 'operation', ok: 'result', fail: 'reason', info: 'reason' } as const

function parse(line: string, number: number): HistoryEvent {
  try {
    const event: unknown = JSON.parse(line)
    if (isEvent(event)) return event
  } catch (cause) {
    throw new Error(`Line ${number} is not JSON.`, { cause })
  }
  throw new Error(`Line ${number} is not an event of a history.`)
}

/** Written by this file: looked at as far as a mix-up would show. */
function isEvent(event: unknown): event is HistoryEvent {
  if (typeof event !== 'object' || event === null) return false
  if (!('type' in event && 'call' in event && 'time' in event)) return false
  if (typeof event.call !== 'number' || typeof event.time !== 'number') return false
  const { type } = event
  if (type !== 'invoke' && type !== 'ok' && type !== 'fail' && type !== 'info') return false
  return required[type] in event
}
