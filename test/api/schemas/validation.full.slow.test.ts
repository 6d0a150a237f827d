// Sends malformed requests that are generated from the OpenAPI document. Each must be refused with its own
// code, and none may make the node fail.

import { randomBytes } from 'node:crypto'
import { once } from 'node:events'
import { connect } from 'node:net'
import { setFlagsFromString } from 'node:v8'
import { gzipSync } from 'node:zlib'
import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { exposeGarbageCollector } from '../../../src/cli/server/heap.ts'
import { secrets } from '../../support/bootstrap.ts'
import type { Answered } from '../../support/http-client.ts'
import {
  type JsonSchema,
  nameOf,
  type Operation,
  type Parameter,
  sampleOf,
  schemaViolation,
} from '../../support/openapi-requests.ts'
import {
  bodyOf,
  encodeSample,
  type OpenApiFixture,
  type Sent,
  sampleRequest,
  startOpenApiFixture,
} from '../openapi-fixture.ts'

let fixture: OpenApiFixture

beforeAll(async () => {
  fixture = await startOpenApiFixture()
})

afterAll(() => fixture.close())

/** A malformed request, with the field that its refusal must name. */
type Attack = {
  readonly sent: Sent
  /** The field that the refusal must name. */
  readonly field?: string | RegExp
  /**
   * The status of the refusal, by default 400 if there is a `field`. Without both, the request may be valid,
   * and any documented response below 500 will do.
   */
  readonly status?: number
}

/**
 * Says what is wrong with the response to a malformed request. Returns undefined if the response is correct.
 */
function problemOf(operation: Operation, attack: Attack, answer: Answered): string | undefined {
  const { sent, field } = attack
  const { status, headers, text } = answer
  const shown = sent.body === undefined ? '' : String(sent.body).slice(0, 100)
  const summary = `${sent.method} ${sent.path.slice(0, 200)} ${JSON.stringify(sent.headers)} ${shown} → ${status} ${text.slice(0, 300)}`
  if (status >= 500) return summary
  if (status >= 400 && headers['content-type'] !== 'application/problem+json' && operation.method !== 'HEAD')
    return summary
  const undocumented = schemaViolation(operation, answer)
  if (undocumented !== undefined) return `${summary}: ${undocumented}`
  if (field === undefined && attack.status === undefined) return undefined
  const expectedStatus = attack.status ?? 400
  if (status !== expectedStatus) return `${summary}: it is not refused with ${expectedStatus}`
  if (field === undefined || operation.method === 'HEAD') return undefined
  const named = String(answer.json['field'])
  const isNamed = typeof field === 'string' ? named === field : field.test(named)
  return isNamed ? undefined : `${summary}: it does not name ${field}`
}

/**
 * Sends the malformed requests for all operations, sixteen at a time, and expects every response to be
 * correct.
 */
async function sendAttacks(attacks: (operation: Operation) => readonly Attack[]): Promise<void> {
  const { operations, send } = fixture
  const waiting = operations.flatMap((operation) =>
    attacks(operation).map((attack) => ({ operation, attack })),
  )
  expect(waiting.length).toBeGreaterThan(operations.length / 2)
  const problems: string[] = []
  const queue = waiting.values()
  const worker = async (): Promise<void> => {
    for (const { operation, attack } of queue) {
      const found = problemOf(operation, attack, await send(attack.sent))
      if (found !== undefined) problems.push(found)
    }
  }
  await Promise.all(Array.from({ length: 16 }, worker))
  expect(problems.slice(0, 10)).toEqual([])
  expect(fixture.logger.lines.filter(({ level }) => level === 'error')).toEqual([])
}

/** Returns the operation's sample request with `query` appended, without encoding. */
function withQuery(operation: Operation, query: string): Sent {
  const sent = encodeSample(operation, sampleRequest(operation))
  return { ...sent, path: `${sent.path}${sent.path.includes('?') ? '&' : '?'}${query}` }
}

/** Returns the operation without this parameter, so that the test can supply its own value. */
function without(operation: Operation, { name }: Parameter): Operation {
  return { ...operation, parameters: operation.parameters.filter((one) => one.name !== name) }
}

function queryOf({ parameters }: Operation): readonly Parameter[] {
  return parameters.filter((parameter) => parameter.in === 'query')
}

const notNumbers = ['', 'x', '-1', '1.5', '1e3', '0x10', ' 1', '01', '9'.repeat(30), 'NaN', '1,2']
const notBooleans = ['', '2', 'yes', 'None', 'null']
const absentIfEmpty = ['limit', 'before', 'order', 'consistency']

