// The session of a logged-in tab: its token, the SDK client that uses the token, and the polled cluster
// status.

import { createContext } from 'preact'
import { useContext } from 'preact/hooks'
import { connectRemote, type RemoteClient } from '../sdk/client.ts'
import { type Fetch, type Me, TrivetError } from '../sdk/index.ts'
import { setClock } from './clock.ts'
import { ClusterPoller } from './cluster/cluster-poller.ts'
import { baseUrl } from './route.ts'

export type Session = {
  readonly client: RemoteClient
  readonly me: Me
  /**
   * The token's secret. Links to the dashboards of other nodes include it, so that the user stays logged in.
   */
  readonly token: string
  readonly clusterPoller: ClusterPoller
  /** Whether the client reads the node's local copy of the keys, which may be out of date. */
  readonly usesStaleReads?: boolean
}

const SessionContext = createContext<Session | undefined>(undefined)
export const SessionProvider = SessionContext.Provider

export function useSession(): Session {
  const session = useContext(SessionContext)
  if (session === undefined) throw new Error('This component must be rendered after the login')
  return session
}

/**
 * Creates a session. Rejects with `unauthenticated` if the token is invalid. The token is checked with a
 * stale read, so that the login works without a leader, when operators need the dashboard most. That is safe,
 * because the cluster checks the token again for each request.
 */
export async function logIn(token: string): Promise<Session> {
  const client = connectRemote({ endpoints: [baseUrl], token }, { usesIdempotencyKeysInsteadOfSession: true })
  const me = await client.me({ isStale: true }).catch((error: unknown) => {
    // Retries with a linearizable read, because a lagging node may not know a new token yet.
    if (!(error instanceof TrivetError) || error.code !== 'unauthenticated') throw error
    return client.me()
  })
  setClock(me)
  return {
    client,
    token,
    me,
    clusterPoller: new ClusterPoller(client, {
      maySeeLoad: ['admin', 'monitor'].includes(me.principal.type),
    }),
  }
}

/**
 * Copies a session with a client that makes stale reads, which need no leader. The caller must close that
 * client.
 */
export function staleSessionOf(session: Session): Session {
  const fetchStale: Fetch = (address, init) => {
    const url = new URL(address)
    url.searchParams.set('consistency', 'stale')
    return fetch(url, init)
  }
  const options = { endpoints: [baseUrl], token: session.token, fetch: fetchStale }
  return {
    ...session,
    client: connectRemote(options, { usesIdempotencyKeysInsteadOfSession: true }),
    usesStaleReads: true,
  }
}
