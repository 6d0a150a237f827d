// The state that the checks of `observer.ts` share: the machines, the entries seen so far, and the function
// that reports a violation.

import type { Node } from '../../../../src/node/node.ts'
import type { Replica } from '../../../../src/node/replica/replica.ts'
import type { Entry } from '../../../../src/raft/types.ts'
import type { Transcript } from '../../../../src/testing/simulator/transcript.ts'

export type Inside = NonNullable<Node['internals']>
export type Core = Replica['raft']
export type Position = { readonly index: number; readonly term: number }

/** A machine to observe, with the node that runs on it now. */
export type Watched = {
  readonly id: string
  readonly peer: string
  readonly process: object
  readonly clockOffsetMs: number
  readonly node: Node | undefined
  readonly hasState: boolean
  readonly startCount: number
}

/**
 * An entry as it was first seen. Every log with this index and term must have the same entry, preceded by an
 * entry of `previousTerm`. `number` counts the entries that were seen before it.
 */
type Known = { readonly entry: Entry; readonly previousTerm: number; readonly number: number }

/**
 * A committed entry. `by` is the term of the leader that committed it. Every leader of a later term must have
 * the entry.
 */
type Committed = { readonly term: number; readonly by: number }

/** The last observed Raft state of one incarnation of a node. */
export type Seen = {
  readonly replica: Replica
  term: number
  role: string
  lastIndex: number
  lastTerm: number
  savedIndex: number
  commitIndex: number
  lastApplied: number
}

export type Observed = {
  /** Every entry seen so far, keyed by `index/term`. Only `raft-safety.ts` adds to it. */
  readonly known: Map<string, Known>
  /** The committed entries, by index. Only `raft-safety.ts` adds to it. */
  readonly committed: (Committed | undefined)[]
  readonly transcript: Transcript
  readonly machineOf: (peer: string) => Watched | undefined
  /** Returns a node's Raft core. Undefined while the node is not participating in the cluster. */
  readonly coreOf: (peer: string) => Core | undefined
  /** Reports a violation of `invariant` unless `isTrue`. */
  readonly must: (isTrue: boolean, invariant: string, facts: () => string) => void
}
