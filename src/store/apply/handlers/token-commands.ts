// Decides the commands for tokens, which admins and minting service tokens may send. No token has more grants
// or a later expiry than its minter (`safety.md`, rule 39).

import { createHash } from 'node:crypto'
import { visitInSteps } from '../../../runtime/yielding.ts'
import { maxTtlMs } from '../../model/bounds.ts'
import type { CommandOf, TokenUpdate, Ttl } from '../../model/commands.ts'
import { isExpired } from '../../model/expiry.ts'
import { supports } from '../../model/features.ts'
import { hasGrantChanges, maxGrantsOfToken, withGrantChanges } from '../../model/grant-changes.ts'
import {
  isServicePrincipal,
  isWithinMinter,
  mayMint,
  narrowToMinter,
  writeGrantsOf,
} from '../../model/grants.ts'
import { newIdentity, teamOf } from '../../model/identity.ts'
import { isDisplayName, isHolderId, isName } from '../../model/names.ts'
import type { Outcome } from '../../model/outcomes.ts'
import { withExpiry, withSecrets } from '../../model/secrets.ts'
import {
  earlierExpiry,
  expiresLaterThan,
  expiryAfter,
  refusedFrom,
  type TokenExpiry,
} from '../../model/token-expiry.ts'
import type { Login, Principal, Token, TokenDefinition, TokenRow } from '../../model/tokens.ts'
import { hasQuota } from '../../tables/minter-quotas.ts'
import {
  limitUsageOf,
  type TokenChanges,
  type TokenLimitUsage,
  type TokenWithMergedRows,
} from '../../tables/tokens.ts'
import { refused } from '../commit.ts'
import { rotateWithSeparateSecretRow } from '../legacy/rotation.ts'
import { type AdminCommandState, type AdminDecision, isAdmin } from './admin.ts'
import {
  refuseGrantsWithQuota,
  refuseNewQuota,
  refuseNewSecret,
  refuseNewSubject,
  refuseTokenGrowth,
} from './token-limits.ts'

const tokenHashPattern = /^[\w-]{43}$/

export function mintToken(tokenDefinition: TokenDefinition, state: AdminCommandState): AdminDecision {
  const { token, stores, tokens, limits, commandVersion } = state
  const { name, hash, principal, ttl, quota } = tokenDefinition
  const isAllowed = isAdmin(token) || (mayMint(token.principal) && isWithinMinter(principal, token.principal))
  if (!isAllowed) return exceedsMinterRefusal('grants', state)
  const minterExpiry = isAdmin(token) ? {} : expiryOfSender(state)
  const expiry = ttl === undefined ? minterExpiry : expiryAfter(ttl, state)
  if (expiresLaterThan(expiry, minterExpiry)) return exceedsMinterRefusal('ttl', state)
  const isValid = isDisplayName(name) && tokenHashPattern.test(hash) && isValidPrincipal(principal)
  if (!isValid || !isValidTtl(ttl)) return refused('invalid-request')
  if (tokens.hasName(name) || tokens.get(hash) !== undefined) return refused('token-exists')
  // Minted tokens refer to their minter by name. So the name of a former minter cannot be reused while its
  // minted tokens exist, because the new token would control them.
  if (supports(commandVersion, 'identities') && tokens.hasMintedTokens(name)) return refused('token-exists')
  const newToken = withExpiry(
    { name, hash, principal, ...minterIdentityAndTeamOf(name, state), ...(quota && { quota }) },
    expiry,
  )
  const limitRefusal =
    refuseNewQuota(newToken, state) ?? refuseNewSecret(newToken, isAdmin(newToken) ? 'admin' : 'mint', state)
  if (limitRefusal !== undefined) return { outcome: limitRefusal }
  const newAppId = principal.type === 'app' && !stores.hasApp(principal.app) ? principal.app : undefined
  const limit = limits.apps
  if (newAppId !== undefined && stores.counts.apps >= limit)
    return refused('overloaded', { limit, field: 'apps' })
  const execute = (): void => {
    if (newAppId !== undefined) stores.createForApp(newAppId)
    tokens.add(newToken)
  }
  return { outcome: { type: 'tokenMinted' }, execute }
}

/**
 * Decides a login. It adds a new secret to the token of the subject (the identity that logs in). The token
 * keeps its identity from one login to the next, so the subject keeps its leases, sessions and idempotency
 * keys.
 */
