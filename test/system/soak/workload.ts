// The clients that load the cluster during the soak test. They use a fixed set of keys, and each client
// checks what it reads.

import assert from 'node:assert/strict'
import { programs } from '../../../bench/programs/all.ts'
import {
  catalog,
  runProgram,
  type Subject,
  type TrivetClient,
  trivetSubject,
} from '../../../bench/programs/program.ts'
import {
  type Client,
  type ConnectOptions,
  connect,
  type Entry,
  type Mirror,
  TrivetError,
} from '../../../src/sdk/index.ts'
import { readBackup } from '../../../src/sdk/undo/backup-reader.ts'
import { AbortingClients } from '../../../src/testing/chaos/clients/aborting-clients.ts'
import {
  ClientLoops,
  type LoopIteration,
  type LoopOptions,
  sleepUnlessAborted,
} from '../../../src/testing/chaos/clients/client-loops.ts'
import { chooseLargeSize, largeKeys, storeName } from '../../../src/testing/chaos/clients/keys.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { Random } from '../../../src/testing/simulator/random.ts'
import type { ProcessCluster } from '../../support/process-cluster.ts'
import { ExpectedValues, nameOf } from './expected.ts'
import { Journal, journalPrefix } from './journal.ts'
import { timedPairs } from './latency.ts'
import { survivor } from './measures.ts'
import { isUnknownOutcome, maxDisruptionSeconds } from './outages.ts'
import { redisConnection, restRound } from './protocols.ts'

/** A store without history, so that watchers depend on the watch log. */
export const plainStore = 'plain'

export const loginRule = 'web'

/** The timeout of SDK calls. A quorum is always up, so no call may fail within this time. */
export const callTimeout = '60s'

export type WorkloadOptions = LoopOptions & {
  readonly cluster: ProcessCluster
  readonly admin: Client
  /** The load factor, by which every pause is divided. */
  readonly load: number
  readonly signJwt: (subject: string) => Promise<string>
  readonly onError: (client: string, error: unknown) => void
}

/** Slows down the aborting clients from `trivet chaos`, whose normal rate would take a whole core. */
class SlowLoops extends ClientLoops {
  override add(client: string, pauseMs: number, act: (iteration: LoopIteration) => Promise<void>): void {
    super.add(client, 40 * pauseMs, act)
  }
}

export class Workload implements AsyncDisposable {
  /** How many rounds each client has passed. */
  readonly rounds = new Map<string, number>()
  readonly #options: WorkloadOptions
  readonly #secret: string
  readonly #expected = new ExpectedValues()
  readonly #loops: ClientLoops
  readonly #abortingLoops: ClientLoops
  readonly #aborting: AbortingClients
  /** The SDK clients that last for the whole run. Each prefers a different node. */
  readonly #clients: readonly [Client, Client, Client]
  readonly #journals: readonly Journal[]
  readonly #subject: Subject
  readonly #mirrors = new Map<Journal, Mirror<Entry>>()
  #programsRun = 0

