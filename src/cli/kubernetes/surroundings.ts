// Connects a pod to what surrounds it: the API server of Kubernetes, the other nodes, and the Service for clients.

import { readFile } from 'node:fs/promises'
import http, { type IncomingMessage } from 'node:http'
import https from 'node:https'
import { join } from 'node:path'
import { json } from 'node:stream/consumers'
import type { Logger } from 'pino'
import { kubernetesOf } from '../../node/config/config-logins.ts'
import type { NodeConfig } from '../../node/config/config-nodes.ts'
import { loadPeerKey, peerKeyPath, readPeerKey } from '../../node/libp2p/peer-key.ts'
import { realClock } from '../../runtime/clock.ts'
import { AccessDeniedError, type Admin, ordinalOf, Pod, type PodDependencies, readPoolOf } from './pod.ts'

type PodOptions = { readonly statefulSet: string; readonly own: NodeConfig; readonly data: string }

type RunningNode = Pick<PodDependencies, 'node' | 'drain'> & { readonly logger: Logger }

/** Lets the members follow the StatefulSets. Resolves with the function that waits until the node may stop. */
type StartPod = (running: RunningNode) => Promise<() => Promise<void>>

type Resource = { readonly replicas: unknown }

const requestMs = 3000

/** The grace period of a pod is long, for the wait. So a stop that hangs after the wait must end by itself. */
const stopMs = 60_000

/** Call this before the node opens, and the result once it listens. */
export async function preparePod(options: PodOptions): Promise<StartPod> {
  const { statefulSet, own, data } = options
  const isVoter = ordinalOf(own.id, statefulSet) !== undefined
  if (!isVoter && ordinalOf(own.id, readPoolOf(statefulSet)) === undefined)
    throw new Error(`${own.id} is no pod of the StatefulSet ${statefulSet}: correct TRIVET_STATEFUL_SET.`)
  const isEmpty = (await readPeerKey(peerKeyPath(data))) === undefined
  // A node that founds nothing gets a random key. It would give up its first key by itself, but only by ending.
  if (isEmpty && (!isVoter || (await isReady(serviceOf(options))))) await loadPeerKey(data)
  return (running) => startPod({ ...options, ...running })
}

async function startPod(options: PodOptions & RunningNode): Promise<() => Promise<void>> {
  const { own, data, logger } = options
  const { peer } = await loadPeerKey(data)
  let admin: Admin | undefined
  const pod = new Pod({
    ...options,
    own: { ...own, peer, isFirstKey: own.firstSeed !== undefined && peer === own.peer },
    replicasOf,
    isNamespaceDeleted,
    isReady,
    admin: async () => (admin ??= await connectAdmin(serviceOf(options))),
    clock: realClock,
  })
  void pod.reconcile()
  return async () => {
    await pod.untilSpared()
    realClock.after(stopMs, () => {
      logger.fatal(`the node has not stopped within ${stopMs / 1000} s`)
      process.exit(1)
    })
  }
}

function serviceOf({ statefulSet, own }: PodOptions): string {
  const url = new URL(own.http)
  url.hostname = `${statefulSet}-client`
  return url.origin
}

async function connectAdmin(endpoint: string): Promise<Admin> {
  const token = process.env['TRIVET_ADMIN_TOKEN']?.trim() ?? ''
  if (token === '') throw new Error('TRIVET_ADMIN_TOKEN is not set, so use "trivet member" to change them.')
  // Loaded late, because most nodes never need a client.
  const { connectRemote } = await import('../../sdk/client.ts')
  return connectRemote({ endpoints: [endpoint], token, timeout: '10s' }, { fewWrites: true })
}

/** Like the kubelet's probe it sends no secret and checks no certificate, so it works while TLS is being switched on. */
async function isReady(address: string): Promise<boolean> {
  const response = await get(new URL('/readyz', address), { rejectUnauthorized: false }).catch(
    () => undefined,
  )
  response?.destroy()
  return response?.statusCode === 200
}

/** Reads a resource from the API server. `path` gets the namespace of this pod. */
async function readResource(path: (namespace: string) => string): Promise<Resource | undefined> {
  const { apiServer, account } = kubernetesOf(process.env)
  // Read each time, because the kubelet renews the token.
  const read = (name: string) => readFile(join(account, name), 'utf8')
  const [token, ca, namespace] = await Promise.all([read('token'), read('ca.crt'), read('namespace')])
  const url = new URL(path(namespace), apiServer)
  const response = await get(url, { ca, headers: { authorization: `Bearer ${token}` } })
  return resourceIn(url.pathname, response.statusCode, await json(response))
}

/** The resource in a response; undefined if it is gone or being deleted. Throws for a failure, because a guess would remove members. */
export function resourceIn(path: string, status: number | undefined, body: unknown): Resource | undefined {
  const { metadata, spec, reason } = Object(body)
  if (status === 404 && reason === 'NotFound') return undefined
  if (status === 401 || status === 403)
    throw new AccessDeniedError(`The service account of the pod must be allowed to get ${path}.`)
  if (status !== 200 || metadata === undefined)
    throw new Error(`The API server answered ${status} for ${path}.`)
  return metadata.deletionTimestamp === undefined ? { replicas: spec?.replicas } : undefined
}

async function replicasOf(name: string): Promise<number> {
  const { replicas } = (await readResource(
    (at) => `/apis/apps/v1/namespaces/${at}/statefulsets/${name}`,
  )) ?? { replicas: 0 }
  if (typeof replicas !== 'number') throw new Error(`The StatefulSet ${name} has no number of replicas.`)
  return replicas
}

async function isNamespaceDeleted(): Promise<boolean> {
  return (await readResource((namespace) => `/api/v1/namespaces/${namespace}`)) === undefined
}

function get(url: URL, options: https.RequestOptions): Promise<IncomingMessage> {
  const client = url.protocol === 'https:' ? https : http
  return new Promise((resolve, reject) => {
    client.get(url, { ...options, signal: AbortSignal.timeout(requestMs) }, resolve).on('error', reject)
  })
}
