// The cluster of one run, in virtual time. It can lose all its disks, and be restored from a backup.

import { type Client, connect } from '../../../src/sdk/index.ts'
import { MemoryCluster } from '../../../src/testing/cluster/memory-cluster.ts'
import { restProtocol } from '../../../src/testing/cluster/protocols.ts'
import type { World } from '../../../src/testing/simulator/world.ts'
import { Model } from './model.ts'

/** The cluster is bootstrapped with this token, so a new and empty cluster knows it too. */
export const configuredToken = `trv_${'configured'.padEnd(43, '0')}`

export const nodes = ['n1', 'n2', 'n3']
const endpoints = nodes.map((node) => `http://${node}.invalid`)

export class Site {
  readonly world: World
  readonly model = new Model()
  /** An operator's client. It reaches the nodes directly, and no event disrupts its connection. */
  readonly admin: Client
  cluster: MemoryCluster
  /** True from the loss of the disks until the restore. */
  isLost = false
  /** The highest revision that was acknowledged to any client. Every later read must include it. */
  acknowledged = 0
  /** The revision at which the current cluster was bootstrapped or restored. */
  beginning = 0
  readonly #onError: (error: Error) => void

  constructor(world: World, onError: (error: Error) => void) {
    this.world = world
    this.#onError = onError
    this.cluster = this.#newCluster()
    this.admin = connect({ endpoints, token: configuredToken, timeout: '30s', fetch: this.#fetch })
  }

  async start(): Promise<void> {
    await this.cluster.bootstrap()
    await this.admin.updateStore('default', { history: '1h' })
  }

  acknowledge(revision: number): void {
    this.acknowledged = Math.max(this.acknowledged, revision)
  }

  /** Adds the whole history of the current cluster to the model. */
  async readHistory(): Promise<void> {
    const store = this.admin.store('default')
    const first = this.beginning === 0 ? [] : await Array.fromAsync(store.entries({ at: this.beginning }))
    this.model.add(
      this.beginning,
      first,
      await Array.fromAsync(store.history({ order: 'oldest', values: true })),
    )
  }

  async backUp(): Promise<ArrayBuffer> {
    return (await this.#request('/v1/backup', {})).arrayBuffer()
  }

  /** Destroys the cluster. The clients must be cut off first, or the model would miss their writes. */
  async loseDisks(): Promise<void> {
    await this.readHistory()
    await this.cluster.close()
  }

  async startEmpty(): Promise<void> {
    this.cluster = this.#newCluster()
    await this.cluster.bootstrap()
  }

  async restore(body: ArrayBuffer): Promise<void> {
    const response = await this.#request('/v1/restore', { method: 'POST', body })
    this.beginning = ((await response.json()) as { revision: number }).revision
    this.acknowledge(this.beginning)
    this.isLost = false
  }

  async #request(path: string, init: RequestInit): Promise<Response> {
    const headers = { Authorization: `Bearer ${configuredToken}`, 'Content-Type': 'application/octet-stream' }
    const response = await this.#fetch(`${endpoints[0]}${path}`, { ...init, headers })
    if (!response.ok) throw new Error(`${path} is refused: ${await response.text()}`)
    return response
  }

  readonly #fetch = (url: string, init: RequestInit) => this.cluster.fetchOf('admin')(url, init)

  #newCluster(): MemoryCluster {
    const environment = { token: configuredToken, endpoints, protocols: [restProtocol], hasLatency: true }
    return new MemoryCluster({}, { ...environment, world: this.world, onError: this.#onError })
  }
}
