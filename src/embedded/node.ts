// A node inside an application. It is a member of a cluster, and the application uses its stores without a
// network.

import { realpath } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { resolve, sep } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { type Logger, pino } from 'pino'
import { type ClusterConfig, loadConfig } from '../node/config/config.ts'
import { settingsOf } from '../node/config/settings.ts'
import { fileMarkOf } from '../node/members/bootstrap-mark.ts'
import type { Node as ClusterNode } from '../node/node.ts'
import { openNode } from '../node/open.ts'
import type { ClusterStatus } from '../node/status-api.ts'
import type { AuditPage } from '../protocol/audit.ts'
import { TrivetError } from '../protocol/errors.ts'
import type { RangeDeleted } from '../protocol/keys.ts'
import type { LeaseDescription, LeaseDetails } from '../protocol/leases.ts'
import type { ClusterUsage } from '../protocol/usage.ts'
import { acquireLease, type Lease } from '../sdk/leases/lease.ts'
import { checkOptions } from '../sdk/model/options.ts'
import { maxStaleOf } from '../sdk/model/staleness.ts'
import type { CallOptions, StalenessOptions } from '../sdk/model/types.ts'
import type { NewStore } from '../sdk/rest/administration.ts'
import type { AuditOptions, UsageOptions } from '../sdk/rest/audit.ts'
import { type StoreChanges, settingsRequestBody } from '../sdk/rest/settings.ts'
import { type Store, StoreHandle } from '../sdk/store.ts'
import { type Duration, toMilliseconds } from '../sdk/support/duration.ts'
import { LifecycleScope } from '../sdk/support/scope.ts'
import {
  type Transacted,
  type Transaction,
  type TransactOptions,
  transact,
  transactDetailed,
} from '../sdk/transactions/transact.ts'
import { TransactionBuilder } from '../sdk/transactions/transaction.ts'
import { createService, type Service } from '../service/service.ts'
import { NodeBackend } from './node-backend.ts'

export type NodeOptions = {
  /** The `cluster.yml` of the cluster: its path, or the result of `loadConfig`. */
  readonly config: string | ClusterConfig
  /** The id of this node in `cluster.yml`. */
  readonly node: string
  /**
   * The data directory. It overrides the directory in `cluster.yml`. A node below the system's temporary
   * directory neither leaves nor heeds the mark `cluster.yml.bootstrapped`, so each test can begin a cluster.
   */
  readonly data?: string | undefined
  /** The values for `${NAME}` in the file. Default: the environment variables of this process. */
  readonly environment?: Readonly<Record<string, string | undefined>> | undefined
  /** Bootstraps the cluster without waiting for these members. Has no effect once the cluster exists. */
  readonly foundWithout?: readonly string[] | undefined
  /**
   * Declares that the data directory was restored from a copy, so the node must not vote before it has caught
   * up. `true` applies at every start. A label applies only at the first start that has this label.
   */
  readonly restored?: boolean | string | undefined
  /**
   * Keeps the cluster from writing anything that the previous release cannot read, so that you can roll back
   * an upgrade.
   */
  readonly holdUpgrade?: boolean | undefined
  /** How long a call on a store may take. Default 5 s. */
  readonly timeout?: Duration | undefined
  /** A pino logger for the node. By default the node logs nothing. */
  readonly logger?: Logger | undefined
  /**
   * Called with an error after which the node must not continue. The application should print the message and
   * exit. By default the error is thrown as an uncaught exception.
   */
  readonly onFatal?: ((error: Error) => void) | undefined
}

export type OpenStoreOptions = CallOptions &
  StalenessOptions & {
    /**
     * The name of the token that the application acts as. The token's grants apply as they do over the
     * network.
     */
    readonly as: string
  }

/**
 * A node inside your application. It is a normal member of its cluster, but serves no REST.
 *
 * ```ts
 * await using node = await Node.start({ config: 'cluster.yml', node: 'n1' })
 * await node.ready()
 * const store = await node.open('default', { as: 'admin' })
 * ```
 */
