// Generates the OpenAPI 3.1 document from the schemas of the routes, and adds the headers and bodies that are
// not JSON.

import swagger from '@fastify/swagger'
import type { FastifyInstance } from 'fastify'
import type { TSchema } from 'typebox'
import { Problem } from '../../protocol/problem.ts'
import {
  defaultContentType,
  msgpackType,
  ndjsonType,
  problemType,
  headers as trivetHeaders,
} from '../../protocol/rest.ts'
import { rowFramesType } from '../../protocol/row-frames.ts'
import { extractTitledSchemas } from './named-schemas.ts'

const requestHeaderDescriptions: Readonly<Record<string, string>> = {
  'if-match':
    'Only if the key is at one of these revisions, or with * if it exists: `"17"`. A `W/` from a proxy is ignored',
  'if-none-match':
    'On a write only `*`: only if the key does not exist. On a read: respond with 304 if the key has this ETag',
  'idempotency-key':
    'A unique id for this write, 1 to 128 visible ASCII characters. A retry within ten minutes has no effect, and gets the first response with `Idempotency-Replayed: true`',
  'trivet-session':
    '`<id>; seq=<n>; acked=<m>`: the n-th write of a session. A retry gets the first response; outcomes up to `acked` are forgotten',
  'last-event-id': 'Resume after the event with this id',
  'trivet-timeout': 'How long the node may take: a duration from 10ms to 60s, 5s by default',
}

/** The information that a route adds to the OpenAPI document besides its validating schemas. */
export type OpenApiOverrides = {
  readonly headers?: readonly string[]
  readonly body?: object
  /** The documented responses, by HTTP status. */
  readonly response?: Readonly<Record<number, object>>
  readonly security?: readonly []
}

export const eventStreamResponse = {
  description: `Events: set, delete, expire, progress; at the end lagged, compacted, revoked, store-dropped or closing. If Accept also has ${rowFramesType}, the keys of a snapshot come in events rows`,
  content: { 'text/event-stream': { schema: { type: 'string' } } },
}

/**
 * Documents a body of any content type. It lists `application/octet-stream` in addition to the wildcard type,
 * because generators of API clients ignore the wildcard.
 */
export const anyContentTypeBody = {
  content: { ...binaryContent('Any bytes').content, '*/*': { schema: { description: 'Any bytes' } } },
}

const valueHeaders = {
  ETag: { type: 'string', description: 'The revision of the key in quotes, for If-Match' },
  [trivetHeaders.expires]: {
    type: 'string',
    format: 'date-time',
    description: 'Absent if the key does not expire',
  },
  [trivetHeaders.leased]: { type: 'string', description: '`true` if the key is attached to a lease' },
}

export const valueResponses = {
  200: {
    description: 'The value, with the Content-Type it was stored with',
    headers: valueHeaders,
    ...anyContentTypeBody,
  },
  304: { description: 'The client already has this revision', type: 'null' },
}

const problemHeaders = {
  [trivetHeaders.error]: { description: 'The error code', schema: { type: 'string' } },
  [trivetHeaders.request]: {
    description:
      'The id of the request. The log has this id if the node failed, and for every request at level debug',
    schema: { type: 'string' },
  },
} as const

/**
 * The sections of the documentation page, in order, each with the prefixes of its paths. A route belongs to
 * the first section that matches.
 */
const docsPageSections: readonly (readonly [name: string, description: string, paths: readonly string[]])[] =
  [
    [
      'Keys',
      'Values, counters, TTLs, listings and ranges',
      ['/v1/stores/:store/keys', '/v1/stores/:store/count'],
    ],
    ['Watch', 'Changes as they happen', ['/v1/stores/:store/watch']],
    [
      'Transactions',
      'Batches, transactions, and sessions that make writes take effect once',
      ['/v1/batch', '/v1/transactions', '/v1/sessions'],
    ],
    ['Leases', 'Keys that last while their owner renews them', ['/v1/leases']],
    [
      'History',
      'Read, revert and restore earlier values',
      ['history', 'changed-keys', 'revert', 'restore'].map((name) => `/v1/stores/:store/${name}`),
    ],
    ['Stores', 'Create, describe, update and drop stores', ['/v1/stores']],
    ['Tokens', 'Tokens, their grants, and logins', ['/v1/me', '/v1/tokens', '/v1/login']],
    ['Apps', "Mattermost's apps, which have stores of their own", ['/v1/apps']],
    ['Cluster', 'The members and the leader', ['/v1/cluster']],
    ['Backup', 'All data as one file', ['/v1/backup', '/v1/restore']],
    ['Audit', 'The audit log, and the load by token', ['/v1/audit', '/v1/usage']],
    ['Health', 'Health checks and metrics', ['/livez', '/readyz', '/metrics']],
  ]

function sectionOf(url: string): string {
  const section = docsPageSections.find(([, , paths]) => paths.some((path) => url.startsWith(path)))
  if (section === undefined)
    throw new Error(`the route ${url} belongs to no group of the API documentation page`)
  return section[0]
}

/**
 * Registers the OpenAPI generator. This must be called before routes are added, because the generator listens
 * for new routes.
 */
