// Reads YAML by the rules of version 1.2, whatever the file declares, so that `NO`, `on` and `12:30` stay strings.

import {
  type Document,
  isAlias,
  isMap,
  isScalar,
  isSeq,
  LineCounter,
  type Node,
  parseDocument,
  type Scalar,
  visit,
  YAMLMap,
} from 'yaml'
import { clauseOf, exactNumber, type Fields, LineError, uniqueNames } from './fields.ts'

/** Bounds what aliases of aliases can expand to. */
const maxAliasCount = 1000

const explanations: Readonly<Record<string, string>> = {
  MULTIPLE_DOCS: 'a second document begins here, but the file must have one',
  TAG_RESOLVE_FAILED: 'a tag is unknown or does not fit its value, so remove it, or put the value in quotes',
  NON_STRING_KEY: 'a name must be plain text, so put it in quotes, and also a value that begins with {{',
  BAD_DQ_ESCAPE: 'a backslash in double quotes must begin an escape, so use single quotes',
}

/** Throws a `LineError`. */
export function yamlFields(text: string): Fields {
  const lineCounter = new LineCounter()
  const lineAt = (offset = 0) => lineCounter.linePos(offset).line
  const document = parseDocument(text, {
    schema: 'core',
    resolveKnownTags: false,
    merge: true,
    stringKeys: true,
    uniqueKeys: false,
    intAsBigInt: true,
    prettyErrors: false,
    lineCounter,
  })
  const [problem] = [...document.errors, ...document.warnings]
  if (problem !== undefined) {
    // After a colon the parser quotes the file.
    const [message = ''] = problem.message.split(': ')
    throw new LineError(lineAt(problem.pos[0]), explanations[problem.code] ?? clauseOf(message))
  }
  const { contents } = document
  if (contents === null || (isScalar(contents) && contents.value === null)) return new Map()
  if (!isMap(contents))
    throw new LineError(lineAt(contents.range[0]), 'the top level must have lines such as "name: value"')
  prepare(document, (node) => lineAt(node.range?.[0]))
  try {
    return new Map(Object.entries(document.toJS({ maxAliasCount })))
  } catch (error) {
    if (!(error instanceof ReferenceError)) throw error
    throw new LineError(1, `an anchor is used more than ${maxAliasCount} times, counting aliases of aliases`)
  }
}

/** Checks the names and aliases, and makes the numbers exact. */
function prepare(document: Document, lineOf: (node: Node) => number): void {
  const anchors = new Map<string, Node>()
  visit(document, {
    Value(_, node) {
      if (node.anchor !== undefined) anchors.set(node.anchor, node)
      if (isScalar(node) && ['number', 'bigint'].includes(typeof node.value))
        node.value = numberOf(node, lineOf(node))
      if (!isMap(node)) return
      const checkName = uniqueNames()
      for (const { key } of node.items) if (isScalar(key)) checkName(String(key.source), lineOf(key))
    },
    Pair(_, { key, value }) {
      if (!isScalar(key) || key.type !== 'PLAIN') return
      // A no-break space looks like indentation, but is part of the name.
      if (key.source !== key.source?.trim())
        throw new LineError(lineOf(key), 'a name must not begin or end with a blank')
      if (key.source !== '<<') return
      // An alias without an anchor gets its own error.
      const resolved = (node: unknown) => (isAlias(node) ? (anchors.get(node.source) ?? new YAMLMap()) : node)
      const merged = resolved(value)
      if (!(isSeq(merged) ? merged.items.map(resolved) : [merged]).every(isMap))
        throw new LineError(lineOf(key), 'the value of << must be a mapping, or a list of mappings')
    },
    Alias(_, alias, path) {
      const target = anchors.get(alias.source)
      if (target === undefined)
        throw new LineError(
          lineOf(alias),
          'an alias has no anchor, so put a value that begins with * in quotes',
        )
      if (path.includes(target))
        throw new LineError(lineOf(alias), 'an alias must not be inside its own anchor')
    },
  })
}

function numberOf({ source = '', value }: Scalar, line: number): unknown {
  // Postal codes, phone numbers and file modes look like this.
  if (/^(\+|-?0\d)/.test(source))
    throw new LineError(
      line,
      'a number would lose its leading 0 or +, so remove that, or put the value in quotes',
    )
  return exactNumber(/^0[xo]/.test(source) ? String(value) : source, line)
}
