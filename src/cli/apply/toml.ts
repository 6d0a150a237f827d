// Reads TOML. The parser rounds floats and times, so it reads the text a second time, with an index in the place of each such value.

import { parse, TomlError } from 'smol-toml'
import { clauseOf, exactNumber, type Fields, LineError } from './fields.ts'

/** The tokens of valid TOML, without blanks and commas. */
const tokens = new RegExp(
  [
    /"""[^"\\]*(?:(?:\\.|"(?!""))[^"\\]*)*"{3,5}|'''.*?'{3,5}/,
    /"[^"\\]*(?:\\.[^"\\]*)*"|'[^']*'|#[^\n]*|[\n=[\]{}]/,
    // A blank may separate a date from its time.
    /(?:\d{4}-\d\d-\d\d (?=\d\d:))?[\w:.+-]+/,
  ]
    .map(({ source }) => source)
    .join('|'),
  'gs',
)

/** Throws a `LineError`. */
export function tomlFields(text: string): Fields {
  try {
    parse(text, { integersAsBigInt: true })
  } catch (error) {
    if (!(error instanceof TomlError)) throw error
    const [, cause = ''] = /: (.*)/.exec(error.message) ?? []
    const invalid = `this is not valid TOML at column ${error.column} (${clauseOf(cause)})`
    throw new LineError(
      error.line,
      cause.includes('redefine') ? 'a name is repeated, so remove one' : invalid,
    )
  }
  const { indexed, values } = withIndexes(text)
  const exact = (node: unknown): unknown => {
    if (typeof node === 'number') return values[node]
    if (typeof node !== 'object' || node === null) return node
    if (Array.isArray(node)) return node.map(exact)
    return Object.fromEntries(Object.entries(node).map(([name, field]) => [name, exact(field)]))
  }
  return new Map(Object.entries(parse(indexed)).map(([name, field]) => [name, exact(field)]))
}

/** Replaces each number, date and time by its index in `values`. Names may look the same, so it tracks where a value can be. */
function withIndexes(text: string): { readonly indexed: string; readonly values: readonly unknown[] } {
  const values: unknown[] = []
  /** The brackets of the open arrays and inline tables. */
  const open: string[] = []
  let [previous, line] = ['', 1]
  const indexed = text.replace(tokens, (token) => {
    const isValue = previous === '=' || open.at(-1) === '['
    previous = token
    line += token.split('\n').length - 1
    if (token === ']' || token === '}') open.pop()
    else if (isValue && (token === '[' || token === '{')) open.push(token)
    else if (isValue && /^([\d+-]|inf|nan)/.test(token))
      return String(values.push(literalOf(token, line)) - 1)
    return token
  })
  return { indexed, values }
}

function literalOf(token: string, line: number): unknown {
  if (/^\d+[-:]/.test(token)) return token
  const digits = token.replaceAll('_', '')
  return exactNumber(/^0[xob]/.test(digits) ? String(BigInt(digits)) : digits, line)
}
