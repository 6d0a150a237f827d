// Collects the quotas and limits that are nearly used up, for the status. Apply never reads the result.

import type { NearLimit } from '../../protocol/cluster.ts'
import { isNearLimit } from '../../protocol/quota.ts'
import { nameOfIdentity } from '../model/identity.ts'
import type { TeamAndClusterLimits, UsageCounter } from './shares.ts'

type Scope = 'store' | 'app' | 'team' | 'token' | 'cluster'

export class NearLimits {
  readonly found: NearLimit[] = []

  /** `owner` is a store's name, an app's id, a team or an identity. */
  check(scope: Scope, owner: string, resource: string, used: number, limit: number | undefined): void {
    if (limit === undefined || !isNearLimit(used, limit)) return
    // The team of an app is its id after a newline (`teamOf`).
    const named = owner.startsWith('\n')
      ? { scope: 'app', name: owner.slice(1) }
      : { scope, name: nameOfIdentity(owner) }
    this.found.push({ ...named, resource, used, limit })
  }

  checkTeams(resource: string, counter: UsageCounter, limits: TeamAndClusterLimits): void {
    this.check('cluster', '', resource, counter.total, limits.cluster)
    for (const [team, used] of counter.entries()) this.check('team', team, resource, used, limits.team)
  }
}
