// Tells base64 from plain text. Consul and etcd give their data in base64, and a file that was reshaped with
// `jq` no longer shows where it came from.

import { isUtf8 } from 'node:buffer'
import { type ImportLosses, type ImportRow, textType } from './rows.ts'

/** How many rows at the start of a file are searched for undecoded base64. */
const sampleRows = 10_000

/**
 * Decodes canonical base64, and returns undefined for anything else. Node's decoder alone would skip unknown
 * characters.
 */
export function decodeBase64(value: unknown): Buffer | undefined {
  if (typeof value !== 'string') return undefined
  const bytes = Buffer.from(value, 'base64')
  return bytes.toString('base64') === value ? bytes : undefined
}

/** Whether a text that is valid base64 is more likely a word or a number, such as `true` or `8080`. */
export function isPlainWord(text: string): boolean {
  return !/\D/.test(text) || (!/[+=]/.test(text) && !isUtf8(Buffer.from(text, 'base64')))
}

/** Passes the rows on, and warns if most of their keys, or most of their text values, look like base64. */
export async function* warnOfUndecodedBase64(
  groups: AsyncIterable<readonly ImportRow[]>,
  losses: ImportLosses,
): AsyncGenerator<readonly ImportRow[]> {
  const keys = { all: 0, encoded: 0 }
  const values = { all: 0, encoded: 0 }
  for await (const rows of groups) {
    for (const { entry, isExported } of rows.slice(0, sampleRows - keys.all)) {
      keys.all += 1
      if (isExported) continue
      if (isEncodedName(entry.key)) keys.encoded += 1
      if (entry.contentType !== textType || entry.value.length === 0) continue
      const text = Buffer.from(entry.value).toString('latin1')
      values.all += 1
      if (decodeBase64(text) !== undefined && !isPlainWord(text)) values.encoded += 1
    }
    yield rows
  }
  for (const [name, { all, encoded }] of Object.entries({ keys, values })) {
    if (encoded > all / 2)
      losses.warnings.push(
        `Most ${name} look like base64, and are not decoded: import the unchanged output of Consul or etcd, or pass --format if they are right as they are.`,
      )
  }
}

/** Whether a key is a readable name in base64. Random ids and short words are often valid base64 too. */
function isEncodedName(key: string): boolean {
  return key.length > 4 && /^[^\p{C}\ufffd]+$/u.test(decodeBase64(key)?.toString() ?? '')
}
