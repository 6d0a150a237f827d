// A cluster of one system: real processes on loopback, each with a data directory of its own below one temporary directory.

import { readdirSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout } from 'node:timers/promises'
import { eventually } from '../../src/testing/eventually.ts'
import type { ClusterLayout, Engine, Layout, LayoutOptions, NodePlan } from './engine.ts'
import {
  cpuSeconds,
  type MemoryField,
  mainThreadSeconds,
  residentMegabytes,
  threadSeconds,
  writtenBytes,
} from './proc.ts'
import { removeDirectory, Server, temporaryDirectory } from './processes.ts'

export class Cluster<L extends ClusterLayout = Layout> implements AsyncDisposable {
  readonly engine: Engine<L>
  readonly layout: L
  readonly #directory: string
  readonly #servers = new Map<string, Server>()
  #isFrozen = false

  private constructor(engine: Engine<L>, layout: L, directory: string) {
    this.engine = engine
    this.layout = layout
    this.#directory = directory
  }

  /** Starts a new cluster, and resolves when all its nodes serve. */
  static async start<L extends ClusterLayout>(
    engine: Engine<L>,
    nodes = 3,
    options: LayoutOptions = {},
  ): Promise<Cluster<L>> {
    const directory = temporaryDirectory()
    const cluster = new Cluster(engine, await engine.layOut(directory, nodes, options), directory)
    try {
      for (const { id } of cluster.layout.nodes) cluster.spawn(id)
      await cluster.ready()
      return cluster
    } catch (error) {
      await cluster[Symbol.asyncDispose]()
      throw error
    }
  }

  get ids(): readonly string[] {
    return this.layout.nodes.map(({ id }) => id)
  }

  get urls(): readonly string[] {
    return this.layout.nodes.map(({ url }) => url)
  }

  url(id: string): string {
    return this.#plan(id).url
  }

  /** Starts a node's process. */
  spawn(id: string): void {
    this.#servers.set(id, new Server(this.#plan(id).start, join(this.#directory, `${id}.output`)))
  }

  pid(id: string): number {
    return this.#server(id).pid
  }

  signal(id: string, signal: NodeJS.Signals): void {
    this.#server(id).signal(signal)
  }

  /** Freezes the processes of all nodes with SIGSTOP. */
  freeze(): void {
    this.#isFrozen = true
    for (const id of this.ids) this.signal(id, 'SIGSTOP')
  }

  /**
   * Resumes all nodes. Resolves when they serve and have a stable leader, because a frozen leader may be
   * deposed.
   */
  async thaw(): Promise<void> {
    if (!this.#isFrozen) return
    this.#isFrozen = false
    for (const id of this.ids) this.signal(id, 'SIGCONT')
    await setTimeout(500)
    await this.ready()
    await this.leader()
  }

  /** Resolves when the node's process has ended. */
  async stop(id: string, signal: 'SIGTERM' | 'SIGKILL'): Promise<void> {
    this.signal(id, signal)
    await this.#server(id).ended
    this.#servers.delete(id)
  }

  /** Starts a node that was stopped. Resolves with the seconds until it serves. */
  async startAgain(id: string): Promise<number> {
    const begun = performance.now()
    this.spawn(id)
    await this.ready([id], 300)
    return (performance.now() - begun) / 1000
  }

  /** Calls `stop` and then `startAgain`. */
  async restart(id: string, signal: 'SIGTERM' | 'SIGKILL'): Promise<number> {
    await this.stop(id, signal)
    return this.startAgain(id)
  }

  /** Resolves when these nodes, or all, serve. */
  async ready(ids: readonly string[] = this.ids, seconds = 120): Promise<void> {
    await Promise.all(
      ids.map(async (id) => {
        const server = this.#server(id)
        await eventually(
          `${id} of ${this.engine.name} to be ready`,
          async () => {
            if (server.exit !== undefined) {
              throw new Error(`${id} of ${this.engine.name} ended:\n${await server.logTail()}`)
            }
            // A refused connection and a timeout both mean that the node is not ready.
            return (await this.layout.isReady(this.url(id)).catch(() => false)) ? true : undefined
          },
          seconds,
        )
      }),
    )
  }

  /** Waits until one of the given nodes names a leader among them, and returns that leader. */
  leader(ids: readonly string[] = this.ids): Promise<string> {
    return eventually(`a leader of ${this.engine.name}`, async () => {
      for (const id of ids) {
        const leader = await this.layout.leader(this.url(id)).catch(() => undefined)
        if (leader !== undefined && ids.includes(leader)) return leader
      }
      return undefined
    })
  }

  async follower(): Promise<string> {
    const leader = await this.leader()
    const found = this.ids.find((id) => id !== leader)
    if (found === undefined) throw new Error('A cluster of one has no follower.')
    return found
  }

  /** Processor time of all nodes since they began. */
  async cpuSeconds(): Promise<number> {
    const each = await Promise.all([...this.#servers.values()].map(({ pid }) => cpuSeconds(pid)))
    return each.reduce((sum, seconds) => sum + seconds, 0)
  }

  /** Like `cpuSeconds`, but exact over a few milliseconds, and without the threads that have ended. */
  async threadSeconds(): Promise<number> {
    const each = await Promise.all([...this.#servers.values()].map(({ pid }) => threadSeconds(pid)))
    return each.reduce((sum, seconds) => sum + seconds, 0)
  }

  /** The average bytes that a node has written to its disk since its start. */
  async writtenBytesPerNode(): Promise<number> {
    const each = await Promise.all([...this.#servers.values()].map(({ pid }) => writtenBytes(pid)))
    return each.reduce((sum, bytes) => sum + bytes, 0) / each.length
  }

  /** The size of the files of all nodes whose path matches. */
  bytesOnDisk(pattern: RegExp): number {
    return readdirSync(this.#directory, { recursive: true, encoding: 'utf8' })
      .filter((path) => pattern.test(path))
      .reduce(
        (sum, path) => sum + (statSync(join(this.#directory, path), { throwIfNoEntry: false })?.size ?? 0),
        0,
      )
  }

  /** Processor time of a node's first thread since it began. */
  mainThreadSeconds(id: string): Promise<number> {
    return mainThreadSeconds(this.#server(id).pid)
  }

  /** Resident memory of every node. */
  async residentMegabytes(field?: MemoryField): Promise<readonly number[]> {
    return Promise.all([...this.#servers.values()].map(({ pid }) => residentMegabytes(pid, field)))
  }

  /** Kills all nodes and removes their data. */
  async [Symbol.asyncDispose](): Promise<void> {
    const servers = [...this.#servers.values()]
    for (const server of servers) if (server.exit === undefined) server.signal('SIGKILL')
    await Promise.all(servers.map(({ ended }) => ended))
    removeDirectory(this.#directory)
  }

  #plan(id: string): NodePlan {
    const plan = this.layout.nodes.find((node) => node.id === id)
    if (plan === undefined) throw new Error(`There is no node ${id}.`)
    return plan
  }

  #server(id: string): Server {
    const server = this.#servers.get(id)
    if (server === undefined) throw new Error(`${id} was not started.`)
    return server
  }
}
