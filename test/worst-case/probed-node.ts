// A node in a process of its own, with `probe.ts` in it, and the clients that send it the requests of the table.

import assert from 'node:assert/strict'
import { type ChildProcess, fork } from 'node:child_process'
import { once } from 'node:events'
import { readFile, writeFile } from 'node:fs/promises'
import { Agent, type IncomingMessage, request } from 'node:http'
import { connect } from 'node:net'
import { join } from 'node:path'
import { allocatorSettings } from '../../src/cli/server/allocator.ts'
import { eventually } from '../../src/testing/eventually.ts'
import { encode } from '../requests/redis.ts'
import { createProcessCluster, logOf, type ProcessCluster } from '../support/process-cluster.ts'
import { mainFile } from '../support/program.ts'
import type { Measured } from './probe.ts'

type NodeOptions = { readonly threads: number; readonly counts: boolean; readonly main?: string }

type Asked = {
  /** Bytes are sent as they are, and anything else as JSON. */
  readonly body?: unknown
  readonly token?: string | undefined
  readonly headers?: Readonly<Record<string, string>>
}

export type Words = readonly (string | Buffer)[]

/** A node that counts runs from the sources, because `counters.ts` cannot reach the classes in the bundle. */
const sourceMain = join(import.meta.dirname, '../../src/cli/main.ts')

const host = '127.0.0.1'
const lastReply = 'end of the replies'

export class ProbedNode implements AsyncDisposable {
  readonly url: string
  readonly token: string
  readonly #cluster: ProcessCluster
  readonly #child: ChildProcess
  readonly #ended: Promise<unknown>
  readonly #redisPort: number
  readonly #agent = new Agent({ keepAlive: true })
  #output = ''

  private constructor(
    cluster: ProcessCluster,
    { counts, main = counts ? sourceMain : mainFile }: NodeOptions,
  ) {
    const node = cluster.node('n1')
    this.url = node.http
    this.token = cluster.token
    this.#cluster = cluster
    this.#redisPort = node.redisPort
    const [args, env] = cluster.command('n1')
    this.#child = fork(main, [...args, '--redis', `${host}:${node.redisPort}`], {
      env: {
        // A node with a channel to its parent cannot set these itself.
        ...allocatorSettings,
        ...process.env,
        ...env,
        ...(counts && { TRIVET_TEST_COUNTS: '1' }),
      },
      execArgv: ['--import', new URL('probe.ts', import.meta.url).href],
      stdio: ['ignore', 'ignore', 'pipe', 'ipc'],
    })
    this.#ended = once(this.#child, 'exit')
    this.#child.stderr?.on('data', (text) => {
      this.#output += text
    })
  }

  static async start(options: NodeOptions): Promise<ProbedNode> {
    const cluster = await createProcessCluster({ nodes: 1, threads: options.threads })
    const node = new ProbedNode(cluster, options)
    try {
      const isReady = async () => {
        assert(node.#child.exitCode === null, `The node has ended: ${node.#output}`)
        if ((await cluster.status('n1', '/readyz')) !== 200) return undefined
        return (await logOf(cluster, 'n1')).match('listens') ?? undefined
      }
      await eventually('the node to be ready', isReady, 120)
      return node
    } catch (error) {
      await node[Symbol.asyncDispose]()
      throw error
    }
  }

  get pid(): number {
    return this.#child.pid ?? 0
  }

  /** Replaces the rules of logins. The node has them a little later. */
  async setLogins(logins: readonly object[]): Promise<void> {
    const { configPath } = this.#cluster
    await writeFile(configPath, JSON.stringify({ ...JSON.parse(await readFile(configPath, 'utf8')), logins }))
    this.#child.kill('SIGHUP')
  }

  /** The work of Raft's thread since the last call. The next result says whether more than `mayHold` bytes were held. */
  async work(mayHold?: number): Promise<Measured> {
    this.#child.send(mayHold ?? 'work')
    const [measured] = await once(this.#child, 'message')
    return measured
  }

  /** `line` is a method and a path. The request is the admin's by default. */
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

  /** The body of the response. Rejects unless the request succeeds. */
  async send(line: string, asked?: Asked): Promise<Buffer> {
    const response = await this.open(line, asked)
    const body = Buffer.concat(await response.toArray())
    const { statusCode = 0 } = response
    if (statusCode >= 300) throw new Error(`${line.slice(0, 80)}: ${statusCode} ${body.subarray(0, 300)}`)
    return body
  }

  async json<Body>(line: string, asked?: Asked): Promise<Body> {
    return JSON.parse(String(await this.send(line, asked)))
  }

  /** Sends commands on a new connection, and reads all replies. Rejects if one is an error. */
  async redis(store: string, commands: readonly Words[], token = this.token): Promise<void> {
    const socket = connect(this.#redisPort, host).setEncoding('latin1')
    // Nothing may follow before `AUTH` is answered, because a connection has a small limit until then.
    socket.write(encode(['AUTH', store, token]))
    await once(socket, 'readable')
    for (const words of commands) socket.write(encode(words))
    socket.write(encode(['PING', lastReply]))
    let tail = ''
    for await (const text of socket) {
      tail = tail.slice(-lastReply.length - 2) + text
      const error = /\r\n-[A-Z].*/.exec(tail)
      assert(error === null, `${commands[0]?.[0]}: ${error?.[0].trim()}`)
      if (tail.endsWith(`${lastReply}\r\n`)) return
    }
    throw new Error(`${commands[0]?.[0]}: the node has closed the connection`)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#agent.destroy()
    this.#child.kill('SIGKILL')
    await this.#ended
    await this.#cluster[Symbol.asyncDispose]()
  }
}
