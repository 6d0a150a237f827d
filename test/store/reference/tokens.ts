// The rules for tokens from version 9 on, in the reference model. The model has one list item for each
// secret, and changes all items with the same name together.

import { createHash } from 'node:crypto'
import type { CommandOf, TokenUpdate } from '../../../src/store/model/commands.ts'
import type { Outcome } from '../../../src/store/model/outcomes.ts'
import type { Grant, GrantRemoval, Principal, Token } from '../../../src/store/model/tokens.ts'
import { identityOf, isCoveredBy } from './access.ts'
import { type Refused, refuseGrowth, refuseSubject } from './limits.ts'
import type { Model } from './state.ts'
import { type End, earlier, endAfter, endOf, isLater, shownEnd, withEnd } from './token-ends.ts'
import { refuseTokenQuota, writeGrantsOf } from './token-quotas.ts'

const neverExpires = Number.POSITIVE_INFINITY

const refused = (code: Refused['code'], more = {}): Outcome => ({ type: 'refused', code, ...more })
const canMint = (one: Principal) => one.type === 'admin' || (one.type === 'component' && one.mint === true)
const grantsOf = (one: Principal) => (one.type === 'component' ? one.grants : [])

function current(model: Model, name: string | undefined): Token | undefined {
  return model.tokens.find((one) => one.name === name && one.replaced === undefined)
}

function isWithin(wanted: Principal, minter: Principal): boolean {
  if (wanted.type !== 'component' || wanted.backup) return false
  return (canMint(minter) || !wanted.mint) && wanted.grants.every((grant) => isCoveredBy(grant, minter))
}

/**
 * Reduces a principal to the access that its minter also has. It intersects every pair of grants, and drops
 * each grant that another grant covers.
 */
function narrowed(own: Principal, minter: Principal): Principal {
  if (minter.type === 'admin' || isWithin(own, minter)) return own
  const pairs = grantsOf(own).flatMap((one) =>
    grantsOf(minter).flatMap((other): Grant[] => {
      const [short = '', long = ''] = [one.prefix ?? '', other.prefix ?? ''].sort()
      if (one.store !== other.store || !long.startsWith(short)) return []
      const access = one.access === other.access ? one.access : 'read'
      return [{ store: one.store, access, ...(long === '' ? {} : { prefix: long }) }]
    }),
  )
  const rank = ({ access, store, prefix = '' }: Grant) =>
    `${access === 'read' ? 1 : 0} ${grantsOf(own).findIndex((one) => one.store === store)} ${prefix}`
  const grants: Grant[] = []
  for (const grant of pairs.sort((left, right) => (rank(left) < rank(right) ? -1 : 1)))
    if (!isCoveredBy(grant, { type: 'component', grants })) grants.push(grant)
  return { type: 'component', grants, ...(canMint(own) && canMint(minter) ? { mint: true } : {}) }
}

function setPermissions(model: Model, name: string, principal: Principal, end: End): void {
  model.tokens = model.tokens.map((one) =>
    one.name === name ? withEnd({ ...one, principal }, one.replaced ? earlier(endOf(one), end) : end) : one,
  )
  for (const minted of model.tokens.filter((one) => one.mintedBy === name && !one.replaced))
    setPermissions(model, minted.name, narrowed(minted.principal, principal), earlier(endOf(minted), end))
}

/** Returns the principal that an update asks for, if any, or the field of its refusal. */
function wantedPrincipal(update: TokenUpdate, present: Principal): Principal | string | undefined {
  if ((update.addStores ?? update.removeStores ?? update.mint) === undefined) return update.principal
  const { principal = present, addStores = [], removeStores = [], mint = canMint(principal) } = update
  if (principal.type !== 'component' || principal.backup) return 'changed grants'
  const nameOf = ({ store, access, prefix = '' }: GrantRemoval) => `${store} ${access} ${prefix}`
  const placeOf = ({ store, prefix = '' }: GrantRemoval) => `${store} ${prefix}`
  const removes = (removal: GrantRemoval, grant: Grant) =>
    removal.access ? nameOf(grant) === nameOf(removal) : placeOf(grant).startsWith(placeOf(removal))
  const grants = principal.grants.filter((grant) => !removeStores.some((removal) => removes(removal, grant)))
  for (const removal of removeStores) {
    const keepsAccess = !removal.access && grants.some((grant) => placeOf(removal).startsWith(placeOf(grant)))
    if (keepsAccess || !principal.grants.some((grant) => removes(removal, grant))) return 'removed grants'
  }
  for (const grant of addStores) if (!grants.map(nameOf).includes(nameOf(grant))) grants.push(grant)
  return { type: 'component', grants, ...(mint && { mint }) }
}

