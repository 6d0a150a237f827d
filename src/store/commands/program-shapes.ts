// The commands of programs as arrays of plain values.

import assert from 'node:assert/strict'
import { lastExpiry, maxKeyBytes, maxProgramKeys, maxProgramListings } from '../model/bounds.ts'
import {
  countOfType,
  type Effect,
  type EffectsCommand,
  type EvaluateCommand,
  type Expectation,
  PackedParts,
  type Parts,
} from '../model/programs.ts'
import { count, listOf, namesOf, text } from './command-shapes.ts'

export const expectationNumbers = { exists: 1, revision: 2, content: 3, listing: 4 } as const
const expectationTypes = namesOf(expectationNumbers)

/** So few expectations or writes are decoded only once. */
const eagerParts = 4

export function packEvaluate({
  token,
  store,
  keys,
  holdMs,
  isExclusive,
  request,
}: EvaluateCommand): readonly unknown[] {
  return [token, store, keys, holdMs, isExclusive, request]
}

export function packEffects({ token, store, expected, steps, reply }: EffectsCommand): readonly unknown[] {
  return [
    token,
    store,
    Array.from(expected, packExpectation),
    steps.map((step) => Array.from(step, packEffect)),
    reply,
  ]
}

export function unpackEvaluate(fields: readonly unknown[]): EvaluateCommand {
  const [token, store, list, holdMs, isExclusive, request] = fields
  const keys = listOf(list, 'keys must be an array').map(keyOf)
  assert(fields.length === 6 && keys.length <= maxProgramKeys, 'A program must be within its limits')
  return {
    type: 'evaluate',
    token: text(token),
    store: text(store),
    keys,
    holdMs: count(holdMs),
    isExclusive: isExclusive === true,
    request: bytesOf(request),
  }
}

export function unpackEffects(fields: readonly unknown[]): EffectsCommand {
  const [token, store, expectations, writes, reply] = fields
  const expected = partsOf(expectations, unpackExpectation, 'expected must be an array')
  const lists = listOf(writes, 'steps must be an array')
  const steps = lists.map((step) => partsOf(step, unpackEffect, 'A step must be an array'))
  const listings = countOfType(expected, 'listing')
  assert(fields.length === 5 && steps.every(({ length }) => length > 0), 'Every step must write')
  assert(
    listings <= maxProgramListings &&
      expected.length - listings <= maxProgramKeys &&
      steps.reduce((sum, { length }) => sum + length, 0) <= maxProgramKeys,
    'A program must be within its limits',
  )
  return { type: 'effects', token: text(token), store: text(store), expected, steps, reply: bytesOf(reply) }
}

/** `readEffectsFields` has checked the items of a list that is packed. */
function partsOf<Part extends Effect | Expectation>(
  list: unknown,
  unpack: (packed: unknown) => Part,
  what: string,
): Parts<Part> {
  if (!(list instanceof PackedParts)) return listOf(list, what).map(unpack)
  return list.length > eagerParts ? list : [...list]
}

function packExpectation(one: Expectation): readonly unknown[] {
  const number = expectationNumbers[one.type]
  switch (one.type) {
    case 'exists':
      return [number, one.key, one.exists]
    case 'revision':
      return [number, one.key, one.expires ?? null, one.revision]
    case 'content':
      return [number, one.key, one.expires ?? null, one.size, one.fingerprint, one.contentType]
    case 'listing':
      return [number, one.key, one.digest]
    default:
      return one satisfies never
  }
}

function unpackExpectation(packed: unknown): Expectation {
  const [number, name, first, second, third, fourth] = listOf(packed, 'An expectation must be an array')
  const type = expectationTypes.get(number)
  assert(type !== undefined, 'An expectation must have a known type')
  const key = keyOf(name)
  switch (type) {
    case 'exists':
      return { type, key, exists: first === true }
    case 'revision':
      return { type, key, expires: expiryOf(first), revision: count(second) }
    case 'content':
      return {
        type,
        key,
        expires: expiryOf(first),
        size: count(second),
        fingerprint: bytesOf(third),
        contentType: text(fourth),
      }
    case 'listing':
      return { type, key, digest: bytesOf(first) }
    default:
      return type satisfies never
  }
}

/** A deletion is its key alone. */
function packEffect(one: Effect): unknown {
  return one.type === 'delete' ? one.key : [one.key, one.value, one.contentType, one.expires ?? null]
}

function unpackEffect(packed: unknown): Effect {
  if (!Array.isArray(packed)) return { type: 'delete', key: keyOf(packed) }
  const { 0: key, 1: value, 2: contentType, 3: expires } = packed
  return {
    type: 'set',
    key: keyOf(key),
    value: bytesOf(value),
    contentType: text(contentType),
    expires: expiryOf(expires),
  }
}

function expiryOf(field: unknown): number | undefined {
  if (field === null) return undefined
  const expires = count(field)
  assert(expires > 0 && expires <= lastExpiry, 'expires must be a time that a record can hold')
  return expires
}

function keyOf(field: unknown): Uint8Array {
  const key = bytesOf(field)
  assert(key.length <= maxKeyBytes, 'A key must not exceed its limit')
  return key
}

function bytesOf(field: unknown): Uint8Array {
  assert(field instanceof Uint8Array, 'The field must be bytes')
  return field
}
