// Quotes text for lines that people paste into a shell. A key is chosen by whoever may write it, so it must stay text.

import { hasHidden } from './hidden-characters.ts'

/** The text as one word of any POSIX shell, and of fish from 3.4 on. No word can carry a null character. */
export function shellWord(text: string): string {
  // At the start of a word, zsh expands `=` and fish `%`.
  if (/^[\w@+:,./-][\w@%+=:,./-]*$/.test(text)) return text
  let word = ''
  let quoted = ''
  for (const character of text) {
    const escaped = outsideQuotes(character)
    if (escaped === undefined) quoted += character
    else {
      word += (quoted && `'${quoted}'`) + escaped
      quoted = ''
    }
  }
  return quoted === '' && word !== '' ? word : `${word}'${quoted}'`
}

/** Undefined for a character that may stand between single quotes. */
function outsideQuotes(character: string): string | undefined {
  // Between single quotes, fish reads a backslash as an escape, and sh does not.
  if (character === "'" || character === '\\') return `\\${character}`
  // A terminal acts on a pasted control character, whatever the quotes say. A substitution would drop a newline.
  if (character === '\n' || !hasHidden(character)) return undefined
  const bytes = [...new TextEncoder().encode(character)]
  return `"$(printf '${bytes.map((byte) => `\\${byte.toString(8).padStart(3, '0')}`).join('')}')"`
}
