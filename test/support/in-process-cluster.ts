// A cluster of real nodes in one process, with real LevelDB, logs and libp2p. The log is short, and the clock
// can be moved forward.

import { createHash } from 'node:crypto'
import { mkdir, mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { pino } from 'pino'
import { expect } from 'vitest'
import { Libp2pTransport } from '../../src/node/libp2p/libp2p.ts'
import { loadPeerKey, type PeerKey } from '../../src/node/libp2p/peer-key.ts'
import { Node } from '../../src/node/node.ts'
import type { RecoveryOptions } from '../../src/node/storage/recovery.ts'
import { realClock } from '../../src/runtime/clock.ts'
import { openLevel } from '../../src/store/apply/open.ts'
import { realDisk } from '../../src/store/disk/real-disk.ts'
import { checkLevelFiles } from '../../src/store/leveldb/level-files.ts'
import { eventually } from '../../src/testing/eventually.ts'
import { changeThrough, readThrough } from './node-calls.ts'
import { clusterSettings } from './node-settings.ts'
import { freePorts } from './ports.ts'

const MiB = 1024 * 1024
const token = createHash('sha256').update('the secret').digest('base64url')

type Line = { readonly msg: string; readonly [field: string]: unknown }

/** The identity, address and data directory of a node, which stay the same across restarts. */
type NodeSetup = { readonly id: string; readonly key: PeerKey; readonly p2p: string; readonly data: string }

export class InProcessCluster implements AsyncDisposable {
  readonly lines: Line[] = []
  readonly failures: Error[] = []
  readonly #directory: string
  readonly #setups: readonly NodeSetup[]
  readonly #nodes = new Map<string, Node>()
  readonly #openLevel: typeof openLevel
  /**
   * How many milliseconds the nodes' clock is ahead of the real clock, so that a test need not really wait
   * for a minute to pass.
   */
  #ahead = 0

  private constructor(directory: string, setups: readonly NodeSetup[], open: typeof openLevel) {
    this.#openLevel = open
    this.#directory = directory
    this.#setups = setups
  }

  static async start({ nodes = 3, open = openLevel } = {}): Promise<InProcessCluster> {
    const directory = await mkdtemp(join(tmpdir(), 'trivet-cluster-'))
    const port = await freePorts(nodes)
    const setups = await Promise.all(
      Array.from({ length: nodes }, async (_, at) => {
        const data = join(directory, `n${at + 1}`)
        await mkdir(data)
        const p2p = `/ip4/127.0.0.1/tcp/${port + at}`
        return { id: `n${at + 1}`, key: await loadPeerKey(data), p2p, data }
      }),
    )
    const cluster = new InProcessCluster(directory, setups, open)
    await Promise.all(setups.map(({ id }) => cluster.start(id)))
    await Promise.all(setups.map(({ id }) => cluster.ready(id)))
    return cluster
  }

  node(id: string): Node {
    const node = this.#nodes.get(id)
    if (node === undefined) throw new Error(`${id} does not run`)
    return node
  }

  /** The data directory of a node. */
  data(id: string): string {
    return join(this.#directory, id)
  }

  /** The data directory of a stopped node, in the form that a recovery needs. */
  dataDirectory(id: string): RecoveryOptions {
    return {
      disk: realDisk,
      directory: this.data(id),
      self: this.#setups.find((one) => one.id === id)?.key.peer ?? '',
      openLevel,
      checkFiles: (directory, how) => checkLevelFiles(realDisk, directory, how),
      reserveBytes: MiB,
      clock: realClock,
      generateClusterId: () => 'f'.repeat(32),
    }
  }

  /** The node's log lines that contain `words`, since its first start. */
  said(id: string, words: string): readonly Line[] {
    return this.lines.filter(({ msg, node }) => node === id && msg.includes(words))
  }

  get running(): readonly Node[] {
    return [...this.#nodes.values()]
  }

  /** Moves the clock of all nodes forward by `ms` milliseconds. */
  pass(ms: number): void {
    this.#ahead += ms
  }

  async start(id: string): Promise<void> {
    const place = this.#setups.find((one) => one.id === id)
    if (place === undefined) throw new Error(`There is no ${id}`)
    const { key, p2p, data } = place
    const line = (text: string) => this.lines.push(JSON.parse(text) as Line)
    const settings = clusterSettings({
      cluster: 'cluster',
      nodes: this.#setups.map((one) => ({ id: one.id, peer: one.key.peer, http: '', p2p: one.p2p })),
      tokens: [{ name: 'admin', hash: token, principal: { type: 'admin' } }],
      valueBytes: MiB,
      heartbeatMs: 50,
      electionMs: 500,
    })
    const node = await Node.start(
      { id, ...settings },
      {
        data,
        disk: realDisk,
        openLevel: this.#openLevel,
        checkFiles: (directory, how) => checkLevelFiles(realDisk, directory, how),
        transport: new Libp2pTransport({
          key,
          listen: p2p,
          hello: { clusterId: undefined, id, incarnation: 0 },
        }),
        environment: {
          random: Math.random,
          eventLoopBusyMs: () => performance.eventLoopUtilization().active,
        },
        clock: {
          ...realClock,
          monotonic: () => performance.now() + this.#ahead,
          sinceBoot: () => performance.now() + this.#ahead,
          every: (ms, run) => {
            const timer = setInterval(run, ms)
            return () => clearInterval(timer)
          },
        },
        freeBytes: async () => 1024 * MiB,
        segmentBytes: MiB,
        keptLogBytes: MiB,
        reserveBytes: MiB,
        logger: pino({ base: { node: id } }, { write: line }),
        onFatal: (error) => this.failures.push(error),
      },
    )
    this.#nodes.set(id, node)
  }

  async stop(id: string): Promise<void> {
    await this.node(id).stop()
    this.#nodes.delete(id)
  }

  ready(id: string): Promise<true> {
    return eventually(`${id} to be ready`, () =>
      this.node(id).notReadyReasons().length === 0 ? true : undefined,
    )
  }

  async write(id: string, key: string, value: string): Promise<void> {
    const deadline = performance.now() + this.#ahead + 10_000
    const { outcome } = await changeThrough(
      this.node(id),
      { type: 'set', key, value },
      { token, store: 'default', deadline },
    )
    expect(outcome.type).toBe('set')
  }

  async read(id: string, key: string): Promise<string | undefined> {
    const deadline = performance.now() + this.#ahead + 10_000
    const item = await readThrough(this.node(id), key, { store: 'default', deadline })
    return item === undefined ? undefined : Buffer.from(item.value).toString()
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.running.map((node) => node.stop()))
    await rm(this.#directory, { recursive: true })
  }
}
