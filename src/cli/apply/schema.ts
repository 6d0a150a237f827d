// Checks a source against a JSON Schema, as one object with a field for each name.

import { Ajv, type AnySchema, type ErrorObject, type ValidateFunction } from 'ajv'
import { Ajv2019 } from 'ajv/dist/2019.js'
import { Ajv2020 } from 'ajv/dist/2020.js'
import formats from 'ajv-formats'
import { jsonType } from '../../sdk/operations.ts'
import { warn } from '../ignored-flags.ts'
import { readBytes } from '../input.ts'
import { visible } from '../terminal-text.ts'
import type { ApplyFlags } from './flags.ts'
import { jsonTreeBytes, parseJson } from './json.ts'
import { requireMemory } from './memory.ts'
import { parseFile, type Source, withPath } from './source.ts'

const maxErrors = 20

/** By the middle of their addresses. An address without one means the latest draft. */
const dialects: Readonly<Record<string, typeof Ajv | typeof Ajv2019 | typeof Ajv2020>> = {
  'draft-07/': Ajv,
  'draft/2019-09/': Ajv2019,
  'draft/2020-12/': Ajv2020,
  '': Ajv2020,
}

/** Rejects with a line for each violation. These name the field and the rule, but not the value. */
export async function checkSchema(
  source: Source,
  schemaPath: string,
  { hideValues }: Pick<ApplyFlags, 'hideValues'> = {},
): Promise<void> {
  const schema = parseFile({ path: schemaPath, bytes: await readBytes(schemaPath) }, parseJson)
  const validate = compile(schema, schemaPath)
  requireMemoryForValues(source)
  const fields = Array.from(source.values, ([name, { value, contentType }]) => [
    name,
    contentType === jsonType
      ? parseFile({ path: name, bytes: value, hideValues }, parseJson)
      : value.toString(),
  ])
  if (validate(Object.fromEntries(fields))) return
  const errors = validate.errors ?? []
  const schemaText = JSON.stringify(schema)
  // A name inside a value is a part of that value, unless the schema has it too.
  const shown = (name: string): string =>
    !hideValues || schemaText.includes(JSON.stringify(name)) ? name : '*'
  const lines = errors.slice(0, maxErrors).map((error) => lineOf(error, shown))
  if (errors.length > maxErrors) lines.push(`and ${errors.length - maxErrors} more`)
  throw new Error([`The source does not match the schema ${schemaPath}:`, ...lines].join('\n  '))
}

/** The check holds all values at once. A parsed value takes about an eighth of its syntax tree. */
function requireMemoryForValues({ values }: Source): void {
  let bytes = 0
  try {
    for (const { value, contentType } of values.values()) {
      bytes += 2 * value.length
      requireMemory(bytes)
      if (contentType === jsonType) bytes += jsonTreeBytes(value.toString()) / 8
    }
    requireMemory(bytes)
  } catch (error) {
    throw withPath('With --schema, the source', error)
  }
}

function compile(schema: unknown, path: string): ValidateFunction {
  // `$async` is the library's own keyword. With it the result would be a promise, which counts as true.
  const { $schema = '', $async } = Object(schema) as { $schema?: unknown; $async?: unknown }
  if ($async) throw new Error(`The schema ${path} must not have $async.`)
  const middle = /^https?:\/\/json-schema\.org\/(.*)schema#?$/.exec(String($schema))?.[1]
  const dialect = middle !== undefined && Object.hasOwn(dialects, middle) ? dialects[middle] : undefined
  const Validator = dialect ?? Ajv2020
  // The library knows one spelling of each address. Without an address it takes the dialect of the class.
  const unnamed = dialect === undefined ? schema : { ...Object(schema), $schema: undefined }
  // A misspelled keyword checks nothing. It is no error, because editors have keywords of their own.
  const note = (message: unknown) =>
    warn(`The schema ${path}: ${String(message).replace('strict mode: ', '')}`)
  const ajv = new Validator({
    allErrors: true,
    ownProperties: true,
    strict: false,
    strictSchema: 'log',
    logger: { log: note, warn: note, error: () => {} },
  })
  formats.default(ajv)
  try {
    return ajv.compile(unnamed as AnySchema)
  } catch (cause) {
    const reason = cause instanceof Error ? cause.message : String(cause)
    throw new Error(`${path} must be a JSON Schema of draft 7, 2019-09 or 2020-12, in one file: ${reason}.`, {
      cause,
    })
  }
}

function lineOf(
  { instancePath, keyword, message, params }: ErrorObject,
  shown: (name: string) => string,
): string {
  if (instancePath === '' && keyword === 'type')
    return 'the schema must describe an object; put a rule for every value under additionalProperties'
  const [key = '', ...inner] = instancePath
    .slice(1)
    .split('/')
    .map((step) => step.replaceAll('~1', '/').replaceAll('~0', '~'))
  const path = [key, ...inner.map(shown)].join('/')
  const extra = params['additionalProperty'] ?? params['unevaluatedProperty']
  const detail = extra === undefined ? params['allowedValues'] : instancePath === '' ? extra : shown(extra)
  const suffix = detail === undefined ? '' : `: ${JSON.stringify(detail)}`
  return `${instancePath === '' ? 'the source' : visible(path)} ${message}${suffix}`
}
