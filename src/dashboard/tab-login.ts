// Keeps the secrets of this tab, and ends them at a logout in any tab at this URL.
//
// A logout is a state and not a message, because a tab that shows another page hears no message. Each logout
// writes a new random mark to `localStorage`. A tab stores that mark with its secrets, and they count only
// while the two marks are equal.

import { useLayoutEffect, useState } from 'preact/hooks'
import { baseUrl } from './route.ts'

/** A secret that this tab has made for a token. The cluster keeps only its hash. */
export type NewSecret = {
  readonly name: string
  readonly secret: string
  /** False until the cluster is known to accept the secret. */
  readonly isConfirmed: boolean
  /** Whether the secret is for the token with which the tab is logged in. */
  readonly isOwn: boolean
  readonly note?: string | undefined
}

/** The secret of a login link, and the secret that this tab has made to replace it. */
export type LoginLink = { readonly secret: string; readonly nextSecret: string }

type TabLogin = {
  readonly mark: string
  /** The secret with which the tab is logged in. */
  readonly token?: string | undefined
  /** Present until the cluster is known to have replaced the link's secret, or refuses it. */
  readonly link?: LoginLink | undefined
  /** The secrets that the user has not marked as Done, the newest first. They end with the login. */
  readonly newSecrets: readonly NewSecret[]
}

type TextStorage = Pick<Storage, 'getItem' | 'setItem'>

// The keys include the URL, because one proxy may serve several clusters.
const markKey = `trivet.logout ${baseUrl}`
const loginKey = `trivet.token ${baseUrl}`

/** All marks have the same length, so that a logout needs no more room in a full storage. */
function randomMark(): string {
  return Math.random().toFixed(15)
}

/** Returns undefined if the browser blocks its storage, or if that is full. */
function openBrowserStorage(): { readonly shared: TextStorage; readonly own: TextStorage } | undefined {
  try {
    if (localStorage.getItem(markKey) === null) localStorage.setItem(markKey, randomMark())
    sessionStorage.getItem(loginKey)
    return { shared: localStorage, own: sessionStorage }
  } catch {
    return undefined
  }
}

const browserStorage = openBrowserStorage()
// Without `localStorage`, a logout could not reach a stored secret. So the secrets then end with the page.
const texts = new Map<string, string>()
const memory: TextStorage = {
  getItem: (key) => texts.get(key) ?? null,
  setItem: (key, text) => void texts.set(key, text),
}
const { shared, own } = browserStorage ?? { shared: memory, own: memory }

const listeners = new Set<() => void>()

function notify(): void {
  for (const listener of listeners) listener()
}

function setMark(mark: string): void {
  shared.setItem(markKey, mark)
  tabLogin()
  notify()
}

/** Returns undefined if the browser keeps its tabs apart, as Firefox does if it blocks all cookies. */
export function openChannel(name: string): BroadcastChannel | undefined {
  try {
    return new BroadcastChannel(name)
  } catch {
    return undefined
  }
}

/** Tells the running tabs of a logout if they share no storage. Its messages are marks, and never secrets. */
const logoutChannel = openChannel(markKey)
if (browserStorage === undefined) {
  logoutChannel?.addEventListener('message', ({ data }) => setMark(data))
  // A page that returns from the back/forward cache may have missed a logout.
  addEventListener('pageshow', ({ persisted }) => persisted && setMark(randomMark()))
}
for (const type of ['storage', 'pageshow']) addEventListener(type, notify)

function parseLogin(text: string): TabLogin | undefined {
  try {
    return JSON.parse(text)
  } catch {
    // The page of another release has stored another format, so the user logs in again.
    return undefined
  }
}

/** The secrets of this tab. It first deletes them if any tab has logged out since they were stored. */
export function tabLogin(): TabLogin {
  // Clearing the browser's data removes the mark, and counts as a logout.
  const noLogin = { mark: shared.getItem(markKey) ?? '', newSecrets: [] }
  const text = own.getItem(loginKey)
  if (text === null) return noLogin
  const login = parseLogin(text)
  if (login?.mark === noLogin.mark) return login
  own.setItem(loginKey, JSON.stringify(noLogin))
  return noLogin
}

export function updateTabLogin(changes: Partial<Omit<TabLogin, 'mark'>>): void {
  if (tabLogin().mark === '') shared.setItem(markKey, randomMark())
  own.setItem(loginKey, JSON.stringify({ ...tabLogin(), ...changes }))
  notify()
}

/** Logs in with a token. The new secrets of another login end, because somebody else may be at the tab now. */
export function beginLogin(token: string): void {
  updateTabLogin({ token, link: undefined, ...(token !== tabLogin().token && { newSecrets: [] }) })
}

/**
 * Ends the login of a token that the cluster has refused, unless the tab has gone on to a newer secret. If the tab
 * has asked to rotate that token, the rotation may be the reason, so the login goes on with the new secret.
 */
export function forgetToken(token: string): void {
  if (tabLogin().token !== token) return
  const newSecrets = tabLogin().newSecrets.filter(({ secret }) => secret !== token)
  const successor = newSecrets.find(({ isOwn, isConfirmed }) => isOwn && !isConfirmed)
  updateTabLogin({ token: successor?.secret, newSecrets: successor === undefined ? [] : newSecrets })
}

/** Whether this tab has never been logged in. */
export function isNewTab(): boolean {
  return own.getItem(loginKey) === null
}

export function logOutAllTabs(): void {
  const mark = randomMark()
  setMark(mark)
  logoutChannel?.postMessage(mark)
}

/** A hook that returns the secrets of this tab, and re-renders the component when they change. */
export function useTabLogin(): TabLogin {
  const [, setRenderCount] = useState(0)
  // Uses `useLayoutEffect`, because `useEffect` runs after the paint and could miss a logout before then.
  useLayoutEffect(() => {
    const rerender = (): void => setRenderCount((renderCount) => renderCount + 1)
    listeners.add(rerender)
    return () => void listeners.delete(rerender)
  }, [])
  return tabLogin()
}
