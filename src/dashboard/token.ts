// Keeps the token of this tab, and shares the login with the dashboard's other tabs.

import { baseUrl, decodeUrlPart } from './route.ts'

/**
 * The key of the token in `sessionStorage`, which the browser deletes with the tab. The key includes the URL,
 * because one proxy may serve several clusters. A logout stores an empty string instead of removing the key,
 * so that the tab does not count as new and ask other tabs for a token.
 */
const storageKey = `trivet.token ${baseUrl}`

type TabMessage =
  | { readonly type: 'ask' }
  | { readonly type: 'offer'; readonly token: string; readonly usedAt: number }
  | { readonly type: 'logout'; readonly token: string }

/**
 * The channel on which the dashboard's tabs share their token. Every page of the same origin can listen to
 * it. So there is no channel if a proxy serves the dashboard under a sub-path, because other applications may
 * share that origin.
 */
const channel = baseUrl === location.origin ? new BroadcastChannel('trivet.login') : undefined

/**
 * A new tab asks the other tabs for their tokens. After the first reply it waits this many milliseconds for
 * more, because the tabs may have different tokens.
 */
const tokenOfferWaitMs = 100

let lastUserInputAt = Date.now()
for (const type of ['pointerdown', 'keydown'])
  addEventListener(type, () => {
    lastUserInputAt = Date.now()
  })

function send(message: TabMessage): void {
  channel?.postMessage(message)
}

function listen(listener: (message: TabMessage) => void, options: AddEventListenerOptions = {}): void {
  channel?.addEventListener('message', ({ data }) => listener(data), options)
}

listen(({ type }) => {
  const token = sessionStorage.getItem(storageKey)
  if (type === 'ask' && token) send({ type: 'offer', token, usedAt: lastUserInputAt })
})

/**
 * Returns the token from `/ui#token=…`, or else the stored token. It removes the token from the URL at once,
 * so that neither the browser's history nor a copied link contains it. Servers never see the fragment.
 */
export function takeTokenFromUrlOrStorage(): string | undefined {
  const tokenFromUrl = /^#token=(.+)$/.exec(location.hash)?.[1]
  if (tokenFromUrl === undefined) return sessionStorage.getItem(storageKey) || undefined
  history.replaceState(null, '', location.pathname)
  const token = decodeUrlPart(tokenFromUrl).trim()
  storeToken(token)
  return token
}

export function storeToken(token: string): void {
  sessionStorage.setItem(storageKey, token)
}

export function forgetToken(): void {
  sessionStorage.setItem(storageKey, '')
}

/**
 * In a new tab, asks the other tabs for their tokens, and calls `onLogIn` with the token of the most recently
 * used tab.
 */
export function requestTokenFromOtherTabs(onLogIn: (token: string) => void): void {
  const offers: { readonly token: string; readonly usedAt: number }[] = []
  const isNewTab = () => sessionStorage.getItem(storageKey) === null
  if (!isNewTab()) return
  const listenerAborter = new AbortController()
  const chooseLatestToken = (): void => {
    listenerAborter.abort()
    const [latestOffer] = offers.toSorted((one, other) => other.usedAt - one.usedAt)
    if (latestOffer === undefined || !isNewTab()) return
    storeToken(latestOffer.token)
    onLogIn(latestOffer.token)
  }
  listen(
    (message) => {
      if (message.type === 'offer') {
        offers.push(message)
        if (offers.length === 1) setTimeout(chooseLatestToken, tokenOfferWaitMs)
      }
    },
    { signal: listenerAborter.signal },
  )
  send({ type: 'ask' })
}

/** Logs out the other tabs that use this token. */
export function announceLogout(token: string): void {
  send({ type: 'logout', token })
}

export function onLogout(token: string, endSession: () => void, signal: AbortSignal): void {
  listen((message) => message.type === 'logout' && message.token === token && endSession(), { signal })
}
