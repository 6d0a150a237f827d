// Configures the Ace editor for the dashboard. The build makes this file a separate bundle, which is loaded
// when a value is first shown.

import { config, Editor, VirtualRenderer } from 'ace-code'
import * as searchBox from 'ace-code/src/ext/searchbox'
import dom from 'ace-code/src/lib/dom'
import { Mode as JsonMode } from 'ace-code/src/mode/json'

// Ace must work under the dashboard's Content Security Policy, which forbids style elements and `innerHTML`.
// So Ace's CSS rules are in the dashboard's style sheet instead. Ace's function `removeChildren` is replaced,
// because it is Ace's only use of `innerHTML`.
config.set('useStrictCSP', true)
Object.assign(dom, { removeChildren: (element: Element) => element.replaceChildren() })
config.setModuleLoader('ace/ext/searchbox', async () => searchBox)

/** These Ace commands are removed, because they would load further modules or override browser shortcuts. */
const unusedCommands = [
  'showSettingsMenu',
  'openCommandPalette',
  'goToNextError',
  'goToPreviousError',
  'gotoline',
  'modeSelect',
]

/**
 * The editor wraps lines only if no line has more characters than this. Wrapping a huge line is slow, because
 * Ace then lays out all of it. Without wrapping, Ace shows only this many characters of a line until the user
 * asks for more.
 */
const maxWrappedLineLength = 10_000

type CodeOptions = {
  readonly text: string
  readonly isJson: boolean
  readonly isReadOnly: boolean
}

export type CodeEditor = {
  /** Applies the options that differ from the editor's current ones. */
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
  let appliedOptions: Partial<CodeOptions> = {}
  let isUpdating = false
  editor.on('change', () => {
    if (isUpdating) return
    const text = editor.getValue()
    appliedOptions = { ...appliedOptions, text }
    onInput(text)
  })
  return {
    update: (options) => {
      const { text, isJson, isReadOnly } = options
      isUpdating = true
      if (isJson !== appliedOptions.isJson) editor.session.setMode(isJson ? new JsonMode() : 'ace/mode/text')
      if (text !== appliedOptions.text) {
        editor.session.setUseWrapMode(text.split('\n').every(({ length }) => length <= maxWrappedLineLength))
        editor.session.setValue(text)
      }
      if (isReadOnly !== appliedOptions.isReadOnly) editor.setReadOnly(isReadOnly)
      isUpdating = false
      appliedOptions = options
    },
    focus: () => editor.focus(),
    destroy: () => editor.destroy(),
  }
}
