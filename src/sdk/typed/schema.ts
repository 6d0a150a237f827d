// Checks JSON values with any library that implements Standard Schema.

import { messageOf } from '../../protocol/errors.ts'
import { comparableJsonOf, differenceOf, type ValuePath } from './parts.ts'

/** The part of Standard Schema (standardschema.dev, version 1) that the SDK uses. */
export type StandardSchema<Input = unknown, Output = Input> = {
  readonly '~standard': {
    readonly version: 1
    readonly vendor: string
    readonly validate: (value: unknown) => SchemaResult<Output> | Promise<SchemaResult<Output>>
    readonly types?: { readonly input: Input; readonly output: Output } | undefined
  }
}

type SchemaResult<Output> =
  { readonly value: Output; readonly issues?: undefined } | { readonly issues: readonly SchemaIssue[] }

export type SchemaIssue = {
  readonly message: string
  readonly path?: readonly (PropertyKey | { readonly key: PropertyKey })[] | undefined
}

/** The JSON to store, and the output that a later read of that JSON returns. */
export type EncodedValue<Output> = { readonly jsonText: string; readonly value: Output }

/** Thrown when a value does not match its schema, in a write or in a read of a stored value. */
export class SchemaError extends TypeError {
  override readonly name = 'SchemaError'
  readonly key: string
  readonly issues: readonly SchemaIssue[]

  constructor(key: string, issues: readonly SchemaIssue[]) {
    super(
      `The value of ${JSON.stringify(key)} does not match its schema: ${issues.map(issueText).join('; ')}`,
    )
    this.key = key
    this.issues = issues
  }
}

/** Validates a value, and resolves with the schema's output. Rejects with a `SchemaError`. */
export async function validateOrThrow<Output>(
  schema: StandardSchema<unknown, Output>,
  key: string,
  value: unknown,
): Promise<Output> {
  const result = await schema['~standard'].validate(value)
  if (result.issues !== undefined) throw new SchemaError(key, result.issues)
  return result.value
}

/**
 * Parses and validates a stored value, and resolves with the schema's output. Rejects with a `SchemaError`.
 */
export async function decodeAndValidate<Output>(
  schema: StandardSchema<unknown, Output>,
  key: string,
  value: Uint8Array,
): Promise<Output> {
  let parsedValue: unknown
  try {
    parsedValue = JSON.parse(new TextDecoder('utf-8', { fatal: true }).decode(value))
  } catch (error) {
    const reason = messageOf(error)
    throw new SchemaError(key, [{ message: `it is not JSON (${reason})` }])
  }
  return validateOrThrow(schema, key, parsedValue)
}

/**
 * Builds the error for a value whose JSON form fails the schema. The value itself may be valid, such as a
 * `Date` that JSON turns into a string. In that case the error also says that the conversion to JSON is the
 * cause.
 */
export async function unreadableValueError(
  schema: StandardSchema,
  { key, value }: { readonly key: string; readonly value: unknown },
  issues: readonly SchemaIssue[],
): Promise<SchemaError> {
  if ((await schema['~standard'].validate(value)).issues !== undefined) return new SchemaError(key, issues)
  const message = 'the value is stored as JSON, so let the schema accept its JSON form'
  return new SchemaError(key, [...issues, { message }])
}

/** Runs the schema on a value that the SDK has made up. A transform that throws for that value has rejected it. */
export async function trialRun(schema: StandardSchema, value: unknown): Promise<SchemaResult<unknown>> {
  try {
    return await schema['~standard'].validate(value)
  } catch (error) {
    return { issues: [{ message: messageOf(error) }] }
  }
}

/**
 * The first path at which `output` differs from the output of the encoded value. A part that differs at each
 * run, such as a random default, does not count.
 */
export async function changeOfOutput(
  schema: StandardSchema,
  encoded: EncodedValue<unknown>,
  output: unknown,
): Promise<ValuePath | undefined> {
  if (comparableJsonOf(output) === undefined) return []
  if (differenceOf(encoded.value, output) === undefined) return undefined
  const again = await schema['~standard'].validate(JSON.parse(encoded.jsonText))
  return differenceOf(encoded.value, output, again.issues === undefined ? again.value : encoded.value)
}

export function pathOfIssue({ path = [] }: SchemaIssue): ValuePath {
  return Array.from(path, (segment) => String(typeof segment === 'object' ? segment.key : segment))
}

function issueText(issue: SchemaIssue): string {
  const path = pathOfIssue(issue)
  return path.length === 0 ? issue.message : `${path.join('.')}: ${issue.message}`
}
