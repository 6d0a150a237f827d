// Warns operators of a member that has lost its connection to this node, and does not come back as a restarted one would.

import type { Member, MemberId } from '../../raft/types.ts'
import type { NodeContext } from '../context.ts'

const graceMs = 5000

export class AbsenceWatch {
  readonly #context: NodeContext
  readonly #warnAt = new Map<MemberId, number>()

  constructor(context: NodeContext) {
    this.#context = context
  }

  disconnected(peer: MemberId): void {
    this.#warnAt.set(peer, this.#context.clock.monotonic() + graceMs)
  }

  connected(peer: MemberId): void {
    this.#warnAt.delete(peer)
  }

  /** Call this about twice a second. */
  tick(members: readonly Member[]): void {
    for (const [peer, at] of this.#warnAt) {
      if (this.#context.clock.monotonic() < at) continue
      this.#warnAt.delete(peer)
      const id = members.find((member) => member.peer === peer)?.id
      if (id !== undefined)
        this.#context.logger.warn(
          `${id} is down or cut off from this node: check its process and the network`,
        )
    }
  }
}
