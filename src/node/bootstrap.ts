// Connects the bootstrap protocol to a node's storage and network. An empty node bootstraps a new cluster
// with its peers or joins an existing cluster, and meanwhile reports what it is waiting for.

import { resolve } from 'node:path'
import type { MemberId } from '../raft/types.ts'
import { composeBootstrapRecord, hostOf } from './config/settings.ts'
import { initialKeyReplacedFinding } from './diagnosis/bootstrap-waits.ts'
import type { BootstrapWait } from './diagnosis/facts.ts'
import {
  type BootstrapOptions,
  type BootstrapRequest,
  handleBootstrapRequest,
  runBootstrap,
} from './members/bootstrap-protocol.ts'
import { announcedVersion } from './members/upgrade.ts'
import { logEvents } from './model/log-events.ts'
import type { NodeParts } from './parts.ts'
import type { PeerResponse } from './transport.ts'

type BootstrapDependencies = NodeParts & {
  /**
   * Updates the handshake message (hello) that this node sends to peers. Called as soon as the node knows its
   * cluster id.
   */
  readonly updateHello: () => void
}

/** The timeout of a request of the bootstrap protocol, in milliseconds. */
const requestTimeoutMs = 2000

export class Bootstrap {
  readonly #deps: BootstrapDependencies
  readonly #options: BootstrapOptions
  #waitingFor: BootstrapWait | undefined = { type: 'starting' }
  /** Whether the node has joined an existing cluster since the start. */
  #hasJoined = false

  constructor(deps: BootstrapDependencies) {
    this.#deps = deps
    const { own, settings, storage, members, transport, clock } = deps
    this.#options = {
      own,
      hasDerivedKey: settings.firstSeed !== undefined,
      nodes: settings.nodes,
      excludedNodeIds: settings.bootstrapWithout,
      version: announcedVersion(settings),
      bootstrapState: () => storage.bootstrapState,
      membershipForJoin: (joining) => members.membershipForJoin(joining),
      bootstrapErrors: settings.bootstrapErrors ?? [],
      mark: deps.bootstrapMark,
      composeRecord: (ids, now, version) =>
        composeBootstrapRecord(settings, ids, { now, version, clusterId: deps.generateClusterId?.() }),
      clock,
      storeRecord: (bootstrapRecord) => this.#storeRecord(bootstrapRecord),
      join: (membership) => this.#join(membership),
      allowElections: () => this.#stopOnFailure(storage.finishBootstrap()),
      request: (peer, request) =>
        transport.request(peer, request, { signal: clock.timeout(requestTimeoutMs) }),
      findingForNewKey: (peer) =>
        initialKeyReplacedFinding(hostOf(settings), { ...own, peer, data: resolve(deps.data) }),
      onWaiting: (wait) => {
        this.#waitingFor = wait
      },
    }
  }

  /** The reason why the bootstrap or join has not finished; undefined once it has. */
  get waitingFor(): BootstrapWait | undefined {
    return this.#waitingFor
  }

  /**
   * Resolves when this node may start Raft, or with undefined if `isStopped` returned true first. In the
   * result, `isNewCluster` is true if the cluster is so new that it cannot have had a leader.
   */
  async bootstrapOrJoin(isStopped: () => boolean): Promise<{ readonly isNewCluster: boolean } | undefined> {
    const { storage, settings, bootstrapMark, logger } = this.#deps
    const { bootstrapState } = storage
    for (const error of settings.bootstrapErrors ?? []) {
      logger.warn(
        `${error}; an existing cluster ignores this error, but a new cluster cannot bootstrap with it`,
      )
    }
    const isBootstrapping =
      bootstrapState.type === 'empty' || (bootstrapState.type === 'bootstrapped' && !bootstrapState.begun)
    await runBootstrap(this.#options, isStopped)
    // The mark comes after the bootstrap, so that an interrupted one can continue, and before the first write.
    if (bootstrapMark !== undefined && !isStopped()) await bootstrapMark.write(logger)
    if (isStopped()) return undefined
    this.#waitingFor = undefined
    return { isNewCluster: isBootstrapping && !this.#hasJoined }
  }

  /** Handles a peer's request of the bootstrap protocol. */
  respond(from: MemberId, request: BootstrapRequest): Promise<PeerResponse> {
    return handleBootstrapRequest(this.#options, request, from)
  }

  async #storeRecord(bootstrapRecord: Parameters<BootstrapOptions['storeRecord']>[0]): Promise<void> {
    const { storage, members, transport, updateHello, logger } = this.#deps
    await this.#stopOnFailure(storage.bootstrap(bootstrapRecord))
    logger.info({ cluster: bootstrapRecord.clusterId }, 'stored the bootstrap record of the cluster')
    updateHello()
    transport.setPeers(members.peers())
  }

  async #join(membership: Parameters<BootstrapOptions['join']>[0]): Promise<void> {
    const { storage, updateHello, logger } = this.#deps
    this.#hasJoined = true
    await this.#stopOnFailure(storage.join(membership))
    logger.info(
      { event: logEvents.joined, cluster: membership.bootstrapRecord.clusterId },
      'joined the cluster as a learner',
    )
    updateHello()
  }

  /**
   * Awaits a write to the disk. A failure stops the node, because a disk that cannot store the bootstrap
   * record cannot store anything.
   */
  async #stopOnFailure(write: Promise<void>): Promise<void> {
    try {
      await write
    } catch (error) {
      this.#deps.onFatal(error)
      throw error
    }
  }
}
