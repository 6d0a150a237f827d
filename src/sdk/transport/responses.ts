// Reads the JSON and MessagePack bodies of responses. Validates every field, because the response came over a
// network.

import { TrivetError } from '../../protocol/errors.ts'
import type { Keywords, Replaced, Schema, Static } from '../../protocol/json-schema.ts'
import { headers as fieldNames, msgpackType } from '../../protocol/rest.ts'
import { timeAgo } from '../../protocol/time-ago.ts'
import type { Me } from '../../protocol/tokens.ts'
import { unpack } from './codec.ts'
import { type HttpResponse, unknownOutcome } from './retry-rules.ts'

export type Fields = Readonly<Record<string, unknown>>

/**
 * Custom parsers for single fields, by field name. Such a field is not parsed by its schema. If a parser
 * returns undefined, the field is left out.
 */
type FieldReaders = Readonly<Record<string, (from: Fields, name: string) => unknown>>

type ParsedBody<S extends Schema, Readers extends FieldReaders> = Replaced<
  Static<S>,
  { [Name in keyof Readers]: Exclude<ReturnType<Readers[Name]>, undefined> }
>

/**
 * Parses the body of a response by its route's schema. For an invalid body it throws `outcome-unknown` if the
 * request was a write, and otherwise `internal`.
 */
export function readAs<S extends Schema>(response: HttpResponse, schema: S, write = false): Static<S> {
  return read(response, write, (body) => readObject(schema, body, {}) as Static<S>)
}

/**
 * Parses the fields that an object's schema names, and checks their types but not their ranges or patterns.
 * Ignores other fields, because a later server may add some. `readers` has custom parsers by field name,
 * which apply at any depth.
 */
export function readBySchema<S extends Schema, Readers extends FieldReaders = Record<never, never>>(
  schema: S,
  from: Fields,
  readers?: Readers,
): ParsedBody<S, Readers> {
  return readObject(schema, from, readers ?? {}) as ParsedBody<S, Readers>
}

function readObject({ properties = {}, required }: Keywords, from: Fields, readers: FieldReaders): Fields {
  const object: Record<string, unknown> = {}
  for (const name in properties) {
    if ((from[name] === undefined || from[name] === null) && !required?.includes(name)) continue
    const reader = readers[name]
    const value = reader ? reader(from, name) : readField(properties[name] ?? {}, from, name, readers)
    if (value !== undefined) object[name] = value
  }
  return object
}

function readField(schema: Keywords, from: Fields, name: string, readers: FieldReaders): unknown {
  const { type, items } = schema
  if (schema.enum !== undefined) return readEnumValue(from, name, schema.enum)
  if (type === 'string') return string(from, name)
  if (type === 'integer') return number(from, name)
  if (type === 'number') return readAnyNumber(from, name)
  if (type === 'boolean') return boolean(from, name)
  if (items === undefined) return readObject(schema, fields(from[name]), readers)
  if (items.type === 'string') return readStrings(from, name)
  return list(from, name).map((row) => readObject(items, row, readers))
}

/**
 * The cluster's time, in milliseconds since the epoch. Falls back to this machine's clock if the server does
 * not send its time.
 */
export function clusterTimeOf({ time }: Pick<Me, 'time'>): number {
  return time === undefined ? Date.now() : Date.parse(time)
}

/** The cluster's time `ms` ago, in milliseconds since the epoch. */
export function clusterTimeAgo(me: Pick<Me, 'time' | 'clockJump'>, ms: number): number {
  const clockJump = me.clockJump && { ...me.clockJump, at: Date.parse(me.clockJump.at) }
  return timeAgo({ time: clusterTimeOf(me), clockJump }, ms)
}

/** Reads any number, whereas `number` reads only integers. */
function readAnyNumber(from: Fields, name: string): number {
  const value = from[name]
  if (typeof value !== 'number') throw new Error(`${name} must be a number`)
  return value
}

/** Reads a field if the response has it. Null counts as missing, because JSON has no `undefined`. */
export function optional<Name extends string, T>(
  from: Fields,
  name: Name,
  parse: (from: Fields, name: string) => T,
): { readonly [K in Name]?: T } {
  if (from[name] === undefined || from[name] === null) return {}
  // The cast is needed because TypeScript types a computed property name as any string.
  return { [name]: parse(from, name) } as { readonly [K in Name]?: T }
}

