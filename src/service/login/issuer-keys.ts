// Fetches and caches the public keys of one JWT issuer. Login requests are not authenticated, so an attacker
// can send any JWT. A JWT therefore never decides which URL the node fetches, and cannot make the node fetch
// more often than a fixed rate.

import { readFile } from 'node:fs/promises'
import type { IncomingMessage } from 'node:http'
import https from 'node:https'
import { join } from 'node:path'
import { createLocalJWKSet, type JSONWebKeySet } from 'jose'
import type { Issuer } from '../../node/config/config-logins.ts'
import type { Clock } from '../../runtime/clock.ts'
import { printableJson } from './printable-json.ts'

/**
 * How long the node caches an issuer's signing keys, in milliseconds. If the issuer withdraws a key, the node
 * may accept that key until its cache is this old.
 */
const maxKeyAgeMs = 5 * 60_000
/**
 * While the issuer cannot be reached, the node keeps using its cached keys up to this age, in milliseconds.
 */
const maxKeyAgeWhileFetchesFailMs = 60 * 60_000
/** The shortest time from the end of one fetch to the start of the next, in milliseconds. */
const minFetchIntervalMs = 10_000
/**
 * The timeout for fetching the discovery document and the key set together, in milliseconds. It is shorter
 * than a login's default timeout, so that the login can still fall back on the cached keys.
 */
export const fetchTimeoutMs = 3000
export const maxDocumentBytes = 256 * 1024
export const maxKeys = 100
/**
 * The most JWTs that may wait for a fetch because their signing key is unknown. Without this limit, forged
 * JWTs with random key ids could fill the login queue, and block valid logins.
 */
const maxWaitingJwts = 100

export type KeySet = {
  /** The `iss` claim of the issuer's JWTs. */
  readonly issuer: string
  readonly keyIds: ReadonlySet<unknown>
  readonly findKey: ReturnType<typeof createLocalJWKSet>
  /**
   * The number of the fetch that returned these signing keys: 1 for the first fetch from this issuer, and so
   * on. A comparison with `IssuerKeys.fetchCount` shows whether the keys were fetched after a JWT arrived.
   */
  readonly fetchNumber: number
  /**
   * The number of milliseconds to add to this node's `sinceBoot` clock to get the issuer's time. It comes
   * from the `Date` header of the issuer's response, and is undefined without a valid header.
   */
  readonly clockOffsetMs: number | undefined
}

/** A JSON object that was fetched from an issuer, and the `Date` header of its response. */
type JsonDocument = {
  readonly fields: Readonly<Record<string, unknown>>
  readonly dateHeader: string | undefined
}

type PublishedKeys = JsonDocument & { readonly issuer: string }

export class IssuerKeys {
  readonly #issuer: Issuer
  readonly #clock: Clock
  #cachedKeySet: KeySet | undefined
  #fetchedAt = Number.NEGATIVE_INFINITY
  #lastFetchEndedAt = Number.NEGATIVE_INFINITY
  #lastFetchError: Error | undefined
  #pendingFetch: Promise<void> | undefined
  #fetchCount = 0
  #waitingJwtCount = 0

  constructor(issuer: Issuer, clock: Clock) {
    this.#issuer = issuer
    this.#clock = clock
  }

  /** The number of fetches that have begun. */
  get fetchCount(): number {
    return this.#fetchCount
  }

  /** Why the last fetch failed; undefined if it succeeded. */
  get lastFetchError(): Error | undefined {
    return this.#lastFetchError
  }

