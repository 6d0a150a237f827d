// Reads the string keys of a running Redis with their TTLs, and counts the keys of other types. It sends only
// read commands.

import { isIP } from 'node:net'
import querystring from 'node:querystring'
import { getCACertificates } from 'node:tls'
import { type ChainableCommander, Redis } from 'ioredis'

import { maxValueBytes } from '../../store/model/bounds.ts'
import { type Clock, expiringAt, keyLocation, type Losses, type Row, rowError, type Source } from './rows.ts'

const scanCount = 1000

/** The maximum size of values in one round trip, unless a single value is larger. */
const maxGroupBytes = 4 * 1024 * 1024

/**
 * Connects to a Redis server as the source of an import. Error messages never contain the URL, because it may
 * include a password.
 */
export async function redisSource(
  address: string,
  timeoutMs: number,
  losses: Losses,
  now: Clock,
): Promise<Source> {
  const { database, ...target } = parseUrl(address)
  const redis = new Redis({
    ...target,
    protocol: 2,
    lazyConnect: true,
    enableReadyCheck: false,
    connectTimeout: timeoutMs,
    socketTimeout: timeoutMs,
    // Never reconnect, because a SCAN cursor means nothing to a restarted server.
    retryStrategy: () => null,
  })
  // Remember the first `error` event, because it has the real cause. Failed commands only report that the
  // connection is closed.
  let firstError: Error | undefined
  redis.on('error', (error: Error) => {
    firstError ??= error
  })
  const explainFailure = (cause: unknown): unknown => {
    redis.disconnect()
    const error = firstError ?? cause
    if (!(error instanceof Error)) return error
    const detail = error.message || String(Reflect.get(error, 'code'))
    const advice = adviceFor(detail, { isTls: 'tls' in target })
    return new Error(`Cannot read Redis at ${target.host}:${target.port}: ${detail}${advice}`, { cause })
  }
  async function* rows(): AsyncGenerator<readonly Row[]> {
    try {
      yield* scanRows(redis, losses, now)
    } catch (error) {
      throw explainFailure(error)
    } finally {
      redis.disconnect()
    }
  }
  try {
    await redis.connect()
    // Send SELECT explicitly, because with the `db` option of ioredis, the client continues in database 0
    // when SELECT fails.
    if (database !== undefined && database !== 0) await redis.select(database)
    const estimatedKeys = await redis.dbsize()
    losses.warnings.push(...(await warningsOf(redis, database)))
    return { format: 'redis', estimate: estimatedKeys, rows: rows() }
  } catch (error) {
    throw explainFailure(error)
  }
}

function adviceFor(detail: string, { isTls }: { readonly isTls: boolean }): string {
  if (/^(NOAUTH|WRONGPASS)/.test(detail)) return ' Put the password in REDISCLI_AUTH or in the URL.'
  // A server that requires a client certificate may close the connection without saying why.
  if (isTls && /certificate required|handshake failure|ECONNRESET|EPIPE|Connection is closed/.test(detail))
    return ' If Redis requires a client certificate, which the import cannot send, use a TLS proxy or set tls-auth-clients to optional.'
  return ''
}

type TlsOptions = { readonly ca: string[]; readonly servername?: string }

type RedisAddress = {
  readonly host: string
  readonly port: number
  readonly username: string
  readonly password: string
  readonly database: number | undefined
  readonly tls?: TlsOptions
}

function parseUrl(address: string): RedisAddress {
  const url = URL.parse(address)
  if (url === null || url.hostname === '' || !/^\/?\d*$/.test(url.pathname + url.search + url.hash))
    throw new Error(
      'The URL must be redis://[[user]:password@]host[:port][/database], with the password percent-encoded.',
    )
  const host = url.hostname.replace(/^\[|\]$/g, '')
  return {
    host,
    port: Number(url.port || 6379),
    username: querystring.unescape(url.username),
    password: querystring.unescape(url.password) || (process.env['REDISCLI_AUTH'] ?? ''),
    database: url.pathname.length > 1 ? Number(url.pathname.slice(1)) : undefined,
    ...(url.protocol === 'rediss:' ? { tls: tlsOptions(host) } : {}),
  }
}

