// Calls the Kubernetes API server with this pod's service account.

import { readFile } from 'node:fs/promises'
import type { IncomingMessage } from 'node:http'
import https from 'node:https'
import { join } from 'node:path'
import { json } from 'node:stream/consumers'
import { kubernetesIssuerOf } from '../../node/config/config-logins.ts'
import { AccessDeniedError } from './pod.ts'

type KubernetesResource = { readonly replicas: unknown }

/** The address of the API server, and the directory of the service account's files. */
export type ApiServerAccess = {
  readonly apiServer: string | undefined
  readonly serviceAccountDirectory: string
}

type ApiResponse = {
  readonly path: string
  readonly status: number | undefined
  readonly body: unknown
  /** The token with which the request was sent. */
  readonly token: string
}

const requestTimeoutMs = 3000

/**
 * The API server's clock may be ahead of this pod's. So a token that expires within this many milliseconds
 * may already have expired for the API server.
 */
const clockSkewMs = 60_000

/**
 * Reads a Kubernetes resource. Returns undefined if it does not exist or is being deleted. `path` is called
 * with this pod's namespace.
 */
export async function readResource(
  path: (namespace: string) => string,
  access: ApiServerAccess = kubernetesIssuerOf(process.env),
): Promise<KubernetesResource | undefined> {
  return resourceFromResponse(await sendApiRequest(access, path))
}

/** Creates a Secret in the namespace of this pod. Resolves with false, and changes nothing, if it exists. */
export async function createSecret(name: string, values: Readonly<Record<string, string>>): Promise<boolean> {
  const secret = {
    apiVersion: 'v1',
    kind: 'Secret',
    metadata: { name, labels: { app: name } },
    stringData: values,
  }
  const secretsPath = (namespace: string): string => `/api/v1/namespaces/${namespace}/secrets`
  const { status, body } = await sendApiRequest(kubernetesIssuerOf(process.env), secretsPath, {
    method: 'POST',
    body: secret,
  })
  const { reason, message } = Object(body)
  if (status === 201) return true
  if (reason === 'AlreadyExists') return false
  throw new Error(`The API server answered ${status} instead of creating the Secret ${name}: ${message}`)
}

/**
 * Returns the entries of a ConfigMap in the namespace of this pod, after setting those in `changes`. Rejects
 * if the ConfigMap does not exist.
 */
export async function requestConfigMap(
  name: string,
  {
    changes,
    access = kubernetesIssuerOf(process.env),
  }: { readonly changes?: Readonly<Record<string, string>>; readonly access?: ApiServerAccess | undefined },
): Promise<Readonly<Record<string, string>>> {
  const path = (namespace: string): string => `/api/v1/namespaces/${namespace}/configmaps/${name}`
  const { status, body } = await sendApiRequest(
    access,
    path,
    changes && { method: 'PATCH', body: { data: changes } },
  )
  const { data = {}, message } = Object(body)
  if (status === 200) return data
  throw new Error(`The API server answered ${status} for the ConfigMap ${name}: ${message}`)
}

/**
 * Extracts the resource from a response of the API server. Returns undefined if the resource does not exist
 * or is being deleted. Throws for any other failure. Otherwise the caller could mistake a failure for a
 * deleted StatefulSet, and remove that StatefulSet's members from the cluster.
 */
export function resourceFromResponse({
  path,
  status,
  body,
  token,
}: ApiResponse): KubernetesResource | undefined {
  const { metadata, spec, reason } = Object(body)
  if (status === 404 && reason === 'NotFound') return undefined
  // Distinguish an expired token from a denied request. The caller takes a denial as a sign that the Helm
  // chart was uninstalled. But a token also expires while a pod waits to terminate, because the kubelet no
  // longer renews it.
  if (status === 401 && expiryOf(token) < Date.now() + clockSkewMs)
    throw new Error('The token of the service account has expired.')
  if (status === 401 || status === 403)
    throw new AccessDeniedError(`The service account of the pod must be allowed to get ${path}.`)
  if (status !== 200 || metadata === undefined)
    throw new Error(`The API server answered ${status} for ${path}.`)
  return metadata.deletionTimestamp === undefined ? { replicas: spec?.replicas } : undefined
}

/**
 * Returns a service account token's expiry, in milliseconds since the epoch. The tokens of old Kubernetes
 * versions never expire.
 */
function expiryOf(token: string): number {
  const jwtPayloadJson = Buffer.from(token.split('.')[1] ?? '', 'base64url').toString()
  const { exp } = Object(jwtPayloadJson === '' ? undefined : JSON.parse(jwtPayloadJson))
  return typeof exp === 'number' ? exp * 1000 : Number.POSITIVE_INFINITY
}

/** Without `change`, sends a GET request. */
async function sendApiRequest(
  { apiServer, serviceAccountDirectory }: ApiServerAccess,
  path: (namespace: string) => string,
  change?: { readonly method: 'POST' | 'PATCH'; readonly body: object },
): Promise<ApiResponse> {
  // Read the files for each request, because the kubelet renews the token.
  const readAccountFile = (name: string) => readFile(join(serviceAccountDirectory, name), 'utf8')
  const [token, ca, namespace] = await Promise.all([
    readAccountFile('token'),
    readAccountFile('ca.crt'),
    readAccountFile('namespace'),
  ])
  const url = new URL(path(namespace), apiServer)
  const contentType = change?.method === 'PATCH' ? 'application/merge-patch+json' : 'application/json'
  const options = {
    method: change?.method ?? 'GET',
    ca,
    // Accept a partial chain as kubectl does, because ca.crt may contain only an intermediate CA.
    allowPartialTrustChain: true,
    headers: { authorization: `Bearer ${token}`, 'content-type': contentType },
    signal: AbortSignal.timeout(requestTimeoutMs),
  }
  const response = await new Promise<IncomingMessage>((resolve, reject) => {
    https.request(url, options, resolve).on('error', reject).end(JSON.stringify(change?.body))
  })
  return { path: url.pathname, status: response.statusCode, body: await json(response), token }
}
