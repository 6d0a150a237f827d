// A cluster of real processes on real disks and real libp2p, over loopback, for tests that kill them.

import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdtemp, readFile, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { filesIn, makeFiles } from '../../src/cli/dev/files.ts'
import { startArguments } from '../../src/cli/dev/node-process.ts'
import { type DevNode, type DevPlan, environmentOf, planCluster } from '../../src/cli/dev/plan.ts'
import { type Client, connect } from '../../src/sdk/index.ts'
import {
  type ClusterAnswer,
  defaultThreads as platformThreads,
  requestPauseMs,
} from '../../src/testing/chaos/cluster/local-nodes.ts'
import { eventually } from '../../src/testing/eventually.ts'
import { freePorts } from './ports.ts'
import { mainFile } from './program.ts'

type Running = {
  readonly child: ChildProcess
  readonly ended: Promise<unknown>
  output: string
  isLoading: boolean
}

/** A version of the `trivet` command: its main file, and whether it knows `--threads`. */
type Program = { readonly main: string; readonly hasThreads: boolean }

const current: Program = { main: mainFile, hasThreads: true }

const host = '127.0.0.1'

export type { ClusterAnswer }

/** The client threads of a node under test. Users have threads from three cores on, so tests have them on any machine. */
export const defaultThreads = Number(process.env['TRIVET_TEST_THREADS'] ?? platformThreads)

export class RealCluster implements AsyncDisposable {
  readonly directory: string
  readonly plan: DevPlan
  readonly token: string
  readonly #running = new Map<string, Running>()
  /** The programs of nodes that run another version. */
  readonly #programs = new Map<string, Program>()

  /** Threads of each node for clients. */
  readonly #threads: number

  private constructor(directory: string, plan: DevPlan, token: string, threads: number) {
    this.#threads = threads
    this.directory = directory
    this.plan = plan
    this.token = token
  }

  /** Keys and configuration of a new cluster; nothing runs yet. */
  static async create(options: { nodes?: number; threads?: number } = {}): Promise<RealCluster> {
    const nodes = options.nodes ?? 3
    const directory = await mkdtemp(join(tmpdir(), 'trivet-test-'))
    const base = await freePorts(nodes * 2)
    const dev = {
      nodes,
      data: directory,
      httpPort: base,
      p2pPort: base + nodes,
      host,
      given: new Set<string>(),
    }
    const plan = planCluster(dev)
    const threads = options.threads ?? defaultThreads
    return new RealCluster(directory, plan, await makeFiles(plan, false, dev), threads)
  }

  /** The same, and waits until all nodes are ready. */
  static async start(
    options: { nodes?: number; seconds?: number; threads?: number } = {},
  ): Promise<RealCluster> {
    const cluster = await RealCluster.create(options)
    try {
      for (const { id } of cluster.plan.nodes) cluster.spawn(id)
      await cluster.ready(cluster.ids, options.seconds)
      return cluster
    } catch (error) {
      await cluster[Symbol.asyncDispose]()
      throw error
    }
  }

  get ids(): readonly string[] {
    return this.plan.nodes.map((node) => node.id)
  }

  get urls(): readonly string[] {
    return this.plan.nodes.map((node) => node.http)
  }

  node(id: string): DevNode {
    const node = this.plan.nodes.find((one) => one.id === id)
    if (node === undefined) throw new Error(`There is no node ${id}`)
    return node
  }

  url(id: string): string {
    return this.node(id).http
  }

  /** Has a node run this program from its next start on. */
  install(id: string, program: Program = current): void {
    this.#programs.set(id, program)
  }

  /** Starts the process of a node, with these additional arguments. */
  spawn(id: string, ...args: readonly string[]): void {
    this.#running.set(id, this.#run(id, args))
  }

  /** Starts another process of a node that may be running, which is expected to end; resolves with how it did. */
  async attempt(id: string): Promise<{ readonly code: number | null; readonly output: string }> {
    const running = this.#run(id)
    const timer = setTimeout(() => running.child.kill('SIGKILL'), 20_000)
    await running.ended
    clearTimeout(timer)
    return { code: running.child.exitCode, output: running.output }
  }

