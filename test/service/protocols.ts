// Helpers that send the same input through each protocol, and return its result: `ok`, or the error code of
// the refusal.

import { Redis } from 'ioredis'
import { NodeBackend } from '../../src/embedded/node-backend.ts'
import { type ErrorCode, TrivetError } from '../../src/protocol/errors.ts'
import { connect, type Store } from '../../src/sdk/index.ts'
import { StoreHandle } from '../../src/sdk/store.ts'
import { LifecycleScope } from '../../src/sdk/support/scope.ts'
import type { Service } from '../../src/service/service.ts'
import { ask } from '../support/http-client.ts'

export type Input = {
  readonly op: 'get' | 'set' | 'delete' | 'increment'
  /** The name of the token. */
  readonly as: string
  /** The token's secret. Default: `secretOf(as)`. */
  readonly secret?: string
  readonly store: string
  readonly key: string
  /** The size of the value that a set writes, in bytes. */
  readonly bytes: number
}

export type ResultCode = 'ok' | ErrorCode

export type Server = {
  readonly url: string
  readonly redisPort: number
  readonly service: Service
  /** Called with the message of each refusal. */
  readonly onRefusal?: (detail: string) => void
}

/**
 * Sends an input, and returns every result code that the response can mean. Returns undefined if the protocol
 * cannot express the input.
 */
type Protocol = (server: Server, input: Input) => Promise<readonly string[] | undefined>

export const secretOf = (name: string): string => `${name}-secret-of-the-boundary-table`

/** The value is valid JSON, because the Mattermost API accepts nothing else. */
const valueFor = ({ bytes }: Input): string => '1'.repeat(bytes)

const methods = { get: 'GET', set: 'PUT', delete: 'DELETE', increment: 'POST' }

async function http(
  { url }: Server,
  { as, secret = secretOf(as) }: Input,
  method: string,
  path: string,
  body?: string,
) {
  const headers = { 'content-type': 'application/json', 'trivet-timeout': '30s' }
  return ask(url, method, path, { token: secret, headers, ...(body === undefined ? {} : { body }) })
}

/** A missing key counts as `ok`, because only REST reports it as an error. */
const resultOf = (code: unknown): string[] => [
  code === undefined || code === 'no-such-key' ? 'ok' : String(code),
]

function inList(path: string, list: string): Protocol {
  return async (server, input) => {
    const { op, store, key } = input
    const operation = { op, store, key, ...(op === 'set' ? { text: valueFor(input) } : {}) }
    const { text } = await http(server, input, 'POST', path, JSON.stringify({ [list]: [operation] }))
    const body = JSON.parse(text)
    const { code, detail } = body.results?.[0] ?? body
    if (code !== undefined) server.onRefusal?.(detail)
    return resultOf(code)
  }
}

async function call(server: Server, store: Store, input: Input, isAtomic: boolean): Promise<string[]> {
  const { op, key } = input
  const calls = {
    get: () => (isAtomic ? store.getMany([key]) : store.get(key)),
    set: () => (isAtomic ? store.setMany([[key, valueFor(input)]]) : store.set(key, valueFor(input))),
    delete: () => (isAtomic ? store.deleteMany([key]) : store.delete(key)),
    increment: () => (isAtomic ? store.incrementDetailed(key) : store.increment(key)),
  }
  try {
    await calls[op]()
    return ['ok']
  } catch (error) {
    if (error instanceof TrivetError) server.onRefusal?.(error.detail)
    return [error instanceof TrivetError ? error.code : String(error)]
  }
}

export function embeddedStore(
  { service }: Pick<Server, 'service'>,
  { as, store }: Pick<Input, 'as' | 'store'>,
): Store {
  return new StoreHandle(
    store,
    new NodeBackend(service, { tokenName: as, callTimeoutMs: 30_000 }),
    new LifecycleScope(),
  )
}

const redisErrors: readonly (readonly [RegExp, readonly ResultCode[]])[] = [
  // AUTH checks the token and the store together, and does not say which is wrong.
  [/^WRONGPASS/, ['unauthenticated', 'access-denied', 'no-such-store']],
  [/NOPERM/, ['access-denied']],
  [/A key must/, ['invalid-key']],
  [/A value must/, ['value-too-large']],
]

function redis(send: (client: Redis, command: string, args: string[]) => Promise<unknown>): Protocol {
  return async ({ redisPort: port, onRefusal }, input) => {
    const client = new Redis({
      host: '127.0.0.1',
      port,
      protocol: 2,
      enableReadyCheck: false,
      disableClientInfo: true,
    })
    const { op, key } = input
    try {
      await client.call('AUTH', input.store, input.secret ?? secretOf(input.as))
      const command = { get: 'GET', set: 'SET', delete: 'DEL', increment: 'INCR' }[op]
      await send(client, command, op === 'set' ? [key, valueFor(input)] : [key])
      return ['ok']
    } catch (error) {
      const { message } = (error as { previousErrors?: Error[] }).previousErrors?.[0] ?? (error as Error)
      onRefusal?.(message)
      return redisErrors.find(([pattern]) => pattern.test(message))?.[1] ?? [message]
    } finally {
      client.disconnect()
    }
  }
}

/** Maps the error codes that the Mattermost API reports differently to the usual codes. */
const mattermostErrors: Readonly<Record<string, ResultCode>> = {
  'invalid-request': 'invalid-key',
  'request-too-large': 'value-too-large',
}

export const protocols: Readonly<Record<string, Protocol>> = {
  REST: async (server, input) => {
    const { op, store, key } = input
    if (key === '') return undefined
    const path = `/v1/stores/${store}/keys/${encodeURIComponent(key)}${op === 'increment' ? '/increment' : ''}`
    const { headers, text } = await http(
      server,
      input,
      methods[op],
      path,
      op === 'set' ? valueFor(input) : undefined,
    )
    if (headers['trivet-error'] !== undefined) server.onRefusal?.(JSON.parse(text).detail)
    return resultOf(headers['trivet-error'])
  },
  batch: inList('/v1/batch', 'operations'),
  transaction: inList('/v1/transactions', 'then'),
  SDK: async (server, input) => {
    await using client = connect({
      endpoints: [server.url],
      token: input.secret ?? secretOf(input.as),
      timeout: '30s',
    })
    return await call(server, client.store(input.store), input, false)
  },
  embedded: (server, input) => call(server, embeddedStore(server, input), input, false),
  'embedded transaction': (server, input) => call(server, embeddedStore(server, input), input, true),
  Redis: redis((client, command, args) => client.call(command, args)),
  'Redis MULTI': redis(async (client, command, args) => {
    const [[error] = []] = (await client.multi().call(command, args).exec()) ?? []
    if (error) throw error
  }),
  'Redis script': redis((client, command, args) =>
    client.eval('return redis.call(unpack(ARGV))', 0, command, ...args),
  ),
  Mattermost: async (server, input) => {
    const { op, store, key, bytes } = input
    // The Mattermost API has no counters and no empty values, and its keys have the form `prefix/name`.
    if (store !== 'self' || op === 'increment' || bytes === 0 || !key.startsWith('p/')) return undefined
    const path = `/plugins/com.mattermost.apps/api/v1/kv/p/${encodeURIComponent(key.slice(2))}`
    const { headers } = await http(
      server,
      input,
      methods[op],
      path,
      op === 'set' ? valueFor(input) : undefined,
    )
    return resultOf(mattermostErrors[String(headers['trivet-error'])] ?? headers['trivet-error'])
  },
}
