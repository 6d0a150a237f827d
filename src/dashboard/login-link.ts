// Logs in with the link of `trivet dev`, `/ui#login=…`. The browser keeps a link in its history, so the tab
// rotates the link's secret before it uses the token.

import { useLayoutEffect, useState } from 'preact/hooks'
import { TrivetError } from '../sdk/index.ts'
import { generateSecret } from '../sdk/rest/administration.ts'
import { errorMessage } from './format.ts'
import { rotateOwnSecret } from './session.ts'
import { beginLogin, type LoginLink, tabLogin, updateTabLogin, useTabLogin } from './tab-login.ts'
import { requestTokenFromOtherTabs, takeSecretFromUrl } from './token.ts'

const usedLinkText =
  'This link works only once, and only until trivet dev starts again. Paste the secret from admin.token in its data directory.'

/** Stores the link in the address bar, if there is one, for `useLoginLink`. Returns whether there was one. */
export function takeLoginLink(): boolean {
  const secret = takeSecretFromUrl('login')
  if (secret === undefined) return false
  // The next secret is stored before it is sent, so that it survives a reload and a lost response.
  if (tabLogin().link?.secret !== secret) updateTabLogin({ link: { secret, nextSecret: generateSecret() } })
  return true
}

/**
 * A hook that turns the tab's link into its token. It tries again whenever `attemptCount` changes. `failure`
 * says why the last attempt has failed.
 */
export function useLoginLink(attemptCount: number): {
  readonly isPending: boolean
  readonly failure: string | undefined
} {
  const { link, token } = useTabLogin()
  const [failure, setFailure] = useState<string>()
  useLayoutEffect(() => setFailure(undefined), [token, attemptCount])
  useLayoutEffect(() => {
    if (link !== undefined) void redeem(link, setFailure)
  }, [link?.secret, attemptCount])
  return { isPending: link !== undefined && failure === undefined, failure }
}

async function redeem({ secret, nextSecret }: LoginLink, onFailure: (text: string) => void): Promise<void> {
  // A logout or another login removes the link.
  const isWanted = () => tabLogin().link?.nextSecret === nextSecret
  try {
    await rotateOwnSecret({ secret, nextSecret })
    if (isWanted()) beginLogin(nextSecret)
  } catch (error) {
    if (!isWanted()) return
    const isUsed = error instanceof TrivetError && error.code === 'unauthenticated'
    if (!isUsed)
      return onFailure(
        `${errorMessage(error, { isSafeToRepeat: true })} Reload the page to try the link again.`,
      )
    updateTabLogin({ link: undefined })
    const lacksToken = () => tabLogin().token === undefined
    if (lacksToken()) onFailure(usedLinkText)
    // Another tab of this browser may have used the link.
    requestTokenFromOtherTabs(lacksToken)
  }
}
