// Tracks whether an editor has unsaved text, and defers any action that would discard the text until the user
// agrees.

import { useLayoutEffect, useRef, useState } from 'preact/hooks'

/** The function that discards the unsaved edit, or undefined if there is none. At most one editor is open. */
let discardEdit: (() => void) | undefined
let askToDiscard: ((discardAndProceed: () => void) => void) | undefined

export function hasUnsavedEdit(): boolean {
  return discardEdit !== undefined
}

/** Runs the action at once, or after the user has agreed to discard the unsaved edit. */
export function runAfterDiscardingEdit(action: () => void): void {
  if (discardEdit === undefined) {
    action()
    return
  }
  askToDiscard?.(() => {
    discardEdit?.()
    discardEdit = undefined
    action()
  })
}

/**
 * The hook with which an editor registers its unsaved text. It also makes the browser ask before the tab is
 * closed or reloaded.
 */
export function useUnsavedEdit(isUnsaved: boolean, discard: () => void): void {
  const latestDiscard = useRef(discard)
  latestDiscard.current = discard
  useLayoutEffect(() => {
    if (!isUnsaved) return undefined
    const warnBeforeUnload = (event: Event): void => {
      if (hasUnsavedEdit()) event.preventDefault()
    }
    discardEdit = () => latestDiscard.current()
    addEventListener('beforeunload', warnBeforeUnload)
    return () => {
      discardEdit = undefined
      removeEventListener('beforeunload', warnBeforeUnload)
    }
  }, [isUnsaved])
}

/**
 * The hook for the dialog that asks whether to discard an edit. `discardAndProceed` is defined while an
 * action waits for the answer.
 */
export function useDiscardPrompt(): {
  readonly discardAndProceed: (() => void) | undefined
  readonly close: () => void
} {
  const [discardAndProceed, setDiscardAndProceed] = useState<() => void>()
  askToDiscard = (action) => setDiscardAndProceed(() => action)
  return { discardAndProceed, close: () => setDiscardAndProceed(undefined) }
}
