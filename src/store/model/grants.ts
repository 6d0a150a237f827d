// Decides which stores and keys a principal may access. REST, Redis, embedded nodes and the state machine all
// use this code, so that their decisions never differ.

import type { Operation } from './commands.ts'
import { selfStoreName } from './namespaces.ts'
import { accessOf } from './operations.ts'
import type { Grant, Principal, ServicePrincipal } from './tokens.ts'

/**
 * The store or key to access. `within` is the key, or the prefix of a range; undefined for the store as a
 * whole.
 */
export type AccessTarget = {
  readonly store: string
  readonly access: 'read' | 'read-write'
  readonly within?: Uint8Array | undefined
}

/** Whether the grants of a principal allow this access. The store need not exist. */
export function permits(principal: Principal, target: AccessTarget): boolean {
  switch (principal.type) {
    case 'admin':
      return true
    case 'monitor':
      return false
    case 'component':
      return indexAllows(grantIndexOf(principal.grants), target)
    case 'app':
      return target.store === selfStoreName
    default:
      return principal satisfies never
  }
}

/** Whether a principal may use an operation of a transaction. */
export function permitsOperation(principal: Principal, operation: Operation): boolean {
  const { type, store } = operation
  const within = type === 'deletePrefix' ? operation.prefix : operation.key
  return permits(principal, { store, access: accessOf(type), within })
}

export function isBackupPrincipal(principal: Principal): boolean {
  return principal.type === 'component' && principal.backup === true
}

/**
 * Whether a principal may read all keys of a store, and not only the keys under a prefix. Only such a
 * principal may see how many keys and bytes the store has.
 */
export function mayReadWholeStore(principal: Principal, store: string): boolean {
  if (principal.type !== 'component') return principal.type === 'admin'
  return grantIndexOf(principal.grants).read.get(store)?.[0] === ''
}

/** Whether a single grant of the principal allows everything that the given grant allows. */
function coversGrant(principal: Principal, { store, access, prefix = '' }: Grant): boolean {
  return permits(principal, { store, access, within: Buffer.from(prefix) })
}

/**
 * Whether the minter has every permission that the principal has. Only service tokens can be minted, so the
 * result is false for other principals.
 */
export function isWithinMinter(principal: Principal, minter: Principal): boolean {
  if (principal.type !== 'component' || principal.backup === true) return false
  return (
    (principal.mint !== true || mayMint(minter)) &&
    principal.grants.every((grant) => coversGrant(minter, grant))
  )
}

/** Whether a principal may create tokens. */
export function mayMint(principal: Principal): boolean {
  return principal.type === 'admin' || (principal.type === 'component' && principal.mint === true)
}

/**
 * Reduces a minted token's principal to the permissions that its minter also has. Returns the same object if
 * the principal loses nothing.
 */
export function narrowToMinter(principal: Principal, minter: Principal): Principal {
  if (minter.type === 'admin' || isWithinMinter(principal, minter)) return principal
  const [ownIndex, minterIndex] = [principal, minter].map((eachPrincipal) =>
    grantIndexOf(eachPrincipal.type === 'component' ? eachPrincipal.grants : []),
  )
  const grantsSharedWithMinter = (access: Grant['access']): Grant[] =>
    [...(ownIndex?.[access] ?? [])].flatMap(([store, prefixes]) =>
      intersectPrefixes(prefixes, minterIndex?.[access].get(store) ?? []).map((prefix) => ({
        store,
        access,
        ...(prefix === '' ? {} : { prefix: Buffer.from(prefix, 'latin1').toString() }),
      })),
    )
  const principalWithWriteGrants = {
    type: 'component',
    grants: grantsSharedWithMinter('read-write'),
  } as const
  const grants = [
    ...principalWithWriteGrants.grants,
    ...grantsSharedWithMinter('read').filter((grant) => !coversGrant(principalWithWriteGrants, grant)),
  ]
  return { type: 'component', grants, ...(mayMint(principal) && mayMint(minter) ? { mint: true } : {}) }
}

