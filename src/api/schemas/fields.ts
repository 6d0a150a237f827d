// The building blocks of the request schemas.

import * as Type from '../../protocol/json-schema.ts'

type OptionalField<Value> = Type.OptionalSchema<Type.Schema<Value>>

/**
 * The schema of an object that allows no other fields. With a `title`, generated clients get a type of that
 * name.
 */
export function closedObject<Fields extends Type.Properties>(
  fields: Fields,
  title?: string,
  extraKeywords?: object,
): Type.ObjectSchema<Fields> {
  return Type.Object(fields, { ...(title && { title }), additionalProperties: false, ...extraKeywords })
}

export const optionalText = (description: string): OptionalField<string> =>
  Type.Optional(Type.String({ description }))

export const optionalFlag = (description: string): OptionalField<boolean> =>
  Type.Optional(Type.Boolean({ description }))

/** The schema of an optional revision or log index. */
export const optionalRevisionOrLogIndex = (description: string): OptionalField<number> =>
  Type.Optional(Type.Integer({ minimum: 0, maximum: Number.MAX_SAFE_INTEGER, description }))

export const optionalLimit = (maximum: number, description: string): OptionalField<number> =>
  Type.Optional(Type.Integer({ minimum: 1, maximum, description }))
