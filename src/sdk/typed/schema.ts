// Checks JSON values with any library that implements Standard Schema.

import { messageOf } from '../../protocol/errors.ts'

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

function issueText({ message, path = [] }: SchemaIssue): string {
  const pathSegments = path.map((segment) => String(typeof segment === 'object' ? segment.key : segment))
  return pathSegments.length === 0 ? message : `${pathSegments.join('.')}: ${message}`
}
