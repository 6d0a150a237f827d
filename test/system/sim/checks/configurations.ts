// Records every membership configuration that any node's log has contained, and checks Raft's rules for
// membership changes.

import type { Entry } from '../../../../src/raft/types.ts'
import type { Core, Observed, Position, Watched } from './observed.ts'

/** One configuration. `ids` has the names of its members; `members` and `voters` have peer ids. */
export type Membership = {
  readonly ids: readonly string[]
  readonly members: readonly string[]
  readonly voters: readonly string[]
}

export class Configurations {
  /**
   * The peers that are allowed to become voters: the initial members, and those that an operator has added or
   * promoted as voters.
   */
  readonly intendedVoters: Set<string>
  readonly #observed: Observed
  /** Every configuration seen so far, keyed by the `index/term` of its entry. */
  readonly #configurations = new Map<string, Membership & Position>()

  constructor(observed: Observed, initialMembers: readonly Watched[]) {
    this.#observed = observed
    const ids = initialMembers.map(({ id }) => id)
    const peers = initialMembers.map(({ peer }) => peer)
    this.intendedVoters = new Set(peers)
    this.#configurations.set('0/0', { index: 0, term: 0, ids, members: peers, voters: peers })
  }

  /** The latest configuration that is known to be committed. */
  get committed(): Membership & { readonly index: number } {
    let newest = {
      index: -1,
      ids: [] as readonly string[],
      members: [] as readonly string[],
      voters: [] as readonly string[],
    }
    for (const configuration of this.#configurations.values()) {
      const { index, term } = configuration
      const isCommitted = index === 0 || this.#observed.committed[index]?.term === term
      if (isCommitted && index > newest.index) newest = configuration
    }
    return newest
  }

  /** The configurations at index `first` or later, committed or not. */
  from(first: number): readonly (Membership & Position)[] {
    return [...this.#configurations.values()].filter(({ index }) => index >= first)
  }

  /**
   * Checks that the base of a log has the configuration that was in effect at that index. A node that has
   * joined is exempt until its own log contains a configuration, because it knows only the configuration that
   * it was sent, which may be newer. An initial member that has joined again must have one that has existed.
   */
  checkBase(machine: Watched, { log }: Core, hasJoined: boolean): void {
    const { index } = log.base
    const known = [...this.#configurations.values()]
      .filter(
        (each) =>
          each.index <= index &&
          (each.index === 0 || this.#observed.committed[each.index]?.term === each.term),
      )
      .reduce((newest, each) => (each.index > newest.index ? each : newest))
    const voters = log.configurations[0]?.configuration.members.flatMap(({ peer, voter }) =>
      voter ? [peer] : [],
    )
    const hasVotersOf = (each: Membership) =>
      new Set(voters).symmetricDifference(new Set(each.voters)).size === 0
    const isTold = index === 0 || (known.index === 0 && !known.members.includes(machine.peer))
    const allowed = known.index === 0 && hasJoined ? this.from(0) : [known]
    this.#observed.must(
      isTold || allowed.some(hasVotersOf),
      'a log begins with the configuration that held there (rule 4)',
      () => `${machine.id} at ${index}: ${voters?.join(', ')}, not ${known.voters.join(', ')}`,
    )
  }

  /**
   * Checks that the node's current configuration comes from an entry in its log (Raft thesis, section 4.1).
   */
  checkCurrent(machine: Watched, { log }: Core): void {
    const { index } = log.configuration
    this.#observed.must(
      index <= log.base.index || this.#configurations.has(`${index}/${log.term(index)}`),
      'the configuration that holds is in the log',
      () => `${machine.id} holds that of ${index}, where its log has term ${log.term(index)}`,
    )
  }

  /**
   * Records and checks a newly appended configuration. The majorities of two consecutive configurations must
   * overlap (Raft thesis, section 4.1).
   */
  appended(machine: Watched, core: Core, entry: Entry): void {
    if (entry.type !== 'configuration') return
    const { index, term, configuration } = entry
    const members = configuration.members.map(({ peer }) => peer)
    const voters = configuration.members.flatMap(({ peer, voter }) => (voter ? [peer] : []))
    const ids = configuration.members.map(({ id }) => id)
    this.#configurations.set(`${index}/${term}`, { index, term, ids, members, voters })
    this.#observed.transcript.write(
      `configuration ${index}/${term}: voters ${voters.join(', ')} of ${members.join(', ')}`,
    )
    this.#observed.must(
      voters.every((peer) => this.intendedVoters.has(peer)),
      'only an operator promotes a read replica',
      () => `${index}/${term} at ${machine.id}: ${voters.join(', ')}`,
    )
    const last = core.log.configurations.findLast((each) => each.index < index)
    if (last === undefined) return
    // The first node that is seen with an entry is the leader that appended it.
    if (core.role === 'leader' && core.term === term) {
      this.#observed.must(
        last.index <= core.log.commitIndex && core.log.term(core.log.commitIndex) === term,
        'one change of members at a time, after an entry of the current term is committed',
        () => `${index}/${term} at ${machine.id} after ${last.index}, with ${core.log.commitIndex} committed`,
      )
    }
    const before = last.configuration.members
    const differs = new Set(voters).symmetricDifference(
      new Set(before.flatMap(({ peer, voter }) => (voter ? [peer] : []))),
    )
    this.#observed.must(
      differs.size <= 1,
      'one vote more or less from one configuration to the next',
      () => `${index}/${term} at ${machine.id} differs in ${[...differs].join(', ')}`,
    )
  }
}
