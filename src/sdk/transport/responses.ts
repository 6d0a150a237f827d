// Reads the server's JSON. Checks every shape, because the response came over a network.

import { TrivetError } from '../../protocol/errors.ts'
import {
  type ClusterDescription,
  headers as fieldNames,
  type GrantDescription,
  type KeyPage,
  type Load,
  type Me,
  type MemberDescription,
  msgpackType,
  type PrincipalDescription,
} from '../../protocol/rest.ts'
import { timeAgo } from '../../protocol/time-ago.ts'
import { unpack } from './codec.ts'
import { type HttpResponse, unknownOutcome } from './retry-rules.ts'

export type Fields = Readonly<Record<string, unknown>>

export function readSession(response: HttpResponse): string {
  return read(response, false, (body) => string(body, 'session'))
}

export function readListing(response: HttpResponse): KeyPage {
  return read(response, false, (body) => ({
    keys: list(body, 'keys').map((row) => ({
      key: string(row, 'key'),
      revision: number(row, 'revision'),
      size: number(row, 'size'),
      contentType: string(row, 'contentType'),
      ...optional(row, 'expires', string),
      ...optional(row, 'leased', boolean),
    })),
    ...optional(body, 'prefixes', strings),
    ...optional(body, 'cursor', string),
    revision: number(body, 'revision'),
  }))
}

export function readMe(response: HttpResponse): Me {
  return read(response, false, meOf)
}

export function meOf(body: Fields): Me {
  const principal = fields(body['principal'])
  return {
    principal: { ...readPrincipal(principal), name: string(principal, 'name') },
    grants: list(body, 'grants').map(readGrant),
    ...optional(body, 'expires', string),
    ...optional(body, 'time', string),
    ...optional(body, 'clockJump', (row, name) => {
      const jump = fields(row[name])
      return { at: string(jump, 'at'), ms: number(jump, 'ms') }
    }),
  }
}

/** In milliseconds since the epoch. This machine's clock stands in for a server that does not tell its time. */
export function clusterTimeOf({ time }: Pick<Me, 'time'>): number {
  return time === undefined ? Date.now() : Date.parse(time)
}

/** The cluster's time `ms` ago, in milliseconds since the epoch. */
export function clusterTimeAgo(me: Pick<Me, 'time' | 'clockJump'>, ms: number): number {
  const clockJump = me.clockJump && { ...me.clockJump, at: Date.parse(me.clockJump.at) }
  return timeAgo({ time: clusterTimeOf(me), clockJump }, ms)
}

/** Whom a token belongs to. */
export function readPrincipal(row: Fields): PrincipalDescription {
  const holder = row['holder'] === undefined ? undefined : fields(row['holder'])
  return {
    type: oneOf(row, 'type', ['admin', 'monitor', 'component', 'app']),
    ...optional(row, 'mint', boolean),
    ...optional(row, 'backup', boolean),
    ...optional(row, 'app', string),
    ...(holder === undefined
      ? {}
      : { holder: { type: oneOf(holder, 'type', ['user', 'bot']), id: string(holder, 'id') } }),
  }
}

export function readGrant(row: Fields): GrantDescription {
  return {
    store: string(row, 'store'),
    access: oneOf(row, 'access', ['read', 'read-write']),
    ...optional(row, 'prefix', string),
  }
}

export function readCluster(response: HttpResponse): ClusterDescription {
  return read(response, false, (body) => ({
    cluster: string(body, 'cluster'),
    id: string(body, 'id'),
    ...optional(body, 'leader', string),
    term: number(body, 'term'),
    revision: number(body, 'revision'),
    members: list(body, 'members').map(readMember),
  }))
}

const roles = ['follower', 'preCandidate', 'candidate', 'leader', 'learner', 'unknown'] as const

function readMember(row: Fields): MemberDescription {
  const alarms = row['alarms']
  return {
    id: string(row, 'id'),
    role: oneOf(row, 'role', roles),
    voter: boolean(row, 'voter'),
    ...optional(row, 'readOnly', boolean),
    http: string(row, 'http'),
    p2p: string(row, 'p2p'),
    peer: string(row, 'peer'),
    ...optional(row, 'version', string),
    ...optional(row, 'term', number),
    ...optional(row, 'commitIndex', number),
    ...optional(row, 'lastApplied', number),
    ...optional(row, 'lag', number),
    ...optional(row, 'digest', readDigest),
    ...optional(row, 'freeBytes', number),
    ...optional(row, 'leader', string),
    ...optional(row, 'load', readLoads),
    healthy: boolean(row, 'healthy'),
    alarms: Array.isArray(alarms) ? alarms.map(String) : [],
    self: boolean(row, 'self'),
  }
}

function readLoads(from: Fields, name: string): NonNullable<MemberDescription['load']> {
  const row = fields(from[name])
  return { reads: readLoad(fields(row['reads'])), writes: readLoad(fields(row['writes'])) }
}

function readLoad(row: Fields): Load {
  return {
    perSecond: measure(row, 'perSecond'),
    ...optional(row, 'p50', measure),
    ...optional(row, 'p99', measure),
  }
}

