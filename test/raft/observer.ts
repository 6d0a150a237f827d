// Checks the invariants of Raft (figure 3) and of `safety.md` after every step of every replica, with access
// to all disks.

import { assert } from '../../src/raft/assert.ts'
import { isRegistered } from '../../src/raft/log-identity.ts'
import type { Progress } from '../../src/raft/progress.ts'
import type { Raft } from '../../src/raft/raft.ts'
import type { Configuration, Entry, MemberId, Message, Position } from '../../src/raft/types.ts'
import type { InstallAction, RaftNode, SaveAction } from './raft-node.ts'

/**
 * An entry as the observer first saw it. Every log with this index and term must have the same entry,
 * preceded by an entry of `previousTerm`.
 */
type Known = { readonly entry: Entry; readonly previousTerm: number }

/**
 * A committed entry. `by` is the term of the leader that committed it. Every leader of a later term must have
 * the entry.
 */
type Committed = { readonly term: number; readonly by: number }

/** The last observed state of a replica. It is discarded when the replica crashes. */
type Seen = {
  term: number
  leading: boolean
  lastIndex: number
  lastTerm: number
  commitIndex: number
  /**
   * The last match index of each follower. The key is the `Progress` object, because a member that rejoins or
   * has lost its log gets a new one.
   */
  matched: WeakMap<Progress, number>
}

/** Thrown when an invariant is violated. The message names the invariant. */
class SafetyViolation extends Error {
  override readonly name = 'SafetyViolation'
}

function must(isTrue: boolean, invariant: string, facts: () => string): void {
  if (!isTrue) throw new SafetyViolation(`${invariant}: ${facts()}`)
}

export class Observer {
  readonly #nodes: ReadonlyMap<MemberId, RaftNode>
  readonly #knownEntries = new Map<string, Known>()
  readonly #leaders = new Map<number, MemberId>()
  /**
   * `voter/term` → the candidate that got the vote. After losing its log, a member may vote again in the same
   * term.
   */
  readonly #votes = new Map<string, { readonly candidate: MemberId; readonly losses: number }[]>()
  /** How many times each member has lost its log. */
  readonly #losses = new Map<MemberId, number>()
  /**
   * For each member and index, the term of the entry that the member last made durable. The leader may rely
   * on it even if the disk is lost later.
   */
  readonly #durable = new Map<MemberId, number[]>()
  /** The entry with index `i` is at position `i - 1`. */
  readonly #committed: Committed[] = []
  readonly #applied: Entry[] = []
  /** Read id → the commit index when the read was requested. */
  readonly #reads = new Map<number, number>()
  /** Term → the highest index that its leader has announced as saved. */
  readonly #announced = new Map<number, number>()
  readonly #seen = new Map<MemberId, Seen>()