export class Node implements AsyncDisposable {
  readonly #node: ClusterNode
  readonly #service: Service
  readonly #callTimeoutMs: number
  readonly #scope = new LifecycleScope()

  private constructor(node: ClusterNode, limits: ClusterConfig['limits'], timeoutMs: number) {
    this.#node = node
    this.#service = createService({ node, limits })
    this.#callTimeoutMs = timeoutMs
  }

  /**
   * Starts the node, and resolves when the node listens for its peers. Rejects with a `ConfigError` if the
   * file has a mistake. Any other error has a one-sentence message for operators.
   */
  static async start(options: NodeOptions): Promise<Node> {
    const { environment = process.env } = options
    const config =
      typeof options.config === 'string' ? loadConfig(options.config, environment) : options.config
    const { own, settings } = settingsOf(config, {
      id: options.node,
      bootstrapWithout: options.foundWithout ?? [],
      holdUpgrade: options.holdUpgrade,
    })
    const timeoutMs = toMilliseconds(options.timeout ?? '5s', 'timeout')
    // A test gives each run a new directory, and keeps its configuration file.
    const isDisposable = options.data !== undefined && (await isInTemporaryDirectory(options.data))
    const node = await openNode({
      settings,
      data: options.data ?? own.data,
      restored: options.restored,
      bootstrapMark: isDisposable ? undefined : await fileMarkOf(config.path, environment),
      listen: own.listen.p2p,
      logger: options.logger ?? pino({ level: 'silent' }),
      onFatal: options.onFatal ?? throwUncaught,
    })
    return new Node(node, config.limits, timeoutMs)
  }

  get id(): string {
    return this.#node.id
  }

  /** The reasons why the node cannot serve yet; empty when it can. */
  unreadiness(): readonly string[] {
    return this.#node.notReadyReasons()
  }

  /**
   * Resolves when the node can serve. Rejects with `not-ready` after `timeout` (default 30 s), or with the
   * signal's reason.
   */
  async ready({
    timeout = '30s',
    signal,
  }: CallOptions & { readonly timeout?: Duration } = {}): Promise<void> {
    const deadline = performance.now() + toMilliseconds(timeout, 'timeout')
    for (;;) {
      this.#scope.throwIfClosed()
      signal?.throwIfAborted()
      const reasons = this.#node.notReadyReasons()
      if (reasons.length === 0) return
      if (performance.now() > deadline) throw new TrivetError('not-ready', reasons.join('; '))
      await delay(10)
    }
  }

  /** Describes the cluster as this node sees it. */
  cluster(): ClusterStatus {
    return this.#node.cluster()
  }

