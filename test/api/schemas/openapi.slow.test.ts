// Checks the OpenAPI document against its server: sends the documented requests, and validates the responses
// against the schemas.

import { afterAll, beforeAll, expect, test } from 'vitest'
import { rowFramesType } from '../../../src/protocol/row-frames.ts'
import { nameOf, sampleOf, schemaViolation } from '../../support/openapi-requests.ts'
import {
  encodeSample,
  type OpenApiFixture,
  parameters,
  sampleRequest,
  startOpenApiFixture,
} from '../openapi-fixture.ts'

let fixture: OpenApiFixture

beforeAll(async () => {
  fixture = await startOpenApiFixture()
})

afterAll(() => fixture.close())

/** For each operation that would otherwise fail: the requests that prepare its data. */
const setupRequests: Readonly<Record<string, readonly (readonly [string, string, unknown?])[]>> = {
  'GET /v1/stores/{store}/keys/{key}': [['PUT', '/v1/stores/carts/keys/a/key', 7]],
  'HEAD /v1/stores/{store}/keys/{key}': [['PUT', '/v1/stores/carts/keys/a/key', 7]],
  'DELETE /v1/stores/{store}': [['POST', '/v1/stores', { name: 'spare' }]],
  'PATCH /v1/tokens/{name}': [['POST', '/v1/tokens', { name: 'spare', monitor: true }]],
  'DELETE /v1/tokens/{name}': [['POST', '/v1/tokens', { name: 'spare', monitor: true }]],
  'POST /v1/tokens/{name}/rotate': [['POST', '/v1/tokens', { name: 'spare', monitor: true }]],
  'POST /v1/login/{rule}': [['POST', '/v1/tokens', { name: 'login', stores: ['default'], mint: true }]],
  'PATCH /v1/apps/{id}': [['POST', '/v1/tokens', { name: 'app', app: 'n9', user: 'u' }]],
  'DELETE /v1/apps/{id}/history': [['POST', '/v1/tokens', { name: 'purged', app: 'n9', user: 'u' }]],
  'DELETE /v1/apps/{id}': [['POST', '/v1/tokens', { name: 'app', app: 'n9', user: 'u' }]],
}

/** Bodies for the operations for which a sample from the schema is not enough. */
const bodies: Readonly<Record<string, unknown>> = {
  'POST /v1/stores': { name: 'sample', ttl: '1h' },
  'POST /v1/tokens': {
    name: 'sample',
    stores: [{ store: 'carts', access: 'read', prefix: 'a/' }],
    ttl: '1h',
  },
  'POST /v1/stores/{store}/restore': { keys: [{ key: 'saved', value: 'MQ==', contentType: 'text/plain' }] },
  'PATCH /v1/tokens/{name}': { ttl: '1h' },
  'POST /v1/cluster/leader': { to: 'n1' },
  'POST /v1/cluster/members': {
    id: 'n9',
    http: 'http://127.0.0.1:7999',
    p2p: '/ip4/127.0.0.1/tcp/7998',
    peer: '12D3KooWBmAwcd4PJNJvfV89HwE48nwkRmAgo8Vy3uQEyNNHBox2',
  },
}

/** Queries for the operations that need at least one of several optional parameters. */
const queries: Readonly<Record<string, Readonly<Record<string, string>>>> = {
  'DELETE /v1/apps/{id}/history': { user: 'u' },
  'DELETE /v1/stores/{store}/keys': { prefix: 'none/' },
  'POST /v1/stores/{store}/revert': { all: 'true', dryRun: 'true' },
  'POST /v1/stores/{store}/keys/{key}/touch': { ttl: '1h' },
}

/**
 * Operations that succeed only on an empty cluster. They have tests of their own, so here only their refusal
 * is compared with the document.
 */
const needsEmptyCluster: ReadonlySet<string> = new Set(['POST /v1/restore'])

/** Puts the id of a new lease into a path that needs one. */
async function withLease<Sample extends { readonly path: string }>(sample: Sample): Promise<Sample> {
  if (!sample.path.startsWith('/v1/leases/')) return sample
  const headers = { 'content-type': 'application/json' }
  const { json } = await fixture.send({ method: 'POST', path: '/v1/leases', headers, body: '{"ttl":"1h"}' })
  return { ...sample, path: sample.path.replace('sample', String(json['lease'])) }
}

test('a sample request for each operation of the OpenAPI document gets a response that matches the document', async () => {
  const { operations, send } = fixture
  expect(operations.length).toBeGreaterThan(20)
  for (const operation of operations) {
    for (const [method, path, body] of setupRequests[nameOf(operation)] ?? []) {
      const headers = { 'content-type': 'application/json' }
      await send({ method, path, headers, ...(body === undefined ? {} : { body: JSON.stringify(body) }) })
    }
    const sample = await withLease(sampleRequest(operation))
    const request = {
      ...sample,
      query: { ...sample.query, ...queries[nameOf(operation)] },
      body: bodies[nameOf(operation)] ?? sample.body,
    }
    const answer = await send(encodeSample(operation, request))
    const summary = `${nameOf(operation)}: ${answer.status} ${answer.text.slice(0, 300)}`
    if (needsEmptyCluster.has(nameOf(operation))) expect(answer.status, summary).toBeLessThan(500)
    else expect(answer.status, summary).toBeLessThan(300)
    expect(schemaViolation(operation, answer), summary).toBeUndefined()
  }
})