  private constructor(options: WorkloadOptions, secret: string) {
    const { cluster } = options
    this.#options = options
    this.#secret = secret
    this.#loops = new ClientLoops(options)
    this.#abortingLoops = new SlowLoops(options)
    this.#aborting = new AbortingClients(cluster)
    this.#clients = [this.#connect(0), this.#connect(1), this.#connect(2)]
    const [first, second, third] = this.#clients
    this.#journals = [new Journal(second.store('default')), new Journal(third.store(plainStore))]
    this.#subject = trivetSubject({
      leader: withStore(first),
      follower: withStore(second),
      all: this.#clients.map(withStore),
      connect: () => withStore(this.#connect(this.#programsRun)),
    })
  }

  /** Creates the workload, and writes all permanent keys. */
  static async prepare(options: WorkloadOptions): Promise<Workload> {
    const { admin } = options
    const { secret } = await admin.mintToken({ name: 'programs', stores: ['default', storeName, plainStore] })
    const grant = { store: storeName, access: 'read-write', prefix: 'users/' } as const
    await admin.mintToken({ name: loginRule, stores: [grant], mint: true })
    const workload = new Workload(options, secret)
    const random = new Random(options.seed)
    await workload.#subject.write([...catalog, ...timedPairs])
    await Promise.all(largeKeys.map((key) => workload.#replaceLarge(key, random)))
    for (const journal of workload.#journals) {
      await journal.write({ random })
      workload.#mirrors.set(journal, await journal.store.mirror({ prefix: journalPrefix }))
    }
    return workload
  }

  start(): void {
    const { cluster, load } = this.#options
    const target = { cluster, expected: this.#expected }
    this.add('programs', 4000, () => this.#runNextProgram())
    this.add('large values', 1000, ({ random }) => this.#replaceLarge(random.pick(largeKeys), random))
    this.add('REST', 700, (iteration) => restRound(target, iteration))
    this.add('Redis', 700, (iteration) => redisConnection(target, iteration, 700 / load))
    this.add('TTLs', 1000, (iteration) => this.#expire(iteration))
    this.add('expiring sessions', 1000, ({ random }) => this.#expireSessions(random))
    this.add('leases', 3000, (iteration) => this.#lease(iteration))
    this.add('logins', 3000, (iteration) => this.#logIn(iteration))
    this.add('tokens', 15_000, () => this.#rotateToken())
    this.add('backups', 60_000, ({ random }) => this.#backUp(random))
    for (const journal of this.#journals) {
      const { name } = journal.store
      this.add(`writer of ${name}`, 700, (iteration) => journal.write(iteration))
      this.add(`mirror of ${name}`, 10_000, () => this.#checkMirror(journal))
      for (const number of [1, 2]) {
        this.add(`watcher ${number} of ${name}`, 3000, async (iteration) => {
          await using client = this.#connect(iteration.random.below(3))
          await journal.watch(client.store(name), iteration)
        })
      }
    }
    this.#aborting.start(this.#abortingLoops)
  }

  /** Repeats `round` until the workload stops. Every error is a failure, even one that an outage explains. */
  add(client: string, pauseMs: number, round: (iteration: LoopIteration) => Promise<void>): void {
    this.rounds.set(client, 0)
    this.#loops.add(client, pauseMs / this.#options.load, (iteration) =>
      round(iteration).then(
        () => void this.rounds.set(client, (this.rounds.get(client) ?? 0) + 1),
        (error: unknown) => this.#options.onError(client, error),
      ),
    )
  }

  async stop(): Promise<void> {
    await Promise.all([this.#loops.stop(), this.#abortingLoops.stop()])
    this.rounds.set('clients that hang up', this.#aborting.abandonedCount)
    for (const { client, text } of this.#abortingLoops.unexpectedResponses)
      this.#options.onError(client, text)
    for (const { key, value } of this.#aborting.abandonedWrites) this.#expected.allow(key, value)
  }

  /** Throws unless the node's local state has exactly the expected keys and values. Call it after `stop`. */
  async checkNode(node: string): Promise<void> {
    const { cluster } = this.#options
    await using client = connect({
      endpoints: [cluster.url(node)],
      token: this.#secret,
      timeout: callTimeout,
    })
    const read = async (store: string): Promise<Map<string, Uint8Array>> => {
      // Even a linearizable read is served from the state of the node that receives it.
      const entries = await Array.fromAsync(client.store(store).entries())
      return new Map(entries.map(({ key, value }) => [key, value]))
    }
    const values = await read(storeName)
    this.#expected.checkAll(new Map([...values].map(([key, value]) => [key, nameOf(value)])))
    for (const journal of this.#journals)
      await checkStore(journal, await read(journal.store.name), journal.revision)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all([...this.#mirrors.values(), ...this.#clients].map((open) => open.close()))
  }

  /**
   * Creates a client whose endpoints include the survivor, so that replacing members never leaves the client
   * without a node.
   */
  #connect(
    preferred: number,
    credentials: Pick<ConnectOptions, 'token' | 'login'> = { token: this.#secret },
  ): Client {
    const { urls } = this.#options.cluster
    const endpoints = [...urls.slice(preferred % urls.length), ...urls.slice(0, preferred % urls.length)]
    return connect({ endpoints, timeout: callTimeout, discover: true, ...credentials })
  }

  async #runNextProgram(): Promise<void> {
    const program = programs[this.#programsRun++ % programs.length] ?? assert.fail()
    await runProgram(program, this.#subject, { size: program.sizes.counted, settle: async () => {} })
  }

  async #replaceLarge(key: string, random: Random): Promise<void> {
    const store = random.pick(this.#clients).store(storeName)
    this.#expected.check(key, nameOf(await store.get(key)))
    await this.#expected.set(key, chooseLargeSize(key, random), (value) => store.set(key, value))
  }

  /** Sets keys with a TTL, and keys on a lease that is never renewed. All of them must expire. */
  async #expire({ random }: LoopIteration): Promise<void> {
    const { cluster } = this.#options
    const store = this.#options.admin.store(plainStore)
    const keys = Array.from({ length: 10 }, (_, index) => `expiring/${index}`)
    const body = JSON.stringify({ ttl: '10s' })
    const headers = { 'content-type': 'application/json' }
    const response = await cluster.fetch(survivor, '/v1/leases', { method: 'POST', headers, body })
    const granted = (await response.json()) as { readonly id?: string }
    const lease = random.happens(0.5) ? granted.id : undefined
    try {
      await store.setMany(
        keys.map((key) => [key, key] as const),
        lease === undefined ? { ttl: '3s' } : { lease },
      )
    } catch (error) {
      // The lease may expire during an election.
      if (!(error instanceof TrivetError && error.code === 'no-such-lease')) throw error
    }
    const haveExpired = async (): Promise<boolean> => !(await store.existsMany(keys)).includes(true)
    await eventually('keys to expire', haveExpired, maxDisruptionSeconds, 2000)
  }

  /** Lets about 200 new keys a second expire, so that the nodes compact their deleted rows all the time. */
  async #expireSessions(random: Random): Promise<void> {
    const store = random.pick(this.#clients).store(plainStore)
    const keys = Array.from({ length: 1000 }, () => `expiring/sessions/${random.next()}`)
    await store.setMany(
      keys.map((key) => [key, key] as const),
      { ttl: '3s' },
    )
    const haveExpired = async (): Promise<boolean> => !(await store.existsMany(keys)).includes(true)
    await eventually('sessions to expire', haveExpired, maxDisruptionSeconds, 4000)
  }

  async #lease({ random, signal }: LoopIteration): Promise<void> {
    const client = random.pick(this.#clients)
    const store = client.store(plainStore)
    const value = String(random.next())
    await using lease = await client.lease('60s')
    await store.set('online', value, { lease })
    await sleepUnlessAborted(random.below(30_000), signal)
    assert.equal(await store.getText('online'), value)
    await lease.revoke()
    assert.equal(await store.getText('online'), undefined)
  }

  async #logIn({ random }: LoopIteration): Promise<void> {
    const subject = `user-${random.below(20)}`
    const login = { rule: loginRule, jwt: () => this.#options.signJwt(subject) }
    await using client = this.#connect(random.below(3), { login })
    const store = client.store(storeName)
    const key = `users/${subject}/profile`
    this.#expected.check(key, nameOf(await store.get(key)))
    await this.#expected.set(key, 300, (value) => store.set(key, value))
    await assert.rejects(store.get('users/other/profile'), { code: 'access-denied' })
  }

  async #rotateToken(): Promise<void> {
    const { admin } = this.#options
    const name = 'job'
    const isRevoked = async (): Promise<boolean> => {
      if (!(await admin.tokens()).some((token) => token.name === name)) return true
      await admin.revokeToken(name).catch((error: unknown) => assert(isUnknownOutcome(error), String(error)))
      return false
    }
    await eventually('the token to be revoked', isRevoked, maxDisruptionSeconds)
    try {
      await admin.mintToken({ name, stores: [plainStore] })
      const { secret } = await admin.rotateToken(name)
      await using client = this.#connect(0, { token: secret })
      assert.equal((await client.me()).principal.name, name)
    } catch (error) {
      // The SDK does not retry these calls after an election, because a secret is returned only once.
      if (!isUnknownOutcome(error)) throw error
    }
  }

  /** Takes the backup from the survivor, because another node may be killed halfway. */
  async #backUp(random: Random): Promise<void> {
    const download = async (): Promise<Uint8Array | undefined> => {
      const response = await this.#options.cluster.fetch(survivor, '/v1/backup', { ms: 60_000 })
      const bytes = await response.bytes()
      assert(
        response.ok || [503, 504].includes(response.status),
        `A backup got the status ${response.status}`,
      )
      return response.ok ? bytes : undefined
    }
    const backup = await eventually('a backup', download, maxDisruptionSeconds, 1000)
    const journal = random.pick(this.#journals)
    const parts = await Array.fromAsync(readBackup(backup, { from: journal.store.name, prefix: '' }))
    const entries = parts.flatMap(({ keys }) => keys).map(({ key, value }) => [key, value] as const)
    const lasting = entries.filter(([key]) => !/^(work|expiring)\//.test(key))
    await checkStore(journal, new Map(lasting), parts[0]?.revision ?? 0)
  }

  async #checkMirror(journal: Journal): Promise<void> {
    const mirror = this.#mirrors.get(journal) ?? assert.fail()
    await mirror.waitFor(journal.revision, { signal: AbortSignal.timeout(60_000) })
    const entries = [...mirror].map(([key, { value }]) => [journalPrefix + key, value] as const)
    await journal.checkState(entries, mirror.revision)
  }
}

function withStore(client: Client): TrivetClient {
  return { client, store: client.store('default') }
}

/** Throws unless the entries are the keys that never change, and those of the journal at this revision. */
async function checkStore(
  journal: Journal,
  entries: Map<string, Uint8Array>,
  revision: number,
): Promise<void> {
  for (const [key, value] of journal.store.name === 'default' ? [...catalog, ...timedPairs] : []) {
    assert(value.equals(entries.get(key) ?? Buffer.of()), `${key} is missing or has a wrong value`)
    entries.delete(key)
  }
  await journal.checkState(entries, revision)
}
