// Quotes text for the example commands that people paste into a shell. These commands contain key names,
// which any client with write access can choose. So the shell must never execute a part of a key.

import { hasHiddenCharacters } from './hidden-characters.ts'

/**
 * Quotes the text as one word for any POSIX shell, and for fish 3.4 or later. No shell word can carry a null
 * character.
 */
export function shellWord(text: string): string {
  // A word of only these characters needs no quotes. It must not begin with `=`, which zsh expands, or with
  // `%`, which fish expands.
  if (/^[\w@+:,./-][\w@%+=:,./-]*$/.test(text)) return text
  let word = ''
  let textToQuote = ''
  for (const character of text) {
    const escapedCharacter = escapeOutsideQuotes(character)
    if (escapedCharacter === undefined) textToQuote += character
    else {
      word += (textToQuote && `'${textToQuote}'`) + escapedCharacter
      textToQuote = ''
    }
  }
  return textToQuote === '' && word !== '' ? word : `${word}'${textToQuote}'`
}

/**
 * Returns the escaped form of a character that must stand outside single quotes. Undefined for all other
 * characters.
 */
function escapeOutsideQuotes(character: string): string | undefined {
  // A backslash is escaped outside the quotes, like a quote, because shells disagree about it: between single
  // quotes, fish reads a backslash as an escape, and sh does not.
  if (character === "'" || character === '\\') return `\\${character}`
  // A hidden character is written as a call to `printf`, because a terminal would act on a pasted control
  // character even inside quotes. A newline is the exception and stays inside the quotes, because
  // `$(printf ...)` would drop it.
  if (character === '\n' || !hasHiddenCharacters(character)) return undefined
  const bytes = [...new TextEncoder().encode(character)]
  return `"$(printf '${bytes.map((byte) => `\\${byte.toString(8).padStart(3, '0')}`).join('')}')"`
}
