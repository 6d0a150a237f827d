// The login: the token of this tab, the client that uses it, and what the token permits.

import { createContext } from 'preact'
import { useContext } from 'preact/hooks'
import { connectRemote, type RemoteClient } from '../sdk/client.ts'
import { type Me, type StoreDescription, TrivetError } from '../sdk/index.ts'
import { setClock } from './clock.ts'
import { baseUrl, decoded } from './route.ts'

export type Session = {
  readonly client: RemoteClient
  readonly me: Me
  /** For links to the page of another node. */
  readonly token: string
}

const SessionContext = createContext<Session | undefined>(undefined)
export const SessionProvider = SessionContext.Provider

export function useSession(): Session {
  const session = useContext(SessionContext)
  if (session === undefined) throw new Error('This component must be rendered after the login')
  return session
}

/** In `sessionStorage`, so that the token belongs to this tab only, and is deleted with it. One proxy may serve several clusters. */
const slot = `trivet.token ${baseUrl}`

/**
 * Takes the token from `/ui#token=…` and removes it from the URL at once. So no server sees it, and neither the history
 * nor a copied link contains it.
 */
export function takeToken(): string | undefined {
  const given = /^#token=(.+)$/.exec(location.hash)?.[1]
  if (given === undefined) return sessionStorage.getItem(slot) ?? undefined
  history.replaceState(null, '', location.pathname)
  const token = decoded(given).trim()
  sessionStorage.setItem(slot, token)
  return token
}

export function keepToken(token: string): void {
  sessionStorage.setItem(slot, token)
}

export function forgetToken(): void {
  sessionStorage.removeItem(slot)
}

/**
 * Rejects with `unauthenticated` when the token is not valid. Works without a leader too, because then the page is needed
 * most. The cluster checks the token again for each request.
 */
export async function logIn(token: string): Promise<Session> {
  const client = connectRemote({ endpoints: [baseUrl], token }, { fewWrites: true })
  try {
    return { client, token, me: await client.me({ isStale: true }) }
  } catch (error) {
    // A node that lags behind may not know a new token yet.
    if (!(error instanceof TrivetError) || error.code !== 'unauthenticated') throw error
    const me = await client.me()
    setClock(me)
    return { client, token, me }
  }
}

/** A part of a store that the token may open. */
export type Root = {
  readonly store: string
  readonly prefix: string
  readonly mayWrite: boolean
  /** Only known for admins, and for tokens that may open the whole store. */
  readonly keys?: number
  readonly bytes?: number
  /** Undefined if the store keeps no history. */
  readonly historyFrom: StoreDescription['historyFrom']
}

/** Ignores the sizes, which change with every reload. */
export function isSameRoot(one: Root, other: Root): boolean {
  return one.store === other.store && one.prefix === other.prefix
}

export async function rootsOf({ client, me }: Session): Promise<readonly Root[]> {
  const stores = me.principal.type === 'monitor' ? [] : await client.stores()
  const described = new Map(stores.map((store) => [store.name, store]))
  const sizesOf = (name: string) => {
    const { keys, bytes } = described.get(name) ?? {}
    return { ...(keys === undefined ? {} : { keys }), ...(bytes === undefined ? {} : { bytes }) }
  }
  if (me.principal.type === 'admin') {
    return stores.map(({ name, historyFrom }) => ({
      store: name,
      historyFrom,
      prefix: '',
      mayWrite: true,
      ...sizesOf(name),
    }))
  }
  return me.grants.map(({ store, prefix = '', access }) => ({
    store,
    prefix,
    historyFrom: described.get(store)?.historyFrom,
    mayWrite: access === 'read-write',
    ...(prefix === '' ? sizesOf(store) : {}),
  }))
}
