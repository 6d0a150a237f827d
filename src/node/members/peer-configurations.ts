// Tracks the configurations that peers have announced, and that are not in this node's own log yet.
//
// A node that was offline for long may know none of the current members, and would refuse their connections
// for ever. So if a peer's status shows an older configuration than this node has, this node sends it the
// current members (`safety.md`, rule 15). In the same way a node learns that it was removed while it was
// offline. Only committed configurations are announced, because uncommitted ones may still be replaced.

import type { Configuration, Member, MemberId } from '../../raft/types.ts'

/** The members of a configuration, and the log index of that configuration. */
export type MembersAtIndex = { readonly index: number; readonly members: readonly Member[] }

export class PeerConfigurations {
  readonly #self: MemberId
  /** The newest configuration that each peer has announced. */
  readonly #announcements = new Map<MemberId, MembersAtIndex>()
  /** The members that say that this node does not belong to the cluster. */
  readonly #refusingPeers = new Set<MemberId>()
  /** The highest configuration index that any peer has reported; negative until a peer has reported one. */
  #highestConfigurationIndex = -1

  constructor(self: MemberId) {
    this.#self = self
  }

  /**
   * Records the configuration index in a peer's status. Returns true if it is below this node's index
   * `ownIndex`, so that this node should send the peer its members.
   */
  recordConfigurationIndex(index: number, ownIndex: number): boolean {
    this.#highestConfigurationIndex = Math.max(this.#highestConfigurationIndex, index)
    return index < ownIndex
  }

  /**
   * Records the members that a peer has announced. Returns whether they are newer than the peer's last
   * announcement.
   */
  recordAnnouncement(from: MemberId, announcement: MembersAtIndex): boolean {
    this.#highestConfigurationIndex = Math.max(this.#highestConfigurationIndex, announcement.index)
    const previousAnnouncement = this.#announcements.get(from)
    if (previousAnnouncement !== undefined && previousAnnouncement.index >= announcement.index) return false
    this.#announcements.set(from, announcement)
    return true
  }

  /** Records that a peer says that this node is not a member. */
  recordRefusal(peer: MemberId): void {
    this.#refusingPeers.add(peer)
  }

  clearRefusal(peer: MemberId): void {
    this.#refusingPeers.delete(peer)
  }

  /**
   * Forgets announced configurations that are no newer than `ownConfiguration`, this node's configuration.
   * Also forgets all data from peers that are not in `allowedPeers`.
   */
  forgetOutdated(ownConfiguration: MembersAtIndex, allowedPeers: ReadonlySet<MemberId>): void {
    for (const [peer, { index }] of this.#announcements) {
      if (index <= ownConfiguration.index || !allowedPeers.has(peer)) this.#announcements.delete(peer)
    }
    for (const peer of this.#refusingPeers) if (!allowedPeers.has(peer)) this.#refusingPeers.delete(peer)
  }

  /**
   * Returns the newest known members: `ownConfiguration` from this node's log, or those that a peer has
   * announced. Only announcements for which `counts` is true are considered.
   */
  newest(
    ownConfiguration: MembersAtIndex,
    counts: (announcement: MembersAtIndex) => boolean = () => true,
  ): MembersAtIndex {
    let newestConfiguration = ownConfiguration
    for (const announcement of this.#announcements.values())
      if (announcement.index > newestConfiguration.index && counts(announcement))
        newestConfiguration = announcement
    return newestConfiguration
  }

  /** All members that peers have named in their announced configurations. */
  get announcedMembers(): readonly Member[] {
    return [...this.#announcements.values()].flatMap((announcement) => announcement.members)
  }

  /**
   * Whether this node was removed from the cluster. That is so if the newest committed configuration does not
   * list this node. The result is false until this node has seen the newest configuration that any peer has
   * reported.
   */
  isRemoved(ownConfiguration: MembersAtIndex): boolean {
    const { index, members } = this.newest(ownConfiguration)
    return (
      this.#highestConfigurationIndex >= 0 &&
      index >= this.#highestConfigurationIndex &&
      !members.some(({ peer }) => peer === this.#self)
    )
  }

  /** The members that say that this node does not belong to the cluster. */
  get refusingPeers(): readonly MemberId[] {
    return [...this.#refusingPeers]
  }
}

/** Converts a configuration entry of the log into `MembersAtIndex`. */
export function membersAtIndexOf(at: {
  readonly index: number
  readonly configuration: Configuration
}): MembersAtIndex {
  return { index: at.index, members: at.configuration.members }
}
