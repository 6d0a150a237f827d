// Reads a script's write set directly from the bytes of its log entry. Long lists stay encoded, because
// creating 100,000 objects would block the thread and fill its heap (`safety.md`, rule 22).
//
// This reader is only a fast path. It accepts valid items in the exact form that Trivet's encoders write. Any
// other input goes to the general decoder, where `writeSetShape` defines the rules.

import { maxExpiryTime, maxKeyBytes } from '../model/bounds.ts'
import { EncodedWriteSetList, type Expectation, type ScriptWrite } from '../model/scripts.ts'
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
  const token = headerCursor.readText()
  const store = headerCursor.readText()
  const validatingCursor = new FieldCursor(bytes, headerCursor.offset, end, true)
  const expectations = readExpectationsOrWrites(validatingCursor, readExpectation)
  const writesPerRevision: EncodedWriteSetList<ScriptWrite>[] = []
  for (
    let itemsLeft = validatingCursor.readArrayLength();
    itemsLeft > 0 && validatingCursor.isValid;
    itemsLeft--
  )
    writesPerRevision.push(readExpectationsOrWrites(validatingCursor, readScriptWrite))
  const replyCursor = validatingCursor.cloneForDecodingFrom(validatingCursor.offset)
  const reply = replyCursor.readBytes()
  return headerCursor.isValid && validatingCursor.isValid && replyCursor.isValid && replyCursor.offset === end
    ? [token, store, expectations, writesPerRevision, reply]
    : undefined
}

function readExpectationsOrWrites<Part extends Expectation | ScriptWrite>(
  validatingCursor: FieldCursor,
  readPart: (cursor: FieldCursor) => Part,
): EncodedWriteSetList<Part> {
  const length = validatingCursor.readArrayLength()
  const start = validatingCursor.offset
  const countByType: Partial<Record<Part['type'], number>> = {}
  for (let itemsLeft = length; itemsLeft > 0 && validatingCursor.isValid; itemsLeft--) {
    const type: Part['type'] = readPart(validatingCursor).type
    countByType[type] = (countByType[type] ?? 0) + 1
  }
  return new EncodedWriteSetList(length, countByType, () =>
    iterateParts(validatingCursor.cloneForDecodingFrom(start), length, readPart),
  )
}

function* iterateParts<Part>(
  cursor: FieldCursor,
  length: number,
  readPart: (cursor: FieldCursor) => Part,
): Generator<Part, void> {
  for (let itemsLeft = length; itemsLeft > 0; itemsLeft--) yield readPart(cursor)
}

function readExpectation(cursor: FieldCursor): Expectation {
  const length = cursor.readArrayLength()
  const typeNumber = cursor.readCount()
  const key = cursor.readBytes(maxKeyBytes)
  if (typeNumber === expectationNumbers.exists && length === 3) {
    const exists = cursor.consumeIf(0xc3)
    cursor.invalidateUnless(exists || cursor.consumeIf(0xc2))
    return { type: 'exists', key, exists }
  }
  if (typeNumber === expectationNumbers.revision && length === 4)
    return { type: 'revision', key, expires: readExpiry(cursor), revision: cursor.readCount() }
  if (typeNumber === expectationNumbers.listing && length === 3)
    return { type: 'listing', key, digest: cursor.readBytes() }
  cursor.invalidateUnless(typeNumber === expectationNumbers.content && length === 6)
  return {
    type: 'content',
    key,
    expires: readExpiry(cursor),
    size: cursor.readCount(),
    fingerprint: cursor.readBytes(),
    contentType: cursor.readText(),
  }
}

function readScriptWrite(cursor: FieldCursor): ScriptWrite {
  if (!cursor.consumeIf(0x94)) return { type: 'delete', key: cursor.readBytes(maxKeyBytes) }
  return {
    type: 'set',
    key: cursor.readBytes(maxKeyBytes),
    value: cursor.readBytes(),
    contentType: cursor.readText(),
    expires: readExpiry(cursor),
  }
}

function readExpiry(cursor: FieldCursor): number | undefined {
  if (cursor.consumeIf(0xc0)) return undefined
  const expires = cursor.readCount()
  cursor.invalidateUnless(expires > 0 && expires <= maxExpiryTime)
  return expires
}