/** Returns query values that violate this schema. */
function wrongTexts(schema: JsonSchema): readonly string[] {
  const { type, enum: values, minimum, maximum, maxLength } = schema
  const beyond = [
    ...(minimum === undefined ? [] : [String(minimum - 1)]),
    ...(maximum === undefined || maximum >= Number.MAX_SAFE_INTEGER ? [] : [String(maximum + 1)]),
  ]
  if (values !== undefined) return ['', 'bogus', String(values[0]).toUpperCase()]
  if (type === 'integer') return [...notNumbers, ...beyond]
  if (type === 'boolean') return notBooleans
  return maxLength === undefined ? [] : ['x'.repeat(maxLength + 1)]
}

/** Whether the schema permits only numbers, booleans or listed values. */
function forbidsFreeText({ type, enum: values }: JsonSchema): boolean {
  return type === 'integer' || type === 'boolean' || values !== undefined
}

const isRepeatable = ({ schema }: Parameter): boolean =>
  schema.type === 'array' || (schema.anyOf ?? []).some((one) => one.type === 'array')

describe('a query parameter', () => {
  test('the error for a query parameter of a wrong type or out of range names the parameter', () =>
    sendAttacks((operation) =>
      queryOf(operation).flatMap((parameter) =>
        wrongTexts(parameter.schema)
          .filter((text) => text !== '' || !absentIfEmpty.includes(parameter.name))
          .map((text) => ({
            sent: withQuery(without(operation, parameter), `${parameter.name}=${encodeURIComponent(text)}`),
            field: parameter.name,
          })),
      ),
    ))

  test('the error for a repeated query parameter names the parameter', () =>
    sendAttacks((operation) =>
      queryOf(operation)
        .filter((parameter) => !isRepeatable(parameter))
        .map((parameter) => {
          const text = encodeURIComponent(String(sampleOf(parameter.schema)))
          const query = `${parameter.name}=${text}&${parameter.name}=${text}`
          return { sent: withQuery(without(operation, parameter), query), field: parameter.name }
        }),
    ))

  test('the error for a wrongly encoded query parameter names the parameter', () =>
    sendAttacks((operation) =>
      queryOf(operation).flatMap((parameter) =>
        ['%', '%zz', '%ff', '%ed%a0%80', '%c0%af'].map((text) => ({
          sent: withQuery(without(operation, parameter), `${parameter.name}=${text}`),
          field: parameter.name,
        })),
      ),
    ))

  test('very long text or special characters cause no server error, and a number, boolean or choice parameter refuses them', () =>
    sendAttacks((operation) =>
      queryOf(operation).flatMap((parameter) =>
        [
          'x'.repeat(30_000),
          '%00',
          '%0d%0aX:%20y',
          "'%22%3Cscript%3E",
          '../../etc/passwd',
          '%f0%9f%92%a5',
        ].map((text) => ({
          sent: withQuery(without(operation, parameter), `${parameter.name}=${text}`),
          ...(forbidsFreeText(parameter.schema) && { field: parameter.name }),
        })),
      ),
    ))

  test('the error for an unknown query parameter names the parameter', () =>
    sendAttacks((operation) =>
      ['bogus', '__proto__', 'constructor', 'hasOwnProperty', 'access_token'].map((name) => ({
        sent: withQuery(operation, `${name}=1`),
        field: name,
      })),
    ))
})

test('a cursor that was forged, cut or altered is refused', async () => {
  const { operations, send } = fixture
  for (const key of ['a', 'b', 'c'])
    await send({ method: 'PUT', path: `/v1/stores/carts/keys/cursor/${key}`, body: key })
  const page = await send({ method: 'GET', path: '/v1/stores/carts/keys?limit=1&prefix=cursor/' })
  const cursor = String(page.json['cursor'])
  expect(cursor.length).toBeGreaterThan(10)
  const forged = [
    'x',
    randomBytes(40).toString('base64url'),
    cursor.slice(0, -1),
    `${cursor}A`,
    `${cursor.startsWith('A') ? 'B' : 'A'}${cursor.slice(1)}`,
    Buffer.from('{"key":"a"}').toString('base64url'),
    'A'.repeat(20_000),
  ]
  const listing = operations.find((operation) => nameOf(operation) === 'GET /v1/stores/{store}/keys')
  if (listing === undefined) throw new Error('the document has no listing')
  for (const text of forged) {
    const sent = { method: 'GET', path: `/v1/stores/carts/keys?limit=1&prefix=cursor/&cursor=${text}` }
    const answer = await send(sent)
    expect(answer, text).toMatchObject({ status: 400, headers: { 'trivet-error': 'invalid-cursor' } })
  }
  for (const path of [
    `/v1/stores/pages/keys?limit=1&prefix=cursor/&cursor=${cursor}`,
    `/v1/stores/carts/keys?limit=1&prefix=curso&cursor=${cursor}`,
    `/v1/stores/carts/keys?limit=1&prefix=cursor/&reverse=true&cursor=${cursor}`,
  ]) {
    expect(await send({ method: 'GET', path }), path).toMatchObject({
      status: 400,
      headers: { 'trivet-error': 'invalid-cursor' },
    })
  }
})

