// Looks tokens up in this node's current state, without ever waiting.

import { hash, randomBytes } from 'node:crypto'
import type { Clock } from '../runtime/clock.ts'
import { isExpired } from '../store/model/expiry.ts'
import type { LocalState } from '../store/model/reads.ts'
import { resourceConsumerKeyOf } from '../store/model/subject-share.ts'
import type { LogTime } from '../store/model/times.ts'
import { givenExpiryOf, isExpiring } from '../store/model/token-expiry.ts'
import type { Token } from '../store/model/tokens.ts'

type TokenSource = Pick<LocalState, 'token'> & Partial<Pick<LocalState, 'hashOfToken'>>

const maxCacheEntries = 1024

export class TokenLookup {
  readonly #state: TokenSource
  readonly #clock: Clock
  /**
   * Caches the hash of each secret, because hashing on every request costs time. Only secrets of real tokens
   * are cached, so that guessed secrets cannot evict them.
   */
  readonly #hashesBySecret = new Map<string, string>()
  /** A cache of the tokens that `find` has returned, by the hash of their secret. */
  readonly #recentTokens = new Map<string, Token>()
  /**
   * The tokens with which the cluster was bootstrapped. They are used only until the node first has a state.
   * The list is then emptied, because these tokens may have been revoked since the bootstrap.
   */
  #initialTokens: readonly Token[]

  constructor(state: TokenSource, initialTokens: readonly Token[], clock: Clock) {
    this.#state = state
    this.#initialTokens = initialTokens
    this.#clock = clock
  }

  hashOfSecret(secret: string): string {
    const cachedHash = this.#hashesBySecret.get(secret)
    if (cachedHash !== undefined) return cachedHash
    const secretHash = hashSecret(secret)
    // Copy the secret before caching it. The string is a slice of the HTTP request's text, and V8 would keep
    // that whole text in memory for it.
    if (this.#recentTokens.has(secretHash))
      addToCache(this.#hashesBySecret, Buffer.from(secret).toString(), secretHash)
    return secretHash
  }

  /** Returns undefined for an unknown or revoked token. Throws `not-ready` while the node has no state. */
  find(secretHash: string): Token | undefined {
    const token = this.#state.token(secretHash)
    if (this.#initialTokens.length > 0) this.#initialTokens = []
    if (token === undefined) this.#recentTokens.delete(secretHash)
    else if (this.#recentTokens.get(secretHash) !== token) addToCache(this.#recentTokens, secretHash, token)
    return token
  }

  /**
   * Like `find`, but by the token's name, so a rotation of the secret does not matter. This works only on the
   * node's own thread, where embedded stores run.
   */
  findByName(name: string): Token | undefined {
    const hash = this.#state.hashOfToken?.(name)
    return hash === undefined ? undefined : this.#state.token(hash)
  }

  /**
   * Returns the name under which a client's memory and connections count against the per-client limits.
   * Usually that is the hash of its secret. If a login rule limits the client to a `share`, it is the token's
   * name, so that all secrets of that client count together. For a token that is not in the cache, it is
   * always the hash.
   */
  resourceConsumerKeyOf(secretHash: string): string {
    const token = this.#recentTokens.get(secretHash)
    return token === undefined ? secretHash : resourceConsumerKeyOf(token)
  }

  /** Returns the token from the cache or from the initial tokens, for a node that has no state. */
  findCached(secretHash: string, time: LogTime): Token | undefined {
    const token =
      this.#recentTokens.get(secretHash) ?? this.#initialTokens.find((initial) => initial.hash === secretHash)
    // Check the expiry here. Normally a log entry deletes an expired token, but a node without a state
    // applies no log entries.
    if (token === undefined || !isExpiring(token)) return token
    return isExpired(token, time) || givenExpiryOf(token) <= this.#clock.wall() ? undefined : token
  }
}

function addToCache<Value>(map: Map<string, Value>, key: string, value: Value): void {
  map.set(key, value)
  if (map.size <= maxCacheEntries) return
  const [oldestKey = ''] = map.keys()
  map.delete(oldestKey)
}

/** Returns the hash under which a token is stored. The secret itself is never stored. */
export function hashSecret(secret: string): string {
  return hash('sha256', secret, 'base64url')
}

/** Generates a secret of 256 random bits. */
export function newSecret(): string {
  return `trv_${randomBytes(32).toString('base64url')}`
}
