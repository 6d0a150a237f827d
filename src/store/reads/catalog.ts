// Reads the tables that the state keeps in memory: tokens, stores, leases and the audit log. `LocalState`
// documents the methods that it shares with this class.

import type { AuditPage, AuditQuery } from '../../protocol/audit.ts'
import type { AppliedState } from '../apply/apply.ts'
import { supports } from '../model/features.ts'
import type { LeaseQuery, LeaseStatus } from '../model/leases.ts'
import type { Namespace } from '../model/namespaces.ts'
import type { ListBytes } from '../model/reads.ts'
import type { AppStatus, StoreStatus } from '../model/stores.ts'
import type { Token, TokenPage, TokenRow } from '../model/tokens.ts'
import type { LeaseUsage } from '../tables/leases.ts'
import { statusOf } from '../tables/stores.ts'

/** The approximate memory of one store in a listing, in bytes. */
const estimatedBytesPerStore = 512

export class Catalog {
  readonly #applied: AppliedState

  constructor(applied: AppliedState) {
    this.#applied = applied
  }

  get storeChanges(): number {
    return this.#applied.stores.changeCount
  }

  changedStores(since: number): readonly string[] | undefined {
    return this.#applied.stores.changedSince(since)
  }

  storeNames(): readonly string[] {
    return this.#applied.stores.names()
  }

  get catalogChanges(): number {
    const { tokens, stores } = this.#applied
    return tokens.changeCount + stores.changeCount
  }

  token(hash: string): Token | undefined {
    return this.#applied.tokenOf(hash)
  }

  hashOfToken(name: string): string | undefined {
    return this.#applied.tokens.byName(name)?.hash
  }

  loginsOf(minter: string): readonly TokenRow[] {
    return this.#applied.tokens.loginsOf(minter)
  }

  tokens(page?: TokenPage): readonly Token[] {
    return this.#applied.tokens.list(this.#applied.expiryCutoff, page)
  }

  get listBytes(): ListBytes {
    return {
      tokens: this.#applied.tokens.bytes,
      stores: this.#applied.stores.counts.named * estimatedBytesPerStore,
    }
  }

  store(namespace: Namespace): StoreStatus | undefined {
    const store = this.#applied.stores.byNamespace(namespace)
    return store === undefined ? undefined : this.#withHistoryRange(statusOf(store))
  }

  stores(): readonly StoreStatus[] {
    return this.#applied.stores.statuses().map((status) => this.#withHistoryRange(status))
  }

  #withHistoryRange(status: StoreStatus): StoreStatus {
    return status.history === undefined
      ? status
      : Object.assign(status, { reach: this.#applied.histories.reach(status.number) })
  }

  apps(): readonly AppStatus[] {
    return this.#applied.stores.apps()
  }

  async leases(query: LeaseQuery): Promise<readonly LeaseStatus[]> {
    return this.#applied.leases.find(query, this.#applied.stores)
  }

  /** Returns up to `limit` tokens that expire next (`TokenTable.nextToExpire`). */
  expiringTokens(limit: number): readonly { readonly name: string; readonly expires: number }[] {
    return this.#applied.tokens.nextToExpire(limit)
  }

  get leaseUsage(): LeaseUsage {
    return { ...this.#applied.leases.totalUsage }
  }

  audit(query: AuditQuery<number>): AuditPage<number> {
    return { ...this.#applied.audit.page(query), recording: supports(this.#applied.commandVersion, 'audit') }
  }
}
