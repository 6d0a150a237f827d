// Trivet as an operator runs it: one process of the built command per node, from the cluster.yml of a new
// cluster.

import { appendFile, readdir, stat } from 'node:fs/promises'
import { join, resolve } from 'node:path'
import { createMissingFiles } from '../../src/cli/dev/files.ts'
import { type DevOptions, defaultHistory, environmentOf, planCluster } from '../../src/cli/dev/plan.ts'
import { version } from '../../src/runtime/version.ts'
import { freePorts } from '../../test/support/ports.ts'
import type { Engine, Exchange, Layout, LayoutOptions } from './engine.ts'
import { exchange } from './http.ts'
import { output } from './processes.ts'
import { tlsFiles } from './tls.ts'

const root = join(import.meta.dirname, '../..')
const host = '127.0.0.1'

/** The name of another checkout in the tables. */
const baselineName = 'baseline'

/** Returns the engine of this checkout. Builds `dist` first if a source file is newer. */
export async function thisTrivet(): Promise<Engine> {
  const built = await newest(join(root, 'dist'))
  if (built === undefined || built < ((await newest(join(root, 'src'))) ?? 0)) {
    console.error('building dist/ first')
    await output({ command: 'npm', args: ['--prefix', root, 'run', 'build'] })
  }
  return trivetIn(root, { name: 'Trivet', says: version, speaksRedis: true })
}

/** Another checkout, whose `dist` must be there. Redis is off by default, because an older checkout may lack it. */
export async function trivetAt(directory: string, { speaksRedis = false } = {}): Promise<Engine> {
  const path = resolve(directory)
  if ((await newest(join(path, 'dist/cli'))) === undefined) {
    throw new Error(`There is no dist/cli in ${path}: run "npm run build" there first.`)
  }
  return trivetIn(path, { name: baselineName, says: directory, speaksRedis })
}

/** Returns the time of the last write to a file below the directory, or undefined if there is no file. */
async function newest(directory: string): Promise<number | undefined> {
  const names = await readdir(directory, { recursive: true, withFileTypes: true }).catch(() => [])
  const files = names.filter((entry) => entry.isFile())
  if (files.length === 0) return undefined
  const times = await Promise.all(files.map(({ parentPath, name }) => stat(join(parentPath, name))))
  return Math.max(...times.map(({ mtimeMs }) => mtimeMs))
}

type Told = { readonly name: string; readonly says: string; readonly speaksRedis: boolean }

function trivetIn(checkout: string, { name, says, speaksRedis }: Told): Engine {
  return {
    name,
    isTrivet: true,
    version: says,
    layOut: (directory, nodes, options) => layOut(checkout, directory, { ...options, nodes, speaksRedis }),
  }
}

type Shape = LayoutOptions & { readonly nodes: number; readonly speaksRedis: boolean }

async function layOut(
  checkout: string,
  directory: string,
  { nodes, speaksRedis, startRelay, threads, hasTls }: Shape,
): Promise<Layout> {
  const base = await freePorts(nodes * 4)
  const options: DevOptions = {
    history: defaultHistory,
    nodes,
    data: directory,
    httpPort: base,
    p2pPort: base + nodes,
    host,
    typedFlags: new Set(),
  }
  const plain = planCluster(options)
  const tlsNodes = plain.nodes.map((node) => ({ ...node, http: node.http.replace('http:', 'https:') }))
  const plan = hasTls ? { ...plain, nodes: tlsNodes } : plain
  const token = await createMissingFiles(plan, false, options)
  const authorization = `Bearer ${token}`
  const get = (path: string): Exchange => ({ method: 'GET', path, headers: { authorization } })
  const bytes = { authorization, 'content-type': 'application/octet-stream' }
  const main = join(checkout, 'dist/cli/main.js')
  const config = join(directory, 'cluster.yml')
  if (hasTls) await appendFile(config, `tls: ${JSON.stringify(tlsFiles)}\n`)
  const redis = new Map(
    plan.nodes.map(({ id }, at) => [id, { port: base + 2 * nodes + at, password: token }]),
  )
  const behindRelay = (at: number): number => base + 3 * nodes + at
  if (startRelay !== undefined) {
    await appendFile(config, `listen: { p2p: "\${BENCH_P2P}" }\n`)
    for (let at = 0; at < nodes; at++)
      await startRelay({ port: options.p2pPort + at, target: behindRelay(at) })
  }
  return {
    nodes: plan.nodes.map((node, at) => ({
      id: node.id,
      url: node.http,
      start: {
        command: process.execPath,
        args: [
          ...[main, 'start', '--config', config, '--node', node.id, '--data', node.data],
          ...(speaksRedis ? ['--redis', `${host}:${redis.get(node.id)?.port}`] : []),
          ...(threads === undefined ? [] : ['--threads', String(threads)]),
        ],
        environment: {
          ...environmentOf(plan, node, host, token),
          BENCH_P2P: `/ip4/${host}/tcp/${behindRelay(at)}`,
        },
      },
    })),
    isReady: async (url) => (await exchange(url, get('/readyz'), { timeoutMs: 1000 })).status === 200,
    leader: async (url) => {
      const { leader }: { leader?: string } = JSON.parse((await exchange(url, get('/v1/cluster'))).body)
      return leader
    },
    snapshotsTaken: async (url) => {
      const { body } = await exchange(url, get('/metrics'))
      return Number(/^trivet_snapshots_installed_total(?:\{.*\})? (\d+)/m.exec(body)?.[1] ?? 0)
    },
    put: (key, value) => ({ method: 'PUT', path: keyPath(key), headers: bytes, body: value }),
    get: (key) => get(keyPath(key)),
    watch: (key) => get(`/v1/stores/default/watch?key=${key}&values=true`),
    putMany: (pairs) => ({
      method: 'POST',
      path: '/v1/batch',
      headers: { authorization, 'content-type': 'application/json' },
      body: Buffer.from(
        JSON.stringify({
          operations: pairs.map(([key, value]) => ({
            op: 'set',
            store: 'default',
            key,
            value: value.toString('base64'),
          })),
        }),
      ),
    }),
    // Trivet limits its log by bytes, so the number of keys per request does not matter.
    togetherBeyondLog: 100,
    tookAll: (body) => {
      const { results }: { results: { status: number }[] } = JSON.parse(body)
      return results.every(({ status }) => status === 200 || status === 201)
    },
    ...(speaksRedis && { redis }),
    client: (endpoints) => ({
      type: 'trivet',
      sdk: join(checkout, 'dist/sdk/index.js'),
      main,
      endpoints,
      token,
    }),
  }
}

function keyPath(key: string): string {
  return `/v1/stores/default/keys/${key}`
}
