// Converts between a stored text and the editor's text, so that saving changes only what was edited.

import { messageOf } from '../../protocol/errors.ts'
import type { Entry } from '../../sdk/index.ts'
import { diffTokens } from '../difference.ts'
import { formatBytes } from '../format.ts'
import { textOf } from './content.ts'
import { compactJson, prettyPrintJson } from './json-layout.ts'

export type Draft = {
  /** The text that the editor shows. Its lines end in LF, because the editor converts all line ends to LF. */
  readonly text: string
  /** Whether the stored text is valid JSON, whatever its content type. */
  readonly isJson: boolean
  /** Converts the edited text back into the text to store. */
  readonly toStoredText: (editedText: string) => string
}

const lineEndPattern = /\r\n?|\n/g

export function draftOf(storedText: string, contentType: string): Draft {
  const isJson = jsonError(storedText) === undefined
  // JSON that is stored without whitespace is pretty-printed for editing, and compacted again for saving.
  // Types such as application/x-ndjson are excluded, because their line breaks separate documents.
  if (isJson && /^[^;]*[/+]json\s*(;|$)/i.test(contentType) && compactJson(storedText) === storedText) {
    const toStoredText = (editedText: string) =>
      jsonError(editedText) === undefined ? compactJson(editedText) : editedText
    return { text: prettyPrintJson(storedText), isJson, toStoredText }
  }
  return {
    text: storedText.replace(lineEndPattern, '\n'),
    isJson,
    toStoredText: (editedText) => restoreLineEnds(storedText, editedText),
  }
}

/** For a value that is not text, the draft only describes the value. */
export function draftOfEntry({ value, contentType }: Entry): Draft {
  return draftOf(textOf(value) ?? `(${formatBytes(value.length)} of ${contentType})`, contentType)
}

/** The JSON syntax error of a text, or undefined if it is valid JSON. */
export function jsonError(text: string): string | undefined {
  try {
    JSON.parse(text)
    return undefined
  } catch (error) {
    return messageOf(error)
  }
}

/**
 * Restores the stored line ends in the edited text. Unchanged and edited lines keep their line ends. A new
 * line gets the line end of the line before it.
 */
function restoreLineEnds(storedText: string, editedText: string): string {
  const storedLineEnds = storedText.match(lineEndPattern) ?? []
  let previousLineEnd = storedLineEnds[0] ?? '\n'
  if (storedLineEnds.every((end) => end === previousLineEnd))
    return editedText.replaceAll('\n', previousLineEnd)
  const lines = editedText.split('\n')
  const lineEnds: (string | undefined)[] = []
  let removedLineEnds: readonly string[] = []
  let storedLineIndex = 0
  for (const { type, tokens } of diffTokens(storedText.split(lineEndPattern), lines)) {
    const runLineEnds =
      type === 'added'
        ? removedLineEnds
        : storedLineEnds.slice(storedLineIndex, storedLineIndex + tokens.length)
    if (type !== 'added') storedLineIndex += tokens.length
    if (type !== 'removed') for (const lineIndex of tokens.keys()) lineEnds.push(runLineEnds[lineIndex])
    removedLineEnds = type === 'removed' ? runLineEnds : []
  }
  return lines
    .map((line, lineIndex) => {
      if (lineIndex === lines.length - 1) return line
      // If the previous line ends in CR and this empty line ends in LF, the two line ends would be read as
      // one CRLF, and the empty line would vanish. In that case this line ends in CR too.
      const wouldMergeIntoCrlf =
        lineIndex > 0 && previousLineEnd === '\r' && line === '' && lineEnds[lineIndex] === '\n'
      if (!wouldMergeIntoCrlf) previousLineEnd = lineEnds[lineIndex] ?? previousLineEnd
      return line + previousLineEnd
    })
    .join('')
}
