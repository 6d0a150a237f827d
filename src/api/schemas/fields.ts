// The shapes that the schemas of requests are made of.

import * as Type from '../../protocol/json-schema.ts'

/** An object that has no other fields. With a `title`, generated clients get a type of that name. */
export function closed<Fields extends Type.Properties>(fields: Fields, title?: string, notes?: object) {
  return Type.Object(fields, { ...(title && { title }), additionalProperties: false, ...notes })
}

export const text = (description: string) => Type.Optional(Type.String({ description }))

export const flag = (description: string) => Type.Optional(Type.Boolean({ description }))

/** A revision or an index of the log. */
export const position = (description: string) =>
  Type.Optional(Type.Integer({ minimum: 0, maximum: Number.MAX_SAFE_INTEGER, description }))

export const limit = (maximum: number, description: string) =>
  Type.Optional(Type.Integer({ minimum: 1, maximum, description }))