/** Decides an update or rotation. The caller has checked that the sender may change this token. */
export function changeToken(
  model: Model,
  command: CommandOf<'updateToken' | 'rotateToken'>,
  sender: Token,
): Outcome {
  const { name, ttl } = command
  const found = current(model, name)
  if (found === undefined || (found.expires ?? neverExpires) <= model.time) return refused('not-found')
  if (found.login) return refused('invalid-request')
  const update: TokenUpdate = command.type === 'updateToken' ? command : {}
  const wanted = wantedPrincipal(update, found.principal)
  if (typeof wanted === 'string') return refused('invalid-request', { field: wanted })
  if (wanted !== undefined && [wanted.type, found.principal.type].includes('app'))
    return refused('invalid-request', { field: 'grants' })
  const end = ttl === undefined ? endOf(found) : endAfter(model, ttl)
  const minters = [
    current(model, found.mintedBy),
    sender.principal.type === 'admin' ? undefined : (current(model, sender.name) ?? sender),
  ]
  for (const minter of minters.filter((one) => one !== undefined)) {
    if (wanted && !isWithin(wanted, minter.principal)) return refused('access-denied', { field: 'grants' })
    if (ttl && isLater(end, endOf(minter))) return refused('access-denied', { field: 'ttl' })
  }
  const principal = wanted ?? found.principal
  const { quota = principal.type === 'component' && !principal.backup ? found.quota : undefined } = update
  const withQuota = ({ quota: _, ...one }: Token): Token => ({ ...one, ...(quota && { quota }) })
  const changed = withQuota({ ...found, principal })
  if (update.quota || writeGrantsOf(changed).length > writeGrantsOf(found).length) {
    const quotaRefusal = refuseTokenQuota(model, changed, update.quota !== undefined)
    if (quotaRefusal !== undefined) return quotaRefusal
  }
  if (found.principal.type === 'admin') {
    const others = model.tokens.filter(
      (one) => one.principal.type === 'admin' && !one.replaced && one !== found,
    )
    const all = principal.type === 'admin' ? [...others, withEnd(found, end)] : others
    const hasLasting = all.some((one) => one.expires === undefined)
    if (all.length === 0 || (found.expires === undefined && !hasLasting)) return refused('access-denied')
  }
  const before = model.tokens
  const finishChange = (outcome: Outcome) => {
    const percent = sender.principal.type === 'admin' ? 10 : 5
    return commitUnlessRefused(
      model,
      before,
      refuseGrowth(found, model.tokens, percent, tableOf(model, before)) ?? outcome,
    )
  }
  model.tokens = model.tokens.map((one) => (one.name === name ? withQuota(one) : one))
  if (wanted !== undefined || ttl !== undefined) setPermissions(model, name, principal, end)
  if (command.type === 'updateToken')
    return finishChange({
      type: 'tokenUpdated',
      ...(end.log === neverExpires ? {} : { expires: shownEnd(model, end) }),
    })
  const overlapEnd = earlier(endAfter(model, command.overlap), end)
  model.tokens = model.tokens.flatMap((one) => {
    if (one.name !== name) return [one]
    const ends = earlier(endOf(one), overlapEnd)
    const replaced = ends.log > model.time ? [withEnd({ ...one, replaced: true }, ends)] : []
    return one.replaced ? replaced : [...replaced, { ...one, hash: command.hash }]
  })
  const limit = model.limits.tokenSecrets
  if (model.tokens.filter((one) => one.name === name).length > limit)
    return commitUnlessRefused(
      model,
      before,
      refused('quota-exceeded', { limit, field: 'secrets of a token' }),
    )
  return finishChange({
    type: 'tokenRotated',
    ...(command.overlap === 0 ? {} : { expires: shownEnd(model, overlapEnd) }),
  })
}

