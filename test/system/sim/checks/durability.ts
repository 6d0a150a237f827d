// Records the terms, votes and entries that each node has made durable, and checks that no restart loses
// them.

import type { HardState } from '../../../../src/raft/types.ts'
import type { Core, Inside, Observed, Watched } from './observed.ts'

/** The state that a node must still have after any crash. */
type Durable = { hardState: HardState; savedIndex: number; savedTerm: number }

export class Durability {
  readonly #observed: Observed
  /** For each voter and term, the candidate that got the vote. */
  readonly #votes = new Map<string, string>()
  readonly #durable = new Map<string, Durable>()
  /**
   * The machines whose log was corrupted and that have not rejoined since. Other nodes may still count their
   * earlier votes and acknowledgements.
   */
  readonly #exempted = new Set<string>()
  /**
   * For each machine, how many times its node has lost its log. Other nodes may still count its earlier votes
   * and acknowledgements.
   */
  readonly #losses = new Map<string, number>()

  constructor(observed: Observed) {
    this.#observed = observed
  }

  /** Whether the machine has durably stored the committed entry at `index`. */
  hasCommitted({ peer }: Watched, index: number): boolean {
    const { savedIndex = 0, savedTerm = 0 } = this.#durable.get(peer) ?? {}
    // A long enough log has the entry if its last term is the entry's term, or at least the term in which the
    // entry was committed.
    const committed = this.#observed.committed[index]
    return (
      committed !== undefined &&
      savedIndex >= index &&
      (savedTerm === committed.term || savedTerm >= committed.by)
    )
  }

  /**
   * Whether a node has durably stored an entry. It asks the Raft core of a running node, and uses the last
   * known position of a stopped node.
   */
  has(peer: string, index: number, term: number): boolean {
    if (this.#exempted.has(peer) || this.#losses.has(peer)) return true
    const machine = this.#observed.machineOf(peer)
    const log = machine?.node?.internals?.replica.raft.log
    if (log !== undefined) return index <= log.savedIndex && log.term(index) === term
    // For a stopped node, only its last durable position is known. It also had all entries before that
    // position.
    const durable = this.#durable.get(peer)
    return durable !== undefined && durable.savedIndex >= index
  }

  /** Whether the machine has ever lost durable data. */
  hasLost(peer: string): boolean {
    return this.#losses.has(peer)
  }

  /** Whether the machine has lost durable data, and has not rejoined since. */
  isExempt(peer: string): boolean {
    return this.#exempted.has(peer)
  }

  /**
   * Records that a fault has destroyed durable data of this machine, so that its earlier votes and
   * acknowledgements are no longer checked.
   */
  exempt(machine: Watched): void {
    this.#durable.delete(machine.peer)
    this.#exempted.add(machine.peer)
    this.#losses.set(machine.peer, (this.#losses.get(machine.peer) ?? 0) + 1)
  }

  /** Checks that a restarted node still has the term, vote and entries that it had made durable. */
  restarted(machine: Watched, { replica, wal }: Inside): void {
    const { recovered } = wal
    if (this.#exempted.delete(machine.peer)) this.#durable.delete(machine.peer)
    const durable = this.#durable.get(machine.peer)
    if (durable === undefined) return
    const { term, votedFor } = recovered.hardState
    const { hardState, savedIndex, savedTerm } = durable
    this.#observed.must(
      term > hardState.term ||
        (term === hardState.term && (hardState.votedFor === undefined || votedFor === hardState.votedFor)),
      'the durable term and vote never go back',
      () => `${machine.id} came back with ${term}/${votedFor} after ${hardState.term}/${hardState.votedFor}`,
    )
    const has = replica.raft.log.term(savedIndex)
    this.#observed.must(
      savedIndex <= recovered.base.index || has === savedTerm,
      'what was saved is there after a restart',
      () => `${machine.id} had ${savedIndex}/${savedTerm}, and came back with ${has} at that index`,
    )
  }

  /** Records the position up to which the node's log is durable now. */
  saved(machine: Watched, { log }: Core): void {
    const durable = this.#durableOf(machine)
    durable.savedIndex = log.savedIndex
    durable.savedTerm = log.term(log.savedIndex) ?? 0
  }

  /** Records that a node acknowledges entries, which means that its term must be durable. */
  acknowledged(peer: string, term: number): void {
    const machine = this.#observed.machineOf(peer)
    if (machine === undefined) return
    const durable = this.#durableOf(machine)
    if (term > durable.hardState.term) durable.hardState = { term, votedFor: undefined }
  }

  /**
   * Records that a node grants a vote or requests votes, which means that its vote must be durable. Checks
   * that it votes once per term.
   */
  voted(voter: string, candidate: string, term: number): void {
    // A node that has lost its log may vote again in a term in which it has already voted.
    const key = `${voter}/${term}/${this.#losses.get(voter) ?? 0}`
    const other = this.#votes.get(key)
    this.#observed.must(
      other === undefined || other === candidate,
      'one vote in a term',
      () => `${voter} voted for ${other} and ${candidate} in ${term}`,
    )
    this.#votes.set(key, candidate)
    const machine = this.#observed.machineOf(voter)
    if (machine === undefined) return
    const durable = this.#durableOf(machine)
    if (term >= durable.hardState.term) durable.hardState = { term, votedFor: candidate }
  }

  #durableOf(machine: Watched): Durable {
    let durable = this.#durable.get(machine.peer)
    if (durable === undefined) {
      durable = { hardState: { term: 0, votedFor: undefined }, savedIndex: 0, savedTerm: 0 }
      this.#durable.set(machine.peer, durable)
    }
    return durable
  }
}
