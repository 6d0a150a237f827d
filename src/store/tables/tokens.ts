// Keeps the tokens in memory. Each lookup that a command needs has an index, so that no command scans all
// tokens (`safety.md`, rule 22).

import assert from 'node:assert/strict'
import { visitInSteps } from '../../runtime/yielding.ts'
import type { Row } from '../engine/overlay.ts'
import { maxExpiryTime } from '../model/bounds.ts'
import { isExpired } from '../model/expiry.ts'
import { teamOf } from '../model/identity.ts'
import { secretsOf, withoutSecrets, withSecrets } from '../model/secrets.ts'
import { earlierExpiry, type FiniteExpiry, isExpiring } from '../model/token-expiry.ts'
import type { ExpiringSecret, Principal, Token, TokenPage, TokenRow } from '../model/tokens.ts'
import { tokenKey } from '../rows/row-keys.ts'
import { encodeToken } from '../rows/rows.ts'
import { UsageCounter } from './shares.ts'
import { compareText, SortedSet } from './sorted-set.ts'

export type ExpiringToken = TokenRow & FiniteExpiry

/**
 * A set of changes to tokens. It maps each old row to the row that replaces it, or to undefined if the row is
 * removed. Older versions stored one row for each secret of a token. All such rows of one token must map to
 * the same new row, and must be adjacent in the map, in sorted order.
 */
export type TokenChanges = Map<TokenRow, TokenRow | undefined>

/**
 * A token with all its secrets merged into one row, and the separate rows that the table currently has for
 * it.
 */
export type TokenWithMergedRows = { readonly token: TokenRow; readonly rows: readonly TokenRow[] }

/** The estimated memory overhead of one token and of one grant, in bytes. */
const tokenOverheadBytes = 512
const grantOverheadBytes = 64

/** Returns the size in bytes with which a principal's grants count against the limits. */
export function grantBytesOf(principal: Principal): number {
  if (principal.type !== 'component') return 0
  let bytes = 0
  for (const { store, prefix = '' } of principal.grants)
    bytes += grantOverheadBytes + store.length + Buffer.byteLength(prefix)
  return bytes
}

export type TokenLimitUsage = { readonly secrets: number; readonly grantBytes: number }

/**
 * Returns how much a token counts against the cluster's limits on secrets and on bytes of grants. The token
 * counts as it would appear in a backup. A backup repeats the grants for each secret, and omits the secrets
 * that logins have issued.
 */
export function limitUsageOf({ principal, secrets, login }: TokenRow): TokenLimitUsage {
  const secretCount = login === true ? 1 : 1 + (secrets?.length ?? 0)
  return { secrets: secretCount, grantBytes: secretCount * grantBytesOf(principal) }
}

/**
 * If a change affects more than 1/16 of all secrets, `applyStagedChanges` filters the sorted indexes in one
 * pass. That is faster than deleting so many rows one by one.
 */
const bulkDeleteThresholdDivisor = 16

const noStores: readonly string[] = []

const noStagedChanges: ReadonlyMap<TokenRow, undefined> = new Map()

/**
 * Caches the token objects that `secretsOf` creates for each row, so that `get` returns the same object each
 * time. Callers compare these objects by identity to detect that a token has changed.
 */
const secretsCache = new WeakMap<TokenRow, readonly Token[]>()

