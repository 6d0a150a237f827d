// Reads a script's write set directly from the bytes of its log entry. Long lists stay encoded, because
// creating 100,000 objects would block the thread and fill its heap (`safety.md`, rule 22).
//
// This reader is only a fast path. It accepts valid items in the exact form that Trivet's encoders write. Any
// other input goes to the general decoder, where `writeSetShape` defines the rules.

import { maxExpiryTime, maxKeyBytes } from '../model/bounds.ts'
import { type Expectation, PackedParts, type ScriptWrite } from '../model/scripts.ts'
import { FieldCursor } from './command-fields.ts'
import { expectationNumbers } from './script-shapes.ts'

/**
 * Reads the five fields of a write set between `start` and `end`, for `writeSetShape`. Returns undefined if
 * the general decoder must read them.
 */
export function readWriteSetFields(
  bytes: Buffer,
  start: number,
  end: number,
): readonly unknown[] | undefined {
  const headerCursor = new FieldCursor(bytes, start, end, false)
  const token = headerCursor.text()
  const store = headerCursor.text()
  const validatingCursor = new FieldCursor(bytes, headerCursor.at, end, true)
  const expectations = readParts(validatingCursor, readExpectation)
  const steps: PackedParts<ScriptWrite>[] = []
  for (let remaining = validatingCursor.arrayLength(); remaining > 0 && validatingCursor.isValid; remaining--)
    steps.push(readParts(validatingCursor, readScriptWrite))
  const replyCursor = validatingCursor.cloneForDecodingFrom(validatingCursor.at)
  const reply = replyCursor.bytes()
  return headerCursor.isValid && validatingCursor.isValid && replyCursor.isValid && replyCursor.at === end
    ? [token, store, expectations, steps, reply]
    : undefined
}

function readParts<Part extends Expectation | ScriptWrite>(
  validatingCursor: FieldCursor,
  read: (cursor: FieldCursor) => Part,
): PackedParts<Part> {
  const length = validatingCursor.arrayLength()
  const start = validatingCursor.at
  const counts: Partial<Record<Part['type'], number>> = {}
  for (let remaining = length; remaining > 0 && validatingCursor.isValid; remaining--) {
    const type: Part['type'] = read(validatingCursor).type
    counts[type] = (counts[type] ?? 0) + 1
  }
  return new PackedParts(length, counts, () =>
    iterateParts(validatingCursor.cloneForDecodingFrom(start), length, read),
  )
}

function* iterateParts<Part>(
  cursor: FieldCursor,
  length: number,
  read: (cursor: FieldCursor) => Part,
): Generator<Part, void> {
  for (let remaining = length; remaining > 0; remaining--) yield read(cursor)
}

function readExpectation(cursor: FieldCursor): Expectation {
  const length = cursor.arrayLength()
  const typeNumber = cursor.count()
  const key = cursor.bytes(maxKeyBytes)
  if (typeNumber === expectationNumbers.exists && length === 3) {
    const exists = cursor.consumeIf(0xc3)
    cursor.require(exists || cursor.consumeIf(0xc2))
    return { type: 'exists', key, exists }
  }
  if (typeNumber === expectationNumbers.revision && length === 4)
    return { type: 'revision', key, expires: readExpiry(cursor), revision: cursor.count() }
  if (typeNumber === expectationNumbers.listing && length === 3)
    return { type: 'listing', key, digest: cursor.bytes() }
  cursor.require(typeNumber === expectationNumbers.content && length === 6)
  return {
    type: 'content',
    key,
    expires: readExpiry(cursor),
    size: cursor.count(),
    fingerprint: cursor.bytes(),
    contentType: cursor.text(),
  }
}

function readScriptWrite(cursor: FieldCursor): ScriptWrite {
  if (!cursor.consumeIf(0x94)) return { type: 'delete', key: cursor.bytes(maxKeyBytes) }
  return {
    type: 'set',
    key: cursor.bytes(maxKeyBytes),
    value: cursor.bytes(),
    contentType: cursor.text(),
    expires: readExpiry(cursor),
  }
}

function readExpiry(cursor: FieldCursor): number | undefined {
  if (cursor.consumeIf(0xc0)) return undefined
  const expires = cursor.count()
  cursor.require(expires > 0 && expires <= maxExpiryTime)
  return expires
}
