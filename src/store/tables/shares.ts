// Counts how much of a table each team of tokens uses (`model/identity.ts`), so that one team cannot fill the
// table.

import type { Owner } from '../model/identity.ts'
import type { Outcome } from '../model/outcomes.ts'

/** The facts about a write's sender that the limits on sessions and idempotency keys need. */
export type WriteSender = {
  readonly owner: Owner
  /** The cluster's id, which the id of a lazy session must match. Undefined if the write may open no session. */
  readonly lazySessionClusterId?: string | undefined
  /** Whether the write counts against the limits of the sender's team and of the whole cluster. */
  readonly hasTeamLimits: boolean
  /**
   * For a token from a login: the fraction of its team's limits that it may use, in thousandths
   * (`Token.share`).
   */
  readonly subjectShare?: number | undefined
}

export type TeamAndClusterLimits = { readonly team: number; readonly cluster: number }

export class UsageCounter {
  readonly #byTeam = new Map<string, number>()
  #total = 0

  get total(): number {
    return this.#total
  }

  usageOf(team: string): number {
    return this.#byTeam.get(team) ?? 0
  }

  entries(): Iterable<readonly [team: string, usage: number]> {
    return this.#byTeam
  }

  /** Adds an amount to a team's usage. A negative amount releases usage. */
  add(team: string, amount: number): void {
    const sum = this.usageOf(team) + amount
    if (sum === 0) this.#byTeam.delete(team)
    else this.#byTeam.set(team, sum)
    this.#total += amount
  }

  /**
   * Returns which limit, the team's or the cluster's, this additional amount would exceed. Returns undefined
   * if the amount fits.
   */
  exceededLimit(
    team: string,
    amount: number,
    limits: TeamAndClusterLimits,
  ): keyof TeamAndClusterLimits | undefined {
    if (amount === 0) return undefined
    if (this.usageOf(team) + amount > limits.team) return 'team'
    return this.#total + amount > limits.cluster ? 'cluster' : undefined
  }

  /** The used part of the cluster's limit, or of the fullest team's limit if that is more. */
  fullestRatio(limits: TeamAndClusterLimits): number {
    let ratio = this.#total / limits.cluster
    for (const usage of this.#byTeam.values()) ratio = Math.max(ratio, usage / limits.team)
    return ratio
  }
}

export function overloadedRefusal(
  field: Extract<Outcome, { type: 'refused' }>['field'] & string,
  limit: number,
): Outcome {
  return { type: 'refused', code: 'overloaded', limit, field }
}
