// The client of a cluster. It opens stores, and describes the cluster itself.

import type { AuditPage } from '../protocol/audit.ts'
import type { LeaseDescription, LeaseDetails } from '../protocol/leases.ts'
import type {
  ClusterDescription,
  Me,
  NewMember,
  StoreDescription,
  TokenDescription,
} from '../protocol/rest.ts'
import type { ClusterUsage } from '../protocol/usage.ts'
import {
  Administration,
  type AppDescription,
  type AppKey,
  type ChangeMemberOptions,
  type MintedToken,
  type NewStore,
  type NewToken,
  type RotatedToken,
} from './administration.ts'
import {
  type AuditOptions,
  auditRequest,
  readAudit,
  readUsage,
  type UsageOptions,
  usageRequest,
} from './audit.ts'
import { type Duration, toMilliseconds } from './duration.ts'
import { holdLease, type Lease } from './lease.ts'
import type { RangeDeleted } from './results.ts'
import { Scope } from './scope.ts'
import type { StoreChanges } from './settings.ts'
import { maxStaleOf } from './staleness.ts'
import { RemoteStore, type Store } from './store.ts'
import { TransactionBuilder } from './transaction.ts'
import { parseEndpoints } from './transport/endpoints.ts'
import { type Exchange, exchangeBy, exchangeGlobally, type Fetch } from './transport/exchange.ts'
import { RestLeases } from './transport/leases.ts'
import { storePath } from './transport/paths.ts'
import { trustingOnly } from './transport/private-ca.ts'
import { type ApiRequest, Requester, type TokenSource } from './transport/requester.ts'
import { read, readCluster, readMe, string } from './transport/responses.ts'
import { RestBackend } from './transport/rest.ts'
import type { HttpResponse } from './transport/retry-rules.ts'
import type { CallOptions, StalenessOptions } from './types.ts'

/** `maxStale` is the default for reads of keys in all stores. */
export type ConnectOptions = StalenessOptions & {
  /** Any nodes of the cluster, as URLs: every node takes every request. Give more than one, because a node can fail. */
  readonly endpoints: readonly string[]
  readonly token?: TokenSource | undefined
  /**
   * Also use the addresses of the cluster's members, so that the client goes on when the given endpoints have been
   * replaced one by one. Only for clients that can reach the members' own addresses. The given endpoints stay in use.
   */
  readonly discover?: boolean | undefined
  /** How long a call may take, including all retries. Default 5 s. */
  readonly timeout?: Duration | undefined
  /**
   * The CA certificates that sign the nodes' certificates, as PEM text. Other CAs are not trusted then. Only in Node,
   * Bun and Deno; elsewhere `connect` throws `invalid-request`.
   */
  readonly ca?: string | undefined
  /** Replaces the global `fetch`. `ca` has no effect then. */
  readonly fetch?: Fetch | undefined
}

