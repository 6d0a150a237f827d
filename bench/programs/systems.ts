// The systems of the benchmark: nodes behind relays, with a client at each node.

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { setTimeout as delay } from 'node:timers/promises'
import { Worker } from 'node:worker_threads'
import { Etcd3 } from 'etcd3'
import { Redis } from 'ioredis'
import type { Store } from '../../src/sdk/index.ts'
import { formatLimits } from '../../src/store/model/limits.ts'
import { Cluster } from '../systems/cluster.ts'
import type { Engine, Exchange, LayoutOptions, RelayPorts } from '../systems/engine.ts'
import { post } from '../systems/etcd.ts'
import { exchange, isDone } from '../systems/http.ts'
import { removeDirectory, temporaryDirectory } from '../systems/processes.ts'
import { ca, serverName, tlsFiles } from '../systems/tls.ts'
import { each, putMany } from './all.ts'
import type { NodeClient } from './bulk.ts'
import { embedLeader } from './interfaces-embedded.ts'
import {
  type Clients,
  catalog,
  type EtcdClient,
  groupsOf,
  type Pair,
  pairs,
  type Subject,
  thousands,
  times,
  trivetSubject,
} from './program.ts'

/** Delays the traffic between the nodes of all systems. */
export class Relays implements AsyncDisposable {
  readonly #roundTrip = new Int32Array(new SharedArrayBuffer(4))
  readonly #worker = new Worker(new URL('./relay-worker.ts', import.meta.url), {
    workerData: this.#roundTrip,
  })

  /** Call it for one relay at a time. */
  readonly start = async (ports: RelayPorts): Promise<void> => {
    this.#worker.postMessage(ports)
    await once(this.#worker, 'message')
  }

  async setRoundTrip(milliseconds: number): Promise<void> {
    Atomics.store(this.#roundTrip, 0, milliseconds)
    // Trivet's nodes measure an idle link again after a second.
    await delay(1100)
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#worker.terminate()
  }
}

export type System = {
  readonly cluster: Cluster
  /** Asks for the leader each time, because a program must find it in the same place in every system. */
  subject(): Promise<Subject<NodeClient>>
}

type SystemOptions = LayoutOptions & {
  readonly voters: number
  readonly isFresh: boolean
  readonly embedsLeader: boolean
}

/** Starts the nodes and their clients, writes the catalog, and ages the store unless `isFresh`. `stack` ends them. */
export async function startSystem(
  engine: Engine,
  { voters, isFresh, embedsLeader, ...options }: SystemOptions,
  stack: AsyncDisposableStack,
): Promise<System> {
  const cluster = stack.use(await Cluster.start(engine, voters, options))
  const subject = await (engine.isTrivet
    ? trivetSubjects(cluster, stack, { embedsLeader })
    : etcdSubjects(cluster, stack))
  await (await subject()).write(catalog)
  if (!isFresh) await age(await subject())
  return { cluster, subject }
}

/** Writes further keys, which no program reads or deletes. */
export async function fill({ subject }: System, count: number): Promise<void> {
  const { write } = await subject()
  const firstKeys = times(Math.ceil(count / 1000), (index) => index * 1000)
  await each(firstKeys, 8, (first) =>
    write(pairs(`filler/${String(first).padStart(9, '0')}/`, Math.min(1000, count - first))),
  )
}

const finishedJobs = pairs('work/queue/0', 20_000)

/** Leaves the deleted rows of a queue behind, right after the catalog in key order. */
async function age(subject: Subject<NodeClient>): Promise<void> {
  await subject.write(finishedJobs)
  await subject.remove('work/')
  await subject.compact?.()
}

const isTls = (url: string): boolean => url.startsWith('https:')

async function trivetSubjects(
  cluster: Cluster,
  stack: AsyncDisposableStack,
  { embedsLeader }: Pick<SystemOptions, 'embedsLeader'>,
): Promise<System['subject']> {
  const target = cluster.layout.client(cluster.urls)
  if (target.type !== 'trivet') throw new Error(`${cluster.engine.name} has no SDK.`)
  const { main } = target
  const sdk: typeof import('../../src/sdk/index.ts') = await import(target.sdk)
  const directory = stack.adopt(temporaryDirectory(), removeDirectory)
  const connect = (url: string, token = target.token, owner = stack): NodeClient => {
    // The timeout is long, so that a busy machine shows as a time and not as a failure.
    const client = sdk.connect({
      endpoints: [url],
      token,
      discover: false,
      timeout: '30s',
      ...(isTls(url) && { ca }),
    })
    let redis: Promise<Redis> | undefined
    return {
      client,
      store: client.store('default'),
      system: cluster.engine.name,
      send: (request) => send(url, request, { authorization: `Bearer ${token}` }),
      call: async (path, body) =>
        JSON.parse(await send(url, post(path, body), { authorization: `Bearer ${token}` })),
      redis: () => (redis ??= connectRedis(cluster, { url, token }, owner)),
      command: {
        main,
        environment: {
          TRIVET_ENDPOINTS: url,
          TRIVET_TOKEN: token,
          ...(isTls(url) && { TRIVET_CA: tlsFiles.cert }),
        },
      },
      directory,
      as: async ({ secret }) => {
        const own = new AsyncDisposableStack()
        const other = connect(url, secret, own)
        own.use(other.client)
        return { ...other, [Symbol.asyncDispose]: () => own.disposeAsync() }
      },
    }
  }
  const clients = cluster.urls.map((url) => connect(url))
  for (const { client } of clients) stack.use(client)
  const embeddedLeader = embedsLeader ? await embedLeader(cluster, clients, stack) : undefined
  return async () => {
    const leader = await embeddedLeader?.()
    const roles = { ...(await byRole(cluster, clients, connect)), ...(leader && { leader }) }
    return { ...trivetSubject(roles), remove: (prefix) => removeInSmallRanges(roles.leader.store, prefix) }
  }
}

/** Unlike one large range, small ranges leave no rows that the nodes would remove during the next program. */
async function removeInSmallRanges(store: Store, prefix: string): Promise<void> {
  const keys = await Array.fromAsync(store.getKeys({ prefix }))
  await Promise.all(
    groupsOf(keys, formatLimits.smallRangeKeys).map((group) =>
      store.deleteRange({ start: group[0] ?? prefix, end: `${group.at(-1)}!` }),
    ),
  )
}

async function connectRedis(
  cluster: Cluster,
  { url, token }: { readonly url: string; readonly token: string },
  stack: AsyncDisposableStack,
): Promise<Redis> {
  const id = cluster.ids[cluster.urls.indexOf(url)] ?? ''
  const target = cluster.layout.redis?.get(id) ?? assert.fail(`${cluster.engine.name} runs without Redis.`)
  const redis = new Redis({
    host: '127.0.0.1',
    ...target,
    password: token,
    lazyConnect: true,
    ...(isTls(url) && { tls: { ca } }),
  })
  stack.defer(() => redis.disconnect())
  await redis.connect()
  return redis
}

async function send(url: string, request: Exchange, headers: Exchange['headers'] = {}): Promise<string> {
  const reply = await exchange(
    url,
    { ...request, headers: { ...request.headers, ...headers } },
    { timeoutMs: 30_000 },
  )
  if (!isDone(reply)) throw new Error(`${request.path} answered ${reply.status}: ${reply.body}`)
  return reply.body
}

async function etcdSubjects(cluster: Cluster, stack: AsyncDisposableStack): Promise<System['subject']> {
  const connect = (url: string): EtcdClient => ({
    etcd: new Etcd3({
      hosts: url,
      grpcOptions: { 'grpc.max_receive_message_length': -1, 'grpc.ssl_target_name_override': serverName },
      ...(isTls(url) && { credentials: { rootCertificate: Buffer.from(ca) } }),
    }),
    call: async (path, body) => JSON.parse(await send(url, post(path, body))),
  })
  const clients = cluster.urls.map(connect)
  for (const { etcd } of clients) stack.defer(() => etcd.close())
  return async () => etcdSubject(await byRole(cluster, clients, connect))
}

function etcdSubject(clients: Clients<EtcdClient>): Subject<NodeClient> {
  const { etcd } = clients.leader
  return {
    write: (all) => Promise.all(thousands(all).map((group) => putMany(etcd, group))),
    read: async (prefix) => {
      const { kvs } = await etcd.getAll().prefix(prefix).exec()
      return kvs.map(({ key, value }): Pair => [key.toString(), value])
    },
    remove: (prefix) => etcd.delete().prefix(prefix).exec(),
    compact: async () => {
      const { header } = await etcd.get('missing').exec()
      await etcd.kv.compact({ revision: header.revision, physical: true })
    },
    prepare: async (program) => program.prepareEtcd?.(clients),
    execute: (program, size) => program.etcd?.(clients, size) ?? assert.fail(`etcd has no ${program.name}.`),
  }
}

/** `clients` are in the order of the cluster's nodes. */
async function byRole<C>(
  cluster: Cluster,
  clients: readonly C[],
  connect: (url: string) => C,
): Promise<Clients<C>> {
  const id = await cluster.leader()
  const at = cluster.ids.indexOf(id)
  const all = [...clients.slice(at), ...clients.slice(0, at)].slice(0, 3)
  const [leader, follower] = all
  if (leader === undefined || follower === undefined)
    throw new Error('A cluster needs a leader and a follower.')
  return { leader, follower, all, connect: () => connect(cluster.url(id)) }
}

/** The leader begins to remove the rows of a large range up to two seconds later. Until then the nodes only seem idle. */
export const removalDelayMs = 2050

const settling = { windowMs: 50, idleCores: 0.15, limitMs: 5000 }

/** Waits until the nodes of all systems together are nearly idle. Returns false if they are still busy at the limit. */
export async function settle(systems: readonly System[], limitMs = settling.limitMs): Promise<boolean> {
  const used = async (): Promise<number> => {
    const all = await Promise.all(systems.map(({ cluster }) => cluster.threadSeconds()))
    return all.reduce((sum, seconds) => sum + seconds, 0)
  }
  let before = await used()
  for (let waited = 0; waited < limitMs; waited += settling.windowMs) {
    await delay(settling.windowMs)
    const now = await used()
    if ((now - before) * 1000 < settling.idleCores * settling.windowMs) return true
    before = now
  }
  return false
}
