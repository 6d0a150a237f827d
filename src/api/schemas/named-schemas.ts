// Moves the schemas that have a `title` to the components of an OpenAPI document, so that generators name
// their types after them.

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
    const copy = Object.fromEntries(Object.entries(node).map(([name, child]) => [name, visit(child)]))
    const { title } = copy
    // A `title` alone does not identify a schema, because the document's `info` object has a title too. So
    // the object must also have a schema keyword.
    if (typeof title !== 'string' || !['type', 'enum', 'anyOf'].some((keyword) => keyword in copy))
      return copy
    if (!isDeepStrictEqual(schemas.get(title) ?? copy, copy))
      throw new Error(`two schemas have the title ${title}`)
    schemas.set(title, copy)
    return { $ref: `#/components/schemas/${title}` }
  }
  const documentWithReferences = visit(document) as Document
  const sortedSchemas = [...schemas].sort(([a], [b]) => (a < b ? -1 : 1))
  return {
    ...documentWithReferences,
    components: { ...documentWithReferences.components, schemas: Object.fromEntries(sortedSchemas) },
  }
}