  /** Returns the `iss` of this issuer's JWTs. Only Kubernetes must be asked, which may reject. */
  async issuerClaim(): Promise<string> {
    const issuer = this.#issuer
    if (issuer.type === 'kubernetes') return (this.#cachedKeySet ?? (await this.currentKeys())).issuer
    return issuer.type === 'keys' ? issuer.iss : issuer.url
  }

  /**
   * Returns the issuer's keys, and fetches them first if the cached keys are too old. If there are no usable
   * keys, it rejects with the error of the last fetch.
   */
  async currentKeys(): Promise<KeySet> {
    const cachedKeys = this.#keysYoungerThan(maxKeyAgeMs)
    if (cachedKeys !== undefined) return cachedKeys
    const pendingFetch = this.#fetchUnlessJustFetched()
    // Wait for the fetch, unless the previous fetch failed and the cached keys are still usable. In that case
    // this fetch will probably fail too, so the login continues with the cached keys at once.
    if (
      this.#lastFetchError === undefined ||
      this.#keysYoungerThan(maxKeyAgeWhileFetchesFailMs) === undefined
    )
      await pendingFetch
    const keys = this.#keysYoungerThan(maxKeyAgeWhileFetchesFailMs)
    if (keys === undefined) throw this.#lastFetchError
    return keys
  }

  /**
   * Fetches the keys again, and returns the latest known keys. It does not wait for a fetch if the last fetch
   * ended less than `minFetchIntervalMs` ago, or if too many JWTs already wait.
   */
  async refetch(cachedKeys: KeySet): Promise<KeySet> {
    if (this.#waitingJwtCount < maxWaitingJwts) {
      this.#waitingJwtCount += 1
      await this.#fetchUnlessJustFetched()
      this.#waitingJwtCount -= 1
    }
    return this.#cachedKeySet ?? cachedKeys
  }

  #keysYoungerThan(ms: number): KeySet | undefined {
    return this.#clock.sinceBoot() - this.#fetchedAt < ms ? this.#cachedKeySet : undefined
  }

  /** Starts a fetch unless the last fetch has just ended. Returns the running fetch, which never rejects. */
  #fetchUnlessJustFetched(): Promise<void> | undefined {
    if (this.#clock.sinceBoot() - this.#lastFetchEndedAt >= minFetchIntervalMs)
      this.#pendingFetch ??= this.#fetchKeys()
    return this.#pendingFetch
  }

  async #fetchKeys(): Promise<void> {
    this.#fetchCount += 1
    const signal = this.#clock.timeout(fetchTimeoutMs)
    try {
      const publishedKeys = await fetchPublishedKeys(this.#issuer, signal)
      const now = this.#clock.sinceBoot()
      this.#cachedKeySet = keySetOf(publishedKeys, { fetchNumber: this.#fetchCount, now })
      this.#fetchedAt = now
      this.#lastFetchError = undefined
    } catch (error) {
      this.#lastFetchError = error instanceof Error ? error : new Error(String(error))
    }
    this.#lastFetchEndedAt = this.#clock.sinceBoot()
    this.#pendingFetch = undefined
  }
}

const discoveryPath = '/.well-known/openid-configuration'

async function fetchPublishedKeys(issuer: Issuer, signal: AbortSignal): Promise<PublishedKeys> {
  switch (issuer.type) {
    case 'openid':
      return fetchFromProvider(issuer.url, signal)
    case 'keys':
      return { issuer: issuer.iss, ...(await getJson(new URL(issuer.keys), { signal })) }
    case 'kubernetes':
      return fetchFromKubernetes(issuer, signal)
    default:
      return issuer satisfies never
  }
}

async function fetchFromProvider(url: string, signal: AbortSignal): Promise<PublishedKeys> {
  const discoveryUrl = new URL(url.replace(/\/$/, '') + discoveryPath)
  const { issuer, jwks_uri: jwksUri } = (await getJson(discoveryUrl, { signal })).fields
  if (issuer !== url)
    throw new Error(`${discoveryUrl} must name the issuer ${url}, but names ${printableJson(issuer)}`)
  const keysUrl = typeof jwksUri === 'string' ? URL.parse(jwksUri) : null
  // The URL of the signing keys may be on another host than the issuer if it uses https, because some
  // providers publish their keys that way.
  if (keysUrl === null || (keysUrl.protocol !== 'https:' && keysUrl.origin !== discoveryUrl.origin))
    throw new Error(`${discoveryUrl} must name an https URL as jwks_uri, but names ${printableJson(jwksUri)}`)
  return { issuer, ...(await getJson(keysUrl, { signal })) }
}

