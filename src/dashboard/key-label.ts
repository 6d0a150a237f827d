// Formats keys for display, so that two keys that differ only in invisible characters look different.

/**
 * Matches control and format characters, spaces other than U+0020, and characters that fonts draw as nothing.
 */
const invisibleCharacterPattern = /(?! )[\p{C}\p{Z}\p{Default_Ignorable_Code_Point}\u2800]/u

/** Returns an ordinary key unchanged. Any other key is quoted, with escapes and with `␣` for each space. */
export function keyLabel(key: string): string {
  // A key that is not in Unicode normal form (NFC) is escaped. Otherwise a letter followed by a combining
  // accent would look like the single accented letter, which is a different key.
  const isComposed = key === key.normalize()
  if (isComposed && !invisibleCharacterPattern.test(key) && !/^$|^[" ]| $| {2}/.test(key)) return key
  return JSON.stringify(key).replace(/[^!-~]/gu, (character) => {
    if (character === ' ') return '␣'
    if (isComposed && character !== '␣' && !invisibleCharacterPattern.test(character)) return character
    return `\\u{${character.codePointAt(0)?.toString(16)}}`
  })
}

/** Formats a grant as its store, followed by its prefix if it has one. */
export function grantLabel({
  store,
  prefix = '',
}: {
  readonly store: string
  readonly prefix?: string
}): string {
  return prefix === '' ? store : `${store}: ${keyLabel(prefix)}`
}

/** Like `keyLabel`, but leaves out the middle of a key that would fill more than a few lines. */
export function boundedKeyLabel(key: string): string {
  const characters = [...keyLabel(key)]
  return (
    characters.length > 160 ? [...characters.slice(0, 80), '…', ...characters.slice(-79)] : characters
  ).join('')
}

/** Returns a token's name without the hash that ends the name of a logged-in user's token. */
export function plainTokenName(name: string): string {
  return name.replace(/^(.+:.*)~[\w-]{22}$/, '$1')
}
