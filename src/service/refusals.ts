// Creates the errors for refused requests, whether the service or the state machine refused them.

import { joinNames } from '../protocol/diagnosis.ts'
import {
  conditionFailed,
  type ErrorCode,
  type ErrorDetails,
  quotedKey,
  TrivetError,
} from '../protocol/errors.ts'
import { operationLimits } from '../protocol/rest.ts'
import { type AccessTarget, grantedPrefixes, permits } from '../store/model/grants.ts'
import { nameOfIdentity, teamOf } from '../store/model/identity.ts'
import { formatLimits } from '../store/model/limits.ts'
import { selfStoreName } from '../store/model/namespaces.ts'
import type { Outcome } from '../store/model/outcomes.ts'
import type { Principal, Token } from '../store/model/tokens.ts'

/**
 * The token that sent a command, and the command's target. `store` is empty unless the command concerns a
 * single store, and `key` is absent unless it concerns a single key.
 */
export type CommandSender = {
  readonly token: Token
  readonly store: string
  readonly key?: Uint8Array | undefined
}

type Refusal = Extract<Outcome, { type: 'refused' }>

/**
 * Messages that replace the default error messages for one command. A key is an error code, optionally
 * followed by the refused field, as in `access-denied ttl`. A key with a field takes precedence.
 */
export type MessageOverrides = Partial<
  Record<ErrorCode | `${ErrorCode} ${NonNullable<Refusal['field']>}`, string>
>

export function invalid(field: string | undefined, message: string, details?: ErrorDetails): TrivetError {
  return new TrivetError('invalid-request', message, { ...details, field })
}

export function invalidToken(): TrivetError {
  return new TrivetError('unauthenticated', 'The token is unknown, expired or revoked')
}

/**
 * Returns an `access-denied` error that names the key or prefix, and says what the token may do instead. The
 * message reveals only the token's own grants, which `/v1/me` shows too.
 */
export function accessDeniedError(
  { name, principal }: Pick<Token, 'name' | 'principal'>,
  target: AccessTarget,
): TrivetError {
  const { access, store, within } = target
  const verb = access === 'read' ? 'read' : 'write'
  const keysText = within === undefined ? '' : `${within.length === 0 ? 'all keys' : quotedKey(within)} in `
  return new TrivetError(
    'access-denied',
    `The token ${name} has no grant to ${verb} ${keysText}the store ${store}: ${describeAllowedAccess(principal, target, verb)}`,
  )
}

/**
 * The most granted prefixes that an `access-denied` message lists. Without a limit the response could be
 * huge: a token may have 1,000 grants, and a batch may repeat the message for 1,000 operations.
 */
const maxListedPrefixes = 3

function describeAllowedAccess(principal: Principal, { store, access }: AccessTarget, verb: string): string {
  if (principal.type === 'app') return `it may open only the store ${selfStoreName}`
  const prefixes = grantedPrefixes(principal, { store, access })
  if (prefixes.length === 0) {
    const mayRead = permits(principal, { store, access: 'read' })
    return mayRead ? 'it may only read there' : 'it has no grant for that store'
  }
  const quotedPrefixes = prefixes
    .slice(0, maxListedPrefixes)
    .map((prefix) => quotedKey(Buffer.from(prefix, 'latin1')))
  const omittedCount = prefixes.length - quotedPrefixes.length
  return `it may ${verb} only keys that begin with ${[...quotedPrefixes, ...(omittedCount > 0 ? [`${omittedCount} more`] : [])].join(' or ')}`
}

export function noSuchStore(name: string): TrivetError {
  return new TrivetError('no-such-store', `There is no store ${name}`)
}

/** The most tokens that the refusal of a dropped store's name lists. */
const maxListedTokens = 10

/**
 * Returns the message for a new store that the grants on a dropped store would open. It leaves out a token whose
 * minter it lists, because that token loses its grant together with the minter.
 */
export function describeOldGrants(store: string, tokens: readonly Token[]): string {
  const holders = tokens.filter(
    ({ principal }) =>
      principal.type === 'component' && principal.grants.some((grant) => grant.store === store),
  )
  const holderNames = new Set(holders.map(({ name }) => name))
  const names = [
    ...new Set(holders.flatMap(({ name, mintedBy = '' }) => (holderNames.has(mintedBy) ? [] : name))),
  ]
  const omittedCount = names.length - maxListedTokens
  const listedNames = omittedCount > 0 ? [...names.slice(0, maxListedTokens), `${omittedCount} more`] : names
  // The last of the tokens may have expired just now.
  if (names.length === 0) return `A token still had a grant on the dropped store ${store}: try again`
  return `The grants of ${joinNames(listedNames)} on the dropped store ${store} would open the new store: update or revoke those tokens, or allow that with --keep-grants (keepGrants in REST and the SDK)`
}

export function noSuchKey(index?: number): TrivetError {
  return new TrivetError('no-such-key', 'There is no such key in this store', { index })
}