test('every route with a `from` parameter refuses a revision that is in the future', () =>
  sendAttacks((operation) =>
    queryOf(operation).some(({ name }) => name === 'from')
      ? [{ sent: withQuery(operation, 'from=9007199254740991'), field: 'from' }]
      : [{ sent: withQuery(operation, 'from=1'), field: 'from' }],
  ))

test('an undecodable path segment gets 400, and an oversized or special segment causes no server error', () =>
  sendAttacks((operation) => {
    const undecodable = ['%', '%zz', '%ff']
    const segments = [
      ...undecodable,
      '%00',
      '%2e',
      '%2E%2E',
      '.',
      '..',
      '*',
      '%20',
      'x'.repeat(40_000),
      '%f0%9f%92%a5',
    ]
    return [...operation.path.matchAll(/\{(\w+)\}/g)].flatMap(([place, name]) =>
      segments.map((segment) => {
        // The other parameters keep the values of the sample.
        const pattern = { ...operation, path: operation.path.replace(place, `@${name}@`) }
        const sent = encodeSample(pattern, sampleRequest(pattern))
        return {
          sent: { ...sent, path: sent.path.replace(`@${name}@`, segment) },
          ...(undecodable.includes(segment) && { field: name === 'key' ? 'key' : 'path' }),
        }
      }),
    )
  }))

/** Invalid values of headers. Every route that documents the header must refuse them and name the header. */
const wrongHeaders: Readonly<Record<string, readonly string[]>> = {
  'trivet-timeout': ['', 'x', '5', '9ms', '61s', '-1s', '1,5s', '1s 1s', '9'.repeat(100)],
  'idempotency-key': ['', ' ', 'a b', 'ä', 'x'.repeat(129)],
  'trivet-session': [
    '',
    'x',
    'a; seq=0; acked=0',
    'a; seq=1',
    'a; seq=1; acked=1',
    'a; seq=x; acked=0',
    'a; seq=1e3; acked=0',
  ],
}

describe('a header', () => {
  test('the error for a documented header with an invalid value names the header', () =>
    sendAttacks((operation) =>
      operation.parameters
        .filter((parameter) => parameter.in === 'header')
        .flatMap(({ name }) =>
          (wrongHeaders[name] ?? []).map((text) => {
            const sent = encodeSample(operation, sampleRequest(operation))
            return { sent: { ...sent, headers: { ...sent.headers, [name]: text } }, field: name }
          }),
        ),
    ))

  const arbitraryTexts = ['"', '""', '*, *', 'W/', '"1", "', 'x'.repeat(20_000), 'a;b=";', '-1', '\t']

  function withHeader(operation: Operation, { name, text }: { name: string; text: string }): Sent {
    const sent = encodeSample(operation, sampleRequest(operation))
    return { ...sent, headers: { ...sent.headers, [name]: text } }
  }

  test('the error for a malformed If-Match, If-None-Match or Expect header names the header', () =>
    sendAttacks((operation) =>
      ['if-match', 'if-none-match', 'expect'].flatMap((name) =>
        arbitraryTexts.map((text) => {
          const sent = withHeader(operation, { name, text })
          const isValidEntityTag = name !== 'expect' && text === '""'
          return isValidEntityTag ? { sent } : { sent, field: name }
        }),
      ),
    ))

  // Most routes ignore these headers, so the response may be a success.
  test('arbitrary content in Accept, Last-Event-ID, traceparent, Range or Content-Type causes no server error', () =>
    sendAttacks((operation) =>
      ['accept', 'last-event-id', 'traceparent', 'range', 'content-type'].flatMap((name) =>
        arbitraryTexts.map((text) => ({ sent: withHeader(operation, { name, text }) })),
      ),
    ))

  test('a compressed body gets 415, and the error names the Content-Encoding header', () =>
    sendAttacks((operation) =>
      operation.body === undefined
        ? []
        : ['gzip', 'br', 'identity, gzip', 'x'].map((coding) => {
            const sent = encodeSample(operation, sampleRequest(operation))
            const headers = { ...sent.headers, 'content-encoding': coding }
            return {
              sent: { ...sent, headers, body: gzipSync(sent.body ?? '') },
              status: 415,
              field: 'content-encoding',
            }
          }),
    ))
})

