// Keeps this node apart from members that are too old to share a cluster with it (`safety.md`, rule 21).
//
// The node exchanges no Raft message, command or snapshot with such a member. It does not exit, because one
// old member could then stop a whole new cluster. So the first new node among old ones does not become ready,
// the others serve on, and that node can go back if it has kept its log.

import type { Alarm } from '../../protocol/alarms.ts'
import type { Raft } from '../../raft/raft.ts'
import type { Member, MemberId } from '../../raft/types.ts'
import { isOlderRelease } from '../../runtime/version.ts'
import { previousCommandVersion, supports } from '../../store/model/features.ts'
import type { NodeContext } from '../context.ts'
import { ignoredMemberAlarm } from '../diagnosis/too-old.ts'
import type { StatusMessage } from '../transport.ts'

/**
 * The oldest release whose nodes may run beside this one. In a cluster below the previous command version,
 * earlier leaders may name no logs, and then this node could take no writes.
 */
const oldestPeerRelease = { inOldCluster: '0.8.0', otherwise: '0.6.0' } as const

type Replica = { readonly commandVersion: number; readonly raft: Pick<Raft, 'log'> }

type OldMembersOptions = Pick<NodeContext, 'self' | 'name'> & {
  /** The member as the newest configuration records it. */
  readonly member: (peer: MemberId) => Member | undefined
}

export class OldMembers {
  readonly #options: OldMembersOptions
  /** For each connected peer that has sent a status, why it is too old; false if it is not. */
  readonly #verdicts = new Map<MemberId, string | false>()

  constructor(options: OldMembersOptions) {
    this.#options = options
  }

  /** A removed member raises no alarm. It is never told of its removal, so it may stay connected. */
  get alarms(): readonly Alarm[] {
    const { member, name } = this.#options
    return [...this.#verdicts].flatMap(([peer, why]) =>
      why === false || member(peer) === undefined ? [] : [ignoredMemberAlarm(name(peer), why)],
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

  onStatus(peer: MemberId, { version, configurationIndex }: StatusMessage, replica: Replica): void {
    const { commandVersion } = replica
    // A node that lacks a configuration may not know the version in use, and must be able to catch up.
    const isBehind = replica.raft.log.configuration.index < configurationIndex
    const isOldCluster = commandVersion < previousCommandVersion && !isBehind
    const oldestRelease = isOldCluster ? oldestPeerRelease.inOldCluster : oldestPeerRelease.otherwise
    const why = `runs ${version} at command version ${commandVersion}`
    this.#verdicts.set(peer, isOlderRelease(version, oldestRelease) && why)
  }

  onDisconnected(peer: MemberId): void {
    this.#verdicts.delete(peer)
  }
}
