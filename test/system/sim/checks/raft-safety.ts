// Checks the safety properties of Raft (figure 3 of the paper): log matching, election safety, leader
// append-only, leader completeness and state-machine safety.

import type { Entry } from '../../../../src/raft/types.ts'
import type { Durability } from './durability.ts'
import type { LogIdentities } from './log-identities.ts'
import type { Core, Observed, Seen, Watched } from './observed.ts'

type RaftSafetyOptions = {
  readonly durability: Durability
  readonly logs: LogIdentities
  /** Called when an entry is seen in any log for the first time. */
  readonly onAppend: (machine: Watched, core: Core, entry: Entry) => void
  /** Called when an entry is committed at any node for the first time. */
  readonly onCommit: (entry: Entry) => void
}

export class RaftSafety {
  readonly #observed: Observed
  readonly #options: RaftSafetyOptions
  /** The id of the leader, by term. */
  readonly #leaders = new Map<number, string>()

  constructor(observed: Observed, options: RaftSafetyOptions) {
    this.#observed = observed
    this.#options = options
  }

  /** The number of terms that had a leader. */
  get elections(): number {
    return this.#leaders.size
  }

  /**
   * Log matching (section 5.3): entries with the same index and term are the same on all nodes, and so are
   * all entries before them.
   */
  checkLog(machine: Watched, core: Core, from: number): void {
    const { log } = core
    const begin = Math.max(from, log.base.index + 1)
    for (const entry of entriesFrom(log, begin)) {
      const key = `${entry.index}/${entry.term}`
      const previousTerm = log.term(entry.index - 1) ?? -1
      const known = this.#observed.known.get(key)
      if (known === undefined) {
        this.#observed.known.set(key, { entry, previousTerm, number: this.#observed.known.size })
        this.#options.onAppend(machine, core, entry)
      } else {
        this.#observed.must(
          isSameEntry(known.entry, entry),
          'log matching: one entry for an index and term',
          () => `${key} at ${machine.id}`,
        )
        this.#observed.must(
          known.previousTerm === previousTerm,
          'log matching: one history before an index and term',
          () => `${key} at ${machine.id} follows term ${previousTerm}, elsewhere ${known.previousTerm}`,
        )
      }
    }
  }

  /**
   * Checks election safety, leader append-only and leader completeness. `seen` is the node's state before the
   * last event.
   */
  checkLeader(machine: Watched, core: Core, seen: Seen): void {
    const { log, term } = core
    const other = this.#leaders.get(term)
    this.#observed.must(
      other === undefined || other === machine.id,
      'election safety',
      () => `${other} and ${machine.id} lead term ${term}`,
    )
    if (seen.role === 'leader' && seen.term === term) {
      this.#observed.must(
        log.lastIndex >= seen.lastIndex && log.term(seen.lastIndex) === seen.lastTerm,
        'a leader only appends',
        () => `${machine.id} had ${seen.lastIndex}/${seen.lastTerm}`,
      )
      return
    }
    this.#leaders.set(term, machine.id)
    this.#observed.transcript.write(`${machine.id} leads term ${term} from ${log.lastIndex}/${log.lastTerm}`)
    for (const [index, committed] of this.#observed.committed.entries()) {
      if (committed === undefined || committed.by >= term || index <= log.base.index) continue
      this.#observed.must(
        log.term(index) === committed.term,
        'leader completeness',
        () => `${machine.id} leads ${term} without ${index}/${committed.term}`,
      )
    }
    this.#options.logs.elected(machine, core)
  }

  /**
   * Checks the entries that a node has newly committed. `before` is the node's commit index before the last
   * event.
   */
  checkCommit(machine: Watched, core: Core, before: number): void {
    const { log, term } = core
    this.#observed.must(
      log.commitIndex > before,
      'the commit index only grows',
      () => `${machine.id}: ${before}, then ${log.commitIndex}`,
    )
    for (let index = Math.max(before, log.base.index) + 1; index <= log.commitIndex; index++) {
      const entryTerm = log.term(index) ?? -1
      const committed = this.#observed.committed[index]
      if (committed !== undefined) {
        this.#observed.must(
          committed.term === entryTerm,
          'state-machine safety',
          () => `${machine.id} commits ${index}/${entryTerm}, others ${index}/${committed.term}`,
        )
        continue
      }
      this.#mustBeDurable(machine, core, index, entryTerm)
      this.#observed.committed[index] = { term: entryTerm, by: term }
      const entry = this.#observed.known.get(`${index}/${entryTerm}`)?.entry
      if (entry === undefined) throw new Error(`${index}/${entryTerm} was seen in no log`)
      this.#options.onCommit(entry)
    }
  }

  /** `machine` is the first to commit the entry: the leader, or a follower by rule 40. */
  #mustBeDurable(machine: Watched, core: Core, index: number, term: number): void {
    const { log } = core
    this.#observed.must(
      log.term(log.commitIndex) === core.term,
      'only an entry of the current term is committed by counting (section 5.4.2)',
      () => `${log.commitIndex} in term ${core.term}`,
    )
    const { members } = (core.role === 'leader' ? log.configuration : log.committedConfiguration)
      .configuration
    const voters = members.filter(({ voter }) => voter).map(({ peer }) => peer)
    const having = voters.filter((voter) => this.#options.durability.has(voter, index, term))
    this.#observed.must(
      having.length * 2 > voters.length,
      'what is committed is durable on a quorum',
      () => `${index}/${term} is on ${having.join(', ') || 'no disk'}`,
    )
    this.#options.logs.counted(machine, { index, term }, { having, voters })
  }
}

/**
 * The log's entries from index `begin` on that are still in memory. Evicted entries were already checked
 * earlier.
 */
function entriesFrom(log: Core['log'], begin: number): readonly Entry[] {
  for (let from = begin; from <= log.lastIndex; from++) {
    const entries = log.slice(from, Number.MAX_SAFE_INTEGER)
    if (entries !== undefined) return entries
  }
  return []
}

function isSameEntry(one: Entry, other: Entry): boolean {
  if (one === other) return true
  if (one.type === 'commands' && other.type === 'commands') {
    return Buffer.from(one.data).equals(other.data)
  }
  return JSON.stringify(one) === JSON.stringify(other)
}
