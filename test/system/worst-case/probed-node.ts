// A node in a child process with `probe.ts` preloaded, and the clients that send it the requests of the
// worst-case table.

import assert from 'node:assert/strict'
import { type ChildProcess, fork } from 'node:child_process'
import { once } from 'node:events'
import { readFile, writeFile } from 'node:fs/promises'
import { Agent, type IncomingMessage, request } from 'node:http'
import { connect } from 'node:net'
import { join } from 'node:path'
import { allocatorSettings } from '../../../src/cli/server/allocator.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { mainFile } from '../../support/executable.ts'
import { createProcessCluster, logOf, type ProcessCluster } from '../../support/process-cluster.ts'
import { encode } from '../requests/redis.ts'
import type { Measured, ProbeMessage } from './probe.ts'
import { Refusal } from './refusal.ts'

type NodeOptions = {
  readonly threads: number
  readonly nodes?: number
  /**
   * If set, the node uses this limit on the keys of a range, and counts its work. Otherwise it measures its
   * CPU time.
   */
  readonly rangeKeys?: number
  readonly main?: string
}

type Asked = {
  /** The request body. Bytes are sent unchanged, and anything else as JSON. */
  readonly body?: unknown
  readonly token?: string | undefined
  readonly headers?: Readonly<Record<string, string>>
}

export type Words = readonly (string | Buffer)[]

/**
 * A node that counts its work runs from the sources, because `counters.ts` cannot wrap the classes in the
 * bundle.
 */
const sourceMain = join(import.meta.dirname, '../../../src/cli/main.ts')

const host = '127.0.0.1'
const lastReply = 'end of the replies'

type Probed = { readonly child: ChildProcess; readonly ended: Promise<unknown>; output: string }

function startProbed(cluster: ProcessCluster, id: string, { rangeKeys, main }: NodeOptions): Probed {
  const { args, env } = cluster.startCommandOf(id)
  const executable = main ?? (rangeKeys === undefined ? mainFile : sourceMain)
  const child = fork(executable, [...args, '--redis', `${host}:${cluster.node(id).redisPort}`], {
    env: {
      // A node with an IPC channel to its parent cannot set these variables itself.
      ...allocatorSettings,
      ...process.env,
      ...env,
      ...(rangeKeys !== undefined && { TRIVET_TEST_COUNTS: `${rangeKeys}` }),
    },
    execArgv: ['--import', new URL('probe.ts', import.meta.url).href],
    stdio: ['ignore', 'ignore', 'pipe', 'ipc'],
  })
  const probed = { child, ended: once(child, 'exit'), output: '' }
  child.stderr?.on('data', (text) => {
    probed.output += text
  })
  return probed
}

/**
 * A probed node. In a cluster of several nodes, requests go to the first node, and `work` reports the
 * busiest.
 */
export class ProbedNode implements AsyncDisposable {
  readonly url: string
  readonly token: string
  readonly cluster: ProcessCluster
  readonly #nodes: readonly Probed[]
  readonly #redisPort: number
  readonly #counts: boolean
  readonly #agent = new Agent({ keepAlive: true })

  private constructor(cluster: ProcessCluster, options: NodeOptions) {
    const node = cluster.node('n1')
    this.url = node.http
    this.token = cluster.token
    this.cluster = cluster
    this.#counts = options.rangeKeys !== undefined
    this.#redisPort = node.redisPort
    this.#nodes = cluster.ids.map((id) => startProbed(cluster, id, options))
  }

