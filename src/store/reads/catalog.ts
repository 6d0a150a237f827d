// Reads the tables that the state keeps in memory: tokens, stores, leases and the audit log. `LocalState`
// documents the methods that it shares with this class.

import type { AuditPage, ResolvedAuditQuery } from '../../protocol/audit.ts'
import type { NearLimit } from '../../protocol/cluster.ts'
import type { AppliedState } from '../apply/apply.ts'
import { supports } from '../model/features.ts'
import type { LeaseQuery, LeaseStatus } from '../model/leases.ts'
import type { Namespace } from '../model/namespaces.ts'
import type { ListBytes } from '../model/reads.ts'
import type { AppStatus, StoreStatus } from '../model/stores.ts'
import type { LogTime } from '../model/times.ts'
import type { Token, TokenPage, TokenRow } from '../model/tokens.ts'
import type { LeaseUsage } from '../tables/leases.ts'
import { withMinterQuota } from '../tables/minter-quotas.ts'
import { NearLimits } from '../tables/near-limits.ts'
import type { SessionUsage } from '../tables/sessions.ts'
import { statusOf } from '../tables/stores.ts'
import type { ExpiringToken } from '../tables/tokens.ts'

/** The approximate memory of one store in a listing, in bytes. */
const estimatedBytesPerStore = 512

const maxNearLimits = 1000

export class Catalog {
  readonly #appliedState: AppliedState

  constructor(appliedState: AppliedState) {
    this.#appliedState = appliedState
  }

  get storeChanges(): number {
    return this.#appliedState.stores.changeCount
  }

  changedStores(since: number): readonly string[] | undefined {
    return this.#appliedState.stores.changedSince(since)
  }

  storeNames(): readonly string[] {
    return this.#appliedState.stores.names()
  }

  get catalogChanges(): number {
    const { tokens, stores } = this.#appliedState
    return tokens.changeCount + stores.changeCount
  }

  token(hash: string): Token | undefined {
    const token = this.#appliedState.tokenOf(hash)
    return token && withMinterQuota(token, this.#appliedState.tokens)
  }

  hashOfToken(name: string): string | undefined {
    return this.#appliedState.tokens.byName(name)?.hash
  }

  /** Whether the cluster would have no admin, now or later, without this token. */
  isLastAdmin(token: Token): boolean {
    return this.#appliedState.tokens.isLastAdmin(token)
  }

  loginsOf(minter: string): readonly TokenRow[] {
    return this.#appliedState.tokens.loginsOf(minter)
  }

  tokens(page?: TokenPage): readonly Token[] {
    const { tokens, expiryCutoff } = this.#appliedState
    return tokens.list(expiryCutoff, page).map((token) => withMinterQuota(token, tokens))
  }

  get listBytes(): ListBytes {
    return {
      tokens: this.#appliedState.tokens.bytes,
      stores: this.#appliedState.stores.counts.namedStores * estimatedBytesPerStore,
    }
  }

  store(namespace: Namespace): StoreStatus | undefined {
    const store = this.#appliedState.stores.byNamespace(namespace)
    return store === undefined ? undefined : this.#withHistoryRange(statusOf(store))
  }

  stores(): readonly StoreStatus[] {
    return this.#appliedState.stores.statuses().map((status) => this.#withHistoryRange(status))
  }

  #withHistoryRange(status: StoreStatus): StoreStatus {
    return status.history === undefined
      ? status
      : Object.assign(status, { reach: this.#appliedState.histories.reachOfHistory(status.number) })
  }

  apps(): readonly AppStatus[] {
    return this.#appliedState.stores.apps()
  }

  async leases(query: LeaseQuery): Promise<readonly LeaseStatus[]> {
    return this.#appliedState.leases.find(query, this.#appliedState.stores)
  }

  /** Returns up to `limit` tokens that expire next (`TokenTable.nextToExpire`). */
  expiringTokens(limit: number): readonly ExpiringToken[] {
    return this.#appliedState.tokens.nextToExpire(limit)
  }

  get sessionUsage(): SessionUsage {
    return this.#appliedState.clientOutcomes.sessionUsage(this.#appliedState.commandVersion)
  }

  /** Returns the quotas and limits that are nearly used up, the fullest first, without those of single users. */
  nearLimits(): readonly NearLimit[] {
    const { stores, tokens, leases, clientOutcomes, limits, commandVersion } = this.#appliedState
    const near = new NearLimits()
    const checkQuotas = (scope: 'store' | 'app', name: string, status: StoreStatus | AppStatus) => {
      near.check(scope, name, 'keys', status.keys, status.maxKeys)
      near.check(scope, name, 'bytes', status.bytes, status.maxBytes)
    }
    for (const store of stores.statuses()) checkQuotas('store', store.name, store)
    for (const app of stores.apps()) checkQuotas('app', app.id, app)
    near.checkTeams('tokens', tokens.secretsByTeam, { team: limits.tokens, cluster: limits.clusterTokens })
    near.checkTeams('bytes of grants', tokens.grantBytesByTeam, {
      team: limits.teamGrantBytes,
      cluster: limits.clusterGrantBytes,
    })
    near.checkTeams('logins', tokens.loginsByTeam, { team: limits.ruleLogins, cluster: limits.clusterLogins })
    leases.findNearLimits(near, limits.leases)
    clientOutcomes.findNearLimits(near, commandVersion)
    return near.found
      .filter(({ scope, name }) => scope !== 'token' || tokens.byName(name)?.login !== true)
      .sort((one, other) => other.used / other.limit - one.used / one.limit)
      .slice(0, maxNearLimits)
  }

  get leaseUsage(): LeaseUsage {
    return { ...this.#appliedState.leases.totalUsage }
  }

  audit(query: ResolvedAuditQuery): AuditPage<LogTime> {
    return {
      ...this.#appliedState.audit.page(query),
      recording: supports(this.#appliedState.commandVersion, 'audit'),
    }
  }
}