export function noSuchLease(index?: number): TrivetError {
  return new TrivetError('no-such-lease', 'The lease is unknown, expired or revoked: create a new one', {
    field: 'lease',
    index,
  })
}

export function foreignLeaseError({ name }: Token, index?: number): TrivetError {
  return new TrivetError(
    'access-denied',
    `The lease belongs to another token: ${name} must use its own leases`,
    { field: 'lease', index },
  )
}

/**
 * Returns the message for a limit that applies to a logged-in subject or to a team (a token with all tokens
 * that it has minted). `field` names the limit, such as `leases of a subject`. Returns undefined for any
 * other limit.
 */
function describeSubjectOrTeamLimit(
  field: string | undefined,
  limit: number | undefined,
  token: Token,
): string | undefined {
  // The state machine calls one lease limit "... of a token", although that limit applies to the token's
  // whole team. So `token` is treated like `team` here. The wrong name cannot be corrected at its source,
  // because it is stored in replicated outcomes.
  const [, resource, scope] = /^(.+) of a (subject|team|token)$/.exec(field ?? '') ?? []
  if (scope === undefined) return undefined
  if (scope === 'subject') {
    const subjectText = token.login === true ? `The subject ${token.name}` : 'The subject that owns the lease'
    return `${subjectText} can have at most ${limit} ${resource}, by the "share" of its login rule`
  }
  const { principal } = token
  const teamText = principal.type === 'app' ? `app ${principal.app}` : `team ${nameOfIdentity(teamOf(token))}`
  return `All tokens of the ${teamText} together can have at most ${limit} ${resource}`
}

function leaseQuotaMessage(field: string | undefined, limit: number | undefined, token: Token): string {
  if (field === 'keys of a lease') return `A lease can have at most ${limit} keys: use a further lease`
  const limitText =
    describeSubjectOrTeamLimit(field, limit, token) ?? `There must be at most ${limit} ${field}`
  const advice =
    field?.startsWith('leases ') === true ? 'revoke leases' : 'revoke leases or delete leased keys'
  return `${limitText}: ${advice} (an admin can list and revoke the leases of every token)`
}

function quotaMessage(
  field: string | undefined,
  limit: number | undefined,
  { token, store }: CommandSender,
): string {
  if (field === 'keys of a minter' || field === 'bytes of a minter')
    return `The write would exceed the quota of ${limit} ${field === 'keys of a minter' ? 'keys' : 'bytes'} that the token ${token.name} shares with its minter: delete keys, or raise the minter's quota`
  if (field === 'grants with a quota of minters')
    return `The token ${token.name} and its minters have more than ${limit} grants that may write under a quota: remove such a grant, or the quota of one of these tokens`
  if (field === 'minters under a quota')
    return `The token ${token.name} has a chain of more than ${limit} minters, in a team with a quota: use a token with a shorter chain`
  if (field !== 'maxKeys' && field !== 'maxBytes') return leaseQuotaMessage(field, limit, token)
  const subjectText = store === '' ? 'A store of this request' : `The store ${store}`
  return `${subjectText} must stay within its quota of ${limit} ${field === 'maxKeys' ? 'keys' : 'bytes'}: delete keys, or raise ${field}`
}

export function atomicKeysError(limit: number | undefined, index?: number): TrivetError {
  return new TrivetError(
    'range-too-large',
    `One request can delete at most ${limit} keys, because of limits.atomicKeys: delete smaller ranges, or raise that setting`,
    { limit, index },
  )
}

/** The refusal of a range delete with `keepHistory`. `limit` and `actual` are bytes of the history. */
export function notUndoableError(
  store: string,
  exceeded: 'historyBytes' | 'budget of histories',
  { limit, actual }: Pick<ErrorDetails, 'limit' | 'actual'>,
): TrivetError {
  const [cause, advice] =
    exceeded === 'historyBytes'
      ? ['its size limit allows', "raise the store's historyBytes"]
      : ['the nearly full disks allow', 'free disk space, delete a smaller range']
  return new TrivetError(
    'quota-exceeded',
    `The delete could not be undone, because it would add ${actual} bytes to the history of ${store}, and ${cause} ${limit}: ${advice}, or delete without undo`,
    { field: 'keepHistory', limit, actual },
  )
}

export function valueTooLarge(details: ErrorDetails): TrivetError {
  return new TrivetError('value-too-large', `A value must have at most ${details.limit} bytes`, details)
}

/** The message has the wording of the same error in Spin's key-value store. */
export function resultTooLarge(index?: number): TrivetError {
  const limit = operationLimits.answerBytes
  return new TrivetError('result-too-large', `query result exceeds limit of ${limit} bytes`, { limit, index })
}

