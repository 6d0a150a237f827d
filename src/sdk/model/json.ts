// Turns a value into the JSON that is stored, and refuses a value whose contents JSON would lose.

import { isInstance, tagOf } from '../support/runtime.ts'

/** The kinds of objects that may have no fields. JSON stores a boxed primitive as its value. */
const storableTags = new Set(['Object', 'Number', 'Boolean', 'DOMException'])

/** Like `jsonText`, but also throws a `TypeError` for a part that JSON would store as `{}`, such as a `Map`. */
export function losslessJsonText(key: string, value: unknown): string {
  const text = jsonText(key, value)
  if (text.includes('{}')) refuseHiddenContents(key, value)
  return text
}

/**
 * Like `JSON.stringify`, but writes a `bigint` as a number, because `increment` returns a `bigint`. Throws a
 * `TypeError` if JSON cannot represent the value.
 */
export function jsonText(key: string, value: unknown): string {
  let text: string | undefined
  try {
    text = JSON.stringify(value)
  } catch {
    // `JSON.stringify` throws for a `bigint`, so this tries again with a replacer that converts each `bigint`
    // to a number. The first try has no replacer, because a replacer is slow. If the first try failed for
    // another reason, this try throws the same error.
    text = JSON.stringify(value, (_, nestedValue: unknown) =>
      typeof nestedValue === 'bigint' ? toSafeNumber(key, nestedValue) : nestedValue,
    )
  }
  if (text === undefined)
    throw new TypeError(`The value of ${JSON.stringify(key)} must be serializable as JSON`)
  return text
}

function toSafeNumber(key: string, integer: bigint): number {
  if (Number.isSafeInteger(Number(integer))) return Number(integer)
  throw new TypeError(
    `The value of ${JSON.stringify(key)} has a bigint that a reader of JSON would round; store it as a string`,
  )
}

/**
 * Throws a `TypeError` if the value has an object whose contents are not in its fields, such as a `Map` or a
 * `File`. An empty one is refused too, so that the mistake shows in the first test. The value must have no cycle.
 */
export function refuseHiddenContents(key: string, value: unknown): void {
  // A program stores an error only on its rare path, so no first test would show a refusal.
  if (typeof value !== 'object' || value === null || isInstance(value, 'Error')) return
  const json: unknown = 'toJSON' in value && typeof value.toJSON === 'function' ? value.toJSON() : value
  if (typeof json !== 'object' || json === null || ArrayBuffer.isView(json)) return
  const parts: readonly unknown[] = Array.isArray(json) ? json : Object.values(json)
  for (const part of parts) refuseHiddenContents(key, part)
  if (parts.length > 0 || Array.isArray(json)) return
  const isPromise = 'then' in json
  if (!isPromise && !(Symbol.iterator in json) && storableTags.has(tagOf(json))) return
  const type = Object(json)[Symbol.toStringTag] ?? json.constructor?.name
  const advice = isPromise ? 'await it' : 'convert it to text, an array or a plain object'
  throw new TypeError(
    `The value of ${JSON.stringify(key)} has a ${type}, which JSON would store as {}; ${advice}`,
  )
}
