// Reads `.env` files. Node's parser skips what it does not understand, and tools disagree on some lines. So this file finds each
// assignment and refuses the doubtful ones, and Node's parser then gives the value.

import { parseEnv } from 'node:util'
import { LineError, uniqueNames } from './fields.ts'

/** Throws a `LineError`. The lines of the text must end with LF. */
export function dotenvFields(text: string): ReadonlyMap<string, string> {
  const statement =
    /[^\S\n]*(?:#[^\n]*|(?:export[ \t]+)?([\p{L}\p{N}_./-]+)[ \t]*=([ \t]*)(?:("[^"]*"|'[^']*'|`[^`]*`)[ \t]*(?:#[^\n]*)?|([^\n]*)))?(?:\n|$)/uy
  const fields = new Map<string, string>()
  const checkName = uniqueNames()
  for (let line = 1; statement.lastIndex < text.length; ) {
    const [whole, name, blanks, quoted, bare] = statement.exec(text) ?? []
    if (whole === undefined)
      throw new LineError(line, 'a line must be NAME=value, or a comment that begins with #')
    if (name !== undefined) {
      checkName(name, line)
      const value = quoted ?? `${blanks}${bare}`.replace(/[ \t]#.*/s, '').trim()
      const doubt = quoted === undefined ? doubtOfBare(value) : doubtOfQuoted(value)
      if (doubt !== undefined) throw new LineError(line, `the value of ${name} ${doubt}`)
      fields.set(name, parseEnv(`A=${value}\n`)['A'] ?? '')
    }
    line += whole.split('\n').length - 1
  }
  return fields
}

function doubtOfBare(value: string): string | undefined {
  if (/^["'`]/.test(value))
    return 'must end with its opening quote, and not contain it: use another kind of quotes'
  if (/^[‘“„]/.test(value)) return 'begins with a curly quote: use straight quotes'
  if (value.includes('#')) return 'has a #, which some tools take for a comment: put the value in quotes'
  return value.endsWith('\\')
    ? 'ends with a backslash: put the value in quotes, which may span lines'
    : undefined
}

function doubtOfQuoted(value: string): string | undefined {
  return value.startsWith('"') && /\\[^n]/.test(value)
    ? 'has an escape other than \\n, which tools read differently: use single quotes'
    : undefined
}
