// Decides the commands that create and remove stores and tokens. They come from administrators, and from components that may mint tokens.

import type { ErrorCode } from '../../protocol/errors.ts'
import { lastExpiry, maxTtlMs } from '../model/bounds.ts'
import type { EndedAuthority } from '../model/change.ts'
import { supports } from '../model/features.ts'
import { covers } from '../model/grants.ts'
import { newIdentity, teamOf } from '../model/identity.ts'
import type { Limits } from '../model/limits.ts'
import { isHolder, isName, isTitle } from '../model/names.ts'
import { invalidSetting, maxSettings, type SettingChanges } from '../model/settings.ts'
import type {
  CommandOf,
  Namespace,
  Outcome,
  Principal,
  StoreDefinition,
  Token,
  TokenDefinition,
} from '../model/types.ts'
import type { StoreTable } from '../tables/stores.ts'
import type { TokenTable } from '../tables/tokens.ts'
import { refuseSecret } from './token-limits.ts'

/** The state on which decisions about stores and tokens depend, and which these change. */
export type AdminState = {
  readonly token: Token
  readonly stores: StoreTable
  readonly tokens: TokenTable
  /** The largest value that the cluster takes, in bytes. */
  readonly valueBytes: number
  readonly limits: Limits
  /** The version whose rules are in force. */
  readonly commandVersion: number
  /** The revision that the command takes if it succeeds. */
  readonly revision: number
  /** The log time of the entry, in milliseconds since the epoch. */
  readonly time: number
}

/** Call `execute` once or never. It is undefined if the command is refused. The watchers of what it `ends` are checked again. */
export type AdminDecision = {
  readonly outcome: Outcome
  readonly execute: (() => void) | undefined
  readonly ends?: EndedAuthority
}

/** This store always exists. */
const protectedStore = 'default'

const tokenHash = /^[\w-]{43}$/

function refused(
  code: ErrorCode,
  more: Omit<Extract<Outcome, { type: 'refused' }>, 'type' | 'code'> = {},
): AdminDecision {
  return { outcome: { type: 'refused', code, ...more }, execute: undefined }
}

function isAdmin({ principal }: Token): boolean {
  return principal.type === 'admin'
}

export function createStore(
  definition: StoreDefinition,
  { token, stores, valueBytes, limits }: AdminState,
): AdminDecision {
  if (!isAdmin(token)) return refused('access-denied')
  const { name, maxValueBytes = valueBytes } = definition
  if (!isName(name)) return refused('invalid-request')
  const invalid = invalidSetting(definition)
  if (invalid !== undefined) return refused('invalid-request', { limit: maxSettings[invalid] })
  if (maxValueBytes < 1 || maxValueBytes > valueBytes)
    return refused('invalid-request', { limit: valueBytes })
  if (stores.at(name) !== undefined) return refused('store-exists')
  const limit = limits.stores
  if (stores.counts.named >= limit) return refused('overloaded', { limit, field: 'stores' })
  return { outcome: { type: 'storeCreated' }, execute: () => stores.create(definition) }
}

export function updateStore(
  namespace: Namespace,
  changes: SettingChanges,
  { token, stores, commandVersion }: AdminState,
): AdminDecision {
  if (!isAdmin(token)) return refused('access-denied')
  const store = stores.at(namespace)
  if (store === undefined) return refused(typeof namespace === 'string' ? 'no-such-store' : 'not-found')
  const invalid = invalidSetting(changes)
  if (invalid !== undefined) return refused('invalid-request', { limit: maxSettings[invalid] })
  const execute = (): void => {
    stores.update(store, changes)
    if (supports(commandVersion, 'lockAllowance')) stores.noteExcess(store)
  }
  return { outcome: { type: 'storeUpdated' }, execute }
}

export function dropStore(name: string, { token, stores }: AdminState): AdminDecision {
  if (!isAdmin(token)) return refused('access-denied')
  const store = stores.at(name)
  if (store === undefined) return refused('no-such-store')
  if (name === protectedStore) return refused('store-protected')
  return {
    outcome: { type: 'storeDropped' },
    execute: () => stores.drop(store),
    ends: { store: store.number },
  }
}

export function mintToken(minted: TokenDefinition, administered: AdminState): AdminDecision {
  const { token, stores, tokens, limits } = administered
  const { name, hash, principal } = minted
  if (!mayMint(token.principal, principal)) return refused('access-denied')
  const expires = expiryOf(minted, administered)
  if (expires === 'too long') return refused('access-denied')
  const isValid = isTitle(name) && tokenHash.test(hash) && isValidPrincipal(principal)
  if (!isValid || minted.ttl === 0 || (minted.ttl ?? 0) > maxTtlMs) return refused('invalid-request')
  if (tokens.hasName(name) || tokens.get(hash) !== undefined) return refused('token-exists')
  const hasIdentity = supports(administered.commandVersion, 'identities')
  // A new token of that name would rule the tokens that an earlier one has left behind.
  if (hasIdentity && tokens.hasMinted(name)) return refused('token-exists')
  const added: Token = {
    name,
    hash,
    principal,
    ...(expires === undefined ? {} : { expires }),
    ...(isAdmin(token) ? {} : { mintedBy: token.name }),
    ...(hasIdentity ? { identity: newIdentity(name, administered.revision) } : {}),
    ...(hasIdentity && !isAdmin(token) ? { team: teamOf(token) } : {}),
  }
  const full = refuseSecret(added, isAdmin(added) ? 'admin' : 'mint', administered)
  if (full !== undefined) return { outcome: full, execute: undefined }
  const app = principal.type === 'app' && !stores.hasApp(principal.app) ? principal.app : undefined
  const limit = limits.apps
  if (app !== undefined && stores.counts.apps >= limit) return refused('overloaded', { limit, field: 'apps' })
  const execute = (): void => {
    if (app !== undefined) stores.createForApp(app)
    tokens.add(added)
  }
  return { outcome: { type: 'tokenMinted' }, execute }
}

