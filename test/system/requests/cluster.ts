// The cluster that the request generator tests: two nodes with REST and Redis, and one node that is embedded
// in an application. n2 is a read replica.

import assert from 'node:assert/strict'
import { type ChildProcess, fork } from 'node:child_process'
import { once } from 'node:events'
import { readFile } from 'node:fs/promises'
import { eventually } from '../../../src/testing/eventually.ts'
import { freePorts } from '../../support/ports.ts'
import { createProcessCluster, logOf, type ProcessCluster } from '../../support/process-cluster.ts'

export const servers = ['n1', 'n2'] as const
export const embeddedId = 'n3'

/** The memory limit in the Kubernetes manifest. */
const maxMemoryMiB = 1024

export class MixedCluster implements AsyncDisposable {
  readonly real: ProcessCluster
  readonly program: ChildProcess
  readonly unusedPort: number
  readonly #ended: Promise<unknown>
  #output = ''

  private constructor(real: ProcessCluster, unusedPort: number) {
    this.real = real
    this.unusedPort = unusedPort
    for (const id of servers) real.start(id, '--redis', `127.0.0.1:${this.ports(id).redisPort}`)
    this.program = fork(
      new URL('fixtures/embedded-node.ts', import.meta.url),
      [real.configPath, embeddedId],
      {
        env: { ...process.env, TRIVET_ADMIN_TOKEN: real.token },
        execArgv: [],
        serialization: 'advanced',
        silent: true,
      },
    )
    this.#ended = new Promise((resolve) => this.program.once('exit', resolve))
    for (const stream of [this.program.stdout, this.program.stderr]) {
      stream?.on('data', (text) => {
        this.#output += text
      })
    }
  }

  static async start(threads: number): Promise<MixedCluster> {
    const real = await createProcessCluster({
      threads,
      // A long election timeout avoids elections, which the chaos runs cover. Here they would only turn
      // checked responses into unknown outcomes.
      settings: { raft: { election: '3s' } },
    })
    const cluster = new MixedCluster(real, await freePorts(1))
    try {
      await Promise.all([
        real.ready(servers),
        Promise.race([once(cluster.program, 'message'), cluster.#ended]),
      ])
      for (const id of servers)
        await eventually(
          `${id} to listen`,
          async () => (await logOf(real, id)).match('listens') ?? undefined,
          60,
        )
      await cluster.#makeReadReplica('n2')
      return cluster
    } catch (error) {
      await cluster[Symbol.asyncDispose]()
      throw error
    }
  }

  async #makeReadReplica(id: string): Promise<void> {
    const { http, p2p } = this.real.node(id)
    const own = async () => (await this.real.fetchClusterStatus(id)).members.find(({ self }) => self)
    const peer = (await own())?.peer
    await this.admin('POST', '/v1/cluster/leader', { body: { to: 'n1' } })
    await this.admin('DELETE', `/v1/cluster/members/${id}?force=true`)
    await this.admin('POST', '/v1/cluster/members', { body: { id, http, p2p, peer, readOnly: true } }).catch(
      (error: unknown) => {
        // A retry after an unknown outcome may find that the member already exists.
        if (!String(error).includes('member-exists')) throw error
      },
    )
    await eventually(`${id} to be a read replica`, async () => (await own())?.readOnly, 60)
    await this.real.ready([id])
  }

  ports(id: string): { readonly httpPort: number; readonly redisPort: number } {
    const { httpPort, redisPort } = this.real.node(id)
    return { httpPort, redisPort }
  }

  /**
   * Sends a request with the initial admin token, which no generated request can affect. It is retried while
   * the cluster is busy.
   */
  admin<Body>(
    method: string,
    path: string,
    { body, id = 'n1', secret = this.real.token }: { body?: unknown; id?: string; secret?: string } = {},
  ): Promise<Body> {
    const isRepeatable = method !== 'GET' && !/cluster|sessions/.test(path)
    const headers = {
      authorization: `Bearer ${secret}`,
      ...(body !== undefined && { 'content-type': 'application/json' }),
      ...(isRepeatable && { 'idempotency-key': crypto.randomUUID() }),
    }
    const attempt = async () => {
      const response = await fetch(this.real.url(id) + path, {
        method,
        headers,
        body: JSON.stringify(body) ?? null,
      })
      const text = await response.text()
      if (response.status === 504 || text.includes('"retryable":true')) return undefined
      assert(response.ok || (method === 'DELETE' && response.status === 404), `${method} ${path}: ${text}`)
      return JSON.parse(text) as Body
    }
    return eventually(`${method} ${path}`, attempt, 60)
  }

  /** Rejects if a node has exited, has logged an error or a repair, or has used too much memory. */
  async checkNodes(): Promise<void> {
    for (const id of this.real.ids) {
      const [log, exitCode] =
        id === embeddedId
          ? [this.#output, this.program.exitCode]
          : [await logOf(this.real, id), this.real.process(id).exitCode]
      assert(exitCode === null, `${id} has ended: ${log.slice(-1500)}`)
      const line = log.split('\n').find((each) => /"level":(50|60|"error"|"fatal")|corrupt/.test(each))
      assert(line === undefined, `${id} has logged ${line?.slice(0, 1500)}`)
    }
    for (const [id, peak] of Object.entries(await this.peakMemory()))
      assert(peak < maxMemoryMiB, `${id} has needed ${peak} MiB`)
  }

  /** Rejects unless the nodes release the resources of all clients, which have now disconnected. */
  async checkLeaks(): Promise<void> {
    for (const id of servers) {
      let reserved: unknown
      await eventually('', async () => {
        const metrics = await (await this.real.fetch(id, '/metrics')).text()
        reserved = metrics.match(
          /^trivet_(queue_size\{queue="(watchers|watch events|bodies|answers|redis .*|key streams|reads|revisions)".*|frozen_states) [^0].*/gm,
        )
        return reserved === null ? true : undefined
      }).catch((cause: unknown) => {
        throw new Error(`${id} still holds ${reserved}`, { cause })
      })
    }
  }

  /** The peak resident set size of each node so far, in MiB. Linux only. */
  async peakMemory(): Promise<Record<string, number>> {
    const peaks = this.real.ids.map(async (id) => {
      const status = await readFile(
        `/proc/${id === embeddedId ? this.program.pid : this.real.process(id).pid}/status`,
        'utf8',
      )
      return [id, Math.round(Number(/VmHWM:\s+(\d+)/.exec(status)?.[1]) / 1024)] as const
    })
    return Object.fromEntries(await Promise.all(peaks))
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.program.kill('SIGKILL')
    await this.#ended
    await this.real[Symbol.asyncDispose]()
  }
}
