// The latency and errors of clients: how many of their requests were slow, and which errors they got.

import type { TrivetError } from './errors.ts'
import * as Type from './json-schema.ts'

/** A request is slow if its response begins after more than this many milliseconds. */
export const slowRequestMs = 250

const NamedCount = Type.Object({ name: Type.String(), count: Type.Number() }, { title: 'NamedCount' })

type NamedCount = Type.Static<typeof NamedCount>

export const RequestCounts = Type.Object(
  {
    /** The small requests for keys, which should be quick. */
    timed: Type.Number(),
    /** The timed requests that took over 250 ms, by the phase in which they waited longest. */
    slow: Type.Array(NamedCount),
    /** The operations that got an error, by code. */
    errors: Type.Array(NamedCount),
    /** The errors that an operator must act on, by code. */
    failures: Type.Array(NamedCount),
  },
  { title: 'RequestCounts', description: 'Slow requests by phase, and errors by code, most frequent first' },
)

export type RequestCounts = Type.Static<typeof RequestCounts>

const namedKinds = ['slow', 'errors', 'failures'] as const

type NamedKind = (typeof namedKinds)[number]

/** Adds up `RequestCounts`. Its memory is bounded, because phases and codes are closed sets. */
export class RequestTally {
  timed = 0
  readonly #byKind: Record<NamedKind, Map<string, number>> = {
    slow: new Map(),
    errors: new Map(),
    failures: new Map(),
  }

  count(kind: NamedKind, name: string, count = 1): void {
    const byName = this.#byKind[kind]
    byName.set(name, (byName.get(name) ?? 0) + count)
  }

  add(counts: RequestCounts): void {
    this.timed += counts.timed
    for (const kind of namedKinds) for (const { name, count } of counts[kind]) this.count(kind, name, count)
  }

  get counts(): RequestCounts {
    const listOf = (kind: NamedKind): NamedCount[] =>
      Array.from(this.#byKind[kind], ([name, count]) => ({ name, count })).sort(
        (one, other) => other.count - one.count,
      )
    return { timed: this.timed, slow: listOf('slow'), errors: listOf('errors'), failures: listOf('failures') }
  }
}

export function sumRequestCounts(parts: readonly (RequestCounts | undefined)[]): RequestCounts {
  const sum = new RequestTally()
  for (const counts of parts) if (counts !== undefined) sum.add(counts)
  return sum.counts
}

/**
 * Whether an operator must act on an error. That excludes a caller's mistake, an answer such as a missing
 * key, and one user's or tenant's own limit. It also excludes a node that starts or stops, because clients then move on.
 */
export function isFailure({ code, status, field = '' }: TrivetError): boolean {
  if (code === 'quota-exceeded' || code === 'overloaded') return !/ of a (user|subject|minter)$/.test(field)
  return status >= 500 && code !== 'not-ready' && code !== 'shutting-down'
}
