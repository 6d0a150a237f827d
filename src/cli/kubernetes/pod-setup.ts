// Supplies a `Pod` with its real dependencies: the Kubernetes API server, the other nodes, and the Service
// for clients.

import http, { type IncomingMessage } from 'node:http'
import https from 'node:https'
import type { Logger } from 'pino'
import type { NodeConfig } from '../../node/config/config-nodes.ts'
import { loadPeerKey, peerKeyPath, readPeerKey } from '../../node/libp2p/peer-key.ts'
import { realClock } from '../../runtime/clock.ts'
import { readResource } from './api-server.ts'
import { type AdminClient, ordinalOf, Pod, type PodDependencies, readReplicaStatefulSetOf } from './pod.ts'

type PodOptions = { readonly statefulSet: string; readonly ownNode: NodeConfig; readonly data: string }

type RunningNode = Pick<PodDependencies, 'node' | 'drain'> & { readonly logger: Logger }

/**
 * Starts adding and removing cluster members to match the pods of the StatefulSets. Resolves with a function
 * that waits until the node may stop.
 */
type StartPod = (runningNode: RunningNode) => Promise<() => Promise<void>>

const requestTimeoutMs = 3000

/**
 * Once the cluster no longer needs this node, the node must stop within this many milliseconds, or the
 * process exits. Kubernetes would kill a hanging node only after the pod's grace period, which is long.
 */
const stopTimeoutMs = 60_000

/**
 * Prepares a node to run as a pod. Call it before the node opens, and call the returned function once the
 * node listens.
 */
export async function preparePod(options: PodOptions): Promise<StartPod> {
  const { statefulSet, ownNode, data } = options
  const isVoter = ordinalOf(ownNode.id, statefulSet) !== undefined
  if (!isVoter && ordinalOf(ownNode.id, readReplicaStatefulSetOf(statefulSet)) === undefined)
    throw new Error(
      `${ownNode.id} is not a pod of the StatefulSet ${statefulSet}: correct TRIVET_STATEFUL_SET.`,
    )
  const hasNoPeerKey = (await readPeerKey(peerKeyPath(data))) === undefined
  // Give a new node a random peer key if it will join an existing cluster. A node without a key uses its
  // bootstrap key, which is derived from the cluster's secret. That key is meant for the initial members, and
  // a later node would have to exit to replace it.
  if (hasNoPeerKey && (!isVoter || (await isNodeReady(serviceUrlOf(options))))) await loadPeerKey(data)
  return (runningNode) => startPod({ ...options, ...runningNode })
}

async function startPod(options: PodOptions & RunningNode): Promise<() => Promise<void>> {
  const { ownNode, data, logger } = options
  const { peer } = await loadPeerKey(data)
  let adminClient: AdminClient | undefined
  const pod = new Pod({
    ...options,
    ownNode: { ...ownNode, peer, hasDerivedKey: ownNode.firstSeed !== undefined && peer === ownNode.peer },
    desiredPodCountOf,
    hasPod,
    isNamespaceDeleted,
    isNodeReady,
    getAdminClient: async () => {
      adminClient ??= await connectAdmin(serviceUrlOf(options))
      return adminClient
    },
    clock: realClock,
  })
  void pod.reconcile()
  return async () => {
    await pod.untilSafeToStop()
    realClock.after(stopTimeoutMs, () => {
      logger.fatal(`the node has not stopped within ${stopTimeoutMs / 1000} s`)
      process.exit(1)
    })
  }
}

function serviceUrlOf({ statefulSet, ownNode }: PodOptions): string {
  const url = new URL(ownNode.http)
  url.hostname = `${statefulSet}-client`
  return url.origin
}

async function connectAdmin(endpoint: string): Promise<AdminClient> {
  const token = process.env['TRIVET_ADMIN_TOKEN']?.trim() ?? ''
  if (token === '')
    throw new Error('TRIVET_ADMIN_TOKEN is not set, so use "trivet member" to change the members.')
  // Load the SDK lazily, because most nodes never need a client.
  const { connectRemote } = await import('../../sdk/client.ts')
  return connectRemote(
    { endpoints: [endpoint], token, timeout: '10s' },
    { usesIdempotencyKeysInsteadOfSession: true },
  )
}

/**
 * Probes `/readyz` like the kubelet does. It sends no secret and checks no certificate, so it also works
 * while TLS is being switched on.
 */
async function isNodeReady(address: string): Promise<boolean> {
  const response = await httpGet(new URL('/readyz', address), { rejectUnauthorized: false }).catch(
    () => undefined,
  )
  response?.destroy()
  return response?.statusCode === 200
}

async function desiredPodCountOf(name: string): Promise<number | undefined> {
  const statefulSetResource = await readResource(
    (namespace) => `/apis/apps/v1/namespaces/${namespace}/statefulsets/${name}`,
  )
  if (statefulSetResource === undefined) return undefined
  if (typeof statefulSetResource.replicas !== 'number')
    throw new Error(`The StatefulSet ${name} has no number of replicas.`)
  return statefulSetResource.replicas
}

async function hasPod(name: string): Promise<boolean> {
  return (await readResource((namespace) => `/api/v1/namespaces/${namespace}/pods/${name}`)) !== undefined
}

async function isNamespaceDeleted(): Promise<boolean> {
  return (await readResource((namespace) => `/api/v1/namespaces/${namespace}`)) === undefined
}

function httpGet(url: URL, options: https.RequestOptions): Promise<IncomingMessage> {
  const httpModule = url.protocol === 'https:' ? https : http
  return new Promise((resolve, reject) => {
    httpModule
      .get(url, { ...options, signal: AbortSignal.timeout(requestTimeoutMs) }, resolve)
      .on('error', reject)
  })
}