/** Intersects two prefix lists of a `GrantIndex`: returns the prefixes of the keys that both lists allow. */
function intersectPrefixes(left: readonly string[], right: readonly string[]): readonly string[] {
  const sharedPrefixes: string[] = []
  let leftAt = 0
  let rightAt = 0
  while (leftAt < left.length && rightAt < right.length) {
    const leftPrefix = left[leftAt] ?? ''
    const rightPrefix = right[rightAt] ?? ''
    if (leftPrefix.startsWith(rightPrefix)) {
      sharedPrefixes.push(leftPrefix)
      leftAt += 1
    } else if (rightPrefix.startsWith(leftPrefix)) {
      sharedPrefixes.push(rightPrefix)
      rightAt += 1
    } else if (leftPrefix < rightPrefix) leftAt += 1
    else rightAt += 1
  }
  return sharedPrefixes
}

/**
 * Returns the sorted prefixes that a service token may access in a store, as Latin-1 strings with one
 * character for each byte. The list is empty for other principals.
 */
export function grantedPrefixes(principal: Principal, { store, access }: AccessTarget): readonly string[] {
  return principal.type === 'component' ? (grantIndexOf(principal.grants)[access].get(store) ?? []) : []
}

/** Returns the grants of a service token that may write. The list is empty for other principals. */
export function writeGrantsOf(principal: Principal): readonly Grant[] {
  return principal.type === 'component'
    ? principal.grants.filter(({ access }) => access === 'read-write')
    : []
}

/** Whether a principal is that of a service token, which has grants. */
export function isServicePrincipal(principal: Principal): principal is ServicePrincipal {
  return principal.type === 'component' && principal.backup !== true
}

/** Whether there is any key that the principal may write. */
export function mayWriteAnyKey(principal: Principal): boolean {
  if (principal.type !== 'component') return principal.type !== 'monitor'
  return grantIndexOf(principal.grants)['read-write'].size > 0
}

/**
 * The granted prefixes by access and store, sorted, as Latin-1 strings with one character for each byte. A
 * prefix is omitted if a shorter prefix in its list already covers it. So at most one prefix can match a key,
 * and a binary search finds that prefix.
 */
type GrantIndex = Readonly<Record<AccessTarget['access'], ReadonlyMap<string, readonly string[]>>>

const grantIndexCache = new WeakMap<readonly Grant[], GrantIndex>()

function grantIndexOf(grants: readonly Grant[]): GrantIndex {
  let index = grantIndexCache.get(grants)
  if (index === undefined) {
    const readPrefixes = prefixesByStore(grants)
    const writeGrants = grants.filter(({ access }) => access === 'read-write')
    index = {
      read: readPrefixes,
      'read-write': writeGrants.length === grants.length ? readPrefixes : prefixesByStore(writeGrants),
    }
    grantIndexCache.set(grants, index)
  }
  return index
}

function prefixesByStore(grants: readonly Grant[]): ReadonlyMap<string, readonly string[]> {
  const prefixLists = new Map<string, readonly string[]>()
  for (const [store, storeGrants] of Map.groupBy(grants, (grant) => grant.store)) {
    const shortestPrefixes: string[] = []
    for (const prefix of storeGrants
      .map((grant) => Buffer.from(grant.prefix ?? '').toString('latin1'))
      .sort()) {
      const previousPrefix = shortestPrefixes.at(-1)
      if (previousPrefix === undefined || !prefix.startsWith(previousPrefix)) shortestPrefixes.push(prefix)
    }
    prefixLists.set(store, shortestPrefixes)
  }
  return prefixLists
}

function indexAllows(index: GrantIndex, { store, access, within }: AccessTarget): boolean {
  const prefixes = index[access].get(store)
  if (prefixes === undefined) return false
  if (within === undefined) return true
  let low = 0
  let high = prefixes.length
  while (low < high) {
    const middle = (low + high) >>> 1
    const order = compareToPrefix(within, prefixes[middle] ?? '')
    if (order === 0) return true
    if (order < 0) high = middle
    else low = middle + 1
  }
  return false
}

/**
 * Returns 0 if the key begins with the prefix. Otherwise the result is negative if the key sorts before the
 * prefix, and positive if it sorts after.
 */
function compareToPrefix(key: Uint8Array, prefix: string): number {
  for (let at = 0; at < prefix.length; at++) {
    const order = (key[at] ?? -1) - prefix.charCodeAt(at)
    if (order !== 0) return order
  }
  return 0
}
