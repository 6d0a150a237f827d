// Builds JSON schemas with the static types of typebox, without its builder, whose 430 modules took 6 MB in every node.

import type * as typebox from 'typebox'

/** Marks a schema as that of an optional property. Hidden, because it is no keyword of JSON Schema. */
const optional = '~optional'

const schemas = {
  Array: (items: object, options?: object) => ({ type: 'array', items, ...options }),
  Boolean: (options?: object) => ({ type: 'boolean', ...options }),
  Enum: (values: readonly unknown[], options?: object) => ({ enum: values, ...options }),
  Integer: (options?: object) => ({ type: 'integer', ...options }),
  Intersect: (allOf: readonly object[], options?: object) => ({ allOf, ...options }),
  Literal: (value: string | number | boolean, options?: object) => ({
    type: typeof value,
    const: value,
    ...options,
  }),
  Null: () => ({ type: 'null' }),
  Number: (options?: object) => ({ type: 'number', ...options }),
  Object: (properties: Readonly<Record<string, object>>, options?: object) => {
    const required = Object.keys(properties).filter(
      (name) => !Object.hasOwn(properties[name] ?? {}, optional),
    )
    return { type: 'object', ...(required.length === 0 ? {} : { required }), properties, ...options }
  },
  Optional: (schema: object) => Object.defineProperty({ ...schema }, optional, { value: true }),
  String: (options?: object) => ({ type: 'string', ...options }),
  Union: (anyOf: readonly object[], options?: object) => ({ anyOf, ...options }),
  Unknown: (options?: object) => ({ ...options }),
}

/** The functions of typebox's `Type` that are used here, with their types. They make the same schemas. */
export const Type = schemas as unknown as Pick<typeof typebox, keyof typeof schemas>
