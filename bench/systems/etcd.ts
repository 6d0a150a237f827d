// Runs etcd with its defaults, and calls it through its HTTP gateway.
//
// Three limits are raised, because they would end a measurement. The database keeps every revision, so it
// needs a larger quota. Values of 1 MiB need larger requests. Bulk writes need more operations per
// transaction.

import { mkdir } from 'node:fs/promises'
import { join } from 'node:path'
import { freePorts } from '../../test/support/ports.ts'
import type { Engine, Exchange, Layout, LayoutOptions } from './engine.ts'
import { buildGo } from './go.ts'
import { exchange } from './http.ts'
import { ifInstalled } from './processes.ts'
import { tlsFiles } from './tls.ts'

const raised = [
  `--quota-backend-bytes=${8 * 2 ** 30}`,
  `--max-request-bytes=${4 * 2 ** 20}`,
  '--max-txn-ops=1000',
]

/**
 * Builds etcd if Go is installed, and otherwise uses the etcd on the PATH. Returns undefined without either.
 */
export async function installedEtcd(): Promise<Engine | undefined> {
  const programs = await buildGo('etcd', '.')
  const command = programs?.server ?? 'etcd'
  const said = await ifInstalled({ command, args: ['--version'] })
  if (said === undefined) return undefined
  const [, version] = /etcd Version: (\S+)/.exec(said) ?? []
  return {
    name: 'etcd',
    goClient: programs?.client,
    version: `${version}, with ${raised.join(' ')}`,
    layOut: (directory, count, options) => layOut(command, directory, { ...options, count }),
  }
}

async function layOut(
  command: string,
  directory: string,
  { count, startRelay, hasTls }: LayoutOptions & { readonly count: number },
): Promise<Layout> {
  const base = await freePorts(count * 3)
  const firstListening = base + (startRelay === undefined ? count : 2 * count)
  const members = Array.from({ length: count }, (_, at) => ({
    id: `n${at + 1}`,
    url: `${hasTls ? 'https' : 'http'}://127.0.0.1:${base + at}`,
    peer: `http://127.0.0.1:${base + count + at}`,
    listening: `http://127.0.0.1:${firstListening + at}`,
  }))
  for (let at = 0; at < count; at++)
    await startRelay?.({ port: base + count + at, target: firstListening + at })
  const initial = members.map(({ id, peer }) => `${id}=${peer}`).join(',')
  await mkdir(directory, { recursive: true })
  const leader = async (url: string): Promise<string | undefined> => {
    const { body } = await exchange(url, post('/v3/maintenance/status', {}))
    const { leader: leads }: { leader?: string } = JSON.parse(body)
    if (leads === undefined || leads === '0') return undefined
    const listed: { members?: { ID: string; name: string }[] } = JSON.parse(
      (await exchange(url, post('/v3/cluster/member/list', {}))).body,
    )
    return listed.members?.find(({ ID }) => ID === leads)?.name
  }
  return {
    nodes: members.map(({ id, url, peer, listening }) => ({
      id,
      url,
      start: {
        command,
        args: [
          `--name=${id}`,
          `--data-dir=${join(directory, id)}`,
          `--listen-client-urls=${url}`,
          `--advertise-client-urls=${url}`,
          `--listen-peer-urls=${listening}`,
          `--initial-advertise-peer-urls=${peer}`,
          `--initial-cluster=${initial}`,
          '--initial-cluster-state=new',
          '--logger=zap',
          '--log-level=error',
          ...raised,
          ...(hasTls ? [`--cert-file=${tlsFiles.cert}`, `--key-file=${tlsFiles.key}`] : []),
        ],
      },
    })),
    isReady: async (url) => {
      const { status, body } = await exchange(
        url,
        { method: 'GET', path: '/health', headers: {} },
        { timeoutMs: 1000 },
      )
      return status === 200 && String(Object(JSON.parse(body)).health) === 'true'
    },
    leader,
    snapshotsTaken: async (url) => {
      const { body } = await exchange(url, { method: 'GET', path: '/metrics', headers: {} })
      const found = body.matchAll(/^etcd_network_snapshot_receive_success\{.*\} (\d+)/gm)
      return [...found].reduce((sum, [, number]) => sum + Number(number), 0)
    },
    put: (key, value) => post('/v3/kv/put', { key: base64(key), value: value.toString('base64') }),
    get: (key) => post('/v3/kv/range', { key: base64(key) }),
    watch: (key) => post('/v3/watch', { create_request: { key: base64(key) } }),
    putMany: (pairs) =>
      post('/v3/kv/txn', {
        success: pairs.map(([key, value]) => ({
          request_put: { key: base64(key), value: value.toString('base64') },
        })),
      }),
    // etcd sends a snapshot to a member that lacks about 100,000 entries, and each transaction is one entry.
    togetherBeyondLog: 4,
    tookAll: (body) => Object(JSON.parse(body)).succeeded === true,
    client: (endpoints) => ({ type: 'etcd3', endpoints }),
  }
}

/** A request to etcd's HTTP gateway. */
export function post(path: string, body: object): Exchange {
  return {
    method: 'POST',
    path,
    headers: { 'content-type': 'application/json' },
    body: Buffer.from(JSON.stringify(body)),
  }
}

function base64(text: string): string {
  return Buffer.from(text).toString('base64')
}
