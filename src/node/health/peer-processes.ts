// Notices that two processes take turns in using the key of another member. Those processes notice each other
// only through a leader, and they can keep the cluster from electing one.

import type { LogIdentity, MemberId } from '../../raft/types.ts'

/** One return could be a late message of a process that has ended. */
const returnsToProveDuplicate = 2

/** The processes of a member are forgotten when they have not taken turns for this many milliseconds. */
const rememberTurnsMs = 15_000

type Turns = {
  readonly current: string
  readonly previous: string | undefined
  /** How often a process has come back after another one had taken its place. */
  readonly returns: number
  readonly changedAt: number
}

export class PeerProcesses {
  readonly #turnsByPeer = new Map<MemberId, Turns>()

  /** Call this with the log in each status of a member. `now` is a monotonic time in milliseconds. */
  onStatus(peer: MemberId, log: LogIdentity, now: number): void {
    // Each start draws a nonce, so a restarted node never looks like an earlier process.
    const current = `${log.id} ${log.nonces}`
    const turns = this.#turnsByPeer.get(peer)
    if (turns?.current === current) return
    const returns = turns?.previous === current ? turns.returns + 1 : 0
    this.#turnsByPeer.set(peer, { current, previous: turns?.current, returns, changedAt: now })
  }

  hasDuplicate(peer: MemberId): boolean {
    return (this.#turnsByPeer.get(peer)?.returns ?? 0) >= returnsToProveDuplicate
  }

  /** Call this about every second. */
  tick(now: number): void {
    for (const [peer, { changedAt }] of this.#turnsByPeer) {
      if (now - changedAt >= rememberTurnsMs) this.#turnsByPeer.delete(peer)
    }
  }
}