/** A number that need not be an integer, unlike `number`. */
export function measure(from: Fields, name: string): number {
  const value = from[name]
  if (typeof value !== 'number') throw new Error(`${name} must be a number`)
  return value
}

function readDigest(from: Fields, name: string): { readonly index: number; readonly digest: string } {
  const row = fields(from[name])
  return { index: number(row, 'index'), digest: string(row, 'digest') }
}

/** The field, if the response has it. Null counts as missing, because JSON has no `undefined`. */
export function optional<Name extends string, T>(
  from: Fields,
  name: Name,
  parse: (from: Fields, name: string) => T,
): { readonly [K in Name]?: T } {
  if (from[name] === undefined || from[name] === null) return {}
  // TypeScript widens a computed name to string, so the type must be stated.
  return { [name]: parse(from, name) } as { readonly [K in Name]?: T }
}

/** Runs `parse` on the body. When a write's response cannot be read, throws `outcome-unknown`. */
export function read<T>(response: HttpResponse, write: boolean, parse: (body: Fields) => T): T {
  try {
    return parse(response.result ?? fields(bodyOf(response)))
  } catch (cause) {
    throw malformed(response, write, cause)
  }
}

const utf8 = new TextDecoder()

function bodyOf(response: HttpResponse): unknown {
  if (isPacked(response)) return unpack(response.body)
  const parsed: unknown = JSON.parse(utf8.decode(response.body))
  return parsed
}

function isPacked({ headers }: HttpResponse): boolean {
  return headers.get('Content-Type')?.toLowerCase().startsWith(msgpackType) === true
}

/**
 * Passes each operation its part of a batch's response. A response that is not a batch's, such as an error, counts for
 * each operation. Throws before it passes anything when the response cannot be read.
 */
export function unpackBatch(
  response: HttpResponse,
  count: number,
  each: (own: HttpResponse, at: number) => void,
): void {
  if (response.status !== 200) {
    for (let at = 0; at < count; at += 1) each(response, at)
    return
  }
  const { headers, body, draining, endpoint } = response
  const results = batchResults(response, count)
  const statuses = results.map((result) => number(result, 'status'))
  for (const [at, result] of results.entries()) {
    each({ status: statuses[at] ?? 0, headers, body, draining, endpoint, result }, at)
  }
}

function batchResults(response: HttpResponse, count: number): readonly Fields[] {
  return read(response, false, (body) => {
    const results = list(body, 'results')
    if (results.length === count) return results
    throw new Error(`a batch of ${count} operations has ${results.length} results`)
  })
}

/** The revision in an ETag. `W/` is ignored, because compressing proxies add it. */
export function readRevision(response: HttpResponse): number {
  const match = /^(?:W\/)?"(\d+)"$/.exec(response.headers.get('ETag') ?? '')
  const revision = Number(match?.[1])
  // Without a revision the response is not from a Trivet node, whatever its status says.
  if (!Number.isSafeInteger(revision))
    throw malformed(response, false, new Error('its ETag is not a revision'))
  return revision
}

/** The revision of the state that has responded. */
export function readStateRevision(response: HttpResponse): number {
  const revision = Number(response.headers.get(fieldNames.revision) ?? Number.NaN)
  if (Number.isSafeInteger(revision)) return revision
  throw malformed(response, false, new Error(`it has no header ${fieldNames.revision}`))
}

export function fields(value: unknown): Fields {
  if (!isFields(value)) throw new Error('an object was expected')
  return value
}

function isFields(value: unknown): value is Fields {
  return typeof value === 'object' && value !== null
}

export function list(from: Fields, name: string): readonly Fields[] {
  const value = from[name]
  if (!Array.isArray(value)) throw new Error(`${name} must be a list`)
  return value.map(fields)
}

export function string(from: Fields, name: string): string {
  const value = from[name]
  if (typeof value !== 'string') throw new Error(`${name} must be a string`)
  return value
}

export function strings(from: Fields, name: string): readonly string[] {
  const value = from[name]
  if (Array.isArray(value) && value.every((one) => typeof one === 'string')) return value
  throw new Error(`${name} must be a list of strings`)
}

export function oneOf<T extends string>(from: Fields, name: string, allowed: readonly T[]): T {
  const value = allowed.find((one) => one === from[name])
  if (value === undefined) throw new Error(`${name} must be one of ${allowed.join(', ')}`)
  return value
}

export function number(from: Fields, name: string): number {
  const given = from[name]
  const value = typeof given === 'bigint' ? Number(given) : given
  if (typeof value !== 'number' || !Number.isSafeInteger(value)) throw new Error(`${name} must be an integer`)
  return value
}

export function boolean(from: Fields, name: string): boolean {
  const value = from[name]
  if (typeof value !== 'boolean') throw new Error(`${name} must be true or false`)
  return value
}

function malformed(response: HttpResponse, write: boolean, cause: unknown): TrivetError {
  const why = cause instanceof Error ? cause.message : String(cause)
  const message = `${response.endpoint} returned status ${response.status} with an invalid body: ${why}`
  return write ? unknownOutcome(message, cause) : new TrivetError('internal', message, { cause })
}