export class TokenTable {
  /** How many secrets and how many bytes of grants each team has, as `limitUsageOf` counts them. */
  secretsByTeam = new UsageCounter()
  grantBytesByTeam = new UsageCounter()
  /** How many logged-in users each team has. */
  loginsByTeam = new UsageCounter()
  /** How many tokens with a quota each team has, apart from those of logged-in users. */
  quotasByTeam = new UsageCounter()
  /** The rows by the hash of each of their secrets. */
  #byHash = new Map<string, TokenRow>()
  #sortedRows = new SortedSet<TokenRow>(compareTokens)
  /** The first row of each name in `#sortedRows`. */
  #byName = new Map<string, TokenRow>()
  /**
   * The token names that may have more than one row, because older versions stored one row for each secret.
   * Any other name has only the row in `#byName`, which saves a search in `#sortedRows`.
   */
  #namesWithSeveralRows = new Set<string>()
  /** All expiring rows and secrets, sorted by expiry. */
  #byExpiry = new SortedSet<ExpiringSecret>(compareExpiries)
  /** The expiring tokens that no service token has minted, sorted by expiry. */
  #tokensWithoutMinterByExpiry = new SortedSet<ExpiringToken>(compareExpiries)
  #byMinter = new Map<string, Set<TokenRow>>()
  #byApp = new Map<string, Set<TokenRow>>()
  /** How many grants name each store. */
  #grantsByStore = new UsageCounter()
  /** The stores whose count of grants has reached 0 since the last `takeUngrantedStores`, perhaps only briefly. */
  readonly #ungrantedStores = new Set<string>()
  /** The number of admin tokens, and the number of admin tokens that never expire. */
  #adminCounts = { all: 0, permanent: 0 }
  /**
   * The changes that `stageChanges` has announced, from old row to new row. The old rows stay in the indexes
   * until `applyStagedChanges` ends, but readers already see the new rows.
   */
  #stagedChanges: ReadonlyMap<TokenRow, TokenRow | undefined> = noStagedChanges
  /** The hashes whose row in LevelDB is out of date. */
  #dirtyHashes = new Set<string>()
  /** A counter that grows whenever a token changes. */
  changeCount = 0

  constructor(rows: readonly TokenRow[]) {
    for (const row of rows) this.#insertRow(row)
  }

  /** The number of secrets, as `limitUsageOf` counts them. */
  get size(): number {
    return this.secretsByTeam.total
  }

  /** The estimated memory that the result of `list` takes, in bytes. */
  get bytes(): number {
    return this.size * tokenOverheadBytes + this.grantBytesByTeam.total
  }

  get(hash: string): Token | undefined {
    const row = this.#rowAfterStagedChanges(this.#byHash.get(hash))
    if (row?.secrets === undefined) return row?.hash === hash ? row : undefined
    const tokensPerSecret = secretsCache.get(row) ?? secretsOf(row)
    secretsCache.set(row, tokensPerSecret)
    return tokensPerSecret.find((token) => token.hash === hash)
  }

  /** Returns the row of the token with this name, or undefined if there is none. */
  byName(name: string): TokenRow | undefined {
    const row = this.#rowAfterStagedChanges(this.#byName.get(name))
    return row?.replaced === true ? undefined : row
  }

  hasName(name: string): boolean {
    return this.#byName.has(name)
  }

  /**
   * Whether any token was created (minted) by a token with this name. That creating token itself may be gone.
   */
  hasMintedTokens(name: string): boolean {
    return this.#byMinter.has(name)
  }

  /** Whether any token has a grant on this store. An expired token counts until an `expire` removes it. */
  hasGrantOn(store: string): boolean {
    return this.#grantsByStore.usageOf(store) > 0
  }

