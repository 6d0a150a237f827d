// The frame of all pages: the login, the navigation, and problems of the node that serves the page.

import { useEffect, useState } from 'preact/hooks'
import { TrivetError } from '../sdk/index.ts'
import { AuditPage } from './administration/audit-page.tsx'
import { LeasesPage } from './administration/leases-page.tsx'
import { MembersPage } from './administration/members-page.tsx'
import { StoresPage } from './administration/stores-page.tsx'
import { TokensPage } from './administration/tokens-page.tsx'
import { UsagePage } from './administration/usage-page.tsx'
import { ClusterPage } from './cluster/cluster-page.tsx'
import { Observation, useObserved } from './cluster/observation.ts'
import { clockTime, errorMessage } from './format.ts'
import { KeysPage } from './keys/keys-page.tsx'
import { LogIn } from './log-in.tsx'
import { addressOf, type PageName, useRoute } from './route.ts'
import { forgetToken, logIn, type Session, SessionProvider, takeToken } from './session.ts'
import { WatchPage } from './watch/watch-page.tsx'

type LoginState =
  | { readonly type: 'closed'; readonly why?: string }
  | { readonly type: 'opening' }
  | { readonly type: 'open'; readonly session: Session; readonly observation: Observation }

export function App() {
  const [login, setLogin] = useState<LoginState>({ type: 'opening' })

  const enter = async (token: string | undefined): Promise<void> => {
    if (token === undefined) {
      setLogin({ type: 'closed' })
      return
    }
    setLogin({ type: 'opening' })
    try {
      const session = await logIn(token)
      setLogin({ type: 'open', session, observation: new Observation(session) })
    } catch (error) {
      // Only an invalid token is forgotten, not one that failed because of a problem with the node.
      if (error instanceof TrivetError && error.code === 'unauthenticated') forgetToken()
      setLogin({ type: 'closed', why: errorMessage(error) })
    }
  }

  useEffect(() => {
    void enter(takeToken())
    // A link with a token may be opened in a tab that already shows the page. Then only the fragment changes.
    const update = (): void => {
      if (location.hash.startsWith('#token=')) void enter(takeToken())
    }
    addEventListener('hashchange', update)
    return () => removeEventListener('hashchange', update)
  }, [])

  if (login.type === 'opening') return <p class="quiet entering">Logging in…</p>
  if (login.type === 'closed') return <LogIn why={login.why} enter={enter} />
  const leave = (why?: string): void => {
    forgetToken()
    login.observation.stop()
    void login.session.client.close()
    setLogin({ type: 'closed', ...(why === undefined ? {} : { why }) })
  }
  return (
    <SessionProvider value={login.session}>
      <Frame session={login.session} observation={login.observation} leave={leave} />
    </SessionProvider>
  )
}

const titles: Readonly<Record<PageName, string>> = {
  cluster: 'Cluster',
  keys: 'Keys',
  watch: 'Watch',
  leases: 'Leases',
  stores: 'Stores',
  tokens: 'Tokens',
  members: 'Members',
  usage: 'Usage',
  audit: 'Audit',
}

/** The pages that this token can use. */
function pagesOf({ me: { principal } }: Session): readonly PageName[] {
  switch (principal.type) {
    case 'admin':
      return ['cluster', 'keys', 'watch', 'leases', 'stores', 'tokens', 'members', 'usage', 'audit']
    case 'monitor':
      return ['cluster', 'usage']
    case 'component':
      if (principal.backup === true) return ['cluster']
      return principal.mint === true ? ['cluster', 'keys', 'watch', 'tokens'] : ['cluster', 'keys', 'watch']
    case 'app':
      return ['cluster', 'keys', 'watch']
  }
}

function Frame({
  session,
  observation,
  leave,
}: {
  readonly session: Session
  readonly observation: Observation
  readonly leave: (why?: string) => void
}) {
  const place = useRoute()
  const { refused, cluster } = useObserved(observation)
  const pages = pagesOf(session)
  const page = pages.includes(place.page) ? place.page : 'cluster'
  useEffect(() => {
    if (refused)
      leave(`The token ${session.me.principal.name} is no longer valid: it was revoked or has expired.`)
  }, [refused])
  useEffect(() => {
    document.title = `${titles[page]} · ${cluster?.cluster ?? 'Trivet'}`
  }, [page, cluster?.cluster])
  return (
    <>
      <button type="button" class="skip" onClick={() => document.getElementById('page')?.focus()}>
        Skip to content
      </button>
      <header class="frame">
        <strong class="name">{cluster?.cluster ?? 'Trivet'}</strong>
        <nav aria-label="Pages">
          {pages.map((name) => (
            <a key={name} href={addressOf(name)} aria-current={name === page ? 'page' : undefined}>
              {titles[name]}
            </a>
          ))}
        </nav>
        <span class="who">
          {session.me.principal.name}
          <button type="button" onClick={() => leave()}>
            Log out
          </button>
        </span>
      </header>
      <OfflineBanner observation={observation} session={session} />
      <main id="page" tabIndex={-1}>
        {page === 'cluster' && <ClusterPage observation={observation} />}
        {page === 'keys' && <KeysPage parts={place.page === 'keys' ? place.parts : []} />}
        {page === 'watch' && <WatchPage />}
        {page === 'leases' && <LeasesPage />}
        {page === 'stores' && <StoresPage />}
        {page === 'tokens' && <TokensPage />}
        {page === 'members' && <MembersPage observation={observation} />}
        {page === 'usage' && <UsagePage parts={place.parts} />}
        {page === 'audit' && <AuditPage key={JSON.stringify(place.parts)} parts={place.parts} />}
      </main>
    </>
  )
}

/** Offers another node when this one does not answer, or was removed. The link contains the token, like the one to this page. */
function OfflineBanner({
  observation,
  session,
}: {
  readonly observation: Observation
  readonly session: Session
}) {
  const { unreachableSince, isRemoved, cluster } = useObserved(observation)
  if (unreachableSince === undefined) return null
  const others = (cluster?.members ?? []).filter(({ self }) => !self)
  const own = cluster?.members.find(({ self }) => self)?.id ?? 'This node'
  return (
    <div class="silence" role="alert">
      <p>
        <strong>
          {isRemoved
            ? `${own} is no longer a member of the cluster.`
            : `${own} has not answered since ${clockTime(unreachableSince)}.`}
        </strong>{' '}
        The page shows the last known state.{' '}
        {isRemoved ? 'Open the page at another member.' : 'The page continues when the node is back.'}
      </p>
      <p>
        {others.map(({ id, http }) => (
          <button
            key={id}
            type="button"
            onClick={() => location.assign(`${http}/ui#token=${encodeURIComponent(session.token)}`)}
          >
            Open at {id}
          </button>
        ))}
      </p>
    </div>
  )
}