export function logIn(command: CommandOf<'logIn'>, state: AdminCommandState): AdminDecision {
  const { name, hash, grants, ttl, forget } = command
  const { token: minter, tokens, limits, time } = state
  if (!mayMintLoginTokens(minter)) return refused('access-denied')
  const principal = { type: 'component', grants } as const
  if (!isWithinMinter(principal, minter.principal)) return exceedsMinterRefusal('grants', state)
  if (!isDisplayName(name) || !tokenHashPattern.test(hash) || !isValidTtl(ttl) || !isValidTtl(forget))
    return refused('invalid-request')
  const existingToken = tokens.byName(name)
  const isLoginTokenOfSameMinter = existingToken?.login === true && existingToken.mintedBy === minter.name
  if (
    (tokens.hasName(name) && !isLoginTokenOfSameMinter) ||
    tokens.hasMintedTokens(name) ||
    tokens.get(hash) !== undefined
  )
    return refused('token-exists')
  const unexpiredToken =
    existingToken === undefined || isExpired(existingToken, time) ? undefined : existingToken
  const loginToken = unexpiredToken ?? {
    name,
    hash: placeholderSecretHash(hash),
    login: true,
    ...minterIdentityAndTeamOf(name, state),
  }
  if (unexpiredToken === undefined && tokens.get(loginToken.hash) !== undefined)
    return refused('token-exists')
  const token = withExpiry(
    withLimitsOfLogin({ ...loginToken, principal }, command),
    earlierExpiry(expiryOfTtl(forget, state), expiryOfSender(state)),
  )
  const expiry = earlierExpiry(expiryAfter(ttl, state), token)
  // If the token has too many secrets, an earlier secret is dropped to make space for the new secret.
  const keptSecrets = withSecrets(token, token.secrets ?? [], limits.tokenSecrets - 1).secrets ?? []
  const tokenWithNewSecret = withSecrets(token, [{ hash, ...expiry }, ...keptSecrets])
  const limitRefusal =
    (existingToken === undefined ? refuseNewSubject(tokenWithNewSecret, state) : undefined) ??
    refuseTokenGrowth(
      tokenWithNewSecret,
      tokenTableGrowthOf(tokenWithNewSecret, existingToken === undefined ? [] : [existingToken]),
      'mint',
      state,
    )
  if (limitRefusal !== undefined) return { outcome: limitRefusal }
  const execute = (): void => {
    if (existingToken !== undefined) tokens.remove(existingToken)
    tokens.add(tokenWithNewSecret)
  }
  return {
    outcome: { type: 'loggedIn', expires: refusedFrom(expiry, state.offsets) },
    execute,
    endedAccess: { tokens: existingToken === undefined ? [] : [existingToken] },
  }
}

/**
 * Makes the listed login tokens expire within `forget` milliseconds from now. A token should expire that long
 * after its last login, but the time of that login is not stored. Tokens that expire sooner, and tokens of
 * other minters, are skipped.
 */
export function* expireLogins(
  { names, forget }: CommandOf<'expireLogins'>,
  state: AdminCommandState,
): Generator<void, AdminDecision> {
  const { token: minter, tokens } = state
  if (!mayMintLoginTokens(minter)) return refused('access-denied')
  if (!isValidTtl(forget)) return refused('invalid-request')
  const expiry = expiryAfter(forget, state)
  const changes: TokenChanges = new Map()
  yield* visitInSteps(names, (name) => {
    const existingToken = tokens.byName(name)
    if (
      existingToken?.login === true &&
      existingToken.mintedBy === minter.name &&
      expiresLaterThan(existingToken, expiry)
    )
      changes.set(existingToken, withExpiry(existingToken, earlierExpiry(expiry, existingToken)))
  })
  return decisionWithTokenChanges(changes, { type: 'tokenUpdated' }, state)
}

function mayMintLoginTokens(token: Token): boolean {
  return !isAdmin(token) && mayMint(token.principal) && token.mintedBy === undefined
}

function withLimitsOfLogin(
  { share: _share, quota: _quota, ...token }: TokenRow,
  { share, quota }: Login,
): TokenRow {
  return { ...token, ...(share !== undefined && { share }), ...(quota && { quota }) }
}

/**
 * Returns the hash for the main secret of a login token. Every token needs such a hash, but a login token
 * must have no permanent secret. This hash comes from a different hash function than real secrets use, so
 * nobody can know a secret that matches it.
 */
function placeholderSecretHash(seed: string): string {
  return createHash('sha512-256').update(seed).digest('base64url')
}

