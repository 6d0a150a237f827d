// Prepares the schemas of an OpenAPI document for generators of clients. Schemas that have a `title` move to
// the components, so that generators name their types after them.

import { isDeepStrictEqual } from 'node:util'

/**
 * Returns a copy of the document with references in place of titled schemas. Throws if two different schemas
 * have one title.
 */
export function extractTitledSchemas<Document extends { readonly components?: object }>(
  document: Document,
): Document {
  const schemas = new Map<string, object>()
  const visit = (node: unknown): unknown => {
    if (typeof node !== 'object' || node === null) return node
    if (Array.isArray(node)) return node.map(visit)
    const copy = Object.fromEntries(
      Object.entries(withGeneratorHints(node)).map(([name, child]) => [name, visit(child)]),
    )
    const { title } = copy
    // A `title` alone does not identify a schema, because the document's `info` object has a title too. So
    // the object must also have a schema keyword.
    if (typeof title !== 'string' || !['type', 'enum', 'anyOf', 'oneOf'].some((keyword) => keyword in copy))
      return copy
    if (!isDeepStrictEqual(schemas.get(title) ?? copy, copy))
      throw new Error(`two schemas have the title ${title}`)
    schemas.set(title, copy)
    return { $ref: referenceTo(title) }
  }
  const documentWithReferences = visit(document) as Document
  const sortedSchemas = [...schemas].sort(([a], [b]) => (a < b ? -1 : 1))
  return {
    ...documentWithReferences,
    components: { ...documentWithReferences.components, schemas: Object.fromEntries(sortedSchemas) },
  }
}

function referenceTo(title: string | undefined): string {
  return `#/components/schemas/${title}`
}

type Schema = {
  readonly type?: unknown
  readonly title?: string
  readonly anyOf?: readonly Schema[]
  readonly properties?: { readonly op?: { readonly const?: string } }
}

/** Adds to a schema what generators need, and validation does not. Returns other objects unchanged. */
function withGeneratorHints(schema: Schema): object {
  // An integer without a format gets 32 bits, which is too few for revisions and sizes.
  if (schema.type === 'integer') return { ...schema, format: 'int64' }
  // Generators merge the members of an `anyOf` into one type, but keep those of a `oneOf` apart. Both mean
  // the same here, because no value fits two members of our unions.
  const { anyOf: oneOf, ...keywords } = schema
  if (oneOf === undefined || oneOf.some(({ type }) => type === 'null')) return schema
  const mapping = oneOf.map(({ properties, title }) => [properties?.op?.const, referenceTo(title)])
  if (mapping.some(([op]) => op === undefined)) return { ...keywords, oneOf }
  return { ...keywords, oneOf, discriminator: { propertyName: 'op', mapping: Object.fromEntries(mapping) } }
}