/**
 * Returns the TLS options for the connection to Redis. The flag `--ca` is meant for the Trivet cluster, but
 * replaces the trusted CAs of the whole process. So these options trust Node's built-in CAs as well.
 */
function tlsOptions(host: string): TlsOptions {
  const ca = new Set((['default', 'bundled', 'extra'] as const).flatMap((type) => getCACertificates(type)))
  return { ca: [...ca], ...(isIP(host) === 0 ? { servername: host } : {}) }
}

/**
 * Returns warnings about keys that the import does not see: those in other databases, or on other nodes of a
 * Redis Cluster.
 */
async function warningsOf(redis: Redis, database: number | undefined): Promise<readonly string[]> {
  const info = await redis.info().catch((error: Error) => {
    if (error.name === 'ReplyError') return undefined
    throw error
  })
  if (info === undefined)
    return ['Redis refused INFO, so keys in other databases or cluster nodes are not reported.']
  if (/^cluster_enabled:1/m.test(info))
    return ['This server is one node of a Redis Cluster: run the import for each primary.']
  if (database !== undefined) return []
  return [...info.matchAll(/^db([1-9]\d*):keys=(\d+)/gm)].map(
    ([, number, keys]) =>
      `Database ${number} (keys: ${keys}) is not imported: add /${number} to the URL to import it.`,
  )
}

async function* scanRows(redis: Redis, losses: Losses, now: Clock): AsyncGenerator<readonly Row[]> {
  let cursor = '0'
  do {
    const [next, names] = await redis.scanBuffer(cursor, 'COUNT', scanCount)
    cursor = next.toString()
    const sizes = await pipelined(redis, names, (pipeline, name) => pipeline.strlen(name))
    const nonStringKeys = names.filter((_, at) => sizes[at] === undefined)
    await countTypes(redis, nonStringKeys, losses)
    let group: string[] = []
    let bytes = 0
    for (const [at, name] of names.entries()) {
      const key = sizes[at] === undefined ? undefined : losses.decodeKey(name)
      if (key === undefined) continue
      const size = Number(sizes[at])
      if (size > maxValueBytes)
        throw rowError(keyLocation(key), `has ${size} bytes, and a value must have at most ${maxValueBytes}`)
      if (bytes + size > maxGroupBytes) {
        yield await readStrings(redis, group, losses, now())
        group = []
        bytes = 0
      }
      group.push(key)
      bytes += size
    }
    yield await readStrings(redis, group, losses, now())
  } while (cursor !== '0')
}

async function readStrings(
  redis: Redis,
  keys: readonly string[],
  losses: Losses,
  now: number,
): Promise<readonly Row[]> {
  const replies = await pipelined(redis, keys, (pipeline, key) => pipeline.getBuffer(key).pttl(key))
  const keysWithChangedType = keys.filter((_, at) => replies[2 * at] === undefined)
  await countTypes(redis, keysWithChangedType, losses)
  return keys.flatMap((key, at) => {
    const value = replies[2 * at]
    const ttlMs = Number(replies[2 * at + 1])
    // The key may have expired or been deleted since the scan.
    if (!(value instanceof Uint8Array) || ttlMs === -2) return []
    const expiry = ttlMs === -1 ? { ttl: 'none' } : expiringAt(now + ttlMs)
    return [{ location: keyLocation(key), entry: { key, value, ...expiry } }]
  })
}

async function countTypes(redis: Redis, keys: readonly (Buffer | string)[], losses: Losses): Promise<void> {
  for (const type of await pipelined(redis, keys, (pipeline, key) => pipeline.type(key))) {
    if (type !== 'none') losses.skip(String(type))
  }
}

/**
 * Sends the commands for all keys in one round trip, and returns their replies. A reply is undefined if Redis
 * has refused the command because the key's value is not a string.
 */
async function pipelined<Key>(
  redis: Redis,
  keys: readonly Key[],
  add: (pipeline: ChainableCommander, key: Key) => void,
): Promise<readonly unknown[]> {
  const pipeline = redis.pipeline()
  for (const key of keys) add(pipeline, key)
  return ((await pipeline.exec()) ?? []).map(([error, reply]) => {
    if (error === null) return reply
    if (error.message.startsWith('WRONGTYPE')) return undefined
    throw error
  })
}