export function* revokeToken(
  { name }: CommandOf<'revokeToken'>,
  state: AdminCommandState,
): Generator<void, AdminDecision> {
  if (!(yield* mayChangeToken(state, name))) return refused('access-denied')
  const { tokens } = state
  const existingToken = tokens.byName(name)
  // An expired token may be gone while secrets that its rotations replaced still have their own rows. These
  // secrets can still be revoked by the token's name.
  if (existingToken === undefined && !tokens.hasName(name)) return refused('not-found')
  if (existingToken !== undefined && tokens.isLastAdmin(existingToken)) return refused('access-denied')
  return decisionWithTokenChanges(
    yield* tokens.removalsWithDescendants(name),
    { type: 'tokenRevoked' },
    state,
  )
}

export function* rotateToken(
  command: CommandOf<'rotateToken'>,
  state: AdminCommandState,
): Generator<void, AdminDecision> {
  const { name, hash, overlap, ttl } = command
  if (!(yield* mayChangeToken(state, name))) return refused('access-denied')
  const { tokens, time, limits, commandVersion } = state
  const existingToken = tokens.byName(name)
  if (existingToken === undefined) return refused('not-found')
  if (!tokenHashPattern.test(hash) || overlap > maxTtlMs) return refused('invalid-request')
  if (tokens.get(hash) !== undefined) return refused('token-exists')
  if (!supports(commandVersion, 'tokenSecrets'))
    return rotateWithSeparateSecretRow(existingToken, command, state)
  return yield* changeToken({ name, ...(ttl !== undefined && { ttl }) }, state, (token) => {
    const overlapEnd = earlierExpiry(expiryAfter(overlap, state), token)
    const secrets = [token, ...(token.secrets ?? [])]
      .map((secret) => ({ hash: secret.hash, ...earlierExpiry(overlapEnd, secret) }))
      .filter((secret) => !isExpired(secret, time))
    const limit = limits.tokenSecrets
    const outcome: Outcome =
      secrets.length >= limit
        ? { type: 'refused', code: 'quota-exceeded', limit, field: 'secrets of a token' }
        : {
            type: 'tokenRotated',
            ...(overlap === 0 ? {} : { expires: refusedFrom(overlapEnd, state.offsets) }),
          }
    return { outcome, token: withSecrets({ ...token, hash }, secrets) }
  })
}

export function* updateToken(
  command: CommandOf<'updateToken'>,
  state: AdminCommandState,
): Generator<void, AdminDecision> {
  if (!(yield* mayChangeToken(state, command.name))) return refused('access-denied')
  return yield* changeToken(command, state, (token) => {
    const expires = refusedFrom(token, state.offsets)
    return { token, outcome: { type: 'tokenUpdated', ...(expires === undefined ? {} : { expires }) } }
  })
}

/**
 * Changes a token's grants, expiry or quota. The tokens that it has minted lose any grants or validity that it no
 * longer has. `finishUpdate` may also change the token's secrets, and supplies the outcome.
 */
function* changeToken(
  command: TokenUpdate & { readonly name: string },
  state: AdminCommandState,
  finishUpdate: (token: TokenRow) => { readonly token: TokenRow; readonly outcome: Outcome },
): Generator<void, AdminDecision> {
  const { tokens, limits, time } = state
  const existingToken = yield* tokens.mergeRows(command.name, limits.tokenSecrets)
  // An expired token cannot be revived, although its row may still exist.
  if (
    existingToken === undefined ||
    existingToken.token.replaced === true ||
    isExpired(existingToken.token, time)
  )
    return refused('not-found')
  const update = yield* resolveGrantChanges(command, existingToken.token)
  if ('outcome' in update) return update
  const { principal = existingToken.token.principal, ttl } = update
  const expiry = ttl === undefined ? existingToken.token : expiryOfTtl(ttl, state)
  const updatedToken = withExpiry(withQuota({ ...existingToken.token, principal }, update), expiry)
  const refusal = refuseUpdate(update, { before: existingToken.token, after: updatedToken }, state)
  if (refusal !== undefined) return refusal
  const { token, outcome } = finishUpdate(updatedToken)
  if (outcome.type === 'refused') return { outcome }

  const changes: TokenChanges = new Map()
  const tokenTableGrowth = { secrets: 0, grantBytes: 0 }
  function* replaceToken({ rows }: TokenWithMergedRows, newRow: TokenRow): Generator<void, void> {
    for (const row of rows) {
      changes.set(row, newRow)
      if (rows.length > 1) yield
    }
    const { secrets, grantBytes } = tokenTableGrowthOf(newRow, rows)
    // Tokens that shrink are ignored, so that the sum never decreases. The loop below stops once the sum is
    // too large, and members may visit the minted tokens in different orders. With a sum that only grows,
    // they all reach the same outcome.
    tokenTableGrowth.secrets += Math.max(0, secrets)
    tokenTableGrowth.grantBytes += Math.max(0, grantBytes)
  }
  yield* replaceToken(existingToken, token)
  // The loop visits each minter only once, because the map is keyed by name. So it ends even if a restored
  // backup has tokens that minted each other in a cycle.
  const minters = new Map(update.principal === undefined && ttl === undefined ? [] : [[token.name, token]])
  for (const minter of minters.values()) {
    const narrowToken = createMinterRestrictor(minter)
    for (const name of tokens.namesMintedBy(minter.name)) {
      yield
      // Restricting a minted token can make its row larger, because one wide grant may turn into many narrow
      // grants. Once the growth is twice the limit, the command is certain to be refused, so the loop stops
      // early.
      if (tokenTableGrowth.grantBytes > 2 * limits.teamGrantBytes) break
      const mintedToken = minters.has(name) ? undefined : yield* tokens.mergeRows(name, limits.tokenSecrets)
      if (mintedToken === undefined) continue
      const narrowedToken = narrowToken(mintedToken.token)
      if (tokens.hasMintedTokens(name)) minters.set(name, narrowedToken)
      if (narrowedToken !== mintedToken.token) yield* replaceToken(mintedToken, narrowedToken)
    }
  }
  const limitRefusal = refuseTokenGrowth(
    token,
    tokenTableGrowth,
    isAdmin(state.token) ? 'admin' : 'rotation',
    state,
  )
  return limitRefusal === undefined
    ? decisionWithTokenChanges(changes, outcome, state)
    : { outcome: limitRefusal }
}