async function fetchFromKubernetes(
  { apiServer, serviceAccountDirectory }: Extract<Issuer, { type: 'kubernetes' }>,
  signal: AbortSignal,
): Promise<PublishedKeys> {
  if (apiServer === undefined) throw new Error('KUBERNETES_SERVICE_HOST is not set: this node runs in no pod')
  // The files are read on every fetch, because the kubelet renews the token.
  const readAccountFile = (name: string) => readFile(join(serviceAccountDirectory, name), 'utf8')
  const [token, ca] = await Promise.all([readAccountFile('token'), readAccountFile('ca.crt')])
  const headers = { authorization: `Bearer ${token.trim()}` }
  // Trust an intermediate CA certificate in `ca.crt` even if its root certificate is missing, as `kubectl`
  // does.
  const options = { signal, ca, allowPartialTrustChain: true, headers }
  const { issuer } = (await getJson(new URL(discoveryPath, apiServer), options)).fields
  if (typeof issuer !== 'string') throw new Error(`${apiServer} names no issuer`)
  // The document's `jwks_uri` is ignored, because the pod's token must be sent only to the API server.
  return { issuer, ...(await getJson(new URL('/openid/v1/jwks', apiServer), options)) }
}

function keySetOf(
  { issuer, fields: { keys }, dateHeader = '' }: PublishedKeys,
  { fetchNumber, now }: { readonly fetchNumber: number; readonly now: number },
): KeySet {
  if (!Array.isArray(keys) || keys.length > maxKeys)
    throw new Error(`${issuer} must publish a list of at most ${maxKeys} keys`)
  const findKey = createLocalJWKSet({ keys } satisfies JSONWebKeySet)
  const issuerTime = Date.parse(dateHeader)
  const clockOffsetMs = Number.isNaN(issuerTime) ? undefined : issuerTime - now
  return { issuer, findKey, keyIds: new Set(keys.map(({ kid }) => kid)), fetchNumber, clockOffsetMs }
}

/**
 * Fetches a JSON document, without following redirects or decompressing. It does not use `fetch`, because
 * `fetch` accepts no custom CA.
 */
async function getJson(url: URL, options: https.RequestOptions): Promise<JsonDocument> {
  let response: IncomingMessage | undefined
  try {
    // Kubernetes serves its keys only as `application/jwk-set+json`.
    const headers = {
      accept: 'application/json, application/jwk-set+json',
      // Without this header, a proxy may choose any content coding (RFC 9110, 12.5.3).
      'accept-encoding': 'identity',
      'user-agent': 'trivet',
      ...options.headers,
    }
    response = await new Promise<IncomingMessage>((resolve, reject) => {
      // `node:http` is loaded with `getBuiltinModule`. An `import` of it would also load Node's large HTTP
      // client library, undici.
      const client = url.protocol === 'https:' ? https : process.getBuiltinModule('node:http')
      const request = client.get(url, { ...options, headers }, resolve).on('error', reject)
      // If the server responds with status 101, Node closes the request without a `response` or `error`
      // event, and the timeout no longer fires. Without this listener, the promise would never settle.
      request.on('close', () => reject(new Error('the connection was closed without an answer')))
    })
    if (response.statusCode !== 200) throw new Error(`the status is ${response.statusCode}`)
    const chunks: Buffer[] = []
    let receivedBytes = 0
    for await (const chunk of response) {
      receivedBytes += chunk.length
      if (receivedBytes > maxDocumentBytes) throw new Error(`it has more than ${maxDocumentBytes} bytes`)
      chunks.push(chunk)
    }
    return { fields: Object(JSON.parse(Buffer.concat(chunks).toString())), dateHeader: response.headers.date }
  } catch (cause) {
    response?.destroy()
    const { message, code } = Object(cause)
    const reason =
      options.signal?.aborted === true ? `it did not arrive within ${fetchTimeoutMs} ms` : message || code
    throw new Error(`${url} cannot be fetched: ${reason}`, { cause })
  }
}
