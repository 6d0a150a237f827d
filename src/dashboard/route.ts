// The dashboard's router. The current page and its selection are kept in the URL's fragment, which browsers
// do not send to servers.

import { useLayoutEffect, useState } from 'preact/hooks'
import { hasUnsavedEdit, runAfterDiscardingEdit } from './unsaved-edit.ts'

const pageNames = [
  'cluster',
  'keys',
  'watch',
  'leases',
  'stores',
  'tokens',
  'members',
  'usage',
  'audit',
] as const
export type PageName = (typeof pageNames)[number]

export type Route = { readonly page: PageName; readonly urlParts: readonly string[] }

/** The URL of the node as the browser reaches it, including the sub-path of a reverse proxy. */
export const baseUrl = location.origin + location.pathname.replace(/\/[^/]*$/, '')

function readRoute(): Route {
  const [name, ...urlParts] = location.hash.replace(/^#\/?/, '').split('/')
  const page = pageNames.find((pageName) => pageName === name) ?? 'cluster'
  return { page, urlParts: urlParts.map(decodeUrlPart) }
}

/**
 * Decodes a part of a URL. If it contains an invalid `%` sequence, which a user may have typed, it is
 * returned unchanged.
 */
export function decodeUrlPart(text: string): string {
  try {
    return decodeURIComponent(text)
  } catch {
    return text
  }
}

export function hrefOf(page: PageName, ...urlParts: readonly string[]): string {
  return `#/${[page, ...urlParts.map(encodeURIComponent)].join('/')}`
}

export function navigateTo(page: PageName, ...urlParts: readonly string[]): void {
  location.hash = hrefOf(page, ...urlParts)
}

/** Marks the entries of the browser's history that the tab has shown, to tell Back and Forward from a link. */
const shownEntry = 'shown'
history.replaceState(shownEntry, '')

// A form that waits for its write stays on the screen, and an unsaved edit stays unless the user discards it.
// The browser fires `hashchange` only after the URL has changed, so this listener restores the old URL.
addEventListener('hashchange', (event) => {
  // A dialog that has just closed is still in the document.
  const isBusy = document.querySelector('form[aria-busy="true"]:not(dialog:not([open]) *)') !== null
  if (!isBusy && !hasUnsavedEdit()) return history.replaceState(shownEntry, '')
  event.stopImmediatePropagation()
  // After Back, the current entry is an earlier page. It must stay, or the next Back would skip that page.
  const isEarlierPage = history.state === shownEntry
  history[isEarlierPage ? 'pushState' : 'replaceState'](shownEntry, '', event.oldURL)
  if (!isBusy) runAfterDiscardingEdit(() => (isEarlierPage ? history.back() : location.assign(event.newURL)))
})

export function useRoute(): Route {
  const [route, setRoute] = useState(readRoute)
  // Uses `useLayoutEffect`, because `useEffect` runs after the paint and could miss a URL change before then.
  useLayoutEffect(() => {
    const onHashChange = (): void => setRoute(readRoute())
    addEventListener('hashchange', onHashChange)
    return () => removeEventListener('hashchange', onHashChange)
  }, [])
  return route
}