/** Returns the error for a command that the state machine has refused. */
export function errorForRefusal(
  { code, revision, limit, field, index, used }: Refusal,
  { token, store, key }: CommandSender,
  messages: MessageOverrides = {},
): TrivetError {
  const errorWithMessage = (message: string) =>
    new TrivetError(code, message, { revision, limit, field, index })
  // When the state machine refuses to create or change a token, it gives the reason in `field`, such as
  // `grants`. That is not the name of a request field. So it only selects the message, and is left out of the
  // error.
  const fieldMessage = field && messages[`${code} ${field}`]
  if (fieldMessage !== undefined) return new TrivetError(code, fieldMessage, { limit })
  const customMessage = messages[code]
  if (customMessage !== undefined) return errorWithMessage(customMessage)
  if (limit !== undefined && (field === 'stores' || field === 'apps' || field === 'tokens')) {
    return errorWithMessage(`A cluster can have at most ${limit} ${field}`)
  }
  if (field === 'tokens of a team' || field?.startsWith('bytes of grants'))
    return errorWithMessage(`There must be at most ${limit} ${field}: revoke tokens that are not needed`)
  if (field === 'maxValueBytes')
    return errorWithMessage(
      `maxValueBytes must be at least ${limit}, the store's current limit: for a lower one, copy the keys into a new store`,
    )
  switch (code) {
    case 'unauthenticated':
      return invalidToken()
    case 'no-such-lease':
      return noSuchLease(index)
    case 'quota-exceeded':
      if (field === 'historyBytes' || field === 'budget of histories')
        return notUndoableError(store, field, { limit, actual: used })
      if (field === 'keys of a user' || field === 'bytes of a user') {
        const unit = field === 'keys of a user' ? 'keys' : 'bytes'
        const isServiceToken = token.principal.type === 'component' && token.login !== true
        const message = `The write would exceed this ${isServiceToken ? 'token' : 'user'}'s quota of ${limit} ${unit}, with ${used ?? `more than ${limit}`} in use: delete keys${unit === 'keys' ? '' : ', or shorten values'}`
        return new TrivetError(code, message, { limit, field, actual: used })
      }
      return errorWithMessage(quotaMessage(field, limit, { token, store }))
    case 'access-denied':
      if (field === 'lease') return foreignLeaseError(token, index)
      if (key !== undefined) return accessDeniedError(token, { store, access: 'read-write', within: key })
      return errorWithMessage(`The token ${token.name} lacks a grant for a part of this request`)
    case 'no-such-store':
      return store === ''
        ? errorWithMessage('The request names a store that does not exist')
        : noSuchStore(store)
    case 'no-such-key':
      return noSuchKey(index)
    case 'condition-failed':
      return conditionFailed(key, revision)
    case 'value-too-large':
      return valueTooLarge({ limit, index })
    case 'not-a-number':
      return errorWithMessage('The stored value is not a decimal 64-bit integer')
    case 'overflow':
      return errorWithMessage('The sum does not fit into a signed 64-bit integer')
    case 'range-too-large':
      if (field === 'atomicKeys') return atomicKeysError(limit, index)
      if (field === 'if')
        return errorWithMessage(
          `The ranges that a transaction checks can have at most ${limit} keys, of ${formatLimits.rangeKeyBytes / 2 ** 20} MiB together, including those that have just expired: read smaller ranges`,
        )
      return errorWithMessage(
        `One request can delete at most ${limit} keys, of ${formatLimits.rangeKeyBytes / 2 ** 20} MiB together without their values: delete smaller ranges`,
      )
    case 'result-too-large':
      return resultTooLarge(index)
    case 'session-expired':
      return errorWithMessage('The session is unknown, or was idle for ten minutes: open a new one')
    case 'idempotency-key-reused':
      return errorWithMessage('This idempotency key was used for another request in the last ten minutes')
    case 'overloaded': {
      const limitText = `The cluster remembers at most ${limit} ${field ?? 'outcomes'}`
      return errorWithMessage(
        `${describeSubjectOrTeamLimit(field, limit, token) ?? limitText}: try again later`,
      )
    }
    default:
      if (field === 'trivet-session')
        return errorWithMessage('This seq was already acknowledged, so its outcome is forgotten')
      return errorWithMessage(`The command was refused: ${code}`)
  }
}

/**
 * Returns a copy of the error that also says which operation of a batch or transaction has failed, in
 * `index`. For a transaction, `list` is `if`, `then` or `else`, and `field` becomes a path such as
 * `then.3.key`. A failed condition (in the list `if`) gets no `index`, because it is not an operation.
 */
export function withOperationPosition(error: TrivetError, at: number, list?: string): TrivetError {
  const { field, limit, actual, revision, cause } = error
  const fieldPath = list === undefined ? field : [list, at, ...(field === undefined ? [] : [field])].join('.')
  const index = list === 'if' ? undefined : at
  return new TrivetError(error.code, error.detail, {
    field: fieldPath,
    limit,
    actual,
    revision,
    index,
    cause,
  })
}

/** Returns a thrown `TrivetError`, and rethrows any other error. */
export function requireTrivetError(thrown: unknown): TrivetError {
  if (thrown instanceof TrivetError) return thrown
  throw thrown
}
