// The tokens in memory, with an index for each question that a command asks, so that no command scans them (`safety.md`, rule 22).

import assert from 'node:assert/strict'
import { eachOf } from '../../runtime/time-slice.ts'
import type { Row } from '../engine/overlay.ts'
import { teamOf } from '../model/identity.ts'
import type { Principal, Token, TokenPage } from '../model/types.ts'
import { encodeToken, tokenKey } from '../rows/rows.ts'
import { Shares } from './shares.ts'
import { compareText, SortedSet } from './sorted-set.ts'

type Expiring = Token & { readonly expires: number }

/** About the memory that a token takes without its grants, and a grant without its texts. */
const tokenBytes = 512
const grantBytes = 64

/** What the grants of a principal count against the limits. */
export function grantBytesOf(principal: Principal): number {
  if (principal.type !== 'component') return 0
  let bytes = 0
  for (const { store, prefix = '' } of principal.grants)
    bytes += grantBytes + store.length + Buffer.byteLength(prefix)
  return bytes
}

/** A revocation of more than one in so many secrets filters the sorted sets instead of seeking each secret. */
const filteredShare = 16

export class TokenTable {
  /** The number of secrets, and the size of their grants. */
  secrets = new Shares()
  grantBytes = new Shares()
  #byHash = new Map<string, Token>()
  #ordered = new SortedSet<Token>(compareTokens)
  /** The first secret of each name in `#ordered`. */
  #byName = new Map<string, Token>()
  /** The names that may have more than one secret. The others need no seek in `#ordered`. */
  #sharedNames = new Set<string>()
  #byExpiry = new SortedSet<Expiring>(
    (left, right) => left.expires - right.expires || compareText(left.hash, right.hash),
  )
  #byMinter = new Map<string, Set<Token>>()
  #byApp = new Map<string, Set<Token>>()
  /** The present secrets of admins, and those of them that never expire. */
  #admins = { all: 0, lasting: 0 }
  /** They are still in the indexes until `sweep` ends, but no reader sees them. */
  #revoked: ReadonlySet<Token> = new Set()
  /** The hashes of the secrets whose row in LevelDB is out of date. */
  #changed = new Set<string>()
  /** The same for swept secrets, which spares a second set of very many. */
  readonly #swept: ReadonlySet<Token>[] = []
  /** Grows whenever tokens are added or removed. */
  changes = 0

  constructor(tokens: readonly Token[]) {
    for (const token of tokens) this.#link(token)
  }

  /** The number of secrets. */
  get size(): number {
    return this.#byHash.size
  }

  get(hash: string): Token | undefined {
    return this.#visible(this.#byHash.get(hash))
  }

  /** The token of this name with its present secret. */
  named(name: string): Token | undefined {
    const token = this.#visible(this.#byName.get(name))
    return token?.replaced === true ? undefined : token
  }

  hasName(name: string): boolean {
    return this.#byName.has(name)
  }

  /** Whether any token names this one as its minter. The minter itself may be gone. */
  hasMinted(name: string): boolean {
    return this.#byMinter.has(name)
  }

  /** Sorted by name. Each token is followed by its replaced secrets. Tokens that expire at `expiryCutoff` or before are left out. */
  list(expiryCutoff = Number.NEGATIVE_INFINITY, page?: TokenPage): readonly Token[] {
    const listed: Token[] = []
    const after = page?.after
    let bytes = 0
    for (const token of this.#ordered.from((one) => after === undefined || compareTokens(one, after) > 0)) {
      if (this.#revoked.has(token) || (isExpiring(token) && token.expires <= expiryCutoff)) continue
      listed.push(token)
      if (page === undefined) continue
      bytes += tokenBytes + grantBytesOf(token.principal)
      if (bytes >= page.maxBytes) break
    }
    return listed
  }

  /** Whether the token of this name created this token, directly or through others. It pauses, because a chain may be long. */
  *descends(token: Token, name: string): Generator<void, boolean> {
    let above = token.mintedBy
    // Counted, because the tokens of a backup may form a circle.
    for (let depth = 0; above !== undefined && depth <= this.size; depth++) {
      if (above === name) return true
      above = this.named(above)?.mintedBy
      yield
    }
    return false
  }

  /** Whether nobody could administer the cluster without this token, now or after other tokens have expired. */
  isLastAdmin(token: Token): boolean {
    if (token.principal.type !== 'admin') return false
    const others = { ...this.#admins }
    for (const own of this.#secretsOf(token.name)) {
      if (own.replaced === true) break
      countAdmin(others, own, -1)
    }
    return others.all === 0 || (token.expires === undefined && others.lasting === 0)
  }

  /** The first tokens that expire at this time or before. */
  due(time: number, limit: number): readonly Expiring[] {
    const due: Expiring[] = []
    for (const token of this.#byExpiry.from(() => true)) {
      if (token.expires > time || due.length === limit) break
      due.push(token)
    }
    return due
  }

  /** All secrets of this name, all tokens that it created, and those that these created. */
  *withDescendants(name: string): Generator<void, ReadonlySet<Token>> {
    const found = new Set<Token>()
    const names = new Set([name])
    for (const next of names) {
      for (const token of this.#secretsOf(next)) {
        found.add(token)
        yield
      }
      for (const minted of this.#byMinter.get(next) ?? []) {
        const isLeaf = !this.#sharedNames.has(minted.name) && !this.#byMinter.has(minted.name)
        if (minted.replaced !== true && isLeaf) found.add(minted)
        else if (minted.replaced !== true) names.add(minted.name)
        yield
      }
    }
    return found
  }

  *ofApp(app: string): Generator<void, ReadonlySet<Token>> {
    const found = new Set<Token>()
    yield* eachOf(this.#byApp.get(app) ?? [], (token) => found.add(token))
    return found
  }

  /** Takes over the content of another table at once. That one must have been filled by `add`, with every secret of this one. */
  replaceBy(other: TokenTable): void {
    assert(this.#revoked.size === 0, 'The tokens of the last revocation were swept')
    this.changes += 1
    this.secrets = other.secrets
    this.grantBytes = other.grantBytes
    this.#byHash = other.#byHash
    this.#ordered = other.#ordered
    this.#byName = other.#byName
    this.#sharedNames = other.#sharedNames
    this.#byExpiry = other.#byExpiry
    this.#byMinter = other.#byMinter
    this.#byApp = other.#byApp
    this.#admins = other.#admins
    for (const hash of this.#changed) other.#changed.add(hash)
    this.#changed = other.#changed
  }

  add(token: Token): void {
    this.#link(token)
    this.#changed.add(token.hash)
  }

  /** Gives the token a new secret. The previous secret is valid until `until`. Without `until` it is removed at once. */
  rotate(token: Token, hash: string, until: number | undefined): void {
    this.remove(token)
    if (until !== undefined) this.add({ ...token, expires: until, replaced: true })
    this.add({ ...token, hash })
  }

  /** Removes one secret. */
  remove(token: Token): void {
    this.changes += 1
    this.#unsort(token)
    this.#releaseName(token.name)
    this.#unlink(token)
    this.#changed.add(token.hash)
  }

  /** Hides these secrets from readers at once. Run `sweep` to its end before the next command. */
  revoke(tokens: ReadonlySet<Token>): void {
    assert(this.#revoked.size === 0, 'The tokens of the last revocation were swept')
    this.changes += 1
    this.#revoked = tokens
  }

  /** Removes the revoked secrets, in steps. */
  *sweep(): Generator<void, void> {
    const revoked = this.#revoked
    if (revoked.size === 0) return
    if (revoked.size * filteredShare <= this.size) yield* eachOf(revoked, (token) => this.#unsort(token))
    else {
      yield* this.#ordered.deleteAll(revoked)
      yield* this.#byExpiry.deleteAll(revoked)
    }
    yield* eachOf(revoked, (token) => {
      this.#releaseName(token.name)
      this.#unlink(token)
    })
    this.#swept.push(revoked)
    this.#revoked = new Set()
  }

  /** Marks every row as changed, because a new state has no rows in LevelDB yet. */
  markAll(): void {
    for (const hash of this.#byHash.keys()) this.#changed.add(hash)
  }

  /** The rows that have changed since the last call. Each is made when it is taken. Take them all before the table changes again. */
  *takeRows(): Generator<Row, void> {
    for (const swept of this.#swept.splice(0))
      for (const { hash } of swept) yield { key: tokenKey(hash), value: undefined }
    for (const hash of this.#changed) {
      const token = this.#byHash.get(hash)
      yield token === undefined ? { key: tokenKey(hash), value: undefined } : encodeToken(token)
    }
    this.#changed.clear()
  }

  #visible(token: Token | undefined): Token | undefined {
    return token !== undefined && this.#revoked.has(token) ? undefined : token
  }

  #secretsOf(name: string): Iterable<Token> {
    if (this.#sharedNames.has(name)) return this.#seekSecrets(name)
    const only = this.#byName.get(name)
    return only === undefined ? [] : [only]
  }

  *#seekSecrets(name: string): Generator<Token, void> {
    for (const token of this.#ordered.from((one) => one.name >= name)) {
      if (token.name !== name) return
      yield token
    }
  }

  #link(token: Token): void {
    const { name, hash, principal, mintedBy } = token
    this.changes += 1
    this.#byHash.set(hash, token)
    this.#ordered.add(token)
    const first = this.#byName.get(name)
    if (first !== undefined) this.#sharedNames.add(name)
    if (first === undefined || compareTokens(token, first) < 0) this.#byName.set(name, token)
    if (isExpiring(token)) this.#byExpiry.add(token)
    if (mintedBy !== undefined) join(this.#byMinter, mintedBy, token)
    if (principal.type === 'app') join(this.#byApp, principal.app, token)
    this.#count(token, 1)
  }

  #unsort(token: Token): void {
    this.#ordered.delete(token)
    if (isExpiring(token)) this.#byExpiry.delete(token)
  }

  /** Called after `#unsort`. Other secrets may keep the name, even those of another principal if a backup was edited. */
  #releaseName(name: string): void {
    const [first] = this.#sharedNames.has(name) ? this.#secretsOf(name) : []
    if (first !== undefined) this.#byName.set(name, first)
    else {
      this.#byName.delete(name)
      this.#sharedNames.delete(name)
    }
  }

  #unlink(token: Token): void {
    const { hash, principal, mintedBy } = token
    assert(this.#byHash.delete(hash), 'Only a token that is there is removed')
    if (mintedBy !== undefined) leave(this.#byMinter, mintedBy, token)
    if (principal.type === 'app') leave(this.#byApp, principal.app, token)
    this.#count(token, -1)
  }

  #count(token: Token, sign: 1 | -1): void {
    this.secrets.add(teamOf(token), sign)
    this.grantBytes.add(teamOf(token), sign * grantBytesOf(token.principal))
    countAdmin(this.#admins, token, sign)
  }
}

/** By name. The present secret comes first, then the others by expiry, latest first. */
function compareTokens(left: Token, right: Token): number {
  return compareText(left.name, right.name) || rank(left) - rank(right) || compareText(left.hash, right.hash)
}

function rank({ replaced, expires }: Token): number {
  return replaced === true ? -(expires ?? 0) : -Number.MAX_VALUE
}

function isExpiring(token: Token): token is Expiring {
  return token.expires !== undefined
}

function countAdmin(admins: { all: number; lasting: number }, token: Token, sign: 1 | -1): void {
  if (token.principal.type !== 'admin' || token.replaced === true) return
  admins.all += sign
  if (token.expires === undefined) admins.lasting += sign
}

function join(groups: Map<string, Set<Token>>, key: string, token: Token): void {
  groups.set(key, (groups.get(key) ?? new Set<Token>()).add(token))
}

function leave(groups: Map<string, Set<Token>>, key: string, token: Token): void {
  const group = groups.get(key)
  if (group?.delete(token) && group.size === 0) groups.delete(key)
}
