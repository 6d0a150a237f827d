// A cluster of node processes on loopback, with real disks and libp2p. With the option `faults`, proxies
// carry the traffic between the nodes.

import { randomBytes, randomInt } from 'node:crypto'
import { mkdir, mkdtemp, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { extname, join } from 'node:path'
import { loadPeerKey } from '../../../node/libp2p/peer-key.ts'
import { bypassProxyFor } from '../../../runtime/no-proxy.ts'
import { NodeProcess, type NodeState } from '../../../runtime/node-process.ts'
import { type Client, connect } from '../../../sdk/index.ts'
import { eventually } from '../../eventually.ts'
import { Random } from '../../simulator/random.ts'
import { DiskControl } from './disk-control.ts'
import { adminToken, type FaultOptions, faultEnvironment, faultSettings } from './fault-setup.ts'
import {
  type ClusterStatusResponse,
  defaultThreads,
  findPorts,
  host,
  type LocalNode,
  nodePollIntervalMs,
  smallRequestTimeoutMs,
} from './local-nodes.ts'
import { ProxyMesh } from './proxy.ts'

const ownMainFile = join(import.meta.dirname, `../../../cli/main${extname(import.meta.filename)}`)

/** A crash report includes the last this many characters of the node's output. */
const crashOutputLength = 20_000

export type ProcessClusterOptions = {
  readonly nodes: number
  /** The number of client threads of each node. */
  readonly threads?: number | undefined
  /** The path of the `trivet` executable's main file. */
  readonly main?: string | undefined
  /** Settings for `cluster.yml` that override the defaults. */
  readonly settings?: Readonly<Record<string, unknown>>
  /**
   * Prepares the nodes for network, clock and disk faults. Without this option, they run as a user would
   * start them.
   */
  readonly faults?: FaultOptions
  /** Resolves with the first of `count` consecutive free ports. */
  readonly freePorts?: (count: number) => Promise<number>
}

/** The `trivet` executable of one release. `threads` is undefined if that release has no `--threads` flag. */
type Executable = { readonly main: string; readonly threads: number | undefined }

/** A process that exited unexpectedly. */
export type Crash = {
  readonly node: string
  readonly exitDescription: string
  readonly output: string
  /** Whether the cluster killed the process, because it was too slow to stop. */
  readonly isTimeout?: boolean
}

type NodeCommand = { readonly args: readonly string[]; readonly env: Readonly<Record<string, string>> }

export class ProcessCluster implements AsyncDisposable {
  readonly directory: string
  readonly configPath: string
  readonly token = newToken()
  /**
   * The token of the chaos clients that abandon their requests. A node limits the memory per token, and these
   * clients exhaust that limit. With their own token, they do not block the other clients.
   */
  readonly abortingClientsToken = newToken()
  /** Whether the nodes' data and logs are kept after the cluster is disposed. */
  keepsFiles = process.env['TRIVET_TEST_KEEP'] !== undefined
  /** How long a fault waits for a membership change, including the new member's catch-up, in seconds. */
  membershipChangeTimeoutSeconds = 60
  /** Node.js flags for the node processes that start from now on. */
  nodeFlags: readonly string[] = []
  /** Called whenever a node's process exits unexpectedly. */
  onCrash: (crash: Crash) => void = () => {}
  /** Called before the cluster kills or stops a node's process. */
  beforeProcessEnd: () => void = () => {}
  /** Called for each line that a node prints. */
  onOutputLine: (node: string, line: string) => void = () => {}
  readonly #options: ProcessClusterOptions
  readonly #mesh: ProxyMesh | undefined
  readonly #nodes = new Map<string, LocalNode>()
  readonly #processes = new Map<string, NodeProcess>()
  /** The executables of the nodes that run another version of Trivet. */
  readonly #executables = new Map<string, Executable>()
  readonly #allowedCrashReasons = new Map<string, RegExp>()
  #nodesCreated = 0
  #isDisposed = false

  private constructor(directory: string, options: ProcessClusterOptions) {
    this.directory = directory
    this.configPath = join(directory, 'cluster.yml')
    this.#options = options
    this.#mesh = options.faults && new ProxyMesh(new Random(options.faults.seed))
  }

  /** Prepares a cluster without starting it. */
  static async create(options: ProcessClusterOptions): Promise<ProcessCluster> {
    bypassProxyFor([`http://${host}`])
    const prefix = options.faults === undefined ? 'trivet-test-' : 'trivet-chaos-'
    const cluster = new ProcessCluster(await mkdtemp(join(tmpdir(), prefix)), options)
    try {
      for (let index = 0; index < options.nodes; index++) await cluster.addNode()
      await cluster.writeConfiguration()
      return cluster
    } catch (error) {
      await cluster[Symbol.asyncDispose]()
      throw error
    }
  }

  /** The proxies between the nodes. */
  get mesh(): ProxyMesh {
    if (this.#mesh === undefined)
      throw new Error('This cluster has no proxies: create it with the option "faults".')
    return this.#mesh
  }

  /** Prepares an additional node: its addresses, an empty data directory, and a peer key. Returns its id. */
  async addNode(): Promise<string> {
    this.#nodesCreated += 1
    const id = `n${this.#nodesCreated}`
    const firstPort = await (this.#options.freePorts ?? randomPorts)(4)
    const httpPort = firstPort
    const p2pPort = firstPort + 1
    const proxyPort = firstPort + 2
    const redisPort = firstPort + 3
    const clockOffsetFile = join(this.directory, `${id}.clock`)
    await writeFile(clockOffsetFile, '0')
    this.#nodes.set(id, {
      id,
      http: `http://${host}:${httpPort}`,
      p2p: `/ip4/${host}/tcp/${this.#mesh === undefined ? p2pPort : proxyPort}`,
      httpPort,
      p2pPort,
      redisPort,
      data: join(this.directory, id),
      clockOffsetFile,
      disk: await DiskControl.create(join(this.directory, `${id}.disk`)),
      peer: '',
    })
    await this.#mesh?.add({ id, proxyPort, nodePort: p2pPort })
    await this.ensurePeerKey(id)
    return id
  }

  /**
   * Creates the node's peer key if it has none. The other nodes treat a node with a new key as a new member.
   */
  async ensurePeerKey(id: string): Promise<void> {
    const node = this.node(id)
    await mkdir(node.data, { recursive: true, mode: 0o700 })
    node.peer = (await loadPeerKey(node.data)).peer
  }

  /** Writes the configuration file of all nodes. It affects only processes that start later. */
  async writeConfiguration(): Promise<void> {
    const nodes = [...this.#nodes.values()].map(({ id, http, p2p, peer }) => [
      id,
      { http, p2p, peer, data: `./${id}` },
    ])
    const configuration = {
      cluster: 'test',
      nodes: Object.fromEntries(nodes),
      stores: { default: {} },
      tokens: [adminToken],
      ...(this.#options.faults && faultSettings),
      ...this.#options.settings,
    }
    await writeFile(this.configPath, JSON.stringify(configuration, undefined, 2))
  }

  /** The ids of all nodes, whether they are running or not. */
  get ids(): readonly string[] {
    return [...this.#nodes.keys()]
  }

  get urls(): readonly string[] {
    return this.ids.map((id) => this.url(id))
  }

  /** Kills a node, and removes it from `ids` and from the configuration file. */
  async removeNode(id: string): Promise<void> {
    await this.kill(id)
    this.#nodes.delete(id)
    await this.writeConfiguration()
  }

  /**
   * Returns the given nodes that still belong to the cluster. A fault calls this before it heals its nodes,
   * because another fault may have removed one of them.
   */
  filterExisting(ids: readonly string[]): readonly string[] {
    return ids.filter((id) => this.#nodes.has(id))
  }

  node(id: string): LocalNode {
    const node = this.#nodes.get(id)
    if (node === undefined) throw new Error(`There is no node ${id}`)
    return node
  }

  url(id: string): string {
    return this.node(id).http
  }

  // ── processes ────────────────────────────────────────────────────────────────────────────────────────────────

  /** The node's most recent process, which may have exited. */
  process(id: string): NodeProcess {
    const lastProcess = this.#processes.get(id)
    if (lastProcess === undefined) throw new Error(`${id} has never been started`)
    return lastProcess
  }

  state(id: string): NodeState {
    return this.#processes.get(id)?.state ?? 'down'
  }

  /** The process id of the node, or undefined while the node is down. */
  pid(id: string): number | undefined {
    return this.state(id) === 'down' ? undefined : this.process(id).pid
  }

  /** The output of the node's last process. */
  output(id: string): string {
    return this.#processes.get(id)?.output ?? ''
  }

  /**
   * Makes a node run this executable from its next start on. Without an executable, the node returns to the
   * cluster's default.
   */
  useExecutable(id: string, executable?: Executable): void {
    if (executable === undefined) this.#executables.delete(id)
    else this.#executables.set(id, executable)
  }

  #executableOf(id: string): Executable {
    const { main = ownMainFile, threads = defaultThreads } = this.#options
    return this.#executables.get(id) ?? { main, threads }
  }

  /** The arguments and the additional environment variables with which `trivet` starts a node. */
  startCommandOf(id: string): NodeCommand {
    const { threads } = this.#executableOf(id)
    const locationFlags = ['--config', this.configPath, '--node', id, '--data', this.node(id).data]
    return {
      args: ['start', ...locationFlags, ...(threads === undefined ? [] : ['--threads', String(threads)])],
      env: { TRIVET_ADMIN_TOKEN: this.token },
    }
  }

  /** Starts a node with these additional flags. Does nothing if the node is running. */
  start(id: string, ...flags: readonly string[]): void {
    // A fault of an interrupted run may still try to restart its node.
    if (this.#isDisposed) throw new Error(`${id} cannot start, because its cluster is disposed`)
    if (this.state(id) !== 'down') return
    const { faults } = this.#options
    const { main } = this.#executableOf(id)
    const { args, env } = this.startCommandOf(id)
    const inheritedEnvironment =
      faults === undefined
        ? process.env
        : faultEnvironment(this.node(id), {
            ...faults,
            main,
            abortingClientsToken: this.abortingClientsToken,
          })
    const nodeProcess: NodeProcess = new NodeProcess({
      args: [...this.nodeFlags, main, ...args, ...flags],
      env: { ...inheritedEnvironment, ...env },
      isDetached: faults !== undefined,
      onLine: (line, stream) => {
        if (stream === 'stdout') this.onOutputLine(id, line)
      },
      onUnexpectedEnd: ({ code, signal }) => {
        if (
          signal === null &&
          this.#allowedCrashReasons.get(id)?.test(nodeProcess.output.slice(-2000)) === true
        )
          return
        this.#reportCrash(
          id,
          nodeProcess,
          signal === null ? `ended with status ${code}` : `was killed by ${signal}`,
        )
      },
    })
    this.#processes.set(id, nodeProcess)
  }

  #reportCrash(node: string, { output }: NodeProcess, exitDescription: string, isTimeout = false): void {
    this.onCrash({ node, exitDescription, output: output.slice(-crashOutputLength), isTimeout })
  }

  /**
   * Allows the node to exit on its own if the end of its output matches `reason`, for example when its disk
   * is full. Undefined withdraws the permission.
   */
  allowCrash(id: string, reason: RegExp | undefined): void {
    if (reason !== undefined) this.#allowedCrashReasons.set(id, reason)
    else this.#allowedCrashReasons.delete(id)
  }

  /** Sends SIGKILL to all these nodes at once. Resolves when they have exited. */
  async kill(...ids: readonly string[]): Promise<void> {
    this.beforeProcessEnd()
    await Promise.all(ids.map((id) => this.#processes.get(id)?.end('SIGKILL')))
  }

  /**
   * Stops the node with SIGTERM, and waits until it has exited. A node that takes longer than `seconds` is
   * killed, which counts as a crash.
   */
  async stop(id: string, seconds?: number): Promise<void> {
    if (this.state(id) === 'down') return
    const nodeProcess = this.process(id)
    const killAndReportCrash = () => {
      this.#reportCrash(id, nodeProcess, `did not stop within ${seconds} s`, true)
      void nodeProcess.end('SIGKILL')
    }
    const killTimer = seconds === undefined ? undefined : setTimeout(killAndReportCrash, seconds * 1000)
    this.beforeProcessEnd()
    await nodeProcess.end('SIGTERM')
    clearTimeout(killTimer)
  }

  /** Freezes the node (SIGSTOP), or lets it continue (SIGCONT). */
  pause(id: string, isPaused: boolean): void {
    this.#processes.get(id)?.pause(isPaused)
  }

  /** Sets the offset of the node's wall clock, in milliseconds. Needs the option `faults`. */
  async setClock(id: string, offsetMs: number): Promise<void> {
    await writeFile(this.node(id).clockOffsetFile, String(offsetMs))
  }

  // ── reports from nodes ───────────────────────────────────────────────────────────────────────────────────────

  /** Sends a request with the admin token to a node. `ms` is the timeout in milliseconds. */
  async fetch(
    id: string,
    path: string,
    init: RequestInit & { readonly ms?: number } = {},
  ): Promise<Response> {
    const { ms, ...fetchOptions } = init
    const headers = new Headers(fetchOptions.headers)
    headers.set('authorization', `Bearer ${this.token}`)
    const request = { ...fetchOptions, headers, ...(ms !== undefined && { signal: AbortSignal.timeout(ms) }) }
    const send = () => fetch(`${this.url(id)}${path}`, request)
    const response = await send()
    // Retry once after a 408 (Request Timeout), which need not be meant for this request. After an aborted
    // request, `fetch` opens a spare connection that may stay idle for long. The node closes an idle
    // connection with a 408, and that response can cross with a new request on the connection.
    if (response.status !== 408) return response
    await response.body?.cancel()
    return send()
  }

  /** The status code of a GET without a token, or undefined if the node does not respond. */
  async statusCodeOf(id: string, path: string): Promise<number | undefined> {
    try {
      const response = await fetch(`${this.url(id)}${path}`, {
        signal: AbortSignal.timeout(smallRequestTimeoutMs),
      })
      await response.arrayBuffer()
      return response.status
    } catch {
      return undefined
    }
  }

  /** Creates an SDK client that knows all nodes, in a random order. */
  connect(random: Random, token = this.token): Client {
    return connect({ endpoints: random.shuffled(this.ids).map((id) => this.url(id)), token })
  }

  /** Fetches the cluster status (`/v1/cluster`) from a node. */
  async fetchClusterStatus(
    id: string,
    timeout: { readonly ms?: number } = {},
  ): Promise<ClusterStatusResponse> {
    const response = await this.fetch(id, '/v1/cluster', timeout)
    if (!response.ok) throw new Error(`${id} answered ${response.status}: ${await response.text()}`)
    return (await response.json()) as ClusterStatusResponse
  }

  /**
   * Like `fetchClusterStatus`, but returns undefined if the node is down, paused or slow. The caller then
   * asks another node, or retries.
   */
  tryFetchClusterStatus(id: string): Promise<ClusterStatusResponse | undefined> {
    return this.fetchClusterStatus(id, { ms: 1000 }).catch(() => undefined)
  }

  /**
   * Asks these nodes for their leader, and returns the leader with the highest term. A leader that is not
   * among these nodes is ignored.
   */
  async knownLeader(ids: readonly string[] = this.ids): Promise<string | undefined> {
    let newestStatus: ClusterStatusResponse | undefined
    for (const status of await Promise.all(ids.map((id) => this.tryFetchClusterStatus(id)))) {
      if (
        status?.leader !== undefined &&
        ids.includes(status.leader) &&
        status.term > (newestStatus?.term ?? -1)
      )
        newestStatus = status
    }
    return newestStatus?.leader
  }

  /** Waits until `knownLeader` finds a leader, and returns its id. */
  leader(ids?: readonly string[]): Promise<string> {
    return eventually('a leader', () => this.knownLeader(ids))
  }

  /** Whether a node is serving clients: it reports that it is ready, and answers a linearizable read. */
  async isServing(id: string): Promise<boolean> {
    if ((await this.statusCodeOf(id, '/readyz')) !== 200) return false
    try {
      const readResponse = await this.fetch(id, '/v1/stores/default/keys?limit=1', {
        headers: { 'trivet-timeout': '2s' },
        ms: smallRequestTimeoutMs,
      })
      await readResponse.arrayBuffer()
      return readResponse.ok
    } catch {
      return false
    }
  }

  /** Resolves when these nodes are ready. Rejects at once if any of them is down. */
  async ready(ids: readonly string[] = this.ids, seconds = 60): Promise<void> {
    const waitUntilReady = (id: string) => {
      const isReady = async () => {
        if (this.state(id) === 'down') throw new Error(`${id} has ended:\n${this.output(id)}`)
        return (await this.statusCodeOf(id, '/readyz')) === 200
      }
      return eventually(() => `${id} to be ready\n${this.output(id)}`, isReady, seconds, nodePollIntervalMs)
    }
    await Promise.all(ids.map(waitUntilReady))
  }

  /**
   * Resolves when all nodes serve clients. After `seconds` it rejects with an error that names the nodes that
   * do not.
   */
  async waitUntilAllServe(seconds: number): Promise<void> {
    const notServingIds = new Set(this.ids)
    try {
      await eventually(
        'all nodes to serve',
        async () => {
          await Promise.all(
            [...notServingIds].map(async (id) => {
              if (await this.isServing(id)) notServingIds.delete(id)
            }),
          )
          return notServingIds.size === 0
        },
        seconds,
        nodePollIntervalMs,
      )
    } catch {
      const reasons = await Promise.all(
        [...notServingIds].map(async (id) => `${id}: ${await this.#notReadyReason(id)}`),
      )
      throw new Error(`not within ${seconds} s: ${reasons.join('; ')}`)
    }
  }

  async #notReadyReason(id: string): Promise<string> {
    if (this.state(id) === 'down') return `not running; it said: ${this.output(id).trim().split('\n').at(-1)}`
    try {
      const response = await this.fetch(id, '/readyz', { ms: smallRequestTimeoutMs })
      return `${response.status} ${await response.text()}`
    } catch (error) {
      return String(error)
    }
  }

  /**
   * Kills all node processes without waiting. It is meant for the exit handler of the controlling process.
   */
  killNow(): void {
    for (const nodeProcess of this.#processes.values()) void nodeProcess.end('SIGKILL')
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#isDisposed = true
    await this.kill(...this.#processes.keys())
    await this.#mesh?.[Symbol.asyncDispose]()
    if (!this.keepsFiles) await rm(this.directory, { recursive: true, force: true })
  }
}

function newToken(): string {
  return `trv_${randomBytes(32).toString('base64url')}`
}

/**
 * Picks consecutive free ports for one node, below the range of ephemeral ports. The node's proxy keeps
 * listening on one of these ports while the node is killed. So another run never finds the whole range free,
 * and cannot take it.
 */
function randomPorts(count: number): Promise<number> {
  return findPorts(count, () => 30_000 + count * randomInt(690))
}