/** Returns the update with the principal that results from its added and removed grants, or a refusal. */
function* resolveGrantChanges(
  update: TokenUpdate,
  token: Token,
): Generator<void, TokenUpdate | AdminDecision> {
  if (!hasGrantChanges(update)) return update
  if (token.login === true) return refused('invalid-request')
  const { principal: before = token.principal } = update
  if (!isServicePrincipal(before)) return refused('invalid-request', { field: 'changed grants' })
  const principal = yield* withGrantChanges(before, update)
  if (principal === undefined) return refused('invalid-request', { field: 'removed grants' })
  // A token may already have more grants, because restricting it to its minter can split a grant.
  if (principal.grants.length > Math.max(maxGrantsOfToken, before.grants.length))
    return refused('invalid-request', { limit: maxGrantsOfToken, field: 'grants of a token' })
  return { ...update, principal }
}

/** A token keeps its quota through a change of its grants, unless it is no service token any more. */
function withQuota({ quota: oldQuota, ...token }: TokenRow, update: TokenUpdate): TokenRow {
  const { quota = isServicePrincipal(token.principal) ? oldQuota : undefined } = update
  return { ...token, ...(quota && { quota }) }
}

function refuseUpdate(
  { principal, ttl, quota }: TokenUpdate,
  { before, after }: { readonly before: TokenRow; readonly after: TokenRow },
  state: AdminCommandState,
): AdminDecision | undefined {
  const { token: sender, tokens } = state
  if (before.login === true) return refused('invalid-request')
  if (!isValidTtl(ttl)) return refused('invalid-request', { field: 'ttl' })
  // The principal of an app's token cannot change, because it determines the token's keys and team.
  const isAppToken = before.principal.type === 'app' || principal?.type === 'app'
  if (principal !== undefined && (isAppToken || !isValidPrincipal(principal)))
    return refused('invalid-request', { field: 'grants' })
  // The updated token must stay within the permissions of both its direct minter and the sender, which may be
  // an indirect minter. Checking only the direct minter is not enough. Before the feature `identities`, that
  // minter could have more permissions than the tokens above it.
  const minters = [
    before.mintedBy === undefined ? undefined : tokens.byName(before.mintedBy),
    isAdmin(sender) ? undefined : (tokens.byName(sender.name) ?? sender),
  ]
  for (const minter of minters) {
    if (minter === undefined) continue
    if (principal !== undefined && !isWithinMinter(principal, minter.principal))
      return exceedsMinterRefusal('grants', state)
    if (ttl !== undefined && expiresLaterThan(after, minter)) return exceedsMinterRefusal('ttl', state)
  }
  // A quota that stays is not compared with the minters' quotas, which may have been lowered since.
  const addsWriteGrants = writeGrantsOf(after.principal).length > writeGrantsOf(before.principal).length
  const quotaRefusal =
    quota !== undefined
      ? refuseNewQuota(after, state)
      : addsWriteGrants && hasQuota(after) && refuseGrantsWithQuota(after, state)
  if (quotaRefusal) return { outcome: quotaRefusal }
  const weakensAdminAccess = !isAdmin(after) || (before.expires === undefined && after.expires !== undefined)
  return weakensAdminAccess && tokens.isLastAdmin(before) ? refused('access-denied') : undefined
}

