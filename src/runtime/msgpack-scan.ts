// Validates untrusted MessagePack before it is decoded. It accepts only plain data, within limits on depth
// and size.

import { isUtf8 } from 'node:buffer'

/** The limits and options of a scan. */
export type ScanRules = {
  /** The maximum nesting depth of maps and arrays. */
  readonly maxDepth: number
  /**
   * The maximum total number of values, including field names. Default: limited only by the size of the
   * input.
   */
  readonly maxValues?: number
  /**
   * Makes the scan report where certain fields are in the input, so that the caller can decode them
   * separately. The selected fields have this name, and are in maps at one of these nesting depths.
   * No field is selected within a selected field.
   */
  readonly fieldSelector?: { readonly name: Buffer; readonly depths: readonly number[] }
  /**
   * If true, the scan refuses strings that are not valid UTF-8, and fields called `__proto__`. A decoder
   * would silently change such strings and field names.
   */
  readonly validatesStrings?: boolean
  /** Creates the error to throw, from a short description of the fault and the exceeded limit. */
  readonly createError: (fault: string, limit?: number) => Error
}

/** The result of a successful scan. */
export type ScanResult = {
  /**
   * The number of values in the input, not counting those inside the fields that `ScanRules.fieldSelector`
   * selects.
   */
  readonly valueCount: number
  /**
   * The byte ranges of the fields that `ScanRules.fieldSelector` selects, from `start`, inclusive, to `end`,
   * exclusive.
   */
  readonly selectedFieldRanges: readonly { readonly start: number; readonly end: number }[]
}

/** The state of a scan in progress. */
type ScanState = {
  readonly source: Buffer
  readonly rules: ScanRules
  readonly maxValues: number
  valueCount: number
  /** How many of the counted values are inside the fields that `ScanRules.fieldSelector` selects. */
  valuesInSelectedFields: number
  isInSelectedField: boolean
  readonly selectedFieldRanges: { readonly start: number; readonly end: number }[]
}

/**
 * Throws unless `source` contains exactly one plain value from `start` on. Plain values are maps with string
 * keys, arrays, strings, byte strings, booleans, null and numbers. Extension types are refused, because the
 * decoder would build arbitrary objects from them. Item counts are checked against the remaining bytes, so
 * that a few bytes cannot declare a huge array.
 */
export function scanPlainData(source: Buffer, start: number, rules: ScanRules): ScanResult {
  const { maxValues = Number.POSITIVE_INFINITY } = rules
  const scan: ScanState = {
    source,
    rules,
    maxValues,
    valueCount: 0,
    valuesInSelectedFields: 0,
    isInSelectedField: false,
    selectedFieldRanges: [],
  }
  const end = scanValue(scan, start, 0)
  if (end !== source.length) throw rules.createError('bytes after the value')
  return {
    valueCount: scan.valueCount - scan.valuesInSelectedFields,
    selectedFieldRanges: scan.selectedFieldRanges,
  }
}

function scanValue(scan: ScanState, offset: number, depth: number): number {
  const { maxDepth, createError: refuse } = scan.rules
  if (depth > maxDepth) throw refuse(`nested too deeply, at most ${maxDepth} deep`, maxDepth)
  scan.valueCount += 1
  if (scan.valueCount > scan.maxValues)
    throw refuse(`it has more than ${scan.maxValues} values`, scan.maxValues)
  const typeByte = byteAt(scan, offset)
  const nextOffset = offset + 1
  if (typeByte <= 0x7f || typeByte >= 0xe0) return nextOffset
  if (typeByte <= 0x8f) return scanItems(scan, nextOffset, { count: typeByte & 0x0f, isMap: true, depth })
  if (typeByte <= 0x9f) return scanItems(scan, nextOffset, { count: typeByte & 0x0f, isMap: false, depth })
  if (typeByte <= 0xbf) return scanText(scan, nextOffset, typeByte & 0x1f)
  switch (typeByte) {
    case 0xc0:
    case 0xc2:
    case 0xc3:
      return nextOffset
    case 0xc4:
      return skip(scan, nextOffset + 1, readLength(scan, nextOffset, 1))
    case 0xc5:
      return skip(scan, nextOffset + 2, readLength(scan, nextOffset, 2))
    case 0xc6:
      return skip(scan, nextOffset + 4, readLength(scan, nextOffset, 4))
    case 0xd9:
      return scanText(scan, nextOffset + 1, readLength(scan, nextOffset, 1))
    case 0xda:
      return scanText(scan, nextOffset + 2, readLength(scan, nextOffset, 2))
    case 0xdb:
      return scanText(scan, nextOffset + 4, readLength(scan, nextOffset, 4))
    case 0xcc:
    case 0xd0:
      return skip(scan, nextOffset, 1)
    case 0xcd:
    case 0xd1:
      return skip(scan, nextOffset, 2)
    case 0xca:
    case 0xce:
    case 0xd2:
      return skip(scan, nextOffset, 4)
    case 0xcb:
    case 0xcf:
    case 0xd3:
      return skip(scan, nextOffset, 8)
    case 0xdc:
      return scanItems(scan, nextOffset + 2, { count: readLength(scan, nextOffset, 2), isMap: false, depth })
    case 0xdd:
      return scanItems(scan, nextOffset + 4, { count: readLength(scan, nextOffset, 4), isMap: false, depth })
    case 0xde:
      return scanItems(scan, nextOffset + 2, { count: readLength(scan, nextOffset, 2), isMap: true, depth })
    case 0xdf:
      return scanItems(scan, nextOffset + 4, { count: readLength(scan, nextOffset, 4), isMap: true, depth })
    default:
      throw scan.rules.createError(`MessagePack type 0x${typeByte.toString(16)}, which is not plain data`)
  }
}

