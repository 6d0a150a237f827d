// Writes values as base64 in JSON. The command uses this too, so it must not import MessagePack, whose native
// module would slow down every start.

import { asBuffer } from '../../runtime/bytes.ts'

export function base64Of(bytes: Uint8Array): string {
  return asBuffer(bytes).toString('base64')
}

/** For shorter base64, splicing it in costs more than the search. */
const minSplicedLength = 512

/**
 * Returns what `JSON.stringify` would, for a flat object whose `value` is base64. It is quicker, because it does not
 * search the base64 for characters to escape.
 */
export function jsonWithBase64Value(fields: {
  readonly value?: string | undefined
  readonly [name: string]: unknown
}): string {
  if (fields.value === undefined || fields.value.length < minSplicedLength) return JSON.stringify(fields)
  const json = JSON.stringify({ ...fields, value: '' })
  // No string can contain this text, because its quotes would be escaped there.
  const valueStart = '"value":"'
  const offset = json.indexOf(valueStart) + valueStart.length
  return json.slice(0, offset) + fields.value + json.slice(offset)
}
