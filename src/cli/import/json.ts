// Reads a JSON file for `trivet import`, and detects from its first records which tool wrote it.

import { isUtf8 } from 'node:buffer'

import { peek } from '../input.ts'
import { decodeBase64, isPlainWord } from './base64.ts'
import { cloudflareFields, type JsonFormat, recordReaders } from './json-formats.ts'
import { type JsonRecord, jsonRecords } from './json-records.ts'
import { type ClusterClock, type ImportLosses, type ImportRow, type ImportSource, rowError } from './rows.ts'

/** The format is detected from the records in about this many bytes at the start of the file. */
const sampleBytes = 1024 * 1024

/**
 * The most warnings about single lines whose base64 value looks like plain text. Further such lines are only
 * counted.
 */
const maxWarnings = 10

export async function jsonSource(
  chunks: AsyncIterable<Buffer>,
  givenFormat: JsonFormat | undefined,
  losses: ImportLosses,
  now: ClusterClock,
): Promise<ImportSource> {
  let sampledBytes = 0
  const { peekedItems: firstRecords, wholeStream: allRecords } = await peek(
    jsonRecords(chunks),
    (records) => {
      for (const record of records) sampledBytes += record.bytes.length
      return sampledBytes >= sampleBytes
    },
  )
  const format = givenFormat ?? detectFormat(firstRecords.flat())
  const reader = recordReaders[format](losses, now)
  async function* rows(): AsyncGenerator<readonly ImportRow[]> {
    let plainTextValueCount = 0
    let firstRecordContainedIn: JsonRecord['containedIn'] | undefined
    for await (const records of allRecords) {
      yield records.flatMap((record) => {
        const { containedIn, location } = record
        firstRecordContainedIn ??= containedIn
        if (containedIn !== firstRecordContainedIn && format !== 'etcd')
          throw rowError(location, 'mixes an array with lines of JSON: a file must have only one of them')
        if (givenFormat === undefined && format === 'trivet' && isTextMistakenForBase64(record))
          throw ambiguityError(record)
        const entry = reader.read(record)
        const isTrivetFormat = format === 'trivet' || format === 'ndjson'
        const isExported = isTrivetFormat && 'revision' in record.fields
        if (
          isTrivetFormat &&
          !isExported &&
          record.fields['value'] &&
          looksLikePlainText(record) &&
          ++plainTextValueCount <= maxWarnings
        )
          losses.warnings.push(
            `The "value" in ${location} is read as base64, although it looks like plain text: write "text" instead, or use --format json.`,
          )
        return entry === undefined ? [] : [{ entry, location, isExported }]
      })
    }
    reader.checkEndOfFile?.()
    if (plainTextValueCount > maxWarnings)
      losses.warnings.push(
        `In all, ${plainTextValueCount} values look like plain text and are read as base64.`,
      )
  }
  return { format, rows: rows() }
}

function detectFormat(sampleRecords: readonly JsonRecord[]): JsonFormat {
  const [firstRecord] = sampleRecords
  if (firstRecord === undefined) return 'json'
  const sampleHasAnyField = (...names: readonly string[]): boolean =>
    sampleRecords.some(({ fields }) => names.some((name) => name in fields))
  if (firstRecord.containedIn === 'kvs' || sampleHasAnyField('mod_revision')) {
    if (sampleRecords.some(({ fields }) => (fields['value'] ?? null) !== null)) return 'etcd'
    throw rowError(
      firstRecord.location,
      'begins an etcd export without values: export without --keys-only, or use --format etcd if the values are empty',
    )
  }
  if ('revision' in Object(firstRecord.fields['header'])) return 'etcd'
  if (sampleRecords.every(({ fields }) => 'flags' in fields || 'ModifyIndex' in fields)) return 'consul'
  if (sampleHasAnyField(...cloudflareFields)) return 'cloudflare'
  if (sampleHasAnyField('revision', 'end')) return 'trivet'
  const recordsWithValue = sampleRecords.filter(({ fields }) => (fields['value'] ?? '') !== '')
  if (recordsWithValue.some(({ fields }) => typeof fields['value'] !== 'string')) return 'json'
  const isAllBase64 = recordsWithValue.every(({ fields }) => decodeBase64(fields['value']) !== undefined)
  // Consul gives a folder the value null. So a null says nothing about the other values.
  const hasNull = sampleRecords.some(({ fields }) => fields['value'] === null)
  if (firstRecord.containedIn === 'array' || hasNull) {
    const recordWithBase64Value = isAllBase64
      ? recordsWithValue.find((record) => !looksLikePlainText(record))
      : undefined
    if (recordWithBase64Value !== undefined)
      throw ambiguityError(recordWithBase64Value, hasNull ? 'consul' : 'ndjson')
    return 'json'
  }
  // In newline-delimited JSON, `value` is documented as base64. But a plain word such as `true` is valid
  // base64 too, and would be decoded to garbage. So refuse the file if its values look like plain words.
  const recordWithPlainWord =
    isAllBase64 && !sampleHasAnyField('text', 'json', 'contentType')
      ? recordsWithValue.find(looksLikePlainText)
      : undefined
  if (
    recordWithPlainWord !== undefined &&
    !recordsWithValue.some(({ fields }) => /[+=]/.test(String(fields['value'])))
  )
    throw ambiguityError(recordWithPlainWord)
  return 'trivet'
}

function looksLikePlainText({ fields }: JsonRecord): boolean {
  return isPlainWord(String(fields['value']))
}

/**
 * Whether a hand-written line probably has plain text in `value`, where base64 is expected. Its content type
 * says text, but decoding the value as base64 does not give UTF-8.
 */
function isTextMistakenForBase64({ fields }: JsonRecord): boolean {
  const { value, contentType } = fields
  if ('revision' in fields || typeof value !== 'string' || /[+=]/.test(value)) return false
  if (!/^(text\/|application\/([^;]*\+)?(json|xml|yaml)\b)/i.test(String(contentType))) return false
  if (/;\s*charset=(?!"?utf-?8)/i.test(String(contentType))) return false
  return decodeBase64(value) !== undefined && !isUtf8(Buffer.from(value, 'base64'))
}

function ambiguityError({ location }: JsonRecord, base64Format: JsonFormat = 'ndjson'): Error {
  return rowError(
    location,
    `has a "value" that may be plain text or base64: use --format json for plain text, or --format ${base64Format} for base64 (--format etcd if the keys are base64 too)`,
  )
}