/** A client of one cluster. Its methods reject with the same errors as those of `Store`. */
export interface Client extends AsyncDisposable {
  /**
   * Opens a store after checking the token's grant. Rejects with `access-denied` or `no-such-store`. Every call returns
   * a handle of its own. `maxStale` is the default for its reads.
   */
  open(name: string, options?: CallOptions & StalenessOptions): Promise<Store>
  /** Opens a store without asking the cluster. Its first use rejects with the errors of `open`. */
  store(name: string, options?: StalenessOptions): Store
  /**
   * Begins a transaction over any of the token's stores; `commit` sends it.
   *
   * ```ts
   * const { succeeded } = await client
   *   .transaction()
   *   .if(check.absent('carts', 'c1'))
   *   .onSuccess(op.setJson('carts', 'c1', []), op.increment('carts', 'count'))
   *   .commit()
   * ```
   */
  transaction(): TransactionBuilder
  /** Creates a lease that renews itself until it is revoked, or this client is closed. Pass it to a write as `lease`. */
  lease(ttl: Duration, options?: CallOptions): Promise<Lease>
  /** The leases of this token. An admin gets those of all tokens. */
  leases(options?: CallOptions): Promise<readonly LeaseDescription[]>
  /** A lease with its keys. For its owner and for admins. Rejects with `no-such-lease`. */
  inspectLease(id: string, options?: CallOptions): Promise<LeaseDetails>
  /** Ends a lease, and deletes its keys. For its owner and for admins. Rejects with `no-such-lease`. */
  revokeLease(id: string, options?: CallOptions): Promise<RangeDeleted>
  /** Whom the token belongs to, and its grants. */
  me(options?: CallOptions): Promise<Me>
  /** The stores that this token may open. */
  stores(options?: CallOptions): Promise<readonly StoreDescription[]>
  /** Creates a store. Only for admins. Rejects with `store-exists`. */
  createStore(store: NewStore, options?: CallOptions): Promise<void>
  /** Changes the settings of a store; null removes one. Only for admins. Rejects with `no-such-store`. */
  updateStore(name: string, changes: StoreChanges, options?: CallOptions): Promise<void>
  /** Drops a store with all its keys. Only for admins. Rejects with `no-such-store`, and with `store-protected` for `default`. */
  dropStore(name: string, options?: CallOptions): Promise<void>
  /** All tokens, by name, without their secrets. For admins; a component that may mint gets those that it has minted. */
  tokens(options?: CallOptions): Promise<readonly TokenDescription[]>
  /** Creates a token. For admins, and for components that may mint, within their own grants. Rejects with `token-exists`. */
  mintToken(token: NewToken, options?: CallOptions): Promise<MintedToken>
  /** Revokes a token, and the tokens that it has minted. Every node refuses them once this resolves. */
  revokeToken(name: string, options?: CallOptions): Promise<void>
  /**
   * Gives a token a new secret. The previous secret stays valid for `overlap`. The call is not repeated when its response
   * is lost, because the new secret is lost too: it rejects with `outcome-unknown`. Rotate again then.
   */
  rotateToken(
    name: string,
    options?: CallOptions & { readonly overlap?: Duration | undefined },
  ): Promise<RotatedToken>
  /** The Mattermost apps that have keys in this cluster. Only for admins. */
  apps(options?: CallOptions): Promise<readonly AppDescription[]>
  /** Like `updateStore`, for the keys of all users of an app. Rejects with `not-found`. */
  updateApp(id: string, changes: StoreChanges, options?: CallOptions): Promise<void>
  /** Like `Store.purgeHistory`, for a key of an app. Only for admins. Rejects with `not-found` if there is no such app. */
  purgeAppHistory(key: AppKey, options?: CallOptions): Promise<{ readonly purged: number }>
  /** Removes an app with the keys and tokens of all its users. Only for admins. */
  removeApp(id: string, options?: CallOptions): Promise<void>
  /** One page of administrative and bulk actions, the newest first. Only for admins. */
  audit(options?: AuditOptions): Promise<AuditPage>
  /** The load by token, summed over all members. For admins and monitors. `Store.count` has the size by prefix. */
  usage(options?: UsageOptions): Promise<ClusterUsage>
  /** The cluster as the responding node sees it. For any token. */
  cluster(options?: CallOptions): Promise<ClusterDescription>
  /**
   * Hands leadership to the member with this id. Only for admins. Rejects with `invalid-request` when that member cannot lead.
   */
  transferLeadership(to: string, options?: CallOptions): Promise<void>
  /**
   * Adds a node as a learner, instead of the member `replaces` if that is given. Only for admins. Resolves when the
   * change is committed. The node becomes a voter once it has caught up, unless it is `readOnly`.
   */
  addMember(member: NewMember, options?: ChangeMemberOptions): Promise<void>
  /** Lets a read replica vote once it has caught up. Only for admins. Resolves when the change is committed. */
  promoteMember(id: string, options?: CallOptions): Promise<void>
  /** Removes the member with this id. Only for admins. Resolves when the change is committed. */
  removeMember(id: string, options?: ChangeMemberOptions): Promise<void>
  /** Closes the client and its stores, and ends their locks and leases. Later calls reject with `invalid-store`. Closing twice is harmless. */
  close(): Promise<void>
}

/**
 * Creates a client for these endpoints. It sends nothing before the first call. Throws `invalid-request` for options
 * that cannot work.
 *
 * ```ts
 * await using client = connect({ endpoints: ['http://127.0.0.1:7001'], token })
 * const store = await client.open('default')
 * await store.set('greeting', 'hello')
 * ```
 */
export function connect(options: ConnectOptions): Client {
  return connectRemote(options, { fewWrites: false })
}

/**
 * The same as a class with more of the protocol, for the command line. `fewWrites`: give each write an idempotency key
 * instead of opening a session.
 */
export function connectRemote(
  options: ConnectOptions,
  { fewWrites }: { readonly fewWrites: boolean },
): RemoteClient {
  const requester = new Requester({
    endpoints: parseEndpoints(options.endpoints),
    token: options.token,
    timeoutMs: toMilliseconds(options.timeout ?? '5s', 'timeout'),
    ...transportOf(options),
    random: Math.random,
    discover: options.discover ?? false,
    fewWrites,
  })
  return new RemoteClient(requester, maxStaleOf(options))
}

function transportOf({ ca, fetch }: ConnectOptions): { readonly fetch: Fetch; readonly exchange: Exchange } {
  // Wrapped, because browsers refuse to run `fetch` as a method of another object.
  if (fetch !== undefined) {
    const own: Fetch = (url, init) => fetch(url, init)
    return { fetch: own, exchange: exchangeBy(own) }
  }
  if (ca !== undefined) return trustingOnly(ca)
  return { fetch: (url, init) => globalThis.fetch(url, init), exchange: exchangeGlobally }
}

