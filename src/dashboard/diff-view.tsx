// Shows the diff of two texts, with markup that screen readers understand too.

import { useMemo } from 'preact/hooks'
import { diffTexts, withOnlyContext } from './difference.ts'

export function DiffView({ before, after }: { readonly before: string; readonly after: string }) {
  const parts = useMemo(() => withOnlyContext(diffTexts(before, after)), [before, after])
  // A long text scrolls, so it must be focusable by keyboard.
  const isLong = before.length + after.length > 200 || before.includes('\n') || after.includes('\n')
  return (
    <pre class="differing" tabIndex={isLong ? 0 : undefined}>
      {parts.map(({ type, text }, index) => {
        const key = `${index}`
        if (type === 'omitted')
          return (
            <i key={key} class="quiet">
              {text}
            </i>
          )
        if (type === 'same') return <span key={key}>{text}</span>
        return type === 'removed' ? <del key={key}>{text}</del> : <ins key={key}>{text}</ins>
      })}
    </pre>
  )
}
