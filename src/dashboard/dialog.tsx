// The modal form that all dialogs share. It stays open while its action runs, because a request that was sent
// cannot be taken back, and the user must see its outcome.

import type { ComponentChildren, RefObject } from 'preact'
import { useEffect } from 'preact/hooks'

export function Dialog({
  dialogRef,
  title,
  isBusy,
  onSubmit,
  close,
  children,
}: {
  /** Close the dialog through this element. The browser does not restore the focus if it is just removed. */
  readonly dialogRef: RefObject<HTMLDialogElement | null>
  readonly title: string
  readonly isBusy: boolean
  readonly onSubmit: () => Promise<void>
  /** Called when the dialog has closed. */
  readonly close: () => void
  readonly children: ComponentChildren
}) {
  useEffect(() => dialogRef.current?.showModal(), [])
  return (
    // Chromium lets a repeated Escape override `preventDefault`, and Safari does not know `closedby`.
    <dialog
      ref={dialogRef}
      closedby={isBusy ? 'none' : 'closerequest'}
      onCancel={(event) => isBusy && event.preventDefault()}
      onClose={close}
      aria-label={title}
    >
      <form
        class="editor"
        aria-busy={isBusy}
        onSubmit={(event) => {
          event.preventDefault()
          void onSubmit()
        }}
      >
        <h2>{title}</h2>
        {children}
      </form>
    </dialog>
  )
}

/**
 * Throws unless the data that a dialog has shown is still current. It is for changes that the cluster cannot
 * make conditional, and leaves another admin only one round trip in which to be overwritten.
 */
export function requireUnchanged(
  subject: string,
  { shown, current }: { shown: unknown; current: unknown },
): void {
  if (JSON.stringify(shown) !== JSON.stringify(current))
    throw new Error(
      `Nothing was done, because ${subject} has changed meanwhile: cancel, and open this dialog again.`,
    )
}
