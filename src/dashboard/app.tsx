// The dashboard's root component. It shows the login form, and after the login the frame with the pages.

import { useEffect, useState } from 'preact/hooks'
import { TrivetError } from '../sdk/index.ts'
import { errorMessage } from './format.ts'
import { Frame } from './frame.tsx'
import { LogIn } from './log-in.tsx'
import { logIn, type Session, SessionProvider } from './session.ts'
import { forgetToken, requestTokenFromOtherTabs, takeTokenFromUrlOrStorage } from './token.ts'

type LoginState =
  | { readonly type: 'closed'; readonly logoutReason?: string }
  | { readonly type: 'opening' }
  | { readonly type: 'open'; readonly session: Session }

export function App() {
  const [login, setLogin] = useState<LoginState>({ type: 'opening' })

  const onLogIn = async (token: string | undefined): Promise<void> => {
    if (token === undefined) {
      setLogin({ type: 'closed' })
      return
    }
    setLogin({ type: 'opening' })
    try {
      setLogin({ type: 'open', session: await logIn(token) })
    } catch (error) {
      // Forgets the token only if it is invalid, and keeps it if the login failed because of a problem with
      // the node.
      if (error instanceof TrivetError && error.code === 'unauthenticated') forgetToken()
      setLogin({ type: 'closed', logoutReason: errorMessage(error) })
    }
  }

  useEffect(() => {
    void onLogIn(takeTokenFromUrlOrStorage())
    requestTokenFromOtherTabs((token) => void onLogIn(token))
    // A login link may be opened in a tab that already shows the dashboard. The page does not reload then;
    // only the URL's fragment changes.
    const onHashChange = (): void => {
      if (location.hash.startsWith('#token=')) void onLogIn(takeTokenFromUrlOrStorage())
    }
    addEventListener('hashchange', onHashChange)
    return () => removeEventListener('hashchange', onHashChange)
  }, [])

  useEffect(() => {
    if (login.type !== 'open') return undefined
    return () => {
      login.session.clusterPoller.stop()
      void login.session.client.close()
    }
  }, [login])

  if (login.type === 'opening') return <p class="quiet entering">Logging in…</p>
  if (login.type === 'closed') return <LogIn logoutReason={login.logoutReason} onLogIn={onLogIn} />
  const endSession = (logoutReason?: string): void => {
    forgetToken()
    setLogin({ type: 'closed', ...(logoutReason === undefined ? {} : { logoutReason }) })
  }
  return (
    <SessionProvider value={login.session}>
      <Frame endSession={endSession} />
    </SessionProvider>
  )
}