function scanItems(
  scan: ScanState,
  start: number,
  items: { readonly count: number; readonly isMap: boolean; readonly depth: number },
): number {
  const { source, rules } = scan
  const minBytes = items.isMap ? items.count * 2 : items.count
  if (minBytes > source.length - start) throw rules.createError('more items than bytes')
  let offset = start
  for (let at = 0; at < items.count; at++) {
    if (items.isMap) {
      const typeByte = byteAt(scan, offset)
      const isString = (typeByte >= 0xa0 && typeByte <= 0xbf) || (typeByte >= 0xd9 && typeByte <= 0xdb)
      if (!isString) throw rules.createError('a key that is not a string')
      const end = scanValue(scan, offset, items.depth + 1)
      const nameRange = { offset, end }
      if (rules.validatesStrings === true && stringEquals(source, typeByte, nameRange, protoFieldName)) {
        throw rules.createError('a field called __proto__')
      }
      offset = end
      if (
        !scan.isInSelectedField &&
        rules.fieldSelector?.depths.includes(items.depth) &&
        stringEquals(source, typeByte, nameRange, rules.fieldSelector.name)
      ) {
        offset = scanSelectedField(scan, offset, items.depth + 1)
        continue
      }
    }
    offset = scanValue(scan, offset, items.depth + 1)
  }
  return offset
}

const protoFieldName = Buffer.from('__proto__')

/** Whether the encoded string in this byte range equals `expected`. `typeByte` is the string's first byte. */
function stringEquals(
  source: Buffer,
  typeByte: number,
  text: { readonly offset: number; readonly end: number },
  expected: Buffer,
): boolean {
  const start = text.offset + stringHeaderSize(typeByte)
  // Compare the lengths first, because that rules out nearly every field name.
  return text.end - start === expected.length && expected.compare(source, start, text.end) === 0
}

/** The size in bytes of a MessagePack string's header, given its first byte. */
function stringHeaderSize(typeByte: number): number {
  if (typeByte <= 0xbf) return 1
  if (typeByte === 0xd9) return 2
  return typeByte === 0xda ? 3 : 5
}

/** Scans the value of a field that `ScanRules.fieldSelector` selects, and records its byte range. */
function scanSelectedField(scan: ScanState, start: number, depth: number): number {
  const valuesBefore = scan.valueCount
  scan.isInSelectedField = true
  const end = scanValue(scan, start, depth)
  scan.isInSelectedField = false
  // The field's own value is not inside the field.
  scan.valuesInSelectedFields += scan.valueCount - valuesBefore - 1
  scan.selectedFieldRanges.push({ start, end })
  return end
}

/** Strings up to this length are first checked for ASCII in a loop, which is faster than calling `isUtf8`. */
const maxAsciiLoopBytes = 64

function scanText(scan: ScanState, start: number, length: number): number {
  const end = skip(scan, start, length)
  if (scan.rules.validatesStrings !== true || isShortAscii(scan.source, start, end)) return end
  if (!isUtf8(scan.source.subarray(start, end))) throw scan.rules.createError('a string that is not UTF-8')
  return end
}

function isShortAscii(source: Buffer, start: number, end: number): boolean {
  if (end - start > maxAsciiLoopBytes) return false
  for (let at = start; at < end; at++) if ((source[at] ?? 0x80) >= 0x80) return false
  return true
}

function byteAt({ source, rules }: ScanState, offset: number): number {
  const value = source[offset]
  if (value === undefined) throw rules.createError('bytes that end too early')
  return value
}

function readLength({ source, rules }: ScanState, offset: number, width: 1 | 2 | 4): number {
  if (offset + width > source.length) throw rules.createError('bytes that end too early')
  return source.readUIntBE(offset, width)
}

function skip({ source, rules }: ScanState, offset: number, bytes: number): number {
  if (offset + bytes > source.length) throw rules.createError('bytes that end too early')
  return offset + bytes
}
