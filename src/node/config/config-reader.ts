// Reads typed values from a YAML file. Each error is recorded with its path and line, and reading continues,
// so that the operator sees all errors at once.

import { readFileSync } from 'node:fs'
import { basename } from 'node:path'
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
  type YAMLParseError,
} from 'yaml'
import { formatDuration, parseDuration } from '../../protocol/duration.ts'
import { messageOf } from '../../protocol/errors.ts'
import { withoutSecrets } from '../../protocol/secret.ts'

/** A place in the YAML file, with the value at that place. `node` is undefined if the value is missing. */
export type ConfigValue = {
  /** The path as people write it: `nodes.n2.p2p`, `tokens[1].stores[0]`. Empty for the whole file. */
  readonly path: string
  readonly node: Node | undefined
  /** The line of the value, or of the enclosing map or list if the value is missing. */
  readonly line: number
}

export type Environment = Readonly<Record<string, string | undefined>>

/** A check for a string value. `expected` describes a valid value in error messages. */
export type TextRule = {
  readonly expected: string
  readonly test: (text: string) => boolean
  /** The value is never shown, not even in an error. */
  readonly isSecret?: boolean
}

type Bounds = { readonly min: number; readonly max: number }

/** The fields of a YAML map by their keys. Every known key has an entry, even if the file leaves it out. */
export type Fields<K extends string> = Readonly<Record<K, ConfigValue>>

/** The booleans of YAML 1.2, and the forms that Python writes. */
export const truePattern = /^(true|True|TRUE)$/
const falsePattern = /^(false|False|FALSE)$/

/** An error message shows at most this many characters of an invalid value. */
const maxShownCharacters = 120

/** Matches a space other than U+0020 in the indentation of a line, or right after its key, colon or dash. */
const unusualWhitespacePattern = /^[ -]*(?:[\w.-]+:?)?[^\P{Zs} ]/mu

export class ConfigReader {
  /** All errors, in the order in which they were found. */
  readonly errors: string[] = []
  /**
   * The errors that matter only for the bootstrap of a new cluster, such as an invalid initial token. An
   * existing cluster has its own stores, tokens and members, and does not take them from the file.
   */
  readonly bootstrapErrors: string[] = []
  /** Likely causes of the errors, which are shown first. A hint alone does not make the file invalid. */
  readonly hints: string[] = []
  /**
   * The paths of the configuration keys that the previous release of Trivet would reject. An operator must
   * change them before a downgrade.
   */
  readonly keysUnknownToPreviousRelease: string[] = []
  readonly root: ConfigValue
  readonly #file: string
  readonly #env: Environment
  readonly #lineCounter = new LineCounter()
  readonly #document: Document.Parsed