/** A component may only create tokens for components, and each new grant must lie within one of its own. */
function mayMint(principal: Principal, wanted: Principal): boolean {
  if (principal.type === 'admin') return true
  if (principal.type !== 'component' || principal.mint !== true || wanted.type !== 'component') return false
  return wanted.backup !== true && wanted.grants.every((grant) => covers(principal, grant))
}

/** When a new token expires. No token outlives the one that created it. */
function expiryOf(
  { ttl }: TokenDefinition,
  { token, tokens, time }: AdminState,
): number | undefined | 'too long' {
  const wanted = ttl === undefined ? undefined : Math.min(time + ttl, lastExpiry)
  // A secret that was replaced expires earlier than its token. The token's own expiry counts.
  const { expires } = tokens.named(token.name) ?? token
  if (isAdmin(token) || expires === undefined) return wanted
  if (wanted === undefined) return expires
  return wanted > expires ? 'too long' : wanted
}

/** Whether the stores, the app and the holder that a principal names have valid names. */
export function isValidPrincipal(principal: Principal): boolean {
  if (principal.type === 'component') return principal.grants.every(({ store }) => isName(store))
  if (principal.type !== 'app') return true
  return isHolder(principal.app) && isHolder(principal.holder.id)
}

/**
 * Whether this token may change the tokens of this name. An administrator may change all. A component may change those that it created, and
 * those that these created.
 */
function* rules({ token, tokens }: AdminState, name: string): Generator<void, boolean> {
  if (isAdmin(token)) return true
  const { principal } = token
  const found = tokens.named(name)
  return (
    principal.type === 'component' &&
    principal.mint === true &&
    found !== undefined &&
    (yield* tokens.descends(found, token.name))
  )
}

export function* revokeToken(
  { name }: CommandOf<'revokeToken'>,
  administered: AdminState,
): Generator<void, AdminDecision> {
  if (!(yield* rules(administered, name))) return refused('access-denied')
  const { tokens } = administered
  const found = tokens.named(name)
  // The present secret may have expired and be removed already. The secrets that it replaced can still be revoked then.
  if (found === undefined && !tokens.hasName(name)) return refused('not-found')
  if (found !== undefined && tokens.isLastAdmin(found)) return refused('access-denied')
  const revoked = yield* tokens.withDescendants(name)
  return {
    outcome: { type: 'tokenRevoked' },
    execute: () => tokens.revoke(revoked),
    ends: { secrets: revoked },
  }
}

export function* rotateToken(
  { name, hash, overlap }: CommandOf<'rotateToken'>,
  administered: AdminState,
): Generator<void, AdminDecision> {
  if (!(yield* rules(administered, name))) return refused('access-denied')
  const { token, tokens, time, commandVersion } = administered
  const found = tokens.named(name)
  if (found === undefined) return refused('not-found')
  if (!tokenHash.test(hash) || overlap > maxTtlMs) return refused('invalid-request')
  if (tokens.get(hash) !== undefined) return refused('token-exists')
  // Without an overlap the table does not grow.
  if (overlap > 0 || !supports(commandVersion, 'identities')) {
    const full = refuseSecret(found, isAdmin(token) ? 'admin' : 'rotation', administered)
    if (full !== undefined) return { outcome: full, execute: undefined }
  }
  const until = overlap === 0 ? undefined : Math.min(time + overlap, found.expires ?? lastExpiry)
  return {
    outcome: { type: 'tokenRotated', ...(until === undefined ? {} : { expires: until }) },
    execute: () => tokens.rotate(found, hash, until),
    ends: { secrets: [found] },
  }
}

export function* removeApp(
  { app }: CommandOf<'removeApp'>,
  { token, stores, tokens }: AdminState,
): Generator<void, AdminDecision> {
  if (!isAdmin(token)) return refused('access-denied')
  const store = stores.at({ app, prefix: new Uint8Array() })
  if (store === undefined) return refused('not-found')
  const revoked = yield* tokens.ofApp(app)
  const execute = (): void => {
    tokens.revoke(revoked)
    stores.drop(store)
  }
  return { outcome: { type: 'appRemoved' }, execute, ends: { secrets: revoked, store: store.number } }
}
