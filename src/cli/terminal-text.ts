// Makes text from a cluster safe for a terminal: escapes characters that would control the terminal, and
// invisible characters.

import { escapeControls, hasHidden } from '../protocol/hidden-characters.ts'

export { escapeControls }

/** A name for one line. If it contains hidden characters, it is written as a JSON string. */
export function visible(name: string): string {
  return hasHidden(name) || name.startsWith('"') ? escapeControls(JSON.stringify(name)) : name
}

/** The first few of these keys, for a message. */
export function keyList(keys: readonly string[]): string {
  const named = keys.slice(0, 5).map(visible).join(', ')
  return keys.length > 5 ? `${named} and ${keys.length - 5} more` : named
}

/** Escapes the hidden characters and the line ends, so that the text cannot forge a line. */
export function oneLine(text: string): string {
  return escapeControls(text).replaceAll('\n', '\\n')
}

/** A value as one line of JSON for standard output. `JSON.stringify` alone leaves some characters that control a terminal. */
export function jsonLine(value: unknown): string {
  const json = JSON.stringify(value)
  return process.stdout.isTTY ? escapeControls(json) : json
}
