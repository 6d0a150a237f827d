// The REST contract: one suite of tests that runs against both the fake node and a real node.

import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { bootstrapRecord, type StartNode, secrets } from '../../support/bootstrap.ts'
import { type Answered, type Asked, ask } from '../../support/http-client.ts'
import { type Served, serveRest } from '../../support/serve-node.ts'
import { describeAccess } from './access.ts'
import { describeAdministration } from './admin.ts'
import { describeBatch } from './batch.ts'
import { describeBatchItems } from './batch-items.ts'
import { describeBatchLeases } from './batch-leases.ts'
import { describeBatchPages } from './batch-pages.ts'
import { describeCluster } from './cluster.ts'
import { describeKeys } from './keys.ts'
import { describeLeases } from './leases.ts'
import { describeListing } from './listing.ts'
import { describeOperations } from './operations.ts'
import { describePackedWrites } from './packed-writes.ts'
import { describeRetries } from './retries.ts'
import { describeSelf } from './self-store.ts'
import { describeTransactions } from './transactions.ts'
import { describeWatch } from './watch.ts'

/** The fixture for all contract tests: one server, and functions that send requests to it. */
export type ContractFixture = {
  /** Sends a request, by default as the admin. */
  readonly as: (method: string, path: string, asked?: Asked) => Promise<Answered>
  /** Sets a key and returns its revision. */
  readonly put: (path: string, body: string | Uint8Array, headers?: Record<string, string>) => Promise<number>
  readonly expectProblem: (answer: Answered, status: number, code: string, field?: string) => void
  /** The URL of the server. */
  readonly url: () => string
}