  static async start(options: NodeOptions): Promise<ProbedNode> {
    const cluster = await createProcessCluster({ nodes: options.nodes ?? 1, threads: options.threads })
    const node = new ProbedNode(cluster, options)
    try {
      const isReady = async (id: string) => {
        for (const { child, output } of node.#nodes)
          assert(child.exitCode === null, `The node has ended: ${output}`)
        if ((await cluster.statusCodeOf(id, '/readyz')) !== 200) return undefined
        return (await logOf(cluster, id)).match('listens') ?? undefined
      }
      for (const id of cluster.ids) await eventually('the node to be ready', () => isReady(id), 120)
      return node
    } catch (error) {
      await node[Symbol.asyncDispose]()
      throw error
    }
  }

  get pids(): number[] {
    return this.#nodes.map(({ child }) => child.pid ?? 0)
  }

  /** Adds a login rule, or replaces the rule of that name. The nodes load it a little later. */
  async addLogin<Rule extends { readonly name: string }>(rule: Rule): Promise<void> {
    const { configPath } = this.cluster
    const config = JSON.parse(await readFile(configPath, 'utf8'))
    const others = (config.logins ?? []).filter(({ name }: Rule) => name !== rule.name)
    await writeFile(configPath, JSON.stringify({ ...config, logins: [...others, rule] }))
    for (const { child } of this.#nodes) child.kill('SIGHUP')
  }

  /** The work of the Raft thread since the last call. */
  async work(message: ProbeMessage = {}): Promise<Measured> {
    const all = this.#nodes.map(async ({ child }): Promise<Measured> => {
      child.send(message)
      return (await once(child, 'message'))[0]
    })
    return (await Promise.all(all)).reduce((left, right) => (right.turn.cpu > left.turn.cpu ? right : left))
  }

  /** Resolves when the rows of deleted ranges are removed. */
  async untilCollected(): Promise<void> {
    await (this.#counts ? this.work({ awaitsRanges: true }) : this.untilIdle())
  }

  /**
   * Resolves when the leader has stopped proposing commands of its own, such as those that remove the rows of
   * a dropped store.
   */
  async untilIdle(): Promise<void> {
    let last = { entries: 0, since: performance.now() }
    const isIdle = async () => {
      const { headers } = (await this.open('GET /v1/stores/default')).resume()
      // Each write of a bystander takes a revision, and at most one entry.
      const entries = Number(headers['trivet-index']) - Number(headers['trivet-revision'])
      last = { entries, since: entries > last.entries ? performance.now() : last.since }
      return performance.now() - last.since > 1200 || undefined
    }
    await eventually('the node to be idle', isIdle, 120)
  }

  /** Sends a request, by default with the admin token. `line` is a method and a path. */
  async open(line: string, { body, token = this.token, headers }: Asked = {}): Promise<IncomingMessage> {
    const [method, path] = line.split(' ')
    const isJson = body !== undefined && !Buffer.isBuffer(body)
    const sent = request(this.url + path, {
      method,
      agent: this.#agent,
      headers: {
        authorization: `Bearer ${token}`,
        'trivet-timeout': '60s',
        ...(isJson && { 'content-type': 'application/json' }),
        ...headers,
      },
    })
    const [response] = await once(sent.end(isJson ? JSON.stringify(body) : body), 'response')
    return response
  }

  /** Sends a request and returns the response body. Rejects unless the request succeeds. */
  async send(line: string, asked?: Asked): Promise<Buffer> {
    const response = await this.open(line, asked)
    const body = Buffer.concat(await response.toArray())
    const { statusCode = 0 } = response
    if (statusCode < 300) return body
    const message = `${line.slice(0, 80)}: ${statusCode} ${body.subarray(0, 300)}`
    throw statusCode === 500 ? new Error(message) : new Refusal(message)
  }

  async json<Body>(line: string, asked?: Asked): Promise<Body> {
    return JSON.parse(String(await this.send(line, asked)))
  }

  /** Sends Redis commands on a new connection, and reads all replies. Rejects if any reply is an error. */
  async redis(store: string, commands: readonly Words[], token = this.token): Promise<void> {
    const socket = connect(this.#redisPort, host).setEncoding('latin1')
    // Waits for the reply to `AUTH`, because an unauthenticated connection may send only a few bytes.
    socket.write(encode(['AUTH', store, token]))
    await once(socket, 'readable')
    for (const words of commands) socket.write(encode(words))
    socket.write(encode(['PING', lastReply]))
    let tail = ''
    for await (const text of socket) {
      tail = tail.slice(-lastReply.length - 2) + text
      const error = /\r\n-[A-Z].*/.exec(tail)
      if (error !== null) throw new Refusal(`${commands[0]?.[0]}: ${error[0].trim()}`)
      if (tail.endsWith(`${lastReply}\r\n`)) return
    }
    throw new Error(`${commands[0]?.[0]}: the node has closed the connection`)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#agent.destroy()
    for (const { child } of this.#nodes) child.kill('SIGKILL')
    await Promise.all(this.#nodes.map(({ ended }) => ended))
    await this.cluster[Symbol.asyncDispose]()
  }
}
