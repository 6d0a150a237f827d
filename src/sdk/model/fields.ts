// Reads the fields of a decoded response. Validates every field, because the response came over a network.

import type { Keywords, Replaced, Schema, Static } from '../../protocol/json-schema.ts'
import { timeAgo } from '../../protocol/time-ago.ts'
import type { Me } from '../../protocol/tokens.ts'

export type ResponseFields = Readonly<Record<string, unknown>>

/**
 * Custom parsers for single fields, by field name. Such a field is not parsed by its schema. If a parser
 * returns undefined, the field is left out.
 */
type FieldReaders = Readonly<Record<string, (source: ResponseFields, name: string) => unknown>>

type ParsedBody<S extends Schema, Readers extends FieldReaders> = Replaced<
  Static<S>,
  { [Name in keyof Readers]: Exclude<ReturnType<Readers[Name]>, undefined> }
>

/**
 * Parses the fields that an object's schema names, and checks their types but not their ranges or patterns.
 * Ignores other fields, because a later server may add some. `readers` has custom parsers by field name,
 * which apply at any depth.
 */
export function readBySchema<S extends Schema, Readers extends FieldReaders = Record<never, never>>(
  schema: S,
  source: ResponseFields,
  readers?: Readers,
): ParsedBody<S, Readers> {
  return readObject(schema, source, readers ?? {}) as ParsedBody<S, Readers>
}

function readObject(
  { properties = {}, required }: Keywords,
  source: ResponseFields,
  readers: FieldReaders,
): ResponseFields {
  const parsedFields: Record<string, unknown> = {}
  for (const name in properties) {
    if ((source[name] === undefined || source[name] === null) && !required?.includes(name)) continue
    const reader = readers[name]
    const value = reader ? reader(source, name) : readField(properties[name] ?? {}, source, name, readers)
    if (value !== undefined) parsedFields[name] = value
  }
  return parsedFields
}

function readField(schema: Keywords, source: ResponseFields, name: string, readers: FieldReaders): unknown {
  const { type, items } = schema
  if (schema.enum !== undefined) return readEnumValue(source, name, schema.enum)
  if (type === 'string') return readString(source, name)
  if (type === 'integer') return readInteger(source, name)
  if (type === 'number') return readAnyNumber(source, name)
  if (type === 'boolean') return readBoolean(source, name)
  if (items === undefined) return readObject(schema, requireFields(source[name]), readers)
  if (items.type === 'string') return readStrings(source, name)
  return readObjectList(source, name).map((row) => readObject(items, row, readers))
}

/**
 * The cluster's time, in milliseconds since the epoch. Falls back to this machine's clock if the server does
 * not send its time.
 */
export function clusterTimeOf({ time }: Pick<Me, 'time'>): number {
  return time === undefined ? Date.now() : Date.parse(time)
}

/** The cluster's time `agoMs` ago, in milliseconds since the epoch. */
export function clusterTimeAgo(me: Pick<Me, 'time' | 'clockJump'>, agoMs: number): number {
  const clockJump = me.clockJump && { ...me.clockJump, at: Date.parse(me.clockJump.at) }
  return timeAgo({ time: clusterTimeOf(me), clockJump }, agoMs)
}

/** Reads any number, whereas `readInteger` reads only integers. */
function readAnyNumber(source: ResponseFields, name: string): number {
  const value = source[name]
  if (typeof value !== 'number') throw new Error(`${name} must be a number`)
  return value
}

/** Reads a field if the response has it. Null counts as missing, because JSON has no `undefined`. */
export function readOptional<Name extends string, T>(
  source: ResponseFields,
  name: Name,
  parse: (source: ResponseFields, name: string) => T,
): { readonly [K in Name]?: T } {
  if (source[name] === undefined || source[name] === null) return {}
  // The cast is needed because TypeScript types a computed property name as any string.
  return { [name]: parse(source, name) } as { readonly [K in Name]?: T }
}

export function requireFields(value: unknown): ResponseFields {
  if (!isFields(value)) throw new Error('an object was expected')
  return value
}

function isFields(value: unknown): value is ResponseFields {
  return typeof value === 'object' && value !== null
}

export function readObjectList(source: ResponseFields, name: string): readonly ResponseFields[] {
  const value = source[name]
  if (!Array.isArray(value)) throw new Error(`${name} must be a list`)
  return value.map(requireFields)
}

export function readString(source: ResponseFields, name: string): string {
  const value = source[name]
  if (typeof value !== 'string') throw new Error(`${name} must be a string`)
  return value
}

export function readStrings(source: ResponseFields, name: string): readonly string[] {
  const value = source[name]
  if (Array.isArray(value) && value.every((item) => typeof item === 'string')) return value
  throw new Error(`${name} must be a list of strings`)
}

function readEnumValue(source: ResponseFields, name: string, allowedValues: readonly string[]): string {
  const value = allowedValues.find((item) => item === source[name])
  if (value === undefined) throw new Error(`${name} must be one of ${allowedValues.join(', ')}`)
  return value
}

export function readInteger(source: ResponseFields, name: string): number {
  const fieldValue = source[name]
  const value = typeof fieldValue === 'bigint' ? Number(fieldValue) : fieldValue
  if (typeof value !== 'number' || !Number.isSafeInteger(value)) throw new Error(`${name} must be an integer`)
  return value
}

export function readDate(source: ResponseFields, name: string): Date {
  return new Date(readString(source, name))
}

export function readBoolean(source: ResponseFields, name: string): boolean {
  const value = source[name]
  if (typeof value !== 'boolean') throw new Error(`${name} must be true or false`)
  return value
}
