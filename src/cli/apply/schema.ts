// Checks a source against a JSON Schema, as one object with a field for each name.

import { Ajv, type AnySchema, type ErrorObject, type ValidateFunction } from 'ajv'
import { Ajv2019 } from 'ajv/dist/2019.js'
import { Ajv2020 } from 'ajv/dist/2020.js'
import formats from 'ajv-formats'
import { jsonType } from '../../sdk/operations.ts'
import { warn } from '../ignored-flags.ts'
import { readBytes } from '../input.ts'
import { visible } from '../terminal-text.ts'
import { parseJson } from './json.ts'
import { parseFile, type Source } from './source.ts'

const maxErrors = 20

/** Rejects with a line for each violation. These name the field and the rule, but not the value. */
export async function checkSchema(source: Source, schemaPath: string): Promise<void> {
  const validate = compile(parseFile(schemaPath, await readBytes(schemaPath), parseJson), schemaPath)
  const fields = Array.from(source, ([name, { value, contentType }]) => [
    name,
    contentType === jsonType ? parseFile(name, value, parseJson) : value.toString(),
  ])
  if (validate(Object.fromEntries(fields))) return
  const errors = validate.errors ?? []
  const lines = errors.slice(0, maxErrors).map(lineOf)
  if (errors.length > maxErrors) lines.push(`and ${errors.length - maxErrors} more`)
  throw new Error([`The source does not match the schema ${schemaPath}:`, ...lines].join('\n  '))
}

function compile(schema: unknown, path: string): ValidateFunction {
  // `$async` is the library's own keyword. With it the result would be a promise, which counts as true.
  const { $schema = '', $async } = Object(schema) as { $schema?: unknown; $async?: unknown }
  if ($async) throw new Error(`The schema ${path} must not have $async.`)
  const Validator = /draft-07/.test(String($schema))
    ? Ajv
    : /2019-09/.test(String($schema))
      ? Ajv2019
      : Ajv2020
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
    return ajv.compile(schema as AnySchema)
  } catch (cause) {
    const reason = cause instanceof Error ? cause.message : String(cause)
    throw new Error(`${path} must be a JSON Schema of draft 7, 2019-09 or 2020-12, in one file: ${reason}.`, {
      cause,
    })
  }
}

function lineOf({ instancePath, keyword, message, params }: ErrorObject): string {
  if (instancePath === '' && keyword === 'type')
    return 'the schema must describe an object; put a rule for every value under additionalProperties'
  const path = instancePath.slice(1).replaceAll('~1', '/').replaceAll('~0', '~')
  const detail = params['additionalProperty'] ?? params['unevaluatedProperty'] ?? params['allowedValues']
  const suffix = detail === undefined ? '' : `: ${JSON.stringify(detail)}`
  return `${instancePath === '' ? 'the source' : visible(path)} ${message}${suffix}`
}