  /** Returns the stores that have lost their last grant since the last call, except by `replaceContentWith`. */
  takeUngrantedStores(): readonly string[] {
    if (this.#ungrantedStores.size === 0) return noStores
    const stores = [...this.#ungrantedStores].filter((store) => !this.hasGrantOn(store))
    this.#ungrantedStores.clear()
    return stores
  }

  /**
   * Lists the tokens by name. Each token is followed by its older secrets that are still valid, except for
   * the token of a logged-in user. Secrets that expire at `expiryCutoff` or before are omitted.
   */
  list(expiryCutoff = Number.NEGATIVE_INFINITY, page?: TokenPage): readonly Token[] {
    const listedTokens: Token[] = []
    const after = page?.after
    let bytes = 0
    for (const storedRow of this.#sortedRows.from(
      (candidate) => after === undefined || compareTokens(candidate, after) > 0,
    )) {
      const row = this.#rowAfterStagedChanges(storedRow)
      if (row === undefined || (row !== storedRow && this.#byName.get(row.name) !== storedRow)) continue
      for (const token of row.login === true ? [withoutSecrets(row)] : secretsOf(row)) {
        if (isExpired(token, expiryCutoff)) continue
        listedTokens.push(token)
        if (page !== undefined) bytes += tokenOverheadBytes + grantBytesOf(token.principal)
      }
      if (page !== undefined && bytes >= page.maxBytes) break
    }
    return listedTokens
  }

  /**
   * Whether the token called `name` has created (minted) `token`, directly or through other tokens. The
   * generator yields after each link of that chain, so that a long chain does not block other work.
   */
  *isMintedBy(token: Token, name: string): Generator<void, boolean> {
    let minterName = token.mintedBy
    // The depth is limited, because the minters in a restored backup may form a cycle.
    for (let depth = 0; minterName !== undefined && depth <= this.size; depth++) {
      if (minterName === name) return true
      minterName = this.byName(minterName)?.mintedBy
      yield
    }
    return false
  }

  /**
   * Whether this is the last admin token, or the last admin token that never expires. Without it nobody could
   * administer the cluster, now or later.
   */
  isLastAdmin(token: Token): boolean {
    if (token.principal.type !== 'admin') return false
    const otherAdmins = { ...this.#adminCounts }
    for (const ownRow of this.#rowsOf(token.name)) {
      if (ownRow.replaced === true) break
      countAdmin(otherAdmins, ownRow, -1)
    }
    return otherAdmins.all === 0 || (token.expires === undefined && otherAdmins.permanent === 0)
  }

  /** Returns the earliest `limit` tokens and secrets that expire at this time or before. */
  expiredSecrets(time: number, limit: number): readonly ExpiringSecret[] {
    const expiredSecrets: ExpiringSecret[] = []
    for (const secret of this.#byExpiry.from(() => true)) {
      if (secret.expires > time || expiredSecrets.length === limit) break
      expiredSecrets.push(secret)
    }
    return expiredSecrets
  }

  /** The earliest expiry of a token or secret that is later than this time. */
  firstExpiryAfter(time: number): number | undefined {
    return this.#byExpiry.from(({ expires }) => expires > time).next().value?.expires
  }

  /** Returns the tokens that expire next, among the tokens that no service token has minted. */
  nextToExpire(limit: number): readonly ExpiringToken[] {
    const soonestExpiring: ExpiringToken[] = []
    for (const token of this.#tokensWithoutMinterByExpiry.from(() => true)) {
      if (soonestExpiring.length === limit) break
      soonestExpiring.push(token)
    }
    return soonestExpiring
  }

  /** Yields the names of the tokens that the named token has minted. The order differs between members. */
  *namesMintedBy(name: string): Generator<string, void> {
    for (const mintedToken of this.#byMinter.get(name) ?? [])
      if (this.#byName.get(mintedToken.name) === mintedToken) yield mintedToken.name
  }

  /**
   * Returns the tokens that the service token `minter` has created for logged-in users. Their order differs
   * between members.
   */
  loginsOf(minter: string): readonly TokenRow[] {
    const logins: TokenRow[] = []
    for (const storedRow of this.#byMinter.get(minter) ?? []) {
      const row = this.#rowAfterStagedChanges(storedRow)
      if (row?.login === true) logins.push(row)
    }
    return logins
  }

  /**
   * Returns the token with this name as a single row, without changing the table. Earlier versions stored one
   * row for each secret, and these rows are merged. If they have more than `maxSecrets` secrets, the secrets
   * that expire first are dropped.
   */
  *mergeRows(name: string, maxSecrets: number): Generator<void, TokenWithMergedRows | undefined> {
    const rows: TokenRow[] = []
    for (const row of this.#rowsOf(name)) {
      rows.push(row)
      if (rows.length > 1) yield
    }
    const [firstRow] = rows
    if (firstRow === undefined || rows.length === 1) return firstRow && { token: firstRow, rows }
    const secrets = rows
      .slice(1, maxSecrets + 1)
      .map((row) => ({ hash: row.hash, ...earlierExpiry({ expires: maxExpiryTime }, row) }))
    return { token: withSecrets(firstRow, [...(firstRow.secrets ?? []), ...secrets], maxSecrets), rows }
  }

  /** Merges the rows of each token, so that every token has exactly one row. */
  *mergeAllRows(maxSecrets: number): Generator<void, void> {
    for (const name of [...this.#namesWithSeveralRows]) {
      const { token, rows = [] } = (yield* this.mergeRows(name, maxSecrets)) ?? {}
      yield* visitInSteps(rows, (row) => this.remove(row))
      if (token !== undefined) this.add(token)
    }
  }

  /** Returns the changes that remove this token and all tokens that it has minted, directly or indirectly. */
  *removalsWithDescendants(name: string): Generator<void, TokenChanges> {
    const removals: TokenChanges = new Map()
    const names = new Set([name])
    for (const minterName of names) {
      yield* visitInSteps(this.#rowsOf(minterName), (row) => removals.set(row, undefined))
      for (const mintedToken of this.#byMinter.get(minterName) ?? []) {
        const hasOneRowAndNoMintedTokens =
          !this.#namesWithSeveralRows.has(mintedToken.name) && !this.#byMinter.has(mintedToken.name)
        if (mintedToken.replaced !== true && hasOneRowAndNoMintedTokens) removals.set(mintedToken, undefined)
        else if (mintedToken.replaced !== true) names.add(mintedToken.name)
        yield
      }
    }
    return removals
  }

  /** Returns the changes that remove all tokens of an app. */
  *removalsOfApp(app: string): Generator<void, TokenChanges> {
    const removals: TokenChanges = new Map()
    yield* visitInSteps(this.#byApp.get(app) ?? [], (row) => removals.set(row, undefined))
    return removals
  }

  /**
   * Replaces the content of this table with that of `other`, at once. Every row of this table must have been
   * passed to `other.add` or `other.markRemoved`.
   */
  replaceContentWith(other: TokenTable): void {
    assert(this.#stagedChanges.size === 0, 'The staged token changes must be applied first')
    this.changeCount += 1
    this.secretsByTeam = other.secretsByTeam
    this.grantBytesByTeam = other.grantBytesByTeam
    this.loginsByTeam = other.loginsByTeam
    this.quotasByTeam = other.quotasByTeam
    this.#byHash = other.#byHash
    this.#sortedRows = other.#sortedRows
    this.#byName = other.#byName
    this.#namesWithSeveralRows = other.#namesWithSeveralRows
    this.#byExpiry = other.#byExpiry
    this.#tokensWithoutMinterByExpiry = other.#tokensWithoutMinterByExpiry
    this.#byMinter = other.#byMinter
    this.#byApp = other.#byApp
    this.#grantsByStore = other.#grantsByStore
    this.#adminCounts = other.#adminCounts
    for (const hash of this.#dirtyHashes) other.#dirtyHashes.add(hash)
    this.#dirtyHashes = other.#dirtyHashes
  }

  add(row: TokenRow): void {
    this.#insertRow(row)
    this.#dirtyHashes.add(row.hash)
  }

  remove(row: TokenRow): void {
    this.#sortedRows.delete(row)
    this.#removeFromExpiryIndexes(row)
    this.#removeFromMaps(row)
  }

  /** Makes the next batch delete a row that LevelDB has, but that this table does not contain. */
  markRemoved(hash: string): void {
    this.#dirtyHashes.add(hash)
  }

  /**
   * Removes the secret with this hash if it expires at `time` or before. If it is the main secret, the whole
   * token is removed. Returns the previous row, or undefined if nothing was removed.
   */
  expire(hash: string, time: number): TokenRow | undefined {
    const row = this.#byHash.get(hash)
    const secret = row?.hash === hash ? row : row?.secrets?.find((candidate) => candidate.hash === hash)
    if (row === undefined || secret === undefined || !isExpired(secret, time)) return undefined
    this.remove(row)
    if (secret !== row)
      this.add(withSecrets(row, row.secrets?.filter((candidate) => candidate !== secret) ?? []))
    return row
  }

  /**
   * Makes changes to tokens visible to readers all at once. The slow update of the indexes follows in
   * `applyStagedChanges`, which must run to its end before the next command. Only the first change may add a
   * new secret.
   */
  stageChanges(changes: TokenChanges): void {
    assert(this.#stagedChanges.size === 0, 'The staged token changes must be applied first')
    this.changeCount += 1
    this.#stagedChanges = changes
    const [[row, successor] = []] = changes
    if (row !== undefined && successor !== undefined) this.#byHash.set(successor.hash, row)
  }

  /** Applies the staged changes to the indexes, and yields after each row. */
  *applyStagedChanges(): Generator<void, void> {
    const stagedChanges = this.#stagedChanges
    if (stagedChanges.size === 0) return
    const [firstSuccessor] = stagedChanges.values()
    const usesBulkDelete = stagedChanges.size * bulkDeleteThresholdDivisor > this.size
    if (usesBulkDelete) yield* this.#byExpiry.deleteAll(stagedChanges)
    if (usesBulkDelete && firstSuccessor === undefined) yield* this.#sortedRows.deleteAll(stagedChanges)
    let lastAddedRow: TokenRow | undefined
    for (const [row, successor] of stagedChanges) {
      // If the token has only one row, the new row overwrites it in place, because a removal from a large map
      // is slow.
      const replacement = this.#namesWithSeveralRows.has(row.name) ? undefined : successor
      if (replacement !== undefined) this.#sortedRows.replace(row, replacement)
      else if (!usesBulkDelete || firstSuccessor !== undefined) this.#sortedRows.delete(row)
      this.#removeFromExpiryIndexes(row, usesBulkDelete)
      this.#removeFromMaps(row, replacement)
      if (replacement === undefined && successor !== undefined && successor !== lastAddedRow)
        this.add(successor)
      lastAddedRow = successor
      yield
    }
    this.#stagedChanges = noStagedChanges
  }

  /** Marks every row as changed, because a new state has no rows in LevelDB yet. */
  markAllChanged(): void {
    for (const { hash } of this.#byHash.values()) this.#dirtyHashes.add(hash)
  }

  /**
   * Yields the rows that have changed since the last call, and encodes each on demand. Consume them all
   * before the table changes again.
   */
  *takeDirtyRows(): Generator<Row, void> {
    for (const hash of this.#dirtyHashes) {
      const row = this.#byHash.get(hash)
      yield row?.hash === hash ? encodeToken(row) : { key: tokenKey(hash), value: undefined }
    }
    this.#dirtyHashes.clear()
  }

  #rowAfterStagedChanges(row: TokenRow | undefined): TokenRow | undefined {
    return row !== undefined && this.#stagedChanges.has(row) ? this.#stagedChanges.get(row) : row
  }

  #rowsOf(name: string): Iterable<TokenRow> {
    if (this.#namesWithSeveralRows.has(name)) return this.#seekRows(name)
    const onlyRow = this.#byName.get(name)
    return onlyRow === undefined ? [] : [onlyRow]
  }

  *#seekRows(name: string): Generator<TokenRow, void> {
    for (const row of this.#sortedRows.from((candidate) => candidate.name >= name)) {
      if (row.name !== name) return
      yield row
    }
  }

  #insertRow(row: TokenRow): void {
    this.#sortedRows.add(row)
    const firstRowOfName = this.#byName.get(row.name)
    if (firstRowOfName !== undefined) this.#namesWithSeveralRows.add(row.name)
    if (firstRowOfName === undefined || compareTokens(row, firstRowOfName) < 0)
      this.#byName.set(row.name, row)
    this.#addToIndexes(row)
  }

  /** Adds a row to the indexes by hash, expiry, minter and app, and to the counts. */
  #addToIndexes(row: TokenRow): void {
    const { hash, principal, mintedBy, secrets = [] } = row
    this.#byHash.set(hash, row)
    if (isExpiring(row)) this.#byExpiry.add(row)
    if (isExpiringWithoutMinter(row)) this.#tokensWithoutMinterByExpiry.add(row)
    for (const secret of secrets) {
      this.#byHash.set(secret.hash, row)
      this.#byExpiry.add(secret)
    }
    if (mintedBy !== undefined) addToGroup(this.#byMinter, mintedBy, row)
    if (principal.type === 'app') addToGroup(this.#byApp, principal.app, row)
    this.#updateCounts(row, 1)
  }

  #removeFromExpiryIndexes(row: TokenRow, usesBulkDelete = false): void {
    if (!usesBulkDelete && isExpiring(row)) this.#byExpiry.delete(row)
    if (isExpiringWithoutMinter(row)) this.#tokensWithoutMinterByExpiry.delete(row)
    for (const secret of row.secrets ?? []) this.#byExpiry.delete(secret)
  }

  /**
   * Removes a token's row from the maps and counts. The row must already be gone from the sorted sets, where
   * `replacement` may have taken its place. Other rows with the same name may remain. They may even have
   * other permissions, if they come from an edited backup.
   */
  #removeFromMaps(row: TokenRow, replacement?: TokenRow): void {
    const { name, principal, mintedBy, secrets = [] } = row
    const [firstRow] = this.#namesWithSeveralRows.has(name) ? this.#rowsOf(name) : [replacement]
    if (firstRow !== undefined) this.#byName.set(name, firstRow)
    else {
      this.#byName.delete(name)
      this.#namesWithSeveralRows.delete(name)
    }
    if (replacement !== undefined) this.#addToIndexes(replacement)
    // Delete a hash only if it still maps to this row, because the token's new row may already have the same
    // secret.
    for (const { hash } of [row, ...secrets]) if (this.#byHash.get(hash) === row) this.#byHash.delete(hash)
    if (mintedBy !== undefined) removeFromGroup(this.#byMinter, mintedBy, row)
    if (principal.type === 'app') removeFromGroup(this.#byApp, principal.app, row)
    this.#updateCounts(row, -1)
    this.#dirtyHashes.add(row.hash).add((replacement ?? row).hash)
  }

  #updateCounts(row: TokenRow, sign: 1 | -1): void {
    this.changeCount += 1
    const team = teamOf(row)
    const { secrets, grantBytes } = limitUsageOf(row)
    this.secretsByTeam.add(team, sign * secrets)
    this.grantBytesByTeam.add(team, sign * grantBytes)
    if (row.login === true) this.loginsByTeam.add(team, sign)
    else if (row.quota !== undefined) this.quotasByTeam.add(team, sign)
    countAdmin(this.#adminCounts, row, sign)
    if (row.principal.type !== 'component') return
    for (const { store } of row.principal.grants) {
      this.#grantsByStore.add(store, sign)
      if (!this.hasGrantOn(store)) this.#ungrantedStores.add(store)
    }
  }
}

/**
 * Orders secrets by expiry, then by hash. The same secret can be in the index twice for a moment, while its
 * separate row from an older version is merged into its token's row. The separate row then sorts last.
 */
function compareExpiries(left: ExpiringSecret, right: ExpiringSecret): number {
  return (
    left.expires - right.expires ||
    compareText(left.hash, right.hash) ||
    Number('name' in left) - Number('name' in right)
  )
}

function isExpiringWithoutMinter(row: TokenRow): row is ExpiringToken {
  return isExpiring(row) && row.mintedBy === undefined && row.replaced !== true
}

/**
 * Orders by name. Within a name the current secret comes first, then the replaced secrets by expiry, latest
 * first.
 */
function compareTokens(left: Token, right: Token): number {
  return (
    compareText(left.name, right.name) ||
    sortRankOfSecret(left) - sortRankOfSecret(right) ||
    compareText(left.hash, right.hash)
  )
}

function sortRankOfSecret({ replaced, expires }: Token): number {
  return replaced === true ? -(expires ?? 0) : -Number.MAX_VALUE
}

function countAdmin(admins: { all: number; permanent: number }, token: Token, sign: 1 | -1): void {
  if (token.principal.type !== 'admin' || token.replaced === true) return
  admins.all += sign
  if (token.expires === undefined) admins.permanent += sign
}

function addToGroup(groups: Map<string, Set<Token>>, key: string, token: Token): void {
  groups.set(key, (groups.get(key) ?? new Set<Token>()).add(token))
}

function removeFromGroup(groups: Map<string, Set<Token>>, key: string, token: Token): void {
  const group = groups.get(key)
  if (group?.delete(token) && group.size === 0) groups.delete(key)
}