function tableOf({ limits, version }: Model, tokens: readonly Token[]) {
  return { tokens, limits, version }
}

/**
 * Finishes a tentative change of tokens: restores `before` after a refusal, and otherwise takes a revision.
 */
function commitUnlessRefused(model: Model, before: Token[], outcome: Outcome): Outcome {
  if (outcome.type === 'refused') model.tokens = before
  else model.revision += 1
  return outcome
}

function isMinterOfRule({ principal, mintedBy }: Token): boolean {
  return principal.type === 'component' && principal.mint === true && mintedBy === undefined
}

export function expireLogins(
  model: Model,
  { names, forget }: CommandOf<'expireLogins'>,
  minter: Token,
): Outcome {
  if (!isMinterOfRule(minter)) return refused('access-denied')
  model.tokens = model.tokens.map((one) =>
    one.login && one.mintedBy === minter.name && names.includes(one.name)
      ? withEnd(one, earlier(endOf(one), endAfter(model, forget)))
      : one,
  )
  model.revision += 1
  return { type: 'tokenUpdated' }
}

export function logIn(
  model: Model,
  { name, hash, grants, ttl, forget, share }: CommandOf<'logIn'>,
  minter: Token,
): Outcome {
  if (!isMinterOfRule(minter)) return refused('access-denied')
  const principal = { type: 'component', grants } as const
  if (!isWithin(principal, minter.principal)) return refused('access-denied', { field: 'grants' })
  const isTaken = (one: Token) =>
    one.hash === hash ||
    one.mintedBy === name ||
    (one.name === name && !(one.login && one.mintedBy === minter.name))
  if (model.tokens.some(isTaken)) return refused('token-exists')
  const end = earlier(endAfter(model, forget), endOf(current(model, minter.name) ?? minter))
  const before = model.tokens
  const found = current(model, name)
  if (found === undefined || (found.expires ?? neverExpires) <= model.time) {
    const added: Token = {
      name,
      hash: createHash('sha512-256').update(hash).digest('base64url'),
      principal,
      login: true,
      mintedBy: minter.name,
      identity: `${name}\n${model.revision + 1}`,
      team: identityOf(minter),
    }
    if (model.tokens.some((one) => one.hash === added.hash)) return refused('token-exists')
    const limitRefusal = found === undefined ? refuseSubject(added, tableOf(model, before)) : undefined
    if (limitRefusal !== undefined) return limitRefusal
    model.tokens = [...model.tokens.filter((one) => one.name !== name), added]
  }
  setPermissions(model, name, principal, end)
  model.tokens = model.tokens.map((one) => {
    if (one.name !== name) return one
    const { share: _, ...token } = one
    return share === undefined ? token : { ...token, share }
  })
  const subject = current(model, name) as Token
  const secret = withEnd({ ...subject, hash, replaced: true }, earlier(endAfter(model, ttl), end))
  // The secrets are kept in reverse order of eviction, so the last secret in the list is dropped first.
  const older = model.tokens.filter((one) => one.name === name && one.replaced)
  const kept = [secret, ...older.slice(0, model.limits.tokenSecrets - 2)]
  kept.sort((left, right) => (right.expires ?? neverExpires) - (left.expires ?? neverExpires))
  model.tokens = [...model.tokens.filter((one) => !older.includes(one)), ...kept]
  const limitRefusal = refuseGrowth(subject, model.tokens, 0, tableOf(model, before))
  return commitUnlessRefused(
    model,
    before,
    limitRefusal ?? { type: 'loggedIn', expires: shownEnd(model, endOf(secret)) },
  )
}
