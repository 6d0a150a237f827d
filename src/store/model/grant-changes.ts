// Adds and removes single grants of a service token. Apply computes the result from the token's current grants,
// so two changes never undo each other.

import type { Grant, GrantChanges, GrantRemoval, ServicePrincipal } from './tokens.ts'

/** The most grants that a request may give a token. Apply checks it for added grants, so it must never change. */
export const maxGrantsOfToken = 1000

export function hasGrantChanges({ addStores, removeStores, mint }: GrantChanges): boolean {
  return (addStores ?? removeStores ?? mint) !== undefined
}

/**
 * Returns the principal after the removals and then the additions. Returns undefined if a removal matches no
 * grant, or if a wider grant keeps a prefix open that a removal without `access` names. Its sender would
 * otherwise believe that the access has ended.
 */
export function* withGrantChanges(
  principal: ServicePrincipal,
  { addStores = [], removeStores = [], mint = principal.mint }: GrantChanges,
): Generator<void, ServicePrincipal | undefined> {
  const remainingGrants = new Set(principal.grants)
  for (const removal of removeStores) {
    const removedGrants = principal.grants.filter((grant) => isRemovedBy(grant, removal))
    if (removedGrants.length === 0) return undefined
    for (const grant of removedGrants) remainingGrants.delete(grant)
    yield
  }
  const grants = [...remainingGrants]
  for (const { store, access, prefix = '' } of removeStores) {
    const coversPrefix = (grant: Grant) => grant.store === store && prefix.startsWith(grant.prefix ?? '')
    if (access === undefined && grants.some(coversPrefix)) return undefined
    yield
  }
  for (const addition of addStores) {
    if (!grants.some((grant) => isSameGrant(grant, addition))) grants.push(addition)
    yield
  }
  return { type: 'component', grants, ...(mint === true && { mint }) }
}

function isRemovedBy(grant: Grant, removal: GrantRemoval): boolean {
  if (removal.access !== undefined) return isSameGrant(grant, removal)
  return grant.store === removal.store && (grant.prefix ?? '').startsWith(removal.prefix ?? '')
}

function isSameGrant(grant: Grant, { store, access, prefix = '' }: GrantRemoval): boolean {
  return grant.store === store && grant.access === access && (grant.prefix ?? '') === prefix
}
