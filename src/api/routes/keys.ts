// One key: read, set, delete, increment, touch, under conditions.

import type { FastifyReply } from 'fastify'
import { Deleted, Incremented, Touched, Written } from '../../protocol/keys.ts'
import { type KeyWrite, present } from '../../service/operations.ts'
import { parseWrite } from '../../service/parse.ts'
import { invalid } from '../../service/refusals.ts'
import type { Service } from '../../service/service.ts'
import type { App } from '../app.ts'
import { formatTag, writeConditions } from '../codec/conditions.ts'
import { parseIdempotency } from '../codec/idempotency.ts'
import { forJson } from '../codec/operation-bodies.ts'
import type { Verb } from '../codec/url.ts'
import { keyOf, permitOf } from '../gate.ts'
import { unwrap } from '../http/routed-response.ts'
import { readsKey, writesKey } from '../key-handler.ts'
import type { RouteContext } from '../route-context.ts'
import {
  IncrementRequest,
  KeyReadQuery,
  LeaseQuery,
  LifetimeQuery,
  NoQuery,
  StoreParams,
} from '../schemas/keys.ts'
import { documented } from '../schemas/openapi.ts'

/** The router sees every key as `-` (see `routedTarget`). */
const url = '/v1/stores/:store/keys/-'

/** What the OpenAPI document says of every write. */
const writeNotes = {
  key: true,
  headers: ['if-match', 'if-none-match', 'idempotency-key', 'trivet-session', 'trivet-timeout'],
} as const

export function addKeyRoutes(app: App, context: RouteContext): void {
  addRead(app, context)
  addSet(app, context)
  addDelete(app, context)
  for (const add of Object.values(actions)) add(app, context)
}

const actions: Readonly<Record<Verb, (app: App, context: RouteContext) => void>> = {
  increment: addIncrement,
  touch: addTouch,
}

/** Executes a write of the route's key, and sends its response. `fields` are those of the operation. */
async function write(
  service: Service,
  reply: FastifyReply,
  type: KeyWrite['type'],
  fields: Readonly<Record<string, unknown>> = {},
): Promise<void> {
  const { headers } = reply.request
  const permit = permitOf(reply.request)
  const conditions = writeConditions(headers)
  const idempotency = parseIdempotency(headers)
  const operation = parseWrite({ type, store: permit.store, key: keyOf(permit) }, fields)
  const outcome = unwrap(reply, await service.writes.write(permit, { operation, conditions, idempotency }))
  if (type !== 'delete' && 'revision' in outcome) reply.header('etag', formatTag(outcome.revision))
  await reply.send(forJson(present(outcome)))
}

/** Only for the document and the router: `KeyHandler` checks and answers GET, HEAD and PUT itself. */
function addRead(app: App, { keyHandler }: RouteContext): void {
  app.route({
    config: { rule: readsKey, readsBody: true },
    attachValidation: true,
    method: ['GET', 'HEAD'],
    url,
    schema: {
      operationId: 'getKey',
      summary: 'Read a key; HEAD tells whether it exists',
      params: StoreParams,
      querystring: KeyReadQuery,
      ...documented({ key: true, headers: ['if-none-match', 'trivet-timeout'], returnsValue: true }),
    },
    handler: (request, reply) => keyHandler.serve(request, reply),
  })
}

function addSet(app: App, { keyHandler }: RouteContext): void {
  app.route({
    config: { rule: writesKey, readsBody: true },
    attachValidation: true,
    method: 'PUT',
    url,
    schema: {
      operationId: 'setKey',
      summary: 'Set a key, replacing its value',
      params: StoreParams,
      querystring: LifetimeQuery,
      ...documented({ ...writeNotes, takesValue: true, responses: { 200: Written, 201: Written } }),
    },
    handler: (request, reply) => keyHandler.serve(request, reply),
  })
}

function addDelete(app: App, { service, gate }: RouteContext): void {
  app.route({
    ...gate.route(writesKey),
    method: 'DELETE',
    url,
    schema: {
      operationId: 'deleteKey',
      summary: 'Delete a key, present or not',
      params: StoreParams,
      querystring: NoQuery,
      ...documented({ ...writeNotes, responses: { 200: Deleted } }),
    },
    handler: (_request, reply) => write(service, reply, 'delete'),
  })
}

function addIncrement(app: App, { service, gate }: RouteContext): void {
  app.route({
    ...gate.route(writesKey),
    method: 'POST',
    url: `${url}/increment`,
    // The body is optional, because all its fields have defaults.
    preValidation: (request, _reply, done) => {
      if (request.body === undefined) request.body = {}
      done()
    },
    schema: {
      operationId: 'incrementKey',
      summary: 'Add to a key, which counts as 0 when it is missing',
      params: StoreParams,
      querystring: LeaseQuery,
      body: IncrementRequest,
      ...documented({ ...writeNotes, responses: { 200: Incremented } }),
    },
    handler: ({ query, body }, reply) => {
      if (query.lease !== undefined && body.lease !== undefined)
        throw invalid('lease', 'lease must be given only once')
      return write(service, reply, 'increment', { ...query, ...body })
    },
  })
}

function addTouch(app: App, { service, gate }: RouteContext): void {
  app.route({
    ...gate.route(writesKey),
    method: 'POST',
    url: `${url}/touch`,
    schema: {
      operationId: 'touchKey',
      summary: 'Set, renew or clear the TTL of a key, without changing its value',
      params: StoreParams,
      querystring: LifetimeQuery,
      ...documented({ ...writeNotes, responses: { 200: Touched } }),
    },
    handler: (request, reply) => {
      if (request.body !== undefined) throw invalid('body', 'A touch must have no body')
      return write(service, reply, 'touch', request.query)
    },
  })
}