  /** The arguments and the environment variables that start a node. */
  command(id: string): readonly [args: readonly string[], env: Readonly<Record<string, string>>] {
    const node = this.node(id)
    const { hasThreads } = this.#programs.get(id) ?? current
    return [
      startArguments(node, filesIn(this.directory).configPath, hasThreads ? { threads: this.#threads } : {}),
      environmentOf(this.plan, node, host, this.token),
    ]
  }

  #run(id: string, args: readonly string[] = []): Running {
    const { main } = this.#programs.get(id) ?? current
    const [own, env] = this.command(id)
    const child = spawn(process.execPath, [main, ...own, ...args], {
      env: { ...process.env, ...env },
      stdio: ['ignore', 'pipe', 'pipe'],
    })
    const running: Running = { child, ended: once(child, 'exit'), output: '', isLoading: true }
    child.once('exit', () => {
      running.isLoading = false
    })
    for (const stream of [child.stdout, child.stderr]) {
      stream?.setEncoding('utf8').on('data', (text: string) => {
        running.output += text
        running.isLoading &&= !running.output.includes(`${id} listens`)
      })
    }
    return running
  }

  /**
   * For each round of a load. It waits up to a second while a process loads its code, because that takes several times as long
   * on busy cores, and tests nothing.
   */
  async pace(): Promise<void> {
    const isLoading = () => [...this.#running.values()].some(({ isLoading }) => isLoading)
    for (let waits = 0; waits < 10 && isLoading(); waits++) await delay(100)
  }

  /** The output of the node's last process. */
  output(id: string): string {
    return this.#running.get(id)?.output ?? ''
  }

  /** The process of a node that was spawned. */
  pid(id: string): number {
    return this.#running.get(id)?.child.pid ?? 0
  }

  exitCode(id: string): number | null {
    return this.#running.get(id)?.child.exitCode ?? null
  }

  /** Sends a signal without waiting. */
  signal(id: string, signal: NodeJS.Signals): void {
    this.#running.get(id)?.child.kill(signal)
  }

  /** Resolves when the node's process has ended. */
  async ended(id: string): Promise<void> {
    await this.#running.get(id)?.ended
  }

  async kill(...ids: readonly string[]): Promise<void> {
    for (const id of ids) this.signal(id, 'SIGKILL')
    await Promise.all(ids.map((id) => this.ended(id)))
  }

  /** Resolves when these nodes, or all, are ready. They have a minute, as under chaos. */
  async ready(ids: readonly string[] = this.ids, seconds = 60): Promise<void> {
    await Promise.all(
      ids.map((id) =>
        eventually(
          `${id} to be ready`,
          async () => {
            if (this.exitCode(id) !== null) throw new Error(`${id} ended:\n${this.output(id)}`)
            return (await this.status(`${this.url(id)}/readyz`)) === 200 ? true : undefined
          },
          seconds,
          requestPauseMs,
        ).catch((error: unknown) => {
          throw new Error(`${String(error)}\n${this.output(id)}`)
        }),
      ),
    )
  }

  /** The status a URL answers with; undefined when it does not. */
  async status(url: string): Promise<number | undefined> {
    try {
      const answer = await fetch(url, { signal: AbortSignal.timeout(2000) })
      await answer.arrayBuffer()
      return answer.status
    } catch {
      return undefined
    }
  }

  /** A request to a node, with the admin's token. */
  fetch(id: string, path: string, init: RequestInit = {}): Promise<Response> {
    const headers = new Headers(init.headers)
    headers.set('authorization', `Bearer ${this.token}`)
    return fetch(`${this.url(id)}${path}`, { ...init, headers })
  }

  async cluster(id: string): Promise<ClusterAnswer> {
    return (await this.fetch(id, '/v1/cluster')).json() as Promise<ClusterAnswer>
  }

  /** Kills the leader with SIGKILL and starts it again; resolves once it serves. */
  async crashLeader(): Promise<void> {
    const leader = await this.leader()
    this.signal(leader, 'SIGKILL')
    await this.ended(leader)
    this.spawn(leader)
    await this.ready([leader])
  }

  /** Waits until one of these nodes knows a leader that is among them. */
  leader(ids: readonly string[] = this.ids): Promise<string> {
    return eventually('a leader', async () => {
      for (const id of ids) {
        const leader = await this.cluster(id).then(
          (cluster) => cluster.leader,
          () => undefined,
        )
        if (leader !== undefined && ids.includes(leader)) return leader
      }
      return undefined
    })
  }

  client(options: { endpoints?: readonly string[]; timeout?: number; discover?: boolean } = {}): Client {
    return connect({
      endpoints: options.endpoints ?? this.urls,
      token: this.token,
      timeout: options.timeout ?? 10_000,
      discover: options.discover ?? false,
    })
  }

  /** Every key of the default store with its revision and value, as in this node's own state. */
  async dump(id: string): Promise<Map<string, string>> {
    const keys: string[] = []
    let cursor: string | undefined
    do {
      const query: string = cursor === undefined ? '' : `&cursor=${encodeURIComponent(cursor)}`
      const answer = await this.fetch(id, `/v1/stores/default/keys?consistency=stale&limit=10000${query}`)
      const page = (await answer.json()) as { keys: { key: string }[]; cursor?: string }
      keys.push(...page.keys.map(({ key }) => key))
      cursor = page.cursor
    } while (cursor !== undefined)
    const found = new Map<string, string>()
    const rest = keys.values()
    await using client = this.client({ endpoints: [this.url(id)], timeout: 60_000 })
    const store = client.store('default')
    const readers = Array.from({ length: 256 }, async () => {
      for (const key of rest) {
        const entry = await store.getEntry(key, { consistency: 'stale' })
        found.set(key, `"${entry?.revision}":${Buffer.from(entry?.value ?? [])}`)
      }
    })
    await Promise.all(readers)
    return found
  }

  log(id: string): Promise<string> {
    return readFile(join(this.node(id).data, 'node.log'), 'utf8')
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const { child } of this.#running.values()) if (child.exitCode === null) child.kill('SIGKILL')
    await Promise.all([...this.#running.values()].map((running) => running.ended))
    // TRIVET_TEST_KEEP=1 leaves logs and data for a look.
    if (process.env['TRIVET_TEST_KEEP'] === undefined)
      await rm(this.directory, { recursive: true, force: true })
    else process.stdout.write(`kept: ${this.directory}\n`)
  }
}