  /**
   * Opens a store, with the same `Store` interface as a client has. Rejects with `access-denied` or
   * `no-such-store`.
   */
  async open(name: string, options: OpenStoreOptions): Promise<Store> {
    const { as, signal, maxStale } = checkNodeOptions(options)
    const backend = this.#backend(as)
    // A disputed state still serves stale reads, and the application needs the store for them.
    await backend.authorizeRead(name, { signal }, { isServedInDispute: true })
    return new StoreHandle(name, backend, this.#scope, maxStaleOf({ maxStale }))
  }

  /** Like `Client.audit`. */
  async audit(options: OpenStoreOptions & AuditOptions): Promise<AuditPage> {
    checkOptions('audit of a node', options)
    const { as, ...query } = options
    return this.#backend(as).audit(query)
  }

  /** Like `Client.usage`. */
  async usage(options: OpenStoreOptions & UsageOptions): Promise<ClusterUsage> {
    checkOptions('usage of a node', options)
    return this.#backend(options.as).usage(options)
  }

  /** Begins a transaction, like `Client.transaction`. */
  transaction({ as }: Pick<OpenStoreOptions, 'as'>): TransactionBuilder {
    return new TransactionBuilder(() => this.#backend(as), { conditions: [], onSuccess: [], onFailure: [] })
  }

  /** Like `Client.transact`. */
  async transact<Result>(
    run: (tx: Transaction) => Result | Promise<Result>,
    options: TransactOptions & Pick<OpenStoreOptions, 'as'>,
  ): Promise<Result> {
    checkOptions('transact of a node', options)
    return transact(this.#backend(options.as), this.#scope, run, options)
  }

  /** Like `Client.transactDetailed`. */
  async transactDetailed<Result>(
    run: (tx: Transaction) => Result | Promise<Result>,
    options: TransactOptions & Pick<OpenStoreOptions, 'as'>,
  ): Promise<Transacted<Result>> {
    checkOptions('transact of a node', options)
    return transactDetailed(this.#backend(options.as), this.#scope, run, options)
  }

  /** Like `Client.lease`. The lease is revoked when the node stops. */
  async lease(ttl: Duration, options: OpenStoreOptions): Promise<Lease> {
    const { as, signal } = checkNodeOptions(options)
    return acquireLease(this.#backend(as).leases, this.#scope, ttl, { signal })
  }

  /** Like `Client.leases`. */
  async leases(options: OpenStoreOptions): Promise<readonly LeaseDescription[]> {
    const { as, signal } = checkNodeOptions(options)
    return this.#backend(as).leases.list({ signal })
  }

  /** Like `Client.inspectLease`. */
  async inspectLease(id: string, options: OpenStoreOptions): Promise<LeaseDetails> {
    const { as, signal } = checkNodeOptions(options)
    return this.#backend(as).leases.inspect(id, { signal })
  }

  /** Like `Client.revokeLease`. */
  async revokeLease(id: string, options: OpenStoreOptions): Promise<RangeDeleted> {
    const { as, signal } = checkNodeOptions(options)
    return this.#backend(as).leases.revoke(id, { signal })
  }

  /** Like `Client.createStore`. */
  async createStore(store: NewStore, options: OpenStoreOptions): Promise<void> {
    const { as, signal } = checkNodeOptions(options)
    checkOptions('createStore', store)
    const { name, maxValueBytes, keepGrants, ...settings } = store
    const caller = await this.#backend(as).authorizeChange({ signal })
    const { reply } = await this.#service.admin.createStore(caller, {
      name,
      ...settingsRequestBody(settings),
      maxValueBytes,
      keepGrants,
    })
    reply.unwrap()
  }

  /** Like `Client.updateStore`. */
  async updateStore(name: string, changes: StoreChanges, options: OpenStoreOptions): Promise<void> {
    const { as, signal } = checkNodeOptions(options)
    checkOptions('a change of settings', changes)
    const caller = await this.#backend(as).authorizeChange({ signal })
    const { reply } = await this.#service.admin.updateStore(caller, name, settingsRequestBody(changes))
    reply.unwrap()
  }

  /**
   * Hands over leadership if the node is the leader, and stops it. Later calls on its stores reject with
   * `invalid-store`. Stopping twice is harmless.
   */
  async stop(): Promise<void> {
    await this.#scope.close(`The node ${this.id}`)
    await this.#node.stop()
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.stop()
  }

  #backend(as: string): NodeBackend {
    this.#scope.throwIfClosed()
    return new NodeBackend(this.#service, { tokenName: as, callTimeoutMs: this.#callTimeoutMs })
  }
}

function checkNodeOptions(options: OpenStoreOptions): OpenStoreOptions {
  checkOptions('this call of a node', options)
  return options
}

function throwUncaught(error: Error): void {
  queueMicrotask(() => {
    throw error
  })
}

/** On macOS the temporary directory is behind a symbolic link, and libraries for temporary files resolve that. */
async function isInTemporaryDirectory(path: string): Promise<boolean> {
  const directories = [resolve(tmpdir()), await realpath(tmpdir()).catch(() => resolve(tmpdir()))]
  return directories.some((directory) => resolve(path).startsWith(directory + sep))
}
