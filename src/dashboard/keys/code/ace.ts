// The editor library, set up for this page. It is a file of its own in the build, loaded when a value is first shown.

import { config, Editor, VirtualRenderer } from 'ace-code'
import * as searchBox from 'ace-code/src/ext/searchbox'
import dom from 'ace-code/src/lib/dom'
import { Mode as JsonMode } from 'ace-code/src/mode/json'

// The Content-Security-Policy allows neither style elements nor `innerHTML`. Ace's rules are in our style sheet, and it
// uses `innerHTML` only to empty a line.
config.set('useStrictCSP', true)
Object.assign(dom, { removeChildren: (element: Element) => element.replaceChildren() })
config.setModuleLoader('ace/ext/searchbox', async () => searchBox)

/** These would load further modules, or take shortcuts of the browser. */
const unusedCommands = [
  'showSettingsMenu',
  'openCommandPalette',
  'goToNextError',
  'goToPreviousError',
  'gotoline',
  'modeSelect',
]

/** Ace shows only this much of a line until the user asks for more, because it lays out a wrapped line as a whole. */
const maxWrappedLine = 10_000

type CodeOptions = {
  readonly text: string
  readonly isJson: boolean
  readonly isReadOnly: boolean
}

export type CodeEditor = {
  /** Changes what differs from these options. */
  readonly update: (options: CodeOptions) => void
  readonly focus: () => void
  readonly destroy: () => void
}

export function createEditor(
  element: HTMLElement,
  { minLines, onInput }: { readonly minLines: number; readonly onInput: (text: string) => void },
): CodeEditor {
  const editor = new Editor(new VirtualRenderer(element), undefined, {
    minLines,
    maxLines: 24,
    tabSize: 2,
    useWorker: false,
    newLineMode: 'unix',
    showPrintMargin: false,
    showFoldWidgets: false,
    displayIndentGuides: false,
    highlightActiveLine: false,
    highlightGutterLine: false,
    enableKeyboardAccessibility: true,
    textInputAriaLabel: 'Value',
  })
  editor.renderer.setScrollMargin(8, 8, 0, 0)
  editor.renderer.setPadding(10)
  for (const name of unusedCommands) editor.commands.removeCommand(name)
  let shown: Partial<CodeOptions> = {}
  let isUpdating = false
  editor.on('change', () => {
    if (isUpdating) return
    const text = editor.getValue()
    shown = { ...shown, text }
    onInput(text)
  })
  return {
    update: (options) => {
      const { text, isJson, isReadOnly } = options
      isUpdating = true
      if (isJson !== shown.isJson) editor.session.setMode(isJson ? new JsonMode() : 'ace/mode/text')
      if (text !== shown.text) {
        editor.session.setUseWrapMode(text.split('\n').every(({ length }) => length <= maxWrappedLine))
        editor.session.setValue(text)
      }
      if (isReadOnly !== shown.isReadOnly) editor.setReadOnly(isReadOnly)
      isUpdating = false
      shown = options
    },
    focus: () => editor.focus(),
    destroy: () => editor.destroy(),
  }
}
