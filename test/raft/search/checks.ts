// The Raft invariants (figure 3), which the search checks after every input of every member, in addition to
// the core's own assertions.

import type { Replica } from './replica.ts'

/** The facts about the past that the checks need, and that no single member has to remember. */
export type History = {
  /** The terms that have had a leader. */
  readonly termsWithLeader: readonly number[]
  /** The terms of the committed entries, and for each the term in which it was committed. */
  readonly committed: readonly number[]
  readonly committedIn: readonly number[]
}

/**
 * Throws if the step from `before` to `replica` violates an invariant. Returns the history including this
 * step.
 */
export function check(history: History, before: Replica, replica: Replica, all: readonly Replica[]): History {
  const { id, terms, status } = replica
  let { termsWithLeader, committed, committedIn } = history
  if (status.role === 'leader' && before.status.role !== 'leader') {
    if (termsWithLeader.includes(status.term))
      throw new Error(`election safety: ${id} is the second leader of term ${status.term}`)
    termsWithLeader = [...termsWithLeader, status.term].sort()
  }
  for (let at = 0; at < status.commitIndex; at++) {
    const term = committed[at]
    if (term === undefined) {
      committed = terms.slice(0, at + 1)
      committedIn = [...committedIn, status.term]
    } else if (term !== terms[at])
      throw new Error(`state-machine safety: ${id} commits ${at + 1}/${terms[at]}, others ${at + 1}/${term}`)
  }
  for (const other of all) {
    const last = terms.findLastIndex((term, at) => term === other.terms[at])
    for (let at = 0; at < last; at++) {
      if (terms[at] !== other.terms[at])
        throw new Error(`log matching: ${id} and ${other.id} share entry ${last + 1}, but not ${at + 1}`)
    }
    if (other.status.role !== 'leader') continue
    const lost = committed.findIndex(
      (term, at) => (committedIn[at] ?? 0) <= other.status.term && other.terms[at] !== term,
    )
    if (lost >= 0)
      throw new Error(`leader completeness: ${other.id} leads without ${lost + 1}/${committed[lost]}`)
  }
  // The id of a read is the number of entries that were committed when it began.
  // An entry of a later term also releases a read, so that entry must not be among them either.
  for (const { id: floor, position } of replica.reads) {
    if (position !== undefined && (position.index < floor || position.term < (committed[floor - 1] ?? 0)))
      throw new Error(
        `stale read: ${id} reads at ${position.index}/${position.term}, and ${floor} was committed before`,
      )
  }
  return termsWithLeader === history.termsWithLeader && committed === history.committed
    ? history
    : { termsWithLeader, committed, committedIn }
}
