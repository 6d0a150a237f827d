// The tokens in memory, by hash and by name, and their creation and removal.

import assert from 'node:assert/strict'
import type { Row } from '../rows/overlay.ts'
import { encodeToken, tokenKey } from '../rows/rows.ts'
import type { Token } from '../types.ts'

export class TokenTable {
  readonly #byHash = new Map<string, Token>()
  /** First the token with the present secret, then those with replaced secrets. */
  readonly #byName = new Map<string, readonly Token[]>()
  readonly #changed = new Map<string, Row>()
  /** Grows with every token that is added or removed. */
  changes = 0

  constructor(tokens: readonly Token[]) {
    for (const token of tokens) this.#link(token)
  }

  /** The number of secrets. */
  get size(): number {
    return this.#byHash.size
  }

  get(hash: string): Token | undefined {
    return this.#byHash.get(hash)
  }

  /** The token of this name with its present secret. */
  named(name: string): Token | undefined {
    return this.#byName.get(name)?.find(({ replaced }) => replaced !== true)
  }

  hasName(name: string): boolean {
    return this.#byName.has(name)
  }

  /** Sorted by name. Each token is followed by its replaced secrets that are still valid. */
  list(): readonly Token[] {
    const names = [...this.#byName].map(([name, tokens]) => ({ bytes: Buffer.from(name), tokens }))
    return names
      .sort((left, right) => Buffer.compare(left.bytes, right.bytes))
      .flatMap(({ tokens }) => tokens)
  }

  /** Whether the token of this name created this token, directly or through others. */
  descends(token: Token, name: string): boolean {
    const seen = new Set<string>()
    let above = token.mintedBy
    while (above !== undefined && !seen.has(above)) {
      if (above === name) return true
      seen.add(above)
      above = this.named(above)?.mintedBy
    }
    return false
  }

  /** Whether nobody could administer the cluster without this token, now or after other tokens have expired. */
  isLastAdmin(token: Token): boolean {
    if (token.principal.type !== 'admin') return false
    let others = 0
    let lasting = 0
    for (const other of this.#byHash.values()) {
      if (other.principal.type !== 'admin' || other.name === token.name || other.replaced === true) continue
      others += 1
      if (other.expires === undefined) lasting += 1
    }
    return others === 0 || (token.expires === undefined && lasting === 0)
  }

  /** The tokens that expire at this time or before. */
  due(time: number): readonly (Token & { readonly expires: number })[] {
    const due: (Token & { readonly expires: number })[] = []
    for (const token of this.#byHash.values()) {
      const { expires } = token
      if (expires !== undefined && expires <= time) due.push({ ...token, expires })
    }
    return due
  }

  add(token: Token): void {
    this.#link(token)
    this.#write(token)
  }

  /** Gives the token a new secret. The previous secret is valid until `until`. Without `until` it is removed at once. */
  rotate(token: Token, hash: string, until: number | undefined): void {
    this.remove(token)
    if (until !== undefined) this.add({ ...token, expires: until, replaced: true })
    this.add({ ...token, hash })
  }

  /** Removes one secret. */
  remove(token: Token): void {
    const { name, hash } = token
    this.changes += 1
    assert(this.#byHash.delete(hash), 'Only a token that is there is removed')
    const rest = (this.#byName.get(name) ?? []).filter((other) => other.hash !== hash)
    if (rest.length === 0) this.#byName.delete(name)
    else this.#byName.set(name, rest)
    this.#changed.set(hash, { key: tokenKey(hash), value: undefined })
  }

  /** Removes all secrets of this name, all tokens that it created, and those that these created. */
  revoke(name: string): void {
    const minted = new Map<string, string[]>()
    for (const token of this.#byHash.values()) {
      if (token.mintedBy === undefined || token.replaced === true) continue
      minted.set(token.mintedBy, [...(minted.get(token.mintedBy) ?? []), token.name])
    }
    const names = [name]
    for (let next = names.pop(); next !== undefined; next = names.pop()) {
      for (const token of this.#byName.get(next) ?? []) this.remove(token)
      names.push(...(minted.get(next) ?? []))
      minted.delete(next)
    }
  }

  /** Removes all tokens of an app. */
  removeApp(app: string): void {
    const all = [...this.#byHash.values()]
    for (const token of all) {
      if (token.principal.type === 'app' && token.principal.app === app) this.remove(token)
    }
  }

  /** Marks every row as changed, because a new state has no rows in LevelDB yet. */
  markAll(): void {
    for (const token of this.#byHash.values()) this.#write(token)
  }

  /** The rows that have changed since the last call, for one batch. */
  takeRows(): readonly Row[] {
    const rows = [...this.#changed.values()]
    this.#changed.clear()
    return rows
  }

  #link(token: Token): void {
    this.changes += 1
    this.#byHash.set(token.hash, token)
    const others = this.#byName.get(token.name) ?? []
    const all = [token, ...others].sort((left, right) => rank(left) - rank(right))
    this.#byName.set(token.name, all)
  }

  #write(token: Token): void {
    this.#changed.set(token.hash, encodeToken(token))
  }
}

/** Puts the token with the present secret first, then the others by expiry, latest first. */
function rank({ replaced, expires }: Token): number {
  return replaced === true ? -(expires ?? 0) : Number.NEGATIVE_INFINITY
}