  constructor(nodes: ReadonlyMap<MemberId, RaftNode>) {
    this.#nodes = nodes
    for (const { id, disk } of nodes.values()) {
      for (const entry of disk.entries) this.#recordEntry(entry, disk.term(entry.index - 1))
      this.#durable.set(
        id,
        disk.entries.map(({ term }) => term),
      )
    }
  }

  /** How many members lost their log and were admitted again. */
  rebuilt = 0
  /** How many entries a follower has committed before its leader. */
  followerCommits = 0

  /** The highest index that any member has committed. */
  get commitIndex(): number {
    return this.#committed.length
  }

  get committedTerms(): readonly number[] {
    return this.#committed.map(({ term }) => term)
  }

  crashed(id: MemberId): void {
    this.#seen.delete(id)
  }

  /**
   * Records that a member has lost its log. The member has forgotten its votes and acknowledgements, but
   * other members may have counted them.
   */
  lostLog(id: MemberId): void {
    this.#losses.set(id, (this.#losses.get(id) ?? 0) + 1)
  }

  /** Checks one replica. Call this after every input, before any resulting action is performed. */
  check(node: RaftNode, raft: Raft): void {
    const { log, term, role } = raft
    const seen = this.#seenOf(node, raft)
    must(term >= seen.term, 'terms only grow', () => `${node.id} went from ${seen.term} to ${term}`)
    must(
      node.disk.term(log.savedIndex) === log.term(log.savedIndex),
      'what counts as saved is on the disk',
      () => `${node.id} up to ${log.savedIndex}`,
    )
    if (seen.lastIndex !== log.lastIndex || seen.lastTerm !== log.lastTerm) this.#matchLog(node, raft)
    if (role === 'leader') this.#checkLeader(node, raft, seen)
    if (log.commitIndex !== seen.commitIndex) this.#checkCommit(node, raft, seen)
    seen.term = term
    seen.leading = role === 'leader'
    seen.lastIndex = log.lastIndex
    seen.lastTerm = log.lastTerm
    seen.commitIndex = log.commitIndex
  }

  #seenOf(node: RaftNode, raft: Raft): Seen {
    let seen = this.#seen.get(node.id)
    if (seen === undefined) {
      const { term } = node.disk.hardState
      must(
        raft.term === term,
        'a start goes on from the disk',
        () => `${node.id} has ${raft.term}, not ${term}`,
      )
      seen = { term, leading: false, lastIndex: 0, lastTerm: 0, commitIndex: 0, matched: new WeakMap() }
      this.#seen.set(node.id, seen)
    }
    return seen
  }

  #recordEntry(entry: Entry, previousTerm: number | undefined): void {
    assert(previousTerm !== undefined, 'a log has no gaps')
    const key = `${entry.index}/${entry.term}`
    const known = this.#knownEntries.get(key)
    if (known === undefined) this.#knownEntries.set(key, { entry, previousTerm })
    else {
      must(known.entry === entry, 'log matching: one entry for an index and term', () => key)
      must(
        known.previousTerm === previousTerm,
        'log matching: one history before an index and term',
        () => `${key} follows terms ${known.previousTerm} and ${previousTerm}`,
      )
    }
  }

  /**
   * Log matching (section 5.3): compares all entries above the commit index with the known entries of each
   * index and term.
   */
  #matchLog(node: RaftNode, raft: Raft): void {
    const { log } = raft
    let from = Math.max(log.commitIndex, log.appliedIndex) + 1
    while (from <= log.lastIndex) {
      const entries = log.slice(from, Number.MAX_SAFE_INTEGER) ?? this.#onDisk(node, from)
      for (const entry of entries) {
        must(entry.index === from, 'entries stand at their index', () => `${node.id} at ${from}`)
        must(log.term(from) === entry.term, 'runs of terms tell the truth', () => `${node.id} at ${from}`)
        this.#recordEntry(entry, log.term(from - 1))
        from++
      }
    }
  }

  /** Entries that are no longer in memory, read from the disk. */
  #onDisk(node: RaftNode, index: number): readonly Entry[] {
    const entry = node.disk.entry(index)
    assert(entry !== undefined, `what is not in the memory of ${node.id} is on its disk`)
    return [entry]
  }

  /** The term of an entry in the member's log, or of a compacted entry that only its state covers. */
  #termAt(node: RaftNode, raft: Raft, index: number): number | undefined {
    return index < raft.log.base.index ? node.disk.term(index) : raft.log.term(index)
  }

  #checkLeader(node: RaftNode, raft: Raft, seen: Seen): void {
    const { log, term } = raft
    const other = this.#leaders.get(term)
    must(
      other === undefined || other === node.id,
      'election safety',
      () => `${other} and ${node.id} lead ${term}`,
    )
    if (!seen.leading || seen.term !== term) {
      this.#leaders.set(term, node.id)
      seen.matched = new WeakMap()
      const { hardState } = node.disk
      must(
        hardState.term === term && hardState.votedFor === node.id,
        'a candidate counts its own vote when that is durable (rule 5)',
        () => `${node.id} leads ${term} and has saved ${hardState.term}/${hardState.votedFor}`,
      )
      this.#mustHaveWon(raft, node.id)
      this.#committed.forEach((committed, at) => {
        must(
          committed.by >= term || this.#termAt(node, raft, at + 1) === committed.term,
          'leader completeness',
          () => `${node.id} leads ${term} without ${at + 1}/${committed.term}`,
        )
      })
    } else {
      must(
        log.lastIndex >= seen.lastIndex && this.#termAt(node, raft, seen.lastIndex) === seen.lastTerm,
        'a leader only appends',
        () => `${node.id} had ${seen.lastIndex}/${seen.lastTerm}`,
      )
    }
    for (const [peer, progress] of raft.progress ?? []) {
      const { matchIndex, nextIndex } = progress
      must(nextIndex > matchIndex, 'next is above match', () => `${node.id} about ${peer}`)
      must(
        matchIndex >= (seen.matched.get(progress) ?? 0),
        'matchIndex never goes back',
        () => `${node.id} about ${peer}`,
      )
      seen.matched.set(progress, matchIndex)
      const disk = this.#nodes.get(peer)?.disk
      if (disk === undefined || disk.hardState.term > term) continue
      // The leader may remember an earlier log of the member.
      const member = log.member(peer)
      if (this.#losses.has(peer) && (member === undefined || !isRegistered(member, disk.identity))) continue
      must(
        disk.term(matchIndex) === this.#termAt(node, raft, matchIndex),
        'matchIndex is durable at the follower',
        () =>
          `${node.id} believes that ${peer} has ${matchIndex}/${this.#termAt(node, raft, matchIndex)}, not ${disk.term(matchIndex)}`,
      )
    }
  }

  #mustHaveWon(raft: Raft, id: MemberId): void {
    const voters = raft.log.configuration.configuration.members.filter((member) => member.voter)
    const votes = voters.filter(({ peer }) => peer === id || this.#votedFor(peer, raft.term, id))
    must(
      votes.length * 2 > voters.length,
      'a majority voted for who leads',
      () => `${id} in term ${raft.term}`,
    )
  }

  #votedFor(peer: MemberId, term: number, candidate: MemberId): boolean {
    return (this.#votes.get(`${peer}/${term}`) ?? []).some((vote) => vote.candidate === candidate)
  }

  /**
   * Checks a vote that is being sent. It must be the voter's only vote in that term since the voter last lost
   * its log.
   */
  #voted(voter: MemberId, term: number, candidate: MemberId): void {
    const key = `${voter}/${term}`
    const losses = this.#losses.get(voter) ?? 0
    const votes = this.#votes.get(key) ?? []
    const other = votes.find((vote) => vote.losses === losses && vote.candidate !== candidate)
    must(other === undefined, 'one vote in a term', () => `${key}: ${other?.candidate}, ${candidate}`)
    this.#votes.set(key, [...votes, { candidate, losses }])
  }

  #checkCommit(node: RaftNode, raft: Raft, seen: Seen): void {
    const { log, term } = raft
    must(log.commitIndex > seen.commitIndex, 'the commit index only grows', () => node.id)
    for (let index = seen.commitIndex + 1; index <= log.commitIndex; index++) {
      const committed = this.#committed[index - 1]
      const entryTerm = this.#termAt(node, raft, index)
      assert(entryTerm !== undefined, 'what is committed is in the log')
      if (committed !== undefined) {
        must(
          committed.term === entryTerm,
          'state-machine safety',
          () => `${node.id} commits ${index}/${entryTerm}, others ${index}/${committed.term}`,
        )
        continue
      }
      const position = { index, term: entryTerm }
      if (raft.role === 'leader') this.#mustBeDurable(raft, position, log.configuration.configuration)
      else if (index > node.disk.appliedIndex) {
        must(
          index <= (this.#announced.get(term) ?? 0),
          'a follower commits by itself only what its leader has announced (rule 40)',
          () => `${node.id} commits ${index}`,
        )
        this.#mustBeDurable(raft, position, log.committedConfiguration.configuration)
        this.followerCommits++
      }
      this.#committed.push({ term: entryTerm, by: term })
    }
  }

  #mustBeDurable(raft: Raft, { index, term }: Position, { members }: Configuration): void {
    must(
      raft.log.term(raft.log.commitIndex) === raft.term,
      'only an entry of the current term is committed by counting (section 5.4.2)',
      () => `${raft.log.commitIndex} in term ${raft.term}`,
    )
    const voters = members.filter((member) => member.voter)
    const having = voters.filter(({ peer }) => this.#durable.get(peer)?.[index - 1] === term)
    must(
      having.length * 2 > voters.length,
      'what is committed is durable on a quorum',
      () => `${index}/${term} is on ${having.map((member) => member.peer).join(', ') || 'no disk'}`,
    )
  }

  /** Checks a save before it reaches the disk. */
  saves(node: RaftNode, action: SaveAction): void {
    const { hardState } = node.disk
    if (action.hardState !== undefined) {
      const { term, votedFor } = action.hardState
      must(
        term > hardState.term ||
          (term === hardState.term && (hardState.votedFor === undefined || votedFor === hardState.votedFor)),
        'the durable term never goes back, nor is a vote changed',
        () => `${node.id} had ${hardState.term}/${hardState.votedFor}, saves ${term}/${votedFor}`,
      )
    }
    const first = action.entries[0]
    if (first === undefined) return
    this.#madeDurable(
      node.id,
      first.index,
      action.entries.map(({ term }) => term),
    )
    for (let index = first.index; index <= node.disk.lastIndex; index++) {
      const committed = this.#committed[index - 1]
      if (committed === undefined || node.disk.term(index) !== committed.term) continue
      const replacement = action.entries[index - first.index]
      must(
        replacement?.term === committed.term,
        'a committed entry is never replaced on a disk',
        () => `${index}/${committed.term} at ${node.id}`,
      )
    }
    for (const [at, entry] of action.entries.entries()) {
      this.#recordEntry(entry, at === 0 ? node.disk.term(entry.index - 1) : action.entries[at - 1]?.term)
    }
  }

  #madeDurable(id: MemberId, first: number, terms: readonly number[]): void {
    const durable = this.#durable.get(id)
    assert(durable !== undefined, `${id} has a disk`)
    for (const [at, term] of terms.entries()) durable[first - 1 + at] = term
  }

  /** Checks a snapshot before it replaces a log or a prefix of the log. */
  installs(node: RaftNode, { base, keepsLaterEntries: keeps }: InstallAction): void {
    const { disk } = node
    must(
      base.index === 0 || this.#committed[base.index - 1]?.term === base.term,
      'a snapshot is of committed entries',
      () => `${node.id} at ${base.index}/${base.term}`,
    )
    must(
      disk.isStateLost || base.index > disk.appliedIndex,
      'a snapshot never overwrites newer state (rule 6)',
      () => `${node.id} at ${base.index}, has ${disk.appliedIndex}`,
    )
    this.#madeDurable(
      node.id,
      1,
      this.#committed.slice(0, base.index).map(({ term }) => term),
    )
    if (keeps) return
    must(disk.term(base.index) !== base.term, 'a log that goes on after the snapshot is kept', () => node.id)
  }

  /** Checks a message that is being sent: it must not promise anything that is not on the disk. */
  sent(node: RaftNode, message: Message): void {
    const { hardState } = node.disk
    const promised = (what: string, kept: boolean): void =>
      must(kept, `${what} leaves only when it is durable`, () => `${node.id} in term ${message.term}`)
    switch (message.type) {
      case 'vote': {
        if (message.preVote || !message.granted) return
        this.#voted(node.id, message.askedTerm, message.to)
        const same = hardState.term === message.askedTerm && hardState.votedFor === message.to
        promised('a vote', same || hardState.term > message.askedTerm)
        return
      }
      case 'requestVote': {
        this.#voted(node.id, message.term, node.id)
        const same = hardState.term === message.term && hardState.votedFor === node.id
        promised('a candidacy', same || hardState.term > message.term)
        promised('the log of a candidacy', !same || node.disk.term(message.lastIndex) === message.lastTerm)
        return
      }
      case 'appended':
        promised('the term of an acknowledgement', hardState.term >= message.term)
        promised(
          'an acknowledgement',
          hardState.term > message.term || node.disk.lastIndex >= message.matchIndex,
        )
        return
      case 'append':
        for (const entry of message.entries) {
          must(
            this.#knownEntries.get(`${entry.index}/${entry.term}`)?.entry === entry,
            'what is sent is known',
            () => node.id,
          )
        }
        return
      case 'saved':
        promised('an announcement', node.disk.term(message.index) !== undefined)
        this.#announced.set(message.term, Math.max(message.index, this.#announced.get(message.term) ?? 0))
        return
      case 'commit':
      case 'heartbeat':
        must(message.commitIndex <= this.#committed.length, 'a commit that is told is one', () => node.id)
        return
      default:
        return
    }
  }

  applied(node: RaftNode, entries: readonly Entry[]): void {
    for (const entry of entries) {
      const at = entry.index - 1
      const other = this.#applied[at]
      must(
        other === undefined || other === entry,
        'state-machine safety: one entry is applied at an index',
        () => `${node.id} at ${entry.index}`,
      )
      must(
        node.disk.term(entry.index) === entry.term,
        'only what is durable here is applied (rule 5)',
        () => `${node.id} at ${entry.index}`,
      )
      must(
        this.#committed[at]?.term === entry.term,
        'only what is committed is applied',
        () => `${node.id} at ${entry.index}`,
      )
      this.#applied[at] = entry
    }
  }

  readAsked(id: number): void {
    this.#reads.set(id, this.#committed.length)
  }

  readAnswered(id: number, position: Position | undefined): void {
    const floor = this.#reads.get(id)
    assert(floor !== undefined, 'only what was asked is answered')
    if (position === undefined) return
    const { index, term } = position
    must(
      index >= floor && (this.#committed[floor - 1]?.term ?? 0) <= term,
      'a read sees everything committed before it was asked (rule 19)',
      () => `read ${id} got ${index}/${term}, ${floor} was committed`,
    )
    must(
      index <= Math.max(this.#committed.length, this.#announced.get(term) ?? 0),
      'a read waits only for what is committed or announced (rule 40)',
      () => `read ${id} got ${index}/${term}`,
    )
  }
}
