// Shows or edits a text with syntax highlighting and line numbers.

import { useEffect, useLayoutEffect, useRef, useState } from 'preact/hooks'
import { Failure } from '../../failure.tsx'
import type { CodeEditor } from './ace.ts'

/** While the editor loads, a preview shows this many characters of the text. */
const previewLength = 2000

export function Code({
  text,
  isJson,
  onInput,
  isSaving = false,
  takesFocus = false,
}: {
  readonly text: string
  readonly isJson: boolean
  /** Called with the edited text. Absent if the text is read-only. */
  readonly onInput?: (text: string) => void
  /** Disables input while the text is being saved. */
  readonly isSaving?: boolean
  /** The editor takes the focus whenever this becomes true. */
  readonly takesFocus?: boolean
}) {
  const container = useRef<HTMLDivElement>(null)
  const [editor, setEditor] = useState<CodeEditor>()
  const [failure, setFailure] = useState<string>()
  const latestOnInput = useRef(onInput)
  latestOnInput.current = onInput
  useEffect(() => {
    let createdEditor: CodeEditor | undefined
    import('./ace.ts').then(
      ({ createEditor }) => {
        if (container.current === null) return
        const minLines = onInput === undefined ? 1 : 8
        createdEditor = createEditor(container.current, {
          minLines,
          onInput: (typed) => latestOnInput.current?.(typed),
        })
        setEditor(createdEditor)
      },
      () => setFailure('The editor could not be loaded from this node. Reload the page.'),
    )
    return () => createdEditor?.destroy()
  }, [])
  const isReadOnly = onInput === undefined || isSaving
  useLayoutEffect(() => editor?.update({ text, isJson, isReadOnly }), [editor, text, isJson, isReadOnly])
  useLayoutEffect(() => {
    if (takesFocus) editor?.focus()
  }, [editor, takesFocus])
  return (
    <div class={`code ${onInput === undefined ? 'shown' : 'edited'}`}>
      <div ref={container} />
      {editor === undefined && <pre>{text.slice(0, previewLength)}</pre>}
      <Failure reason={failure} />
    </div>
  )
}
