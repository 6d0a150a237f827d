// Reads TOML by its syntax tree, because only that has the digits of a float and the text of a time.

import { type AST, ParseError, parseTOML } from 'toml-eslint-parser'
import { clauseOf, exactNumber, type Fields, LineError } from './fields.ts'

/** A table, or a list of tables. Tables have no prototype, because a name may be `constructor`. */
type Container = Record<string | number, unknown>

/** Throws a `LineError`. */
export function tomlFields(text: string): Fields {
  try {
    return new Map(Object.entries(tableOf(parseTOML(text, { tomlVersion: '1.1' }).body[0].body)))
  } catch (error) {
    if (!(error instanceof ParseError)) throw error
    const isRepeated = error.message.includes('multiple times')
    throw new LineError(
      error.lineNumber,
      isRepeated
        ? 'a name is repeated, so remove one'
        : `this is not valid TOML at column ${error.column + 1} (${clauseOf(error.message)})`,
    )
  }
}

function tableOf(
  body: readonly (AST.TOMLKeyValue | AST.TOMLTable)[],
  table: Container = Object.create(null),
): Container {
  for (const node of body) {
    if (node.type === 'TOMLTable') tableOf(node.body, reach(table, node.resolvedKey))
    else {
      const path = node.key.keys.map((key) => (key.type === 'TOMLBare' ? key.name : key.value))
      reach(table, path.slice(0, -1))[path.at(-1) ?? ''] = valueIn(node.value)
    }
  }
  return table
}

/** Creates what is missing on the path. The parser has refused every path that leads through a value. */
function reach(table: Container, path: readonly (string | number)[]): Container {
  return path.reduce((parent: Container, step, at) => {
    parent[step] ??= typeof path[at + 1] === 'number' ? [] : Object.create(null)
    return parent[step] as Container
  }, table)
}

function valueIn(node: AST.TOMLContentNode): unknown {
  if (node.type === 'TOMLArray') return node.elements.map(valueIn)
  if (node.type === 'TOMLInlineTable') return tableOf(node.body)
  switch (node.kind) {
    case 'string':
    case 'boolean':
      return node.value
    case 'integer':
      return exactNumber(String(node.bigint), node.loc.start.line)
    case 'float':
      return exactNumber(node.number, node.loc.start.line)
    default:
      return node.datetime
  }
}
