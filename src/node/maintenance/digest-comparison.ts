// Collects the digests of the members' states, and compares them at equal indexes (`safety.md`, rule 9).

import type { MemberId } from '../../raft/types.ts'
import type { Digest } from '../../store/rows/rows.ts'

export type Finding =
  /** There is nothing to compare. */
  | { readonly type: 'nothing' }
  /** All known digests are equal, or this node has that of a majority. */
  | { readonly type: 'agreed'; readonly index: number }
  /** A majority of the voters has another digest than this node. */
  | { readonly type: 'outvoted'; readonly index: number }
  /** The digests differ, and no majority has the same. */
  | { readonly type: 'torn'; readonly index: number }

/** The number of digests that are kept for each member. */
const kept = 8

export class DigestComparison {
  readonly #self: MemberId
  /** The latest digests of each member, oldest first. */
  readonly #reported = new Map<MemberId, Digest[]>()

  constructor(self: MemberId) {
    this.#self = self
  }

  own(digest: Digest): void {
    this.heard(this.#self, digest)
  }

  heard(peer: MemberId, digest: Digest): void {
    const reported = this.#reported.get(peer) ?? []
    const at = reported.findIndex(({ index }) => index === digest.index)
    // A member that has repaired its state may name another digest for the same index.
    this.#reported.set(peer, at === -1 ? [...reported, digest].slice(-kept) : reported.with(at, digest))
  }

  /** Called when the state of this node was replaced. */
  forgetOwn(): void {
    this.#reported.delete(this.#self)
  }

  /** Compares at the highest index for which this node and another voter have named a digest. */
  compare(voters: readonly MemberId[]): Finding {
    for (const own of (this.#reported.get(this.#self) ?? []).toReversed()) {
      const others = voters
        .filter((peer) => peer !== this.#self)
        .map((peer) => this.#reported.get(peer)?.find(({ index }) => index === own.index)?.digest)
        .filter((digest) => digest !== undefined)
      const votes = voters.includes(this.#self) ? [own.digest, ...others] : others
      if (others.length > 0) return compare(own, votes, voters.length)
    }
    return { type: 'nothing' }
  }
}

/** Of two findings, the one to act on: a majority against this node, and otherwise the one at the later entry. */
export function decisive(one: Finding, other: Finding): Finding {
  if (one.type === 'outvoted' || other.type === 'nothing') return one
  if (other.type === 'outvoted' || one.type === 'nothing') return other
  return one.index >= other.index ? one : other
}

function compare({ index, digest }: Digest, votes: readonly string[], voters: number): Finding {
  if (votes.every((vote) => vote === digest)) return { type: 'agreed', index }
  const isMajority = (candidate: string) => votes.filter((vote) => vote === candidate).length * 2 > voters
  if (isMajority(digest)) return { type: 'agreed', index }
  return votes.some(isMajority) ? { type: 'outvoted', index } : { type: 'torn', index }
}
