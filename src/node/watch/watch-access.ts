// Checks that a token may watch the keys of a query: when a stream begins, and whenever tokens or stores
// change.

import { TrivetError } from '../../protocol/errors.ts'
import { grantedPrefixes, permits } from '../../store/model/grants.ts'
import { namespaceOf } from '../../store/model/namespaces.ts'
import type { Principal } from '../../store/model/tokens.ts'
import type { StateMachine } from '../../store/state-machine.ts'
import type { WatchEnd, WatchQuery } from '../watch-api.ts'
import { keyAsLatin1, WatchFilter } from './watch-filter.ts'
import type { Watcher } from './watcher.ts'

type CatalogState = { readonly catalog: Pick<StateMachine['catalog'], 'token' | 'store'> }

/**
 * Checks a new watch, and returns the store's internal number and the key filter. Throws the errors of
 * `NodeApi.watch`.
 */
export function authorize(
  state: CatalogState,
  query: WatchQuery,
): { readonly store: number; readonly filter: WatchFilter } {
  const token = state.catalog.token(query.token)
  if (token === undefined) {
    throw new TrivetError('unauthenticated', 'The token is unknown, expired or revoked')
  }
  if (!isPermitted(state, query)) {
    throw new TrivetError(
      'access-denied',
      `The token ${token.name} has no grant to read all the watched keys in the store ${query.store}`,
    )
  }
  const namespace = namespaceOf(token.principal, query.store)
  const storeStatus = state.catalog.store(namespace)
  if (storeStatus === undefined) throw new TrivetError('no-such-store', `There is no store ${query.store}`)
  const prefix = typeof namespace === 'string' ? new Uint8Array() : namespace.prefix
  return { store: storeStatus.number, filter: new WatchFilter(prefix, query) }
}

/**
 * Checks a running watch again. Returns the reason why its stream must end, or undefined if it may continue.
 */
export function reauthorize(state: CatalogState, { query, store }: Watcher): WatchEnd | undefined {
  const token = state.catalog.token(query.token)
  if (token === undefined || !isPermitted(state, query)) return { type: 'revoked' }
  if (query.coversAllGrantedPrefixes === true && mayReadUnwatchedKeys(token.principal, query))
    return { type: 'revoked' }
  const storeStatus = state.catalog.store(namespaceOf(token.principal, query.store))
  return storeStatus?.number === store ? undefined : { type: 'store-dropped' }
}

function mayReadUnwatchedKeys(principal: Principal, { store, prefixes }: WatchQuery): boolean {
  const readablePrefixes =
    principal.type === 'component' ? grantedPrefixes(principal, { store, access: 'read' }) : ['']
  const watchedPrefixes = prefixes.map(keyAsLatin1)
  return readablePrefixes.some(
    (prefix) => !watchedPrefixes.some((watchedPrefix) => prefix.startsWith(watchedPrefix)),
  )
}

function isPermitted(state: CatalogState, { token: hash, store, prefixes, keys }: WatchQuery): boolean {
  const token = state.catalog.token(hash)
  if (token === undefined) return false
  const keysAndPrefixes = [...prefixes, ...keys]
  return (keysAndPrefixes.length === 0 ? [new Uint8Array()] : keysAndPrefixes).every((keyOrPrefix) =>
    permits(token.principal, { store, access: 'read', within: keyOrPrefix }),
  )
}
