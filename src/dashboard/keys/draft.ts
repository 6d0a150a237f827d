// Converts between a stored text and the editor's text, so that saving changes only what was edited.

import { diffTokens } from '../difference.ts'
import { packJson, spreadJson } from './json-layout.ts'

export type Draft = {
  /** What the editor shows. Lines end in LF, because the editor turns every other line end into that. */
  readonly text: string
  /** Whether the stored text is valid JSON, whatever its content type. */
  readonly isJson: boolean
  /** The text to store. */
  readonly toStored: (edited: string) => string
}

const lineEnd = /\r\n?|\n/g

export function draftOf(stored: string, contentType: string): Draft {
  const isJson = jsonError(stored) === undefined
  // Not types such as application/x-ndjson, which hold several documents.
  if (isJson && /^[^;]*[/+]json\s*(;|$)/i.test(contentType) && packJson(stored) === stored) {
    const toStored = (edited: string) => (jsonError(edited) === undefined ? packJson(edited) : edited)
    return { text: spreadJson(stored), isJson, toStored }
  }
  return {
    text: stored.replace(lineEnd, '\n'),
    isJson,
    toStored: (edited) => restoreLineEnds(stored, edited),
  }
}

/** Why the text is not JSON; undefined if it is. */
export function jsonError(text: string): string | undefined {
  try {
    JSON.parse(text)
    return undefined
  } catch (error) {
    return error instanceof Error ? error.message : String(error)
  }
}

/** Unchanged and edited lines keep their line ends. A new line gets that of the line before it. */
function restoreLineEnds(stored: string, edited: string): string {
  const storedEnds = stored.match(lineEnd) ?? []
  let previous = storedEnds[0] ?? '\n'
  if (storedEnds.every((end) => end === previous)) return edited.replaceAll('\n', previous)
  const lines = edited.split('\n')
  const ends: (string | undefined)[] = []
  let replaced: readonly string[] = []
  let position = 0
  for (const { type, tokens } of diffTokens(stored.split(lineEnd), lines)) {
    const own = type === 'added' ? replaced : storedEnds.slice(position, position + tokens.length)
    if (type !== 'added') position += tokens.length
    if (type !== 'removed') for (const at of tokens.keys()) ends.push(own[at])
    replaced = type === 'removed' ? own : []
  }
  return lines
    .map((line, at) => {
      if (at === lines.length - 1) return line
      // After a CR, the LF of an empty line would merge with it into one line end.
      const merges = at > 0 && previous === '\r' && line === '' && ends[at] === '\n'
      if (!merges) previous = ends[at] ?? previous
      return line + previous
    })
    .join('')
}