/**
 * Returns a function that reduces a token to this minter's grants and expiry. The function returns the same
 * object if the token loses nothing. It caches its last result, because many tokens of one minter usually
 * have equal grants.
 */
export function createMinterRestrictor(minter: TokenRow): (token: TokenRow) => TokenRow {
  let lastNarrowedPrincipal: { readonly originalJson: string; readonly narrowed: Principal } | undefined
  return (token) => {
    const cachedPrincipal =
      lastNarrowedPrincipal !== undefined &&
      lastNarrowedPrincipal.originalJson === JSON.stringify(token.principal)
        ? lastNarrowedPrincipal.narrowed
        : undefined
    const principal = cachedPrincipal ?? narrowToMinter(token.principal, minter.principal)
    if (principal === token.principal && !expiresLaterThan(token, minter)) return token
    if (cachedPrincipal === undefined && principal !== token.principal)
      lastNarrowedPrincipal = { originalJson: JSON.stringify(token.principal), narrowed: principal }
    return withExpiry({ ...token, principal }, earlierExpiry(token, minter))
  }
}

function tokenTableGrowthOf(newRow: TokenRow, rows: readonly TokenRow[]): TokenLimitUsage {
  let { secrets, grantBytes } = limitUsageOf(newRow)
  for (const weight of rows.map(limitUsageOf)) {
    secrets -= weight.secrets
    grantBytes -= weight.grantBytes
  }
  return { secrets, grantBytes }
}

function decisionWithTokenChanges(
  changes: TokenChanges,
  outcome: Outcome,
  { tokens }: AdminCommandState,
): AdminDecision {
  return { outcome, execute: () => tokens.stageChanges(changes), endedAccess: { tokens: changes.keys() } }
}

/**
 * Whether the sender may change the token with this name. An admin may change every token. A service token
 * may change the tokens that it has minted, directly or indirectly.
 */
function* mayChangeToken({ token, tokens }: AdminCommandState, name: string): Generator<void, boolean> {
  if (isAdmin(token)) return true
  const existingToken = tokens.byName(name)
  return (
    mayMint(token.principal) &&
    existingToken !== undefined &&
    (yield* tokens.isMintedBy(existingToken, token.name))
  )
}

/**
 * Returns the refusal for a token that would have more grants or a later expiry than its minter. The refusal
 * includes `field` only from the feature `tokenSecrets` on. Outcomes are stored in replicated rows, and older
 * members store this refusal without a field.
 */
function exceedsMinterRefusal(field: 'grants' | 'ttl', { commandVersion }: AdminCommandState): AdminDecision {
  return refused('access-denied', supports(commandVersion, 'tokenSecrets') ? { field } : {})
}

/** Returns the minter, identity and team of a new token. */
function minterIdentityAndTeamOf(
  name: string,
  { token, commandVersion, revision }: AdminCommandState,
): Pick<Token, 'mintedBy' | 'identity' | 'team'> {
  const hasIdentity = supports(commandVersion, 'identities')
  return {
    ...(isAdmin(token) ? {} : { mintedBy: token.name }),
    ...(hasIdentity ? { identity: newIdentity(name, revision) } : {}),
    ...(hasIdentity && !isAdmin(token) ? { team: teamOf(token) } : {}),
  }
}

/**
 * Returns the expiry of the sender's token, which may be later than the expiry of the secret that the sender
 * used.
 */
function expiryOfSender({ token, tokens }: AdminCommandState): TokenExpiry {
  return tokens.byName(token.name) ?? token
}

function expiryOfTtl(ttl: Ttl | undefined, state: AdminCommandState): TokenExpiry {
  return typeof ttl === 'number' ? expiryAfter(ttl, state) : {}
}

function isValidTtl(ttl: Ttl | undefined): boolean {
  return typeof ttl !== 'number' || (ttl > 0 && ttl <= maxTtlMs)
}

/** Whether the stores, the app and the holder that a principal names have valid names. */
export function isValidPrincipal(principal: Principal): boolean {
  if (principal.type === 'component') return principal.grants.every(({ store }) => isName(store))
  if (principal.type !== 'app') return true
  return isHolderId(principal.app) && isHolderId(principal.holder.id)
}
