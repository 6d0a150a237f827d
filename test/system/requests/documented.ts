// The responses that the documentation permits, read from the pages in `docs` and from a node's OpenAPI
// document.

import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { Errors } from 'typebox/value'
import { dereferenced } from '../../support/openapi-requests.ts'

function page(name: string): string {
  return readFileSync(new URL(`../../../docs/${name}.md`, import.meta.url), 'utf8')
}

function quoted(text: string): string[] {
  return [...text.matchAll(/`([\w-]+)`/g)].map(([, word = '']) => word)
}

/** The HTTP status of each error code. `internal` is omitted, because it always indicates a bug. */
export const errorStatuses: ReadonlyMap<string, number> = new Map(
  [...page('rest').matchAll(/^\| (?!500)([45]\d\d) +\|([^|]*)/gm)].flatMap(([, status, codes = '']) =>
    quoted(codes).map((code) => [code, Number(status)] as const),
  ),
)

const [, redisErrorSection = ''] = page('redis').split(/^## Errors$/m)

/** The codes that begin a row of the table of Redis errors. Words may follow the codes in their cell. */
export const redisErrors: ReadonlySet<string> = new Set(
  [...redisErrorSection.matchAll(/^\| ((?:`[A-Z]+` )+)/gm)].flatMap(([, codes = '']) => quoted(codes)),
)

type Responses = Record<string, { content?: Record<string, { schema: object }> }>
type Document = { paths: Record<string, Record<string, { responses: Responses }>> }

let document: Promise<Document> | undefined

/**
 * Rejects unless the OpenAPI document permits this successful response. `json` is undefined if the body is
 * not JSON.
 */
export async function checkSuccess(
  port: number,
  { method, route }: { readonly method: string; readonly route: string },
  { status, json }: { readonly status: number; readonly json: string | undefined },
): Promise<void> {
  document ??= fetch(`http://127.0.0.1:${port}/openapi.json`).then(async (response) =>
    dereferenced((await response.json()) as Document),
  )
  const operation = (await document).paths[route]?.[method === 'HEAD' ? 'get' : method.toLowerCase()]
  const response = operation?.responses[status]
  assert(response !== undefined, `OpenAPI has no status ${status} for ${method} ${route}`)
  const schema = response.content?.['application/json']?.schema
  if (schema === undefined || json === undefined) return
  const [error] = Errors(schema, JSON.parse(json))
  assert(
    error === undefined,
    `the body does not match OpenAPI at ${error?.instancePath}: ${error?.message}: ${json.slice(0, 500)}`,
  )
}
