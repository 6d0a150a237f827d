// Fetches and keeps the public keys of one issuer. Anybody can ask for a login, so no JWT decides where or how often this fetches.

import { readFile } from 'node:fs/promises'
import type { IncomingMessage } from 'node:http'
import https from 'node:https'
import { join } from 'node:path'
import { createLocalJWKSet, type JSONWebKeySet } from 'jose'
import type { Issuer } from '../../node/config/config-logins.ts'
import type { Clock } from '../../runtime/clock.ts'

/** A key that the issuer has withdrawn is accepted for so long. */
const freshMs = 5 * 60_000
/** The same while the issuer fails. */
const staleMs = 60 * 60_000
/** The least time from the end of a fetch to the next one. */
const pauseMs = 10_000
/** For both documents together. It leaves a login with the default timeout time to use the old keys. */
const fetchMs = 3000
const maxDocumentBytes = 256 * 1024
const maxKeys = 100

export type KeySet = {
  /** The `iss` of the issuer's JWTs. */
  readonly issuer: string
  readonly ids: ReadonlySet<unknown>
  readonly find: ReturnType<typeof createLocalJWKSet>
}

export class IssuerKeys {
  readonly #issuer: Issuer
  readonly #clock: Clock
  #keys: KeySet | undefined
  #fetchedAt = Number.NEGATIVE_INFINITY
  #triedAt = Number.NEGATIVE_INFINITY
  /** Why the last fetch failed; undefined if it succeeded. */
  #failure: Error | undefined
  #fetching: Promise<void> | undefined

  constructor(issuer: Issuer, clock: Clock) {
    this.#issuer = issuer
    this.#clock = clock
  }

  /** The keys for a JWT with this key id, which they may lack. Rejects with the reason for the operator if they cannot be known. */
  async keysFor(id: unknown): Promise<KeySet> {
    const now = this.#clock.sinceBoot()
    const known = this.#having(id)
    if (known !== undefined && now - this.#fetchedAt < freshMs) return known
    if (now - this.#triedAt >= pauseMs) this.#fetching ??= this.#fetch()
    // An issuer that has just failed would probably make this login wait in vain.
    if (known !== undefined && this.#failure !== undefined) return known
    await this.#fetching
    const keys = this.#failure === undefined ? this.#keys : this.#having(id)
    if (keys === undefined) throw this.#failure
    return keys
  }

  #having(id: unknown): KeySet | undefined {
    const isUsable = this.#clock.sinceBoot() - this.#fetchedAt < staleMs
    return isUsable && (id === undefined || this.#keys?.ids.has(id)) ? this.#keys : undefined
  }

  async #fetch(): Promise<void> {
    const signal = this.#clock.timeout(fetchMs)
    try {
      const issuer = this.#issuer
      this.#keys = await (issuer.type === 'openid'
        ? ofProvider(issuer.url, signal)
        : ofKubernetes(issuer, signal))
      this.#fetchedAt = this.#clock.sinceBoot()
      this.#failure = undefined
    } catch (error) {
      this.#failure = error instanceof Error ? error : new Error(String(error))
    }
    this.#triedAt = this.#clock.sinceBoot()
    this.#fetching = undefined
  }
}

const discoveryPath = '/.well-known/openid-configuration'

async function ofProvider(url: string, signal: AbortSignal): Promise<KeySet> {
  const discovery = new URL(url.replace(/\/$/, '') + discoveryPath)
  const { issuer, jwks_uri: named } = await getJson(discovery, { signal })
  if (issuer !== url) throw new Error(`${discovery} must name the issuer ${url}, but names ${shown(issuer)}`)
  const place = typeof named === 'string' ? URL.parse(named) : null
  // Some providers keep their keys on another host.
  if (place === null || (place.protocol !== 'https:' && place.origin !== discovery.origin))
    throw new Error(`${discovery} must name an https URL as jwks_uri, but names ${shown(named)}`)
  return keySetOf(url, await getJson(place, { signal }))
}

async function ofKubernetes(
  { apiServer, account }: Extract<Issuer, { type: 'kubernetes' }>,
  signal: AbortSignal,
): Promise<KeySet> {
  if (apiServer === undefined) throw new Error('KUBERNETES_SERVICE_HOST is not set: this node runs in no pod')
  // Read each time, because the kubelet renews the token.
  const read = (name: string) => readFile(join(account, name), 'utf8')
  const [token, ca] = await Promise.all([read('token'), read('ca.crt')])
  const options = { signal, ca, headers: { authorization: `Bearer ${token.trim()}` } }
  const { issuer } = await getJson(new URL(discoveryPath, apiServer), options)
  if (typeof issuer !== 'string') throw new Error(`${apiServer} names no issuer`)
  // Not its `jwks_uri`, because the pod's token must go to no other address.
  return keySetOf(issuer, await getJson(new URL('/openid/v1/jwks', apiServer), options))
}

function keySetOf(issuer: string, { keys }: Readonly<Record<string, unknown>>): KeySet {
  if (!Array.isArray(keys) || keys.length > maxKeys)
    throw new Error(`${issuer} must publish a list of at most ${maxKeys} keys`)
  const find = createLocalJWKSet({ keys } satisfies JSONWebKeySet)
  return { issuer, find, ids: new Set(keys.map(({ kid }) => kid)) }
}

/** Not `fetch`, which takes no CA. This follows no redirect and inflates nothing. */
async function getJson(url: URL, options: https.RequestOptions): Promise<Readonly<Record<string, unknown>>> {
  let response: IncomingMessage | undefined
  try {
    // Kubernetes has its keys only as the second type.
    const headers = {
      accept: 'application/json, application/jwk-set+json',
      'user-agent': 'trivet',
      ...options.headers,
    }
    response = await new Promise<IncomingMessage>((resolve, reject) => {
      // Not imported, because an import of `node:http` loads all of undici.
      const client = url.protocol === 'https:' ? https : process.getBuiltinModule('node:http')
      const request = client.get(url, { ...options, headers }, resolve).on('error', reject)
      // The status 101 ends a request with neither a response nor an error, and its signal then does nothing.
      request.on('close', () => reject(new Error('the connection was closed without an answer')))
    })
    if (response.statusCode !== 200) throw new Error(`the status is ${response.statusCode}`)
    const chunks: Buffer[] = []
    let bytes = 0
    for await (const chunk of response) {
      bytes += chunk.length
      if (bytes > maxDocumentBytes) throw new Error(`it has more than ${maxDocumentBytes} bytes`)
      chunks.push(chunk)
    }
    return Object(JSON.parse(Buffer.concat(chunks).toString()))
  } catch (cause) {
    response?.destroy()
    const { message, code } = Object(cause)
    const why = options.signal?.aborted === true ? `it did not arrive within ${fetchMs} ms` : message || code
    throw new Error(`${url} cannot be fetched: ${why}`, { cause })
  }
}

/** A value from outside, short enough for a line of the log. */
export function shown(value: unknown): string {
  const isPlain = (one: unknown) => typeof one !== 'object' || one === null
  // Anything deeper is left out, because it could be nested beyond the stack.
  const isFlat = isPlain(value) || (Array.isArray(value) && value.every(isPlain))
  return isFlat ? (JSON.stringify(value) ?? 'nothing').slice(0, 300) : 'an object'
}
