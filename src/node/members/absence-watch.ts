// Warns operators of a member that has lost its connection to this node, and does not come back as a restarted one would.

import type { Logger } from 'pino'
import type { Member, MemberId } from '../../raft/types.ts'
import type { Clock } from '../../runtime/clock.ts'

const graceMs = 5000

export class AbsenceWatch {
  readonly #clock: Clock
  readonly #logger: Logger
  readonly #warnAt = new Map<MemberId, number>()

  constructor(clock: Clock, logger: Logger) {
    this.#clock = clock
    this.#logger = logger
  }

  disconnected(peer: MemberId): void {
    this.#warnAt.set(peer, this.#clock.monotonic() + graceMs)
  }

  connected(peer: MemberId): void {
    this.#warnAt.delete(peer)
  }

  /** Call this about twice a second. */
  tick(members: readonly Member[]): void {
    for (const [peer, at] of this.#warnAt) {
      if (this.#clock.monotonic() < at) continue
      this.#warnAt.delete(peer)
      const id = members.find((member) => member.peer === peer)?.id
      if (id !== undefined)
        this.#logger.warn(`${id} is down or cut off from this node: check its process and the network`)
    }
  }
}