export function describeRest(
  name: string,
  startNode: StartNode,
  options: { readonly threads?: number } = {},
): void {
  describe(`REST over ${name}`, () => {
    let api: Served
    let close: () => Promise<void>

    beforeAll(async () => {
      const { node, close: closeNode } = await startNode(bootstrapRecord)
      const limits = { keyBytes: 4096, valueBytes: bootstrapRecord.valueBytes }
      api = await serveRest(node, { limits, ...options })
      close = async () => {
        await api.close()
        await closeNode()
      }
    })
    afterAll(() => close())

    /** Sends a request, by default as the admin. */
    function as(method: string, path: string, asked: Asked = {}): Promise<Answered> {
      return ask(api.address.url, method, path, { token: secrets.admin, ...asked })
    }

    async function put(path: string, body: string | Uint8Array, headers: Record<string, string> = {}) {
      const answer = await as('PUT', path, { body, headers })
      expect([200, 201]).toContain(answer.status)
      return Number(answer.json['revision'])
    }

    function expectProblem(answer: Answered, status: number, code: string, field?: string): void {
      expect(answer).toMatchObject({ status, headers: { 'trivet-error': code } })
      expect(answer.headers['content-type']).toBe('application/problem+json')
      expect(answer.headers['cache-control']).toBe('no-store')
      expect(answer.json).toMatchObject({ type: `urn:trivet:${code}`, code, status })
      expect(answer.json['field']).toBe(field)
      expect(Object.keys(answer.json)).toEqual(
        expect.arrayContaining(['type', 'title', 'status', 'detail', 'code', 'retryable']),
      )
    }

    const fixture: ContractFixture = { as, put, expectProblem, url: () => api.address.url }
    describeKeys(fixture)
    describeListing(fixture)
    describeOperations(fixture)
    describeBatch(fixture)
    describeBatchItems(fixture)
    describeTransactions(fixture)
    describePackedWrites(fixture)
    describeLeases(fixture)
    describeBatchPages(fixture)
    describeBatchLeases(fixture)
    describeRetries(fixture)
    describeAccess(fixture)
    describeCluster(fixture)
    describeAdministration(fixture)
    describeWatch(fixture)
    describeSelf(fixture)

    describe('a route', () => {
      test.each([
        ['POST', '/v1/stores/default/keys/x', 'GET, HEAD, PUT, DELETE'],
        ['POST', '/v1/stores/default/keys/x/rename', 'GET, HEAD, PUT, DELETE'],
        ['PATCH', '/v1/stores/default/keys/x/touch', 'GET, HEAD, PUT, POST, DELETE'],
        ['GET', '/v1/batch', 'POST'],
        ['PUT', '/v1/stores/default/keys', 'GET, DELETE'],
        ['HEAD', '/v1/stores/default/keys', 'GET, DELETE'],
        ['PUT', '/v1/me', 'GET'],
        ['GET', '/v1/cluster/leader', 'POST'],
        ['PROPFIND', '/v1/stores/default', 'GET, HEAD, PATCH, DELETE'],
        ['OPTIONS', '/livez', 'GET, HEAD'],
      ])(
        'an unsupported method gets 405 with the supported methods in the Allow header: %s %s allows %s',
        async (method, path, allow) => {
          const answer = await as(method, path)
          expect(answer).toMatchObject({
            status: 405,
            headers: { allow, 'trivet-error': 'method-not-allowed' },
          })
        },
      )

      test.each([
        ['GET', '/nowhere'],
        ['GET', '/v1'],
        ['GET', '/v1/'],
        ['GET', '/v1/me/'],
        ['GET', '/v1/stores/'],
        ['DELETE', '/v1/stores/default/'],
        ['GET', '/v1/stores/default/key'],
        ['GET', '/v1/stores//keys/x'],
        ['GET', '/v1/%73tores/default/keys/x'],
        ['GET', '/V1/me'],
        ['GET', '/v1//me'],
        ['POST', '/nowhere'],
      ])('a request whose path matches no route gets 404: %s %s', async (method, path) => {
        const body = method === 'POST' ? '{]' : undefined
        expectProblem(await as(method, path, { body }), 404, 'not-found')
      })

      test('a path with bad percent-encoding is refused before routing', async () => {
        expectProblem(await as('GET', '/v1/stores/%FF'), 400, 'invalid-request', 'path')
      })

      test('a route rejects undeclared query parameters and unsupported headers', async () => {
        const path = '/v1/stores/default/keys/x'
        expectProblem(await as('GET', `${path}?ttl=5s`), 400, 'invalid-request', 'ttl')
        expectProblem(await as('DELETE', `${path}?consistency=stale`), 400, 'invalid-request', 'consistency')
        expectProblem(await as('GET', '/livez?verbose=1'), 400, 'invalid-request', 'verbose')
        const headers = { 'idempotency-key': 'once' }
        expectProblem(await as('GET', path, { headers }), 400, 'invalid-request', 'idempotency-key')
        const session = { 'trivet-session': 'x; seq=1; acked=0' }
        const answer = await as('POST', '/v1/sessions', { headers: session })
        expectProblem(answer, 400, 'invalid-request', 'trivet-session')
      })

      test.each(['soon', '5', '9ms', '61s', '2m', '-1s', '1,5s', ''])(
        'a malformed or out-of-range Trivet-Timeout header gets 400: %j',
        async (timeout) => {
          const answer = await as('GET', '/v1/me', { headers: { 'trivet-timeout': timeout } })
          expectProblem(answer, 400, 'invalid-request', 'trivet-timeout')
        },
      )

      test('a response echoes a valid traceparent header, but not an invalid one', async () => {
        const traceparent = '00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01'
        expect((await as('GET', '/v1/me', { headers: { traceparent } })).headers['traceparent']).toBe(
          traceparent,
        )
        expect(
          (await as('GET', '/v1/me', { headers: { traceparent: 'x' } })).headers['traceparent'],
        ).toBeUndefined()
      })

      test('every response has a unique request id', async () => {
        const ids = await Promise.all(
          Array.from({ length: 20 }, async () => (await as('GET', '/livez')).headers['trivet-request']),
        )
        expect(new Set(ids).size).toBe(20)
      })
    })

    test('the body of an administrative request is limited to 64 KiB', async () => {
      const body = `{"to":"${'x'.repeat(70_000)}"}`
      const headers = { 'content-type': 'application/json' }
      const answer = await as('POST', '/v1/cluster/leader', { body, headers })
      expectProblem(answer, 413, 'request-too-large')
      expect(answer.json['limit']).toBe(65_536)
    })

    describe('health', () => {
      test('/livez and /readyz need no token', async () => {
        for (const path of ['/livez', '/readyz']) {
          expect(await as('GET', path, { token: undefined })).toMatchObject({
            status: 200,
            json: { status: 'ok' },
          })
          expect(await as('HEAD', path, { token: undefined })).toMatchObject({ status: 200, text: '' })
        }
      })

      test('/openapi.json serves an OpenAPI 3.1 document built from the validation schemas', async () => {
        const { json } = await as('GET', '/openapi.json', { token: undefined })
        expect(json).toMatchObject({ openapi: '3.1.0', security: [{ bearer: [] }] })
        const paths = json['paths'] as Record<string, Record<string, Record<string, unknown>>>
        expect(Object.keys(paths)).toEqual(
          expect.arrayContaining([
            '/v1/batch',
            '/v1/stores/{store}/keys/{key}',
            '/v1/stores/{store}/keys/{key}/increment',
            '/v1/stores/{store}/keys/{key}/touch',
            '/v1/transactions',
          ]),
        )
        expect(Object.keys(paths['/v1/stores/{store}/keys/{key}'] ?? {}).sort()).toEqual([
          'delete',
          'get',
          'head',
          'put',
        ])
        const parameters = paths['/v1/stores/{store}/keys']?.['get']?.['parameters'] as {
          name: string
          schema: object
        }[]
        expect(parameters.find(({ name }) => name === 'limit')?.schema).toMatchObject({
          type: 'integer',
          maximum: 10_000,
        })
        expect(parameters.map(({ name }) => name)).toContain('cursor')
        for (const [method, operation] of Object.values(paths).flatMap((path) => Object.entries(path))) {
          expect(operation['responses']).toMatchObject({
            default: { $ref: `#/components/responses/${method === 'head' ? 'HeadProblem' : 'Problem'}` },
          })
        }
      })
    })
  })
}