  constructor(path: string, text: string, env: Environment) {
    this.#file = basename(path)
    this.#env = env
    // YAML allows CR alone as a line end, but the parser does not.
    const source = text.replace(/\r(?!\n)/g, '\n')
    this.#document = parseDocument(source, {
      lineCounter: this.#lineCounter,
      prettyErrors: false,
      version: '1.2',
    })
    for (const { code, pos } of this.#document.errors) {
      if (code !== 'DUPLICATE_KEY') continue
      const { line } = this.#lineCounter.linePos(pos[0])
      this.errors.push(`the key "${this.#keyAt(source, pos)}" appears twice (${this.#file}:${line})`)
    }
    this.#addUnusualWhitespaceHint(source)
    this.#recordSyntaxError(source)
    this.root = { path: '', node: this.#document.contents ?? undefined, line: 1 }
  }

  /**
   * Adds a hint if the file has an unusual space character, such as a no-break space pasted from a web page.
   * YAML reads that character as part of a key, which causes misleading errors.
   */
  #addUnusualWhitespaceHint(source: string): void {
    const match = unusualWhitespacePattern.exec(source)
    if (match === null) return
    const { line } = this.#lineCounter.linePos(match.index)
    const codePoint = match[0]
      .charCodeAt(match[0].length - 1)
      .toString(16)
      .toUpperCase()
      .padStart(4, '0')
    this.hints.push(
      `expected an ordinary space, found U+${codePoint}, such as a no-break space: replace it (${this.#file}:${line})`,
    )
  }

  /** Records only the first syntax error, because it often causes the others. */
  #recordSyntaxError(source: string): void {
    const [firstError] = this.#document.errors.filter(({ code }) => code !== 'DUPLICATE_KEY')
    if (firstError === undefined) return
    const { line } = this.#lineCounter.linePos(firstError.pos[0])
    this.errors.push(
      `${syntaxMessage(firstError, source.split('\n')[line - 1] ?? '')} (${this.#file}:${line})`,
    )
  }

  /**
   * Whether the file is valid YAML. If it is not, reading its values would only produce misleading errors.
   */
  get isValidYaml(): boolean {
    return this.#document.errors.every(({ code }) => code === 'DUPLICATE_KEY')
  }

  /**
   * Records an error. An error under `stores` or `tokens` only blocks the bootstrap of a new cluster, because
   * an existing cluster ignores these sections.
   */
  addError(field: ConfigValue, text: string): void {
    if (/^(stores|tokens)([.[]|$)/.test(field.path)) this.addBootstrapError(field, text)
    else this.#recordError(field, text)
  }

  addBootstrapError(field: ConfigValue, text: string): void {
    this.bootstrapErrors.push(this.#recordError(field, text))
  }

  #recordError(field: ConfigValue, text: string): string {
    const pathPrefix = field.path === '' ? '' : `${field.path}: `
    const message = `${pathPrefix}${text} (${this.#file}:${field.line})`
    this.errors.push(message)
    return message
  }

  /**
   * Notes that the previous release of Trivet would reject this configuration key or its value. Does nothing
   * if the file leaves the key out.
   */
  recordKeyUnknownToPreviousRelease({ path, node }: ConfigValue): void {
    const shownPath = path.slice(0, maxShownCharacters)
    if (node !== undefined && !this.keysUnknownToPreviousRelease.includes(shownPath))
      this.keysUnknownToPreviousRelease.push(shownPath)
  }

  isPresent(field: ConfigValue): boolean {
    return field.node !== undefined && !(isScalar(field.node) && field.node.value === null)
  }

  /**
   * Returns the fields of a map, and records an error for each key that is not in `knownKeys`. Undefined if
   * the value is not a map.
   */
  fields<K extends string>(field: ConfigValue, knownKeys: readonly K[]): Fields<K> | undefined {
    const entries = this.entries(field)
    if (entries === undefined) return undefined
    const valuesByKey = new Map(entries)
    for (const [key, at] of valuesByKey) {
      if ((knownKeys as readonly string[]).includes(key)) continue
      const similarKey = nearestKey(key, knownKeys)
      this.addError(
        at,
        similarKey === undefined
          ? `unknown; known here: ${knownKeys.join(', ')}`
          : `unknown; did you mean ${similarKey}?`,
      )
    }
    return this.#fieldsByKey(field, knownKeys, valuesByKey)
  }

  /**
   * Like `fields`, for an optional map. If the value is left out or is not a map, all its fields are missing.
   */
  section<K extends string>(field: ConfigValue, knownKeys: readonly K[]): Fields<K> {
    return (
      (this.isPresent(field) ? this.fields(field, knownKeys) : undefined) ??
      this.#fieldsByKey(field, knownKeys)
    )
  }

  #fieldsByKey<K extends string>(
    field: ConfigValue,
    knownKeys: readonly K[],
    valuesByKey?: ReadonlyMap<string, ConfigValue>,
  ): Fields<K> {
    const missingField = (key: K) => ({
      path: this.#childPath(field, key),
      node: undefined,
      line: field.line,
    })
    return Object.fromEntries(
      knownKeys.map((key) => [key, valuesByKey?.get(key) ?? missingField(key)]),
    ) as Fields<K>
  }

  /**
   * Returns all keys of a map with their values. If the value is not a map, records an error and returns
   * undefined.
   */
  entries(field: ConfigValue): readonly (readonly [string, ConfigValue])[] | undefined {
    const node = this.#resolveAlias(field.node)
    if (!isMap(node)) {
      this.addExpectedError(field, 'a map')
      return undefined
    }
    return node.items.map((pair) => {
      const key = isScalar(pair.key) ? String(pair.key.source ?? pair.key.value) : String(pair.key)
      const value = pair.value as Node | null
      const line = this.#lineOf(pair.key as Node, field.line)
      return [key, { path: this.#childPath(field, key), node: value ?? undefined, line }] as const
    })
  }

  /** Returns the items of a list. If the value is not a list, records an error and returns undefined. */
  items(field: ConfigValue): readonly ConfigValue[] | undefined {
    const node = this.#resolveAlias(field.node)
    if (!isSeq(node)) {
      this.addExpectedError(field, 'a list')
      return undefined
    }
    return node.items.map((item, at) => {
      const value = item as Node | null
      return { path: `${field.path}[${at}]`, node: value ?? undefined, line: this.#lineOf(value, field.line) }
    })
  }

  isMap(field: ConfigValue): boolean {
    return isMap(this.#resolveAlias(field.node))
  }

  isList(field: ConfigValue): boolean {
    return isSeq(this.#resolveAlias(field.node))
  }

  text(field: ConfigValue, rule: TextRule): string | undefined {
    const text = this.#scalarText(field)
    if (text.type === 'invalid') return undefined
    if (text.type === 'text' && rule.test(text.text)) return text.text
    this.addExpectedError(
      field,
      rule.expected,
      rule.isSecret === true && text.type === 'text' ? describeSecret(text.text) : undefined,
    )
    return undefined
  }

  /**
   * Parses an optional value. Returns undefined if the value is left out. If `parse` returns undefined,
   * records an error too.
   */
  optional<Value>(
    field: ConfigValue,
    expected: string,
    parse: (text: string) => Value | undefined,
  ): Value | undefined {
    if (!this.isPresent(field)) return undefined
    const text = this.text(field, { expected, test: (givenText) => parse(givenText) !== undefined })
    return text === undefined ? undefined : parse(text)
  }

  integer(field: ConfigValue, bounds: Bounds): number | undefined {
    const parse = (text: string) =>
      /^\d{1,15}$/.test(text) ? valueIfWithinBounds(Number(text), bounds) : undefined
    return this.optional(field, `a whole number from ${bounds.min} to ${bounds.max}`, parse)
  }

  /** Reads an optional boolean, which is false by default. */
  flag(field: ConfigValue): boolean {
    const parse = (text: string) =>
      truePattern.test(text) || falsePattern.test(text) ? truePattern.test(text) : undefined
    return this.optional(field, 'true or false', parse) ?? false
  }

  /** Reads an optional duration, and returns it in milliseconds. */
  duration(field: ConfigValue, bounds: Bounds): number | undefined {
    const expected = `a duration from ${formatDuration(bounds.min)} to ${formatDuration(bounds.max)}, written like 100ms, 1s or 5m`
    return this.optional(field, expected, (text) => valueIfWithinBounds(parseDuration(text), bounds))
  }

  /** Records an error of the form "expected ..., found ...". */
  addExpectedError(field: ConfigValue, expected: string, shownValue?: string): void {
    this.addError(field, `expected ${expected}, found ${shownValue ?? this.#describeValue(field)}`)
  }

  #describeValue(field: ConfigValue): string {
    const node = this.#resolveAlias(field.node)
    if (isMap(node)) return 'a map'
    if (isSeq(node)) return 'a list'
    const text = this.#scalarText(field, { suppressesErrors: true })
    if (text.type !== 'text') return 'nothing'
    // An item of `tokens` must be a map. A string in its place may be a misplaced secret, so show only its
    // length.
    if (/^tokens(\[\d+\])?$/.test(field.path)) return `a text of ${[...text.text].length} characters`
    const sourceText = isScalar(node) ? (node.source ?? '') : ''
    const value = field.path.startsWith('tokens[') && sourceText.includes('${') ? sourceText : text.text
    const isAddress = /^(nodes|listen|http)\b|\.(issuer|keys)$/.test(field.path) || value.includes('://')
    const shownValue = isAddress ? withoutSecrets(value) : value
    return JSON.stringify(
      shownValue.length > maxShownCharacters ? `${shownValue.slice(0, maxShownCharacters)}...` : shownValue,
    )
  }

  /**
   * Returns a scalar exactly as the file spells it, so that `1.0` and `007` do not change. References to
   * environment variables are replaced.
   */
  #scalarText(
    field: ConfigValue,
    options: { readonly suppressesErrors?: boolean } = {},
  ): { readonly type: 'text'; readonly text: string } | { readonly type: 'absent' | 'invalid' } {
    const node = this.#resolveAlias(field.node)
    if (!isScalar(node) || node.value === null) return { type: 'absent' }
    const { value, source, type } = node as Scalar
    const sourceText = type === 'PLAIN' && source !== undefined ? source : String(value)
    let hasUnsetVariable = false
    const text = sourceText.replace(/\$\{([^}]*)\}/g, (reference, name: string) => {
      const variable = this.#env[name] ?? this.#variableFromFile(field, name)
      // Strip trailing line breaks. An environment file that was written on Windows leaves a carriage return
      // in each value.
      if (variable !== undefined) return variable.replace(/[\r\n]+$/, '')
      hasUnsetVariable = true
      if (options.suppressesErrors !== true)
        this.addError(field, `the environment variable ${name || reference} is not set`)
      return ''
    })
    return hasUnsetVariable ? { type: 'invalid' } : { type: 'text', text }
  }

  /**
   * Reads the variable `NAME` from the file whose path is in `NAME_FILE`, because containers get their
   * secrets as files.
   */
  #variableFromFile(field: ConfigValue, name: string): string | undefined {
    const path = this.#env[`${name}_FILE`]
    if (path === undefined || path === '') return undefined
    try {
      return readFileSync(path, 'utf8')
    } catch (error) {
      const reason = messageOf(error)
      this.addError(field, `the file that ${name}_FILE names cannot be read: ${reason}`)
      return ''
    }
  }

  #resolveAlias(node: Node | undefined): Node | undefined {
    return isAlias(node) ? (node.resolve(this.#document) ?? undefined) : node
  }

  #lineOf(node: Node | null | undefined, fallback: number): number {
    const offset = node?.range?.[0]
    return offset === undefined ? fallback : this.#lineCounter.linePos(offset).line
  }

  #childPath(field: ConfigValue, key: string): string {
    return field.path === '' ? key : `${field.path}.${key}`
  }

  #keyAt(source: string, [start]: readonly [number, number]): string {
    return /^[^\s:,}]+/.exec(source.slice(start))?.[0] ?? '?'
  }
}