/**
 * Decodes a response's body, and passes its fields to `parse`. If either step fails, throws `outcome-unknown`
 * for a write, because the write may have taken effect, and `internal` for a read.
 */
export function read<T>(response: HttpResponse, write: boolean, parse: (body: Fields) => T): T {
  try {
    return parse(response.result ?? fields(bodyOf(response)))
  } catch (cause) {
    throw malformedBodyError(response, write, cause)
  }
}

const utf8 = new TextDecoder()

function bodyOf(response: HttpResponse): unknown {
  if (isMessagePack(response)) return unpack(response.body)
  const parsed: unknown = JSON.parse(utf8.decode(response.body))
  return parsed
}

function isMessagePack({ headers }: HttpResponse): boolean {
  return headers.get('Content-Type')?.toLowerCase().startsWith(msgpackType) === true
}

/**
 * Splits a batch's response, and passes each operation's part to `onResponse`. If the whole batch has failed,
 * every operation gets that failure. If the body is invalid, throws before any call of `onResponse`.
 */
export function unpackBatch(
  response: HttpResponse,
  count: number,
  onResponse: (reader: HttpResponse, at: number) => void,
): void {
  if (response.status !== 200) {
    for (let at = 0; at < count; at += 1) onResponse(response, at)
    return
  }
  const { headers, body, draining, endpoint } = response
  const results = batchResults(response, count)
  const statuses = results.map((result) => number(result, 'status'))
  for (const [at, result] of results.entries()) {
    onResponse({ status: statuses[at] ?? 0, headers, body, draining, endpoint, result }, at)
  }
}

function batchResults(response: HttpResponse, count: number): readonly Fields[] {
  return read(response, false, (body) => {
    const results = list(body, 'results')
    if (results.length === count) return results
    throw new Error(`a batch of ${count} operations has ${results.length} results`)
  })
}

/**
 * Reads a key's revision from the response's `ETag`. The prefix `W/` is ignored, because compressing proxies
 * add it.
 */
export function readRevision(response: HttpResponse): number {
  const match = /^(?:W\/)?"(\d+)"$/.exec(response.headers.get('ETag') ?? '')
  const revision = Number(match?.[1])
  // A Trivet node always sends the revision. So a response without it comes from something else, such as a
  // proxy, even if its status is 200.
  if (!Number.isSafeInteger(revision))
    throw malformedBodyError(response, false, new Error('its ETag is not a revision'))
  return revision
}

/** Reads the revision of the node's state from the header `Trivet-Revision`. */
export function readStateRevision(response: HttpResponse): number {
  const revision = Number(response.headers.get(fieldNames.revision) ?? Number.NaN)
  if (Number.isSafeInteger(revision)) return revision
  throw malformedBodyError(response, false, new Error(`it has no header ${fieldNames.revision}`))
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

function readStrings(from: Fields, name: string): readonly string[] {
  const value = from[name]
  if (Array.isArray(value) && value.every((item) => typeof item === 'string')) return value
  throw new Error(`${name} must be a list of strings`)
}

function readEnumValue(from: Fields, name: string, allowed: readonly string[]): string {
  const value = allowed.find((item) => item === from[name])
  if (value === undefined) throw new Error(`${name} must be one of ${allowed.join(', ')}`)
  return value
}

export function number(from: Fields, name: string): number {
  const fieldValue = from[name]
  const value = typeof fieldValue === 'bigint' ? Number(fieldValue) : fieldValue
  if (typeof value !== 'number' || !Number.isSafeInteger(value)) throw new Error(`${name} must be an integer`)
  return value
}

export function date(from: Fields, name: string): Date {
  return new Date(string(from, name))
}

export function boolean(from: Fields, name: string): boolean {
  const value = from[name]
  if (typeof value !== 'boolean') throw new Error(`${name} must be true or false`)
  return value
}

function malformedBodyError(response: HttpResponse, write: boolean, cause: unknown): TrivetError {
  const causeText = cause instanceof Error ? cause.message : String(cause)
  const message = `${response.endpoint} returned status ${response.status} with an invalid body: ${causeText}`
  return write ? unknownOutcome(message, cause) : new TrivetError('internal', message, { cause })
}