/** Returns the schema of the operation's JSON body, or undefined if it takes no JSON body. */
function jsonSchemaOf({ body }: Operation): JsonSchema | undefined {
  return body?.['application/json']?.schema
}

function withBody(operation: Operation, body: string | Uint8Array, type = 'application/json'): Sent {
  const sent = encodeSample(operation, sampleRequest(operation))
  return { ...sent, headers: { ...sent.headers, 'content-type': type }, body }
}

const wrongValues: readonly unknown[] = [
  null,
  true,
  7,
  -1,
  1.5,
  'text',
  '',
  [],
  {},
  ['x'],
  [[]],
  { $ref: '#' },
  1e308,
]

function isNullAbsent(operation: Operation, name: string): boolean {
  const neverNull = ['if', 'ordered', 'lease', 'delta', ...(jsonSchemaOf(operation)?.required ?? [])]
  return operation.method === 'POST' && !neverNull.includes(name)
}

describe('a body', () => {
  test('a body that is not a valid JSON object is refused', () =>
    sendAttacks((operation) =>
      jsonSchemaOf(operation) === undefined
        ? []
        : [
            '{',
            '{"a":',
            '[',
            '"',
            'nul',
            'null',
            '{"a":1}}',
            '\u0000',
            '{"a":01}',
            '[1,]',
            '7',
            '"text"',
            '[]',
            '[{}]',
            Buffer.from([0x7b, 0x22, 0xff, 0x22, 0x3a, 0x31, 0x7d]),
            Buffer.from([0xef, 0xbb, 0xbf, 0x7b, 0xff]),
            '['.repeat(30_000),
            '{"a":'.repeat(10_000),
            `${'['.repeat(30_000)}${']'.repeat(30_000)}`,
          ].map((body) => ({ sent: withBody(operation, body), field: /./ })),
    ))

  test('a body with a field of a wrong type is refused, and the error names the field', () =>
    sendAttacks((operation) => {
      const schema = jsonSchemaOf(operation)
      const { properties = {} } = schema ?? {}
      return Object.entries(properties).flatMap(([name, property]) =>
        wrongValues
          .filter((value) => !fits(property, value) && !(value === null && isNullAbsent(operation, name)))
          .map((value) => {
            const body = JSON.stringify({ ...Object(bodyOf(operation)), [name]: value })
            return { sent: withBody(operation, body), field: new RegExp(`^${name}(\\..*)?$`) }
          }),
      )
    }))

  test('a body with an unknown or missing field is refused, and the error names the field', () =>
    sendAttacks((operation) => {
      const schema = jsonSchemaOf(operation)
      if (schema === undefined) return []
      const sample = Object(bodyOf(operation)) as Record<string, unknown>
      const unknown = ['bogus', 'constructor', 'toString'].map((name) => ({
        sent: withBody(operation, JSON.stringify({ ...sample, [name]: 1 })),
        field: name,
      }))
      const proto = {
        sent: withBody(operation, `{"__proto__":{"a":1},${JSON.stringify(sample).slice(1)}`),
        field: /./,
      }
      const missing = (schema.required ?? []).map((name) => {
        const { [name]: _, ...rest } = sample
        return { sent: withBody(operation, JSON.stringify(rest)), field: name }
      })
      return [...unknown, proto, ...missing]
    }))

  test('a body of another content type gets 415, and an oversized body gets 413', () =>
    sendAttacks((operation) => {
      const schema = jsonSchemaOf(operation)
      if (schema === undefined) return []
      const body = JSON.stringify(bodyOf(operation))
      const types = [
        'text/plain',
        'application/xml',
        'multipart/form-data',
        'application/x-www-form-urlencoded',
        'x',
        '/',
      ]
      return [
        ...types.map((type) => ({
          sent: withBody(operation, body, type),
          status: 415,
          field: 'content-type',
        })),
        { sent: withBody(operation, `{"x":"${'x'.repeat(9_000_000)}"}`), status: 413 },
      ]
    }))

  test('a MessagePack body that expands hugely, is truncated or has unknown types gets 400, or 415 from a route that takes only JSON', () =>
    sendAttacks((operation) => {
      if (jsonSchemaOf(operation) === undefined) return []
      const nested = (byte: number): Buffer => Buffer.alloc(60_000, byte)
      const bombs = [
        Buffer.from('ddffffffff', 'hex'),
        Buffer.from('dfffffffff', 'hex'),
        Buffer.from('c6ffffffff', 'hex'),
        Buffer.from('dbffffffff', 'hex'),
        Buffer.from('81aa6f7065726174696f6e73ddffffffff', 'hex'),
        Buffer.from('81a46b657973dc', 'hex'),
        nested(0x91),
        nested(0x81),
        nested(0xdc),
        Buffer.concat([nested(0x91), Buffer.of(0xc0)]),
        Buffer.from('c7010141', 'hex'),
        Buffer.from('d6ff00000000', 'hex'),
        Buffer.from('a2c328', 'hex'),
        Buffer.from('c1', 'hex'),
        Buffer.from('81a161', 'hex'),
        randomBytes(1000),
      ]
      const type = 'application/msgpack'
      const refusal =
        operation.body?.[type] === undefined ? { status: 415, field: 'content-type' } : { field: 'body' }
      return [
        ...bombs.map((bomb) => ({ sent: withBody(operation, bomb, type), ...refusal })),
        // An empty body counts as no body, which some routes accept.
        { sent: withBody(operation, Buffer.alloc(0), type) },
      ]
    }))
})

