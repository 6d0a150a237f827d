// The cluster of a chaos run: node processes, their directories, and the proxies between them.

import { type ChildProcess, spawn } from 'node:child_process'
import { randomBytes, randomInt } from 'node:crypto'
import { once } from 'node:events'
import { mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { extname, join } from 'node:path'
import { createInterface } from 'node:readline'
import { pathToFileURL } from 'node:url'
import { loadPeerKey } from '../../../node/libp2p/peer-key.ts'
import { type Client, connect } from '../../../sdk/index.ts'
import { eventually } from '../../eventually.ts'
import { Random } from '../../simulator/random.ts'
import { leasedStore, storeName } from '../clients/keys.ts'
import { DiskControl } from './disk-control.ts'
import { type ClusterAnswer, defaultThreads, findPorts, host, requestPauseMs } from './local-nodes.ts'
import { Mesh } from './proxy.ts'

const ownMain = join(import.meta.dirname, `../../../cli/main${extname(import.meta.filename)}`)
/** How many bytes of a node's output are kept. */
const outputBytes = 20_000

/** The addresses and files of a node, whichever process uses them. */
export type NodeSlot = {
  readonly id: string
  /** The address for clients. */
  readonly http: string
  readonly httpPort: number
  /** The port for the Redis protocol. */
  readonly redisPort: number
  /** The port on which the node listens for peers. The other nodes use `entryPort` instead. */
  readonly p2pPort: number
  readonly entryPort: number
  readonly data: string
  readonly clockFile: string
  readonly disk: DiskControl
  peer: string
}

export type NodeState = 'up' | 'paused' | 'down'

/** A process that exited unexpectedly. */
export type Crash = { readonly node: string; readonly how: string; readonly output: string }

type Running = {
  readonly child: ChildProcess
  readonly ended: Promise<unknown>
  output: string
  /** Whether the end of the process was caused or allowed by the run. */
  isExpected: boolean
  isPaused: boolean
}

export class ProcessCluster implements AsyncDisposable {
  readonly directory: string
  readonly token = `trv_${randomBytes(32).toString('base64url')}`
  /** The token of clients that stop reading. It is another one, because they use up its share of a node's budgets. */
  readonly abortingToken = `trv_${randomBytes(32).toString('base64url')}`
  readonly mesh: Mesh
  /** Called for each unexpected end of a process. */
  onCrash: (death: Crash) => void = () => {}
  /** Called before the run ends processes. */
  beforeEnd: () => void = () => {}
  /** Called for each line that a node prints. */
  onLine: (node: string, line: string) => void = () => {}
  readonly #hook: string | undefined
  /** Threads of each node for clients. */
  readonly #threads: number
  readonly #main: string
  readonly #slots = new Map<string, NodeSlot>()
  readonly #running = new Map<string, Running>()
  readonly #mayDie = new Map<string, RegExp>()
  #made = 0

  private constructor(
    directory: string,
    options: {
      readonly seed: number
      readonly hook: string | undefined
      readonly threads: number
      readonly main: string
    },
  ) {
    this.directory = directory
    this.mesh = new Mesh(new Random(options.seed))
    this.#hook = options.hook
    this.#threads = options.threads
    this.#main = options.main
  }

  /** Prepares a cluster without starting it. `hook`: the library that intercepts disk calls, if it could be built. */
  static async create(options: {
    readonly nodes: number
    readonly seed: number
    readonly hook: string | undefined
    readonly threads?: number
    readonly main?: string | undefined
  }): Promise<ProcessCluster> {
    const { threads = defaultThreads, main = ownMain } = options
    const cluster = new ProcessCluster(await mkdtemp(join(tmpdir(), 'trivet-chaos-')), {
      ...options,
      threads,
      main,
    })
    try {
      for (let at = 0; at < options.nodes; at++) await cluster.addNode()
      await cluster.writeConfiguration()
      return cluster
    } catch (error) {
      await cluster[Symbol.asyncDispose]()
      await cluster.clear()
      throw error
    }
  }

  /** Prepares a further node: its addresses, an empty data directory, and a key. Returns its id. */
  async addNode(): Promise<string> {
    this.#made += 1
    const id = `n${this.#made}`
    // Below the ports of outgoing connections. The proxy keeps one port of the block, so no other run takes those of a killed node.
    const base = await findPorts(4, () => 30_000 + 4 * randomInt(690))
    const data = join(this.directory, id)
    const clockFile = join(this.directory, `${id}.clock`)
    await writeFile(clockFile, '0')
    const slot: NodeSlot = {
      id,
      http: `http://${host}:${base}`,
      httpPort: base,
      p2pPort: base + 1,
      entryPort: base + 2,
      redisPort: base + 3,
      data,
      clockFile,
      disk: await DiskControl.create(join(this.directory, `${id}.disk`)),
      peer: '',
    }
    this.#slots.set(id, slot)
    await this.mesh.add({ id, entry: slot.entryPort, target: slot.p2pPort })
    await this.makeKey(id)
    return id
  }

  /** Creates a peer key if there is none. A node with a new key is a new member for the others. */
  async makeKey(id: string): Promise<void> {
    const slot = this.slot(id)
    await mkdir(slot.data, { recursive: true, mode: 0o700 })
    slot.peer = (await loadPeerKey(slot.data)).peer
  }

  /** Writes the configuration file for all nodes. It counts for processes that are started later. */
  async writeConfiguration(ids: readonly string[] = this.ids): Promise<void> {
    const nodes = ids.map((id) => {
      const { http, entryPort, peer } = this.slot(id)
      return [id, { http, p2p: `/ip4/${host}/tcp/${entryPort}`, peer, data: `./${id}` }]
    })
    const configuration = {
      cluster: 'chaos',
      nodes: Object.fromEntries(nodes),
      // biome-ignore lint/suspicious/noTemplateCurlyInString: the file's own variables
      listen: { http: '${CHAOS_HTTP}', p2p: '${CHAOS_P2P}', redis: '${CHAOS_REDIS}' },
      http: { shutdownDelay: '200ms' },
      stores: {
        default: {},
        [leasedStore.name]: { maxKeys: leasedStore.maxKeys },
        [storeName]: { history: '20s', historyBytes: 32 * 2 ** 20 },
      },
      tokens: [
        // biome-ignore lint/suspicious/noTemplateCurlyInString: the file's own variables
        { name: 'admin', admin: true, secret: '${CHAOS_TOKEN}' },
        // biome-ignore lint/suspicious/noTemplateCurlyInString: the file's own variables
        { name: 'aborting', stores: [storeName], secret: '${CHAOS_ABORTING_TOKEN}' },
      ],
    }
    await writeFile(this.#configurationPath, JSON.stringify(configuration, undefined, 2))
  }

  get #configurationPath(): string {
    return join(this.directory, 'cluster.yml')
  }

  /** The nodes of the cluster as the run has set it up, running or not. */
  get ids(): readonly string[] {
    return [...this.#slots.keys()]
  }

  /** Gives up the place of a node, which is then no longer observed. */
  async forget(id: string): Promise<void> {
    await this.kill([id])
    this.#slots.delete(id)
    await this.writeConfiguration()
  }

  /** Those of the nodes that still exist. When a fault ends, it is undone only for them. */
  existing(ids: readonly string[]): readonly string[] {
    return ids.filter((id) => this.#slots.has(id))
  }

  slot(id: string): NodeSlot {
    const slot = this.#slots.get(id)
    if (slot === undefined) throw new Error(`There is no node ${id}`)
    return slot
  }

  state(id: string): NodeState {
    const running = this.#running.get(id)
    if (running === undefined || hasEnded(running.child)) return 'down'
    return running.isPaused ? 'paused' : 'up'
  }

  pid(id: string): number | undefined {
    return this.state(id) === 'down' ? undefined : this.#running.get(id)?.child.pid
  }

  // ── processes ────────────────────────────────────────────────────────────────────────────────────────────────

  start(id: string): void {
    if (this.state(id) !== 'down') return
    const slot = this.slot(id)
    const inherited = Object.entries(process.env).filter(
      ([name]) => !/^(TRIVET_|VITEST|NODE_OPTIONS)/.test(name),
    )
    const hook = this.#hook === undefined ? {} : { LD_PRELOAD: this.#hook, CHAOS_DISK: slot.disk.path }
    const preload = new URL(
      `../testing/chaos/cluster/node-preload${extname(this.#main)}`,
      pathToFileURL(this.#main),
    )
    // In a process group of its own, so that only this process gets Ctrl-C from the terminal. The IPC channel tells the
    // node when this process ends.
    const place = ['--config', this.#configurationPath, '--node', id, '--data', slot.data]
    const child = spawn(
      process.execPath,
      [this.#main, 'start', ...place, '--threads', String(this.#threads)],
      {
        env: {
          ...Object.fromEntries(inherited),
          ...hook,
          NODE_OPTIONS: `--import=${preload}`,
          CHAOS_ID: id,
          CHAOS_CLOCK: slot.clockFile,
          CHAOS_HTTP: `${host}:${slot.httpPort}`,
          CHAOS_P2P: `/ip4/${host}/tcp/${slot.p2pPort}`,
          CHAOS_REDIS: `${host}:${slot.redisPort}`,
          CHAOS_TOKEN: this.token,
          CHAOS_ABORTING_TOKEN: this.abortingToken,
        },
        stdio: ['ignore', 'pipe', 'pipe', 'ipc'],
        detached: true,
      },
    )
    const running: Running = {
      child,
      ended: once(child, 'exit'),
      output: '',
      isExpected: false,
      isPaused: false,
    }
    for (const stream of [child.stdout, child.stderr]) {
      stream?.setEncoding('utf8').on('data', (text: string) => {
        running.output = (running.output + text).slice(-outputBytes)
      })
    }
    if (child.stdout !== null) createInterface(child.stdout).on('line', (line) => this.onLine(id, line))
    child.once('close', (code, signal) => {
      if (running.isExpected && (code === 0 || signal === 'SIGKILL' || signal === 'SIGTERM')) return
      if (signal === null && this.#mayDie.get(id)?.test(running.output.slice(-2000)) === true) return
      const how = signal === null ? `ended with status ${code}` : `was killed by ${signal}`
      this.onCrash({ node: id, how, output: running.output })
    })
    this.#running.set(id, running)
  }

  /** Lets the node end by itself if its last lines give this reason, as when its disk is full. Undefined takes that back. */
  allowCrash(id: string, reason: RegExp | undefined): void {
    if (reason !== undefined) this.#mayDie.set(id, reason)
    else this.#mayDie.delete(id)
  }

  /** Kills them in the same instant. Resolves when they have ended. */
  async kill(ids: readonly string[]): Promise<void> {
    await this.#end(ids, 'SIGKILL')
  }

  /** Asks the node to stop, and waits until it has. If it does not stop in time, that counts as an unexpected death. */
  async stop(id: string, seconds = 20): Promise<void> {
    const running = this.#running.get(id)
    if (running === undefined || this.state(id) === 'down') return
    const late = setTimeout(() => {
      this.onCrash({ node: id, how: `did not stop within ${seconds} s`, output: running.output })
      running.child.kill('SIGKILL')
    }, seconds * 1000)
    await this.#end([id], 'SIGTERM')
    clearTimeout(late)
  }

  async #end(ids: readonly string[], signal: NodeJS.Signals): Promise<void> {
    this.beforeEnd()
    const ending = ids.flatMap((id) => this.#running.get(id) ?? []).filter(({ child }) => !hasEnded(child))
    for (const running of ending) {
      running.isExpected = true
      running.child.kill(signal)
    }
    await Promise.all(ending.map(({ ended }) => ended))
  }

  /** Freezes the node (SIGSTOP), or lets it continue (SIGCONT). */
  pause(id: string, isPaused: boolean): void {
    const running = this.#running.get(id)
    if (running === undefined || hasEnded(running.child)) return
    running.isPaused = isPaused
    running.child.kill(isPaused ? 'SIGSTOP' : 'SIGCONT')
  }

  /** How wrong its wall clock is from now on. */
  async setClock(id: string, errorMs: number): Promise<void> {
    await writeFile(this.slot(id).clockFile, String(errorMs))
  }

  /** The output of the node's last process. */
  output(id: string): string {
    return this.#running.get(id)?.output ?? ''
  }

  // ── reports from nodes ───────────────────────────────────────────────────────────────────────────────────────

  /** A request to a node, with the admin's token. */
  async fetch(
    id: string,
    path: string,
    init: RequestInit & { readonly ms?: number } = {},
  ): Promise<Response> {
    const { ms = 3000, ...rest } = init
    const headers = new Headers(rest.headers)
    headers.set('authorization', `Bearer ${this.token}`)
    const request = { ...rest, headers, signal: AbortSignal.timeout(ms) }
    const send = () => fetch(`${this.slot(id).http}${path}`, request)
    const response = await send()
    // After an abort `fetch` opens a connection that it may not use for long. The node ends that with a 408, which can cross a request.
    if (response.status !== 408) return response
    await response.body?.cancel()
    return send()
  }

  /** A client of the SDK that knows all nodes, in a random order. */
  connect(random: Random, token = this.token): Client {
    return connect({ endpoints: random.shuffled(this.ids).map((id) => this.slot(id).http), token })
  }

  /** The cluster as the node sees it; undefined when it does not answer. */
  async cluster(id: string): Promise<ClusterAnswer | undefined> {
    try {
      const response = await this.fetch(id, '/v1/cluster', { ms: 1000 })
      return response.ok ? ((await response.json()) as ClusterAnswer) : void (await response.arrayBuffer())
    } catch {
      // The node is down, frozen or slow. The caller asks another node, or tries again.
      return undefined
    }
  }

  /** The node that most nodes regard as the leader; undefined when no node knows a leader. */
  async leader(): Promise<string | undefined> {
    const heard = await Promise.all(this.ids.map((id) => this.cluster(id)))
    let best: ClusterAnswer | undefined
    for (const response of heard) {
      if (response?.leader !== undefined && (best === undefined || response.term > best.term)) best = response
    }
    return best?.leader
  }

  /** Whether a node serves: it is ready, and answers a linearizable read. */
  async serves(id: string): Promise<boolean> {
    try {
      const ready = await this.fetch(id, '/readyz')
      await ready.arrayBuffer()
      if (!ready.ok) return false
      const read = await this.fetch(id, '/v1/stores/default/keys?limit=1', {
        headers: { 'trivet-timeout': '2s' },
      })
      await read.arrayBuffer()
      return read.ok
    } catch {
      return false
    }
  }

  /** Resolves when all nodes serve. After this time it rejects, and names the nodes that do not. */
  async settled(seconds: number): Promise<void> {
    const late = new Set(this.ids)
    try {
      await eventually(
        'all nodes to serve',
        async () => {
          await Promise.all([...late].map(async (id) => ((await this.serves(id)) ? late.delete(id) : false)))
          return late.size === 0 ? true : undefined
        },
        seconds,
        requestPauseMs,
      )
    } catch {
      const reasons = await Promise.all([...late].map(async (id) => `${id}: ${await this.#unreadiness(id)}`))
      throw new Error(`not within ${seconds} s: ${reasons.join('; ')}`)
    }
  }

  async #unreadiness(id: string): Promise<string> {
    if (this.state(id) === 'down') return `not running; it said: ${this.output(id).trim().split('\n').at(-1)}`
    try {
      const response = await this.fetch(id, '/readyz')
      return `${response.status} ${await response.text()}`
    } catch (error) {
      return String(error)
    }
  }

  /** Kills all processes at once. For the end of this process itself. */
  killNow(): void {
    for (const running of this.#running.values()) {
      running.isExpected = true
      running.child.kill('SIGKILL')
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.kill([...this.#running.keys()])
    await this.mesh[Symbol.asyncDispose]()
  }

  /** Data and logs of all nodes. */
  async clear(): Promise<void> {
    await rm(this.directory, { recursive: true, force: true })
  }
}

function hasEnded(child: ChildProcess): boolean {
  return child.exitCode !== null || child.signalCode !== null
}
