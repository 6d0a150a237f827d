// Serializes responses as JSON by their schemas: only the fields that a schema names, with the required
// fields first. Fastify's own serializer does the same, but it loads ajv, which takes 3 MB in every node.

import type { FastifySerializerCompiler } from 'fastify'

/**
 * The keywords of a schema that decide which fields are written. A value whose schema has none of them is
 * written unchanged.
 */
type SchemaShape = {
  readonly type?: unknown
  readonly properties?: Readonly<Record<string, SchemaShape>>
  readonly required?: readonly string[]
  readonly items?: SchemaShape
}

type FieldSelector = (value: unknown) => unknown

/** The compiler for Fastify's `setSerializerCompiler`. */
export const compileSerializer: FastifySerializerCompiler<SchemaShape> = ({ schema }) => {
  const selectFields = fieldSelectorOf(schema)
  return (response) => JSON.stringify(selectFields(response))
}

function fieldSelectorOf({ properties, required = [], items }: SchemaShape): FieldSelector {
  if (items !== undefined) {
    const selectFields = fieldSelectorOf(items)
    return (value) => (Array.isArray(value) ? value.map(selectFields) : value)
  }
  if (properties === undefined) return (value) => value
  const names = Object.keys(properties)
  const orderedNames = [...required, ...names.filter((name) => !required.includes(name))]
  const fields = orderedNames.map((name) => ({ name, selectFields: fieldSelectorOf(properties[name] ?? {}) }))
  return (value) => {
    if (typeof value !== 'object' || value === null) return value
    const selectedFields: Record<string, unknown> = {}
    for (const { name, selectFields } of fields) {
      const fieldValue: unknown = Reflect.get(value, name)
      if (fieldValue !== undefined) selectedFields[name] = selectFields(fieldValue)
    }
    return selectedFields
  }
}