export class RemoteClient implements Client {
  readonly #requester: Requester
  readonly #rest: RestBackend
  readonly #administration = new Administration((request) => this.#send(request))
  readonly #scope = new Scope()
  /** It still works while the client closes, which revokes its leases. */
  readonly restLeases: RestLeases = new RestLeases((request) => this.#requester.send(request))
  readonly #maxStaleMs: number

  constructor(requester: Requester, maxStaleMs = 0) {
    this.#maxStaleMs = maxStaleMs
    this.#requester = requester
    this.#rest = new RestBackend(requester)
  }

  async open(name: string, options: CallOptions & StalenessOptions = {}): Promise<RemoteStore> {
    const path = storePath(name)
    const response = await this.#send({ method: 'GET', path, effect: 'none', signal: options.signal })
    read(response, false, (body) => string(body, 'name'))
    return this.store(name, options)
  }

  store(name: string, options: StalenessOptions = {}): RemoteStore {
    return new RemoteStore(name, this.#rest, this.#scope, maxStaleOf(options, this.#maxStaleMs))
  }

  transaction(): TransactionBuilder {
    const backend = (): RestBackend => {
      this.#scope.throwIfClosed()
      return this.#rest
    }
    return new TransactionBuilder(backend, { conditions: [], onSuccess: [], onFailure: [] })
  }

  /** With `isStale` the node responds from its own state, also without a leader. */
  async me({ signal, isStale = false }: CallOptions & { readonly isStale?: boolean } = {}): Promise<Me> {
    const path = isStale ? '/v1/me?consistency=stale' : '/v1/me'
    return readMe(await this.#send({ method: 'GET', path, effect: 'none', signal }))
  }

  async cluster(options: CallOptions = {}): Promise<ClusterDescription> {
    return readCluster(
      await this.#send({ method: 'GET', path: '/v1/cluster', effect: 'none', signal: options.signal }),
    )
  }

  lease(ttl: Duration, options: CallOptions = {}): Promise<Lease> {
    return holdLease(this.restLeases, this.#scope, ttl, options)
  }

  async leases(options: CallOptions = {}): Promise<readonly LeaseDescription[]> {
    this.#scope.throwIfClosed()
    return this.restLeases.list(options)
  }

  async inspectLease(id: string, options: CallOptions = {}): Promise<LeaseDetails> {
    this.#scope.throwIfClosed()
    return this.restLeases.inspect(id, options)
  }

  async revokeLease(id: string, options: CallOptions = {}): Promise<RangeDeleted> {
    this.#scope.throwIfClosed()
    return this.restLeases.revoke(id, options)
  }

  async audit(options: AuditOptions = {}): Promise<AuditPage> {
    return readAudit(await this.#send(auditRequest(options)))
  }

  async usage(options: UsageOptions = {}): Promise<ClusterUsage> {
    return readUsage(await this.#send(usageRequest(options)))
  }

  stores(options: CallOptions = {}): Promise<readonly StoreDescription[]> {
    return this.#administration.stores(options)
  }

  createStore(store: NewStore, options: CallOptions = {}): Promise<void> {
    return this.#administration.createStore(store, options)
  }

  updateStore(name: string, changes: StoreChanges, options: CallOptions = {}): Promise<void> {
    return this.#administration.updateStore(name, changes, options)
  }

  dropStore(name: string, options: CallOptions = {}): Promise<void> {
    return this.#administration.dropStore(name, options)
  }

  tokens(options: CallOptions = {}): Promise<readonly TokenDescription[]> {
    return this.#administration.tokens(options)
  }

  mintToken(token: NewToken, options: CallOptions = {}): Promise<MintedToken> {
    return this.#administration.mintToken(token, options)
  }

  revokeToken(name: string, options: CallOptions = {}): Promise<void> {
    return this.#administration.revokeToken(name, options)
  }

  rotateToken(
    name: string,
    options: CallOptions & { readonly overlap?: Duration | undefined } = {},
  ): Promise<RotatedToken> {
    return this.#administration.rotateToken(name, options)
  }

  apps(options: CallOptions = {}): Promise<readonly AppDescription[]> {
    return this.#administration.apps(options)
  }

  updateApp(id: string, changes: StoreChanges, options: CallOptions = {}): Promise<void> {
    return this.#administration.updateApp(id, changes, options)
  }

  purgeAppHistory(key: AppKey, options: CallOptions = {}): Promise<{ readonly purged: number }> {
    return this.#administration.purgeAppHistory(key, options)
  }

  removeApp(id: string, options: CallOptions = {}): Promise<void> {
    return this.#administration.removeApp(id, options)
  }

  transferLeadership(to: string, options: CallOptions = {}): Promise<void> {
    return this.#administration.transferLeadership(to, options)
  }

  addMember(member: NewMember, options: ChangeMemberOptions = {}): Promise<void> {
    return this.#administration.addMember(member, options)
  }

  promoteMember(id: string, options: CallOptions = {}): Promise<void> {
    return this.#administration.promoteMember(id, options)
  }

  removeMember(id: string, options: ChangeMemberOptions = {}): Promise<void> {
    return this.#administration.removeMember(id, options)
  }

  async close(): Promise<void> {
    await this.#scope.close('The client')
    this.#requester.close()
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  async #send(request: ApiRequest): Promise<HttpResponse> {
    this.#scope.throwIfClosed()
    return this.#requester.send(request)
  }
}
