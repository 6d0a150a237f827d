// Keeps this node apart from members that are too old to share a cluster with it (`safety.md`, rule 21).
//
// The node exchanges no Raft message, command or snapshot with such a member. It does not exit, because one
// old member could then stop a whole new cluster. So the first new node among old ones does not become ready,
// the others serve on, and that node can go back if it has kept its log.

import type { Alarm } from '../../protocol/alarms.ts'
import type { Member, MemberId } from '../../raft/types.ts'
import { isOlderRelease, oldestPeerRelease } from '../../runtime/version.ts'
import { supports } from '../../store/model/features.ts'
import type { NodeContext } from '../context.ts'
import { ignoredMemberAlarm } from '../diagnosis/too-old.ts'
import type { StatusMessage } from '../transport.ts'

type OldMembersOptions = Pick<NodeContext, 'self' | 'name'> & {
  /** The member as the newest configuration records it. */
  readonly member: (peer: MemberId) => Member | undefined
}

export class OldMembers {
  readonly #options: OldMembersOptions
  /** For each connected peer that has sent a status, its release if that is too old; otherwise false. */
  readonly #verdicts = new Map<MemberId, string | false>()

  constructor(options: OldMembersOptions) {
    this.#options = options
  }

  /** A removed member raises no alarm. It is never told of its removal, so it may stay connected. */
  get alarms(): readonly Alarm[] {
    const { member, name } = this.#options
    return [...this.#verdicts].flatMap(([peer, release]) =>
      release === false || member(peer) === undefined ? [] : [ignoredMemberAlarm(name(peer), release)],
    )
  }

  /**
   * Whether this node must neither send the peer a Raft message or a command, nor act on its messages.
   *
   * A member that last ran without log ids is ignored until its status shows another release. It would store
   * a configuration without those ids, so a single append would make its log differ from the others'.
   */
  isIgnored(peer: MemberId): boolean {
    const verdict = this.#verdicts.get(peer)
    if (verdict !== undefined) return verdict !== false
    const member = this.#options.member(peer)
    return member !== undefined && !supports(member.commandVersion, 'namedLogs')
  }

  /** Whether an ignored peer has shown that it runs. Undefined for a peer that is not ignored. */
  stateOf(peer: MemberId): 'running' | 'silent' | undefined {
    if (peer === this.#options.self || !this.isIgnored(peer)) return undefined
    return this.#verdicts.has(peer) ? 'running' : 'silent'
  }

  onStatus(peer: MemberId, { version }: StatusMessage): void {
    this.#verdicts.set(peer, isOlderRelease(version, oldestPeerRelease) && version)
  }

  onDisconnected(peer: MemberId): void {
    this.#verdicts.delete(peer)
  }
}
