// Builds valid REST and Redis requests as raw bytes, so that a client can stop sending at any byte.

import type { Random } from '../../simulator/random.ts'
import { choosePrefix, largeKeys, largestKeys, storeName, storePath } from './keys.ts'
import { encodeValue } from './values.ts'

export type RawWrite = { readonly key: string; readonly value: string }

export type RawProtocol = {
  readonly portField: 'httpPort' | 'redisPort'
  /** Builds a read request that has a long response. */
  readonly buildReadRequest: (token: string, random: Random) => Buffer
  /** Builds a write request. The write must not take effect before its last byte has arrived. */
  readonly buildWriteRequest: (token: string, random: Random, write: RawWrite) => Buffer
}

export const rawRest: RawProtocol = {
  portField: 'httpPort',
  buildReadRequest: (token, random) => {
    const getRequest = (path: string) => requestHead(token, `GET ${storePath}/${path}`, [])
    const rangeQuery = chooseRangeQuery(random)
    const keys = chooseLargeKeys(random)
    const keyReads = keys.map((key) => ({ op: 'get', store: storeName, key }))
    return random.pick([
      () => Buffer.concat(keys.map((key) => getRequest(`keys/${key}`))),
      () => multiOperationRequest(token, random, keyReads),
      () => getRequest(`keys?${rangeQuery}`),
      () => streamRequest(token, random),
      () => streamRequest(token, random),
      () => getRequest(`watch?${rangeQuery}${random.pick(['', '&from=1'])}`),
    ])()
  },
  buildWriteRequest: (token, random, { key, value }) => {
    const bytes = encodeValue(value)
    const putRequestHead = (header: string) => requestHead(token, `PUT ${storePath}/keys/${key}`, [header])
    const chunkParts = bytes.length === 0 ? [] : [`${bytes.length.toString(16)}\r\n`, bytes, '\r\n']
    return random.pick([
      () => concatBytes(putRequestHead(`Content-Length: ${bytes.length}`), bytes),
      () => concatBytes(putRequestHead('Transfer-Encoding: chunked'), ...chunkParts, '0\r\n\r\n'),
      () =>
        multiOperationRequest(token, random, [
          { op: 'set', store: storeName, key, value: bytes.toString('base64') },
        ]),
    ])()
  },
}

export const rawRedis: RawProtocol = {
  portField: 'redisPort',
  buildReadRequest: (token, random) => {
    const keys = chooseLargeKeys(random)
    const keyReads = keys.map((key) => encodeCommand('GET', key))
    const commands = random.pick([
      keyReads,
      [encodeCommand('MGET', ...keys)],
      [encodeCommand('WATCH', ...keys), encodeCommand('MULTI'), ...keyReads, encodeCommand('EXEC')],
      [encodeCommand('EVAL', "return redis.call('mget', unpack(ARGV))", '0', ...keys)],
      [
        encodeCommand('INFO'),
        encodeCommand('CLIENT', 'LIST'),
        ...keys.map((key) => encodeCommand('BITCOUNT', key)),
      ],
      [encodeCommand('KEYS', '*'), encodeCommand('SCAN', '0')],
      [encodeCommand('PSUBSCRIBE', '__keyspace@0__:*')],
      [encodeCommand('HELLO', '3'), encodeCommand('CLIENT', 'TRACKING', 'ON'), ...keyReads],
    ])
    return concatBytes(encodeCommand('AUTH', storeName, token), ...commands)
  },
  buildWriteRequest: (token, random, { key, value }) => {
    const setCommand = encodeCommand('SET', key, encodeValue(value))
    return concatBytes(
      encodeCommand('AUTH', storeName, token),
      ...random.pick([[setCommand], [encodeCommand('MULTI'), setCommand, encodeCommand('EXEC')]]),
    )
  },
}

/** Builds a REST request with a streamed response, which the node reads from disk while sending it. */
export function streamRequest(token: string, random: Random): Buffer {
  const rangeQuery = chooseRangeQuery(random)
  return random.happens(0.5)
    ? requestHead(token, `GET ${storePath}/watch?${rangeQuery}&snapshot=true`, [])
    : requestHead(token, `GET ${storePath}/keys?${rangeQuery}&reverse=${random.happens(0.3)}`, [
        'Accept: application/x-ndjson',
      ])
}

function chooseRangeQuery(random: Random): string {
  return `prefix=${choosePrefix(random)}&values=${random.happens(0.8)}`
}

/** Picks large keys whose values often exceed the buffers of a connection. */
export function chooseLargeKeys(random: Random): readonly string[] {
  return Array.from({ length: 1 + random.below(12) }, () =>
    random.pick(random.pick([largeKeys, largestKeys])),
  )
}

function requestHead(token: string, methodAndPath: string, headers: readonly string[]): Buffer {
  const lines = [`${methodAndPath} HTTP/1.1`, 'Host: 127.0.0.1', `Authorization: Bearer ${token}`, ...headers]
  return Buffer.from(`${lines.join('\r\n')}\r\n\r\n`)
}

/** Builds a batch or transaction request with these operations. */
function multiOperationRequest(token: string, random: Random, operations: readonly object[]): Buffer {
  const [path, field] = random.pick([
    ['batch', 'operations'],
    ['transactions', 'then'],
  ] as const)
  const body = JSON.stringify({ [field]: operations })
  return concatBytes(
    requestHead(token, `POST /v1/${path}`, [
      'Content-Type: application/json',
      `Content-Length: ${body.length}`,
    ]),
    body,
  )
}

function encodeCommand(...words: readonly (string | Buffer)[]): Buffer {
  return concatBytes(
    `*${words.length}\r\n`,
    ...words.flatMap((word) => [`$${word.length}\r\n`, word, '\r\n']),
  )
}

function concatBytes(...parts: readonly (string | Buffer)[]): Buffer {
  return Buffer.concat(parts.map((part) => (typeof part === 'string' ? Buffer.from(part) : part)))
}
