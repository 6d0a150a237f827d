// Escapes characters that would control a terminal, change the direction of a text, or are invisible.

/**
 * Control characters, characters that change the direction or join others, unpaired surrogates, and Unicode's
 * line separators.
 */
const hiddenCharacters = /[\p{Cc}\p{Cf}\p{Cs}\p{Zl}\p{Zp}]/gu

export function hasHiddenCharacters(text: string): boolean {
  return text.search(hiddenCharacters) !== -1
}

/**
 * Replaces the hidden characters of a text by `\uXXXX` escapes, but keeps line feeds. These escapes are valid
 * in JSON strings, so an escaped line of JSON still parses to the same value.
 */
export function escapeControls(text: string): string {
  return text.replace(hiddenCharacters, (character) =>
    character === '\n' ? character : escapeCharacter(character),
  )
}

function escapeCharacter(character: string): string {
  return character
    .split('')
    .map((codeUnit) => `\\u${codeUnit.charCodeAt(0).toString(16).padStart(4, '0')}`)
    .join('')
}
