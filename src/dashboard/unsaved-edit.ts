// Knows whether an editor has unsaved text, and holds back whatever would discard it until the user agrees.

import { useLayoutEffect, useRef, useState } from 'preact/hooks'

/** Discards the unsaved edit. Undefined when there is none. At most one editor is open. */
let discardEdit: (() => void) | undefined
let ask: ((proceed: () => void) => void) | undefined

export function hasUnsavedEdit(): boolean {
  return discardEdit !== undefined
}

/** Runs the action at once, or after the user has agreed to discard the unsaved edit. */
export function leaveEditor(action: () => void): void {
  if (discardEdit === undefined) {
    action()
    return
  }
  ask?.(() => {
    discardEdit?.()
    discardEdit = undefined
    action()
  })
}

/** For an editor. The browser itself asks before the tab is closed or reloaded. */
export function useUnsavedEdit(isUnsaved: boolean, discard: () => void): void {
  const latest = useRef(discard)
  latest.current = discard
  useLayoutEffect(() => {
    if (!isUnsaved) return undefined
    const warn = (event: Event): void => {
      if (hasUnsavedEdit()) event.preventDefault()
    }
    discardEdit = () => latest.current()
    addEventListener('beforeunload', warn)
    return () => {
      discardEdit = undefined
      removeEventListener('beforeunload', warn)
    }
  }, [isUnsaved])
}

/** For the dialog that asks. `proceed` is defined while an action waits for the answer. */
export function useDiscardQuestion(): {
  readonly proceed: (() => void) | undefined
  readonly close: () => void
} {
  const [proceed, setProceed] = useState<() => void>()
  ask = (action) => setProceed(() => action)
  return { proceed, close: () => setProceed(undefined) }
}