/** Whether a value has the schema's type. Other constraints of the schema are not checked. */
function fits(schema: JsonSchema, value: unknown): boolean {
  const { type, enum: values, const: constant, anyOf, oneOf } = schema
  if (constant !== undefined) return value === constant
  if (values !== undefined) return values.includes(value)
  const some = anyOf ?? oneOf
  if (some !== undefined) return some.some((one) => fits(one, value))
  switch (type) {
    case 'string':
      return typeof value === 'string'
    case 'integer':
    case 'number':
      return typeof value === 'number'
    case 'boolean':
      return typeof value === 'boolean'
    case 'array':
      return Array.isArray(value)
    case 'object':
      return typeof value === 'object' && value !== null && !Array.isArray(value)
    default:
      // A schema without a type accepts any value.
      return true
  }
}

test('a truncated body closes only its own connection', async () => {
  const { operations, api, send } = fixture
  const withBodies = operations.filter(({ body }) => body !== undefined)
  expect(withBodies.length).toBeGreaterThan(5)
  for (const operation of withBodies) {
    const { path } = sampleRequest(operation)
    const socket = connect(api.address.port, '127.0.0.1').resume()
    socket.write(
      `${operation.method} ${path} HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer ${secrets.admin}\r\n` +
        'Content-Type: application/json\r\nContent-Length: 1000\r\n\r\n{"half":',
    )
    await once(socket, 'connect')
    socket.end()
    await once(socket, 'close')
  }
  expect((await send({ method: 'GET', path: '/v1/me' })).status).toBe(200)
  expect(fixture.logger.lines.filter(({ level }) => level === 'error')).toEqual([])
})

test('refused requests leak no memory', async () => {
  const { send, operations } = fixture
  const jsonOperations = operations.filter((operation) => jsonSchemaOf(operation) !== undefined)
  const bombs = [`${'['.repeat(30_000)}${']'.repeat(30_000)}`, `{"x":"${'x'.repeat(60_000)}"}`]
  const round = () =>
    Promise.all(
      Array.from({ length: 100 }, (_, at) => {
        const operation = jsonOperations[at % jsonOperations.length]
        if (operation === undefined) throw new Error('no operation takes a body')
        return send(withBody(operation, bombs[at % 2] ?? ''))
      }),
    )
  await round()
  const before = await retainedBytes()
  for (let clientTimeouts = 0; clientTimeouts < 5; clientTimeouts++) await round()
  // The bodies alone total 30 MB, so keeping them would exceed this bound.
  expect((await retainedBytes()) - before).toBeLessThan(20_000_000)
})

/**
 * Returns the live bytes after a full collection. The resident size would count garbage, and so depend on
 * when V8 collects.
 */
async function retainedBytes(): Promise<number> {
  const collect = exposeGarbageCollector()
  // The flag is reset, because other test files share this process.
  setFlagsFromString('--no-expose-gc')
  // The test collects twice, because buffers are freed in the background until the next collection begins.
  collect()
  await new Promise(setImmediate)
  collect()
  const { heapUsed, arrayBuffers } = process.memoryUsage()
  return heapUsed + arrayBuffers
}