export function valueIfWithinBounds(value: number | undefined, { min, max }: Bounds): number | undefined {
  return value !== undefined && value >= min && value <= max ? value : undefined
}

/**
 * Detects duplicates. If `value` was seen before, this returns the path where it was seen. Otherwise it
 * remembers the value in `pathsByValue`.
 */
export function pathOfEarlierDuplicate(
  pathsByValue: Map<string, string>,
  value: string | undefined,
  at: ConfigValue,
): string | undefined {
  if (value === undefined) return undefined
  const earlierPath = pathsByValue.get(value)
  if (earlierPath === undefined) pathsByValue.set(value, at.path)
  return earlierPath
}

function describeSecret(text: string): string {
  return `one of ${[...text].length} characters`
}

function syntaxMessage({ code, message }: YAMLParseError, line: string): string {
  if (code === 'MULTIPLE_DOCS') return 'expected one YAML document, found another after it'
  const variable = /[{,[].*?[^"'](\$\{\w+\})/.exec(line)?.[1]
  // Suggest quotes for an unquoted `${...}`. Within an inline map, YAML reads its closing brace as the end of
  // the map.
  const hint = variable === undefined ? '' : `; within { } and [ ], put quotes around "${variable}"`
  return `invalid YAML: ${message.split('\n')[0] ?? message}${hint}`
}

/** Returns the known key that differs from `key` by at most two letters, for a "did you mean" hint. */
function nearestKey(key: string, knownKeys: readonly string[]): string | undefined {
  const keysByDistance = knownKeys
    .map((candidate) => ({ candidate, distance: editDistance(key.toLowerCase(), candidate.toLowerCase()) }))
    .sort((a, b) => a.distance - b.distance)
  const [closestMatch] = keysByDistance
  const isSimilarEnough =
    closestMatch !== undefined &&
    closestMatch.distance <= Math.min(2, Math.floor(closestMatch.candidate.length / 2))
  return isSimilarEnough ? closestMatch.candidate : undefined
}

/** The Levenshtein distance, computed row by row. */
function editDistance(a: string, b: string): number {
  let previousRow = Array.from({ length: b.length + 1 }, (_, at) => at)
  for (let i = 1; i <= a.length; i++) {
    const nextRow = [i]
    for (let j = 1; j <= b.length; j++) {
      const substitutionCost = (previousRow[j - 1] ?? 0) + (a[i - 1] === b[j - 1] ? 0 : 1)
      nextRow.push(Math.min(substitutionCost, (previousRow[j] ?? 0) + 1, (nextRow[j - 1] ?? 0) + 1))
    }
    previousRow = nextRow
  }
  return previousRow[b.length] ?? 0
}
