// A button that copies a text to the clipboard.

import { useEffect, useState } from 'preact/hooks'

const labelByState = { idle: 'Copy', copied: 'Copied', refused: 'Not copied' } as const

export function CopyButton({ text }: { readonly text: string }) {
  const [state, setState] = useState<keyof typeof labelByState>('idle')
  useEffect(() => {
    const timer = setTimeout(() => setState('idle'), 1500)
    return () => clearTimeout(timer)
  }, [state])
  return (
    <button
      type="button"
      aria-live="polite"
      onClick={() => setState(copyToClipboard(text) ? 'copied' : 'refused')}
    >
      {labelByState[state]}
    </button>
  )
}

/**
 * Copies text with `execCommand`, because browsers offer `navigator.clipboard` only to pages from HTTPS or
 * localhost.
 */
function copyToClipboard(text: string): boolean {
  const onCopy = (event: ClipboardEvent): void => {
    event.clipboardData?.setData('text/plain', text)
    event.preventDefault()
    event.stopPropagation()
  }
  addEventListener('copy', onCopy, true)
  const isCopied = document.execCommand('copy')
  removeEventListener('copy', onCopy, true)
  return isCopied
}