export function addOpenapi(app: FastifyInstance, version: string): void {
  app.register(swagger, {
    // A `const` is not converted to an `enum` with one value, because a client generator would create a type
    // for each such enum.
    convertConstToEnum: false,
    openapi: {
      openapi: '3.1.0',
      info: {
        title: 'Trivet',
        version,
        description: 'A replicated key-value store. Every node serves every request.',
        license: { name: 'Apache-2.0', identifier: 'Apache-2.0' },
      },
      components: {
        securitySchemes: { bearer: { type: 'http', scheme: 'bearer' } },
        responses: {
          Problem: {
            description: 'A refusal or failure (RFC 9457)',
            headers: problemHeaders,
            content: { [problemType]: { schema: Problem as TSchema } },
          },
          HeadProblem: { description: 'A refusal or failure, without a body', headers: problemHeaders },
        },
      },
      security: [{ bearer: [] }],
      tags: docsPageSections.map(([name, description]) => ({ name, description })),
    },
    transform: ({ schema, url }) => transformRoute(schema ?? {}, url),
    transformObject: (document) => {
      if (!('openapiObject' in document)) throw new Error('the generator was set up for OpenAPI')
      for (const path of Object.values(document.openapiObject.paths ?? {}) as Record<
        string,
        OpenApiOperation
      >[]) {
        for (const [method, operation] of Object.entries(path))
          path[method] = method === 'head' ? headOperation(operation) : withErrorResponse(operation)
      }
      return extractTitledSchemas(document.openapiObject)
    },
  })
}

type OpenApiOperation = { readonly operationId: string; readonly responses: Readonly<Record<string, object>> }

function withErrorResponse(operation: OpenApiOperation, name = 'Problem'): OpenApiOperation {
  return {
    ...operation,
    responses: { ...operation.responses, default: { $ref: `#/components/responses/${name}` } },
  }
}

/**
 * Derives the documentation of a HEAD operation from its GET. The HEAD gets its own `operationId`. Its
 * responses have no body, because a generated client would try to parse a documented body.
 */
function headOperation(getOperation: OpenApiOperation): OpenApiOperation {
  const operationId = getOperation.operationId.replace(/^get/, 'head')
  const responses = Object.entries(getOperation.responses).map(([status, response]) => [
    status,
    { ...response, content: undefined },
  ])
  return withErrorResponse(
    { ...getOperation, operationId, responses: Object.fromEntries(responses) },
    'HeadProblem',
  )
}

/**
 * Converts a route to its description in the OpenAPI document. The description has `{key}` instead of the
 * router's placeholder, and adds the route's request headers and its `OpenApiOverrides`.
 */
function transformRoute(routeSchema: object, url: string): { schema: object; url: string } {
  const { openApiOverrides = {}, ...schema } = routeSchema as {
    openApiOverrides?: OpenApiOverrides
    params?: { properties: object; required: readonly string[] }
  }
  const { headers = [], ...overrides } = openApiOverrides
  const hasKey = url.includes('/keys/-')
  return {
    url: url.replace('/keys/-', '/keys/:key'),
    schema: {
      ...schema,
      ...('hide' in schema ? {} : { tags: [sectionOf(url)] }),
      ...(hasKey ? { params: withKeyParameter(schema.params) } : {}),
      ...(headers.length === 0 ? {} : { headers: headerSchema(headers) }),
      ...overrides,
    },
  }
}

/** Documents a request body and its response that can be JSON or MessagePack. */
export function documentJsonAndMsgpack(body: TSchema, result: TSchema): OpenApiOverrides {
  const contentInBothFormats = (schema: TSchema) => ({
    content: { 'application/json': { schema }, [msgpackType]: { schema } },
  })
  return {
    body: contentInBothFormats(body),
    response: { 200: { description: 'In the format of the request', ...contentInBothFormats(result) } },
  }
}

/** Documents a route that responds with one JSON object, or with a stream of NDJSON lines. */
export function documentPageOrStream(page: TSchema, line: TSchema): OpenApiOverrides {
  const description = 'One JSON object, or with `Accept: application/x-ndjson` a stream of lines'
  const content = { 'application/json': { schema: page }, [ndjsonType]: { schema: line } }
  return { response: { 200: { description, content } } }
}

/** Adds the binary form of keys to the successful response. `description` says what the frames hold. */
export function withRowFrames(overrides: OpenApiOverrides, description: string): OpenApiOverrides {
  const success = Object(overrides.response?.[200])
  const schema = {
    type: 'string',
    format: 'binary',
    description: `Only if Accept has this type. ${description}`,
  }
  const content = { ...success.content, [rowFramesType]: { schema } }
  return { ...overrides, response: { ...overrides.response, 200: { ...success, content } } }
}

export function documentPlainText(schema: TSchema): OpenApiOverrides {
  const description: unknown = Reflect.get(schema, 'description')
  return { response: { 200: { description, content: { 'text/plain': { schema } } } } }
}

export function binaryContent(description: string): { readonly content: object } {
  return { content: { [defaultContentType]: { schema: { type: 'string', format: 'binary', description } } } }
}

function withKeyParameter(params: { properties: object; required: readonly string[] } | undefined): object {
  const key = {
    type: 'string',
    description: 'Percent-encoded UTF-8; / needs no encoding. No segment . or ..',
  }
  return {
    type: 'object',
    properties: { ...params?.properties, key },
    required: [...(params?.required ?? []), 'key'],
  }
}

function headerSchema(names: readonly string[]): object {
  const properties = Object.fromEntries(
    names.map((name) => [name, { type: 'string', description: requestHeaderDescriptions[name] }]),
  )
  return { type: 'object', properties }
}