test('every documented query parameter accepts its documented values', async () => {
  const { operations, send } = fixture
  for (const operation of operations.filter(({ method }) => method === 'GET')) {
    for (const parameter of operation.parameters.filter((one) => one.in === 'query')) {
      const sample = await withLease(sampleRequest(operation))
      const { schema, name } = parameter
      // A list is sent by repeating the parameter.
      const one = schema.type === 'array' ? (schema.items ?? {}) : schema
      const values =
        one.enum ?? (one.type === 'boolean' ? [true, false] : [parameters[name] ?? sampleOf(one)])
      for (const value of values) {
        const query = {
          ...sample.query,
          ...(name.startsWith('seen') && { maxStale: '1h' }),
          ...(name === 'includeMinted' && { by: 'admin' }),
          [name]: String(value),
        }
        const answer = await send(encodeSample(operation, { ...sample, query }))
        const summary = `${nameOf(operation)}?${name}=${value}: ${answer.status} ${answer.text.slice(0, 300)}`
        // A 400 is allowed only for `cursor`, because no sample value is a valid cursor.
        expect(answer.status < 500 && (answer.status !== 400 || name === 'cursor'), summary).toBe(true)
        expect(schemaViolation(operation, answer), summary).toBeUndefined()
      }
    }
  }
})

test('a request without a token gets a response that matches the OpenAPI document, for every operation', async () => {
  const { operations, send } = fixture
  for (const operation of operations) {
    const answer = await send({
      ...encodeSample(operation, sampleRequest(operation)),
      headers: { authorization: '' },
    })
    const summary = `${nameOf(operation)}: ${answer.status} ${answer.text.slice(0, 300)}`
    expect([200, 401, 415], summary).toContain(answer.status)
    expect(schemaViolation(operation, answer), summary).toBeUndefined()
  }
})

test('the OpenAPI document lists every operation once, with its responses and path parameters', () => {
  const { operations } = fixture
  expect(new Set(operations.map(nameOf)).size).toBe(operations.length)
  for (const operation of operations) {
    expect(Object.keys(operation.responses), nameOf(operation)).toContain('default')
    expect(
      Object.keys(operation.responses).some((status) => status.startsWith('2')),
      nameOf(operation),
    ).toBe(true)
    const inPath = [...operation.path.matchAll(/\{(\w+)\}/g)].map(([, name]) => name)
    const named = operation.parameters.filter((one) => one.in === 'path').map(({ name }) => name)
    expect(named.toSorted(), nameOf(operation)).toEqual(inPath.toSorted())
  }
})

test('the OpenAPI document has a unique id for every operation, and no unnamed inline object or enum', async () => {
  const { paths, components } = (await fixture.send({ method: 'GET', path: '/openapi.json' })).json
  const operations = Object.values(Object(paths)).flatMap((path) => Object.values(Object(path)))
  const ids = operations.map((operation) => Object(operation).operationId)
  expect(new Set(ids.filter((id) => typeof id === 'string')).size).toBe(operations.length)
  const schemas = Object.values(Object(components).schemas).flatMap((schema) => Object.values(Object(schema)))
  expect(JSON.stringify([paths, schemas]).match(/.{0,80}("type":"object"|"enum":).{0,80}/g)).toBeNull()
})

test('the OpenAPI document has 64-bit integers, tagged operations, and no name of a Go constructor', async () => {
  const { text, json } = await fixture.send({ method: 'GET', path: '/openapi.json' })
  const { schemas } = Object(json['components'])
  expect(Object.keys(schemas).filter((name) => `New${name}` in schemas)).toEqual([])
  JSON.parse(text, (name, schema) => {
    if (schema?.type === 'integer') expect(schema.format, name).toBe('int64')
    if (schema?.anyOf) expect(schema.anyOf, name).toContainEqual({ type: 'null' })
    if (schema?.oneOf?.[0].$ref?.endsWith('Operation'))
      expect(Object.keys(schema.discriminator.mapping), name).toHaveLength(schema.oneOf.length)
    return schema
  })
})

test('the OpenAPI document has the type of rows as bytes for exactly the operations that respond with it', () => {
  const withRows = fixture.operations.filter(
    ({ responses }) => responses['200']?.[rowFramesType] !== undefined,
  )
  expect(withRows.map(nameOf).toSorted()).toEqual(['GET /v1/stores/{store}/keys', 'POST /v1/transactions'])
})
