// Generates requests from the OpenAPI document: the parameters of each operation, example values, and the
// responses that it may give.

import { Errors } from 'typebox/schema'
import type { Answered } from './http-client.ts'

/** The subset of JSON Schema that this file uses. */
export type JsonSchema = {
  readonly type?: string
  readonly enum?: readonly unknown[]
  readonly const?: unknown
  readonly anyOf?: readonly JsonSchema[]
  readonly oneOf?: readonly JsonSchema[]
  readonly properties?: Readonly<Record<string, JsonSchema>>
  readonly required?: readonly string[]
  readonly additionalProperties?: unknown
  readonly items?: JsonSchema
  readonly pattern?: string
  readonly minimum?: number
  readonly maximum?: number
  readonly maxLength?: number
  readonly minItems?: number
  readonly maxItems?: number
  readonly examples?: readonly unknown[]
}

export type Parameter = {
  readonly name: string
  readonly in: 'path' | 'query' | 'header'
  readonly required?: boolean
  readonly schema: JsonSchema
}

type Content = Readonly<Record<string, { readonly schema?: JsonSchema; readonly example?: unknown }>>

export type Operation = {
  readonly method: string
  /** The path template, such as `/v1/stores/{store}`. */
  readonly path: string
  readonly parameters: readonly Parameter[]
  /** The schemas of the body by media type; undefined when the operation takes no body. */
  readonly body: Content | undefined
  /** The response schemas by status code, including `default`. */
  readonly responses: Readonly<Record<string, Content>>
}

type Raw = Readonly<Record<string, unknown>>

/** Copies a document, and replaces each `$ref` with its target. */
export function dereferenced<Document>(document: Document): Document {
  const visit = (node: unknown): unknown => {
    if (typeof node !== 'object' || node === null) return node
    if (Array.isArray(node)) return node.map(visit)
    if (!('$ref' in node))
      return Object.fromEntries(Object.entries(node).map(([name, one]) => [name, visit(one)]))
    const steps = String(node.$ref).slice(2).split('/')
    const target = steps.reduce<unknown>((at, name) => Object(at)[name], document)
    if (target === undefined) throw new Error(`${node.$ref} is not in the document`)
    return visit(target)
  }
  return visit(document) as Document
}

/** Every operation of a document. */
export function operationsOf(document: Raw): readonly Operation[] {
  const contentOf = (node: unknown): Content => Object(node).content ?? {}
  const paths = Object.entries(Object(dereferenced(document)['paths']) as Raw)
  return paths.flatMap(([path, item]) =>
    Object.entries(Object(item) as Raw).map(([method, node]) => {
      const raw = node as Raw
      const responses = Object.entries(Object(raw['responses'] ?? {}) as Raw)
      return {
        method: method.toUpperCase(),
        path,
        parameters: (raw['parameters'] ?? []) as readonly Parameter[],
        body: raw['requestBody'] === undefined ? undefined : contentOf(raw['requestBody']),
        responses: Object.fromEntries(responses.map(([status, answer]) => [status, contentOf(answer)])),
      }
    }),
  )
}

export function nameOf({ method, path }: Operation): string {
  return `${method} ${path}`
}

/** Candidate strings for sample values. Each matches some pattern in the document. */
const texts = [
  'text',
  'sample',
  '1h',
  'Zm9v',
  '12D3KooWBmAwcd4PJNJvfV89HwE48nwkRmAgo8Vy3uQEyNNHBox2',
  '1',
  'a-secret-of-the-samples-0123456789',
]

/** Generates a value that matches the schema. It has only the required properties, unless `all` is true. */
export function sampleOf(schema: JsonSchema, all = false): unknown {
  const { type, enum: values, const: constant, anyOf, oneOf, examples } = schema
  if (examples?.[0] !== undefined) return examples[0]
  if (constant !== undefined) return constant
  if (values !== undefined) return values[0]
  const [first] = anyOf ?? oneOf ?? []
  if (first !== undefined) return sampleOf(first, all)
  switch (type) {
    case 'integer':
    case 'number':
      return schema.minimum ?? 1
    case 'boolean':
      return true
    case 'array':
      return Array.from({ length: schema.minItems ?? 0 }, () => sampleOf(schema.items ?? {}, all))
    case 'object': {
      const { properties = {}, required = [] } = schema
      const names = Object.keys(properties).filter((name) => all || required.includes(name))
      return Object.fromEntries(names.map((name) => [name, sampleOf(properties[name] ?? {}, all)]))
    }
    case 'string': {
      const pattern = new RegExp(schema.pattern ?? '')
      return texts.find((text) => pattern.test(text)) ?? 'text'
    }
    default:
      return 'text'
  }
}

/** Describes how a response violates the OpenAPI document, or returns undefined if it conforms. */
export function schemaViolation(operation: Operation, answer: Answered): string | undefined {
  const { responses } = operation
  const type = (answer.headers['content-type'] ?? '').split(';')[0] ?? ''
  const isError = answer.status >= 400
  const content = responses[answer.status] ?? (isError ? responses['default'] : undefined)
  if (content === undefined) return `the status ${answer.status} is not documented`
  if (answer.body.length === 0) {
    // Some bodies are not checked: a value may be empty, and only the headers of a stream were read.
    const isEmpty =
      Object.keys(content).length === 0 ||
      content['*/*'] !== undefined ||
      (type === 'text/event-stream' && content[type] !== undefined)
    return isEmpty || operation.method === 'HEAD' || answer.status === 304
      ? undefined
      : 'a body is documented and none came'
  }
  const media = content[type] ?? content['*/*']
  if (media === undefined) return `the media type ${type} is not documented for ${answer.status}`
  if (media.schema === undefined || !/json$/.test(type)) return undefined
  const errors = Errors(strict(media.schema), answer.json)[1]
  return errors.length === 0 ? undefined : JSON.stringify(errors.slice(0, 3))
}

/** Copies a schema and forbids additional fields, because every field of a response must be documented. */
function strict(schema: JsonSchema): JsonSchema {
  const { properties, items, anyOf, oneOf } = schema
  return {
    ...schema,
    ...(properties === undefined
      ? {}
      : {
          properties: Object.fromEntries(
            Object.entries(properties).map(([name, one]) => [name, strict(one)]),
          ),
          additionalProperties: schema.additionalProperties ?? false,
        }),
    ...(items === undefined ? {} : { items: strict(items) }),
    ...(anyOf === undefined ? {} : { anyOf: anyOf.map(strict) }),
    ...(oneOf === undefined ? {} : { oneOf: oneOf.map(strict) }),
  }
}
