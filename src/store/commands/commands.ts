// Encodes and decodes commands as MessagePack, using their definitions in `command-table.ts`.

import assert from 'node:assert/strict'
import { Packr } from 'msgpackr'
import { asBuffer } from '../../runtime/bytes.ts'
import { type Command, isRangeCondition, type Operation, type RequestId } from '../model/commands.ts'
import { commandVersion, supports } from '../model/features.ts'
import { operations } from '../model/operations.ts'
import { FieldCursor, readFields } from './command-fields.ts'
import { rangeConditionCode, requestId } from './command-shapes.ts'
import { commandDefinitionOf, commandTypeOfCode, existsIn } from './command-table.ts'
import { writeCommand } from './command-writer.ts'
import { fieldsOf, optional } from './shape.ts'
import { readWriteSetFields } from './write-set-reader.ts'

/**
 * Thrown for a command whose version or type this build does not know. The node stops until it is upgraded,
 * because guessing would make this replica diverge from the others.
 */
export class UnknownCommandError extends Error {
  override readonly name = 'UnknownCommandError'
  constructor(version: unknown, type: unknown) {
    super(
      `The log holds a command of version ${version} and type ${type}, which this build does not know. Install a newer Trivet on this node.`,
    )
  }
}

// A command is an array of version, type and the type's fields in order, so no field names are encoded.
// msgpackr's records and shared structures are off, so that every command can be decoded alone.
const packr = new Packr({ useRecords: false, moreTypes: false, int64AsType: 'number' })

/**
 * Encodes one field with msgpackr, and replaces msgpackr's buffer if it has become large. All encoders in a
 * process share that buffer, which grows fourfold for a long text and would never shrink.
 */
function packWithMsgpackr(field: unknown): Uint8Array {
  const bytes = packr.pack(field)
  if (bytes.buffer.byteLength > 256 * 1024) packr.useBuffer(Buffer.allocUnsafeSlow(8 * 1024))
  return bytes
}

/** Encodes a command. `commonVersion` is the highest version that every member is known to understand. */
export function encodeCommand(command: Command, commonVersion = 3): Uint8Array {
  const definition = commandDefinitionOf(command.type)
  const version = definition.requiredVersion?.(command, commonVersion) ?? definition.firstVersion
  return writeCommand(version, definition.typeCode, definition.shape.pack(command, version), packWithMsgpackr)
}

/**
 * Encodes a command, and also returns the command as other members will decode it. Throws if `decodeCommand`
 * would throw. The decoding starts from the list of fields instead of the finished bytes, because parsing the
 * bytes would double the cost.
 */
export function encodeAndDecodeCommand(
  command: Command,
  commonVersion: number,
): { readonly decoded: Command; readonly bytes: Uint8Array } {
  const definition = commandDefinitionOf(command.type)
  const version = definition.requiredVersion?.(command, commonVersion) ?? definition.firstVersion
  const fields = definition.shape.pack(command, version)
  const decodedCommand = commandFromFields(version, definition.typeCode, fields)
  return {
    decoded: decodedCommand,
    bytes: writeCommand(version, definition.typeCode, fields, packWithMsgpackr),
  }
}

/**
 * Whether the command can make the state larger. Such commands are refused while disks are full, whereas
 * commands that free space are accepted (rule 27).
 */
export function canGrowState(command: Command): boolean {
  return commandDefinitionOf(command.type).canGrowState(command)
}

/**
 * Returns the version of an encoded command, even a version that this build does not know. Returns undefined
 * if the bytes are not a command.
 */
export function commandVersionOf(bytes: Uint8Array, start = 0): number | undefined {
  const typeByte = bytes[start] ?? 0
  // An array of up to 15 fields has its length in the first byte. A longer array has its length in the next
  // two bytes.
  const version = typeByte >> 4 === 0x9 ? bytes[start + 1] : typeByte === 0xdc ? bytes[start + 3] : undefined
  return version !== undefined && version < 0x80 ? version : undefined
}

/**
 * Returns the type of an encoded command without decoding it. The array header and the version take one byte
 * each, because every command has fewer than 16 fields. So the type code is the third byte.
 */
export function commandTypeOf(bytes: Uint8Array): Command['type'] | undefined {
  return commandTypeOfCode(bytes[2])
}

/** Whether an encoded command may delete a range of keys. */
export function deletesRange(bytes: Uint8Array): boolean {
  const type = commandTypeOf(bytes)
  return type === 'transaction' ? hasOperation(bytes, ['deletePrefix']) : type === 'deleteRange'
}

/**
 * Whether an encoded transaction has an operation of one of these types. It reads only the type codes, unless
 * the transaction has a field that `FieldCursor` cannot skip. It cannot find sets and deletes, because they may
 * be packed.
 */
export function hasOperation(
  transaction: Uint8Array,
  types: readonly Exclude<Operation['type'], 'set' | 'delete'>[],
): boolean {
  const codes: readonly number[] = types.map((type) => operations[type].codeInTransaction)
  const cursor = new FieldCursor(asBuffer(transaction), 0, transaction.length, true)
  // The branches follow the version, the type, the token and the conditions.
  cursor.readArrayLength()
  cursor.skipFields(4)
  for (let branch = 0; branch < 2; branch++) if (hasPartWithCode(cursor, codes)) return true
  if (cursor.isValid) return false
  const command = decodeCommandFromLog(transaction)
  return (
    command.type === 'transaction' &&
    [...command.then, ...command.else].some(({ type }) => codes.includes(operations[type].codeInTransaction))
  )
}

/** Whether an encoded transaction has a range condition. Like `hasOperation`, it reads only the type codes. */
export function hasRangeCondition(transaction: Uint8Array): boolean {
  if (!supports(commandVersionOf(transaction) ?? 0, 'rangeConditions')) return false
  const cursor = new FieldCursor(asBuffer(transaction), 0, transaction.length, true)
  // The conditions follow the version, the type and the token.
  cursor.readArrayLength()
  cursor.skipFields(3)
  if (hasPartWithCode(cursor, [rangeConditionCode])) return true
  if (cursor.isValid) return false
  const command = decodeCommandFromLog(transaction)
  return command.type === 'transaction' && command.if.some(isRangeCondition)
}

/** Reads a list of conditions or operations, up to the first one that has one of these type codes. */
function hasPartWithCode(cursor: FieldCursor, codes: readonly number[]): boolean {
  for (let left = cursor.readArrayLength(); left > 0 && cursor.isValid; left--) {
    const fieldCount = cursor.readArrayLength()
    if (codes.includes(cursor.readCount()) && cursor.isValid) return true
    cursor.skipFields(fieldCount - 1)
  }
  return false
}

/** Returns the token's hash in an encoded write or `evaluate`, without decoding the other fields. */
export function tokenHashOf(bytes: Uint8Array): string {
  // The token follows the array header, the version and the type.
  return new FieldCursor(asBuffer(bytes), 3, bytes.length, false).readText()
}

/** Returns the request id of an encoded command. It avoids decoding the operations of a transaction. */
export function requestIdOf(bytes: Uint8Array): RequestId | undefined {
  if (commandTypeOf(bytes) === 'transaction') {
    // The request id is the last field.
    const cursor = new FieldCursor(asBuffer(bytes), 0, bytes.length, true)
    cursor.skipFields(cursor.readArrayLength() - 1)
    const lastField = cursor.isValid ? readFields(asBuffer(bytes), cursor.offset, bytes.length, 1) : undefined
    if (lastField !== undefined) return optional(requestId).unpack(lastField[0], commandVersion)
  }
  const command = decodeCommand(bytes)
  return 'requestId' in command ? command.requestId : undefined
}

/** Whether an encoded command is a transaction or a range delete. */
export function isMultiKeyWrite(bytes: Uint8Array): boolean {
  const type = commandTypeOf(bytes)
  return type === 'transaction' || type === 'deleteRange'
}

/** Whether an encoded command is the write of one key. */
export function isKeyCommand(bytes: Uint8Array): boolean {
  const type = commandTypeOf(bytes)
  return type !== undefined && Object.hasOwn(operations, type)
}

/** Whether an encoded command removes expired, deleted or dropped data, or limits a history. */
export function isGarbageCollection(bytes: Uint8Array): boolean {
  const type = commandTypeOf(bytes)
  return type !== undefined && commandDefinitionOf(type).isGarbageCollection === true
}

/** Whether an encoded command is an `evaluate`. */
export function isEvaluateCommand(bytes: Uint8Array): boolean {
  return commandTypeOf(bytes) === 'evaluate'
}

/**
 * Decodes the command between `start` and `end`. Its key and value are views of `bytes`. Throws
 * `UnknownCommandError` for a command of a later version, and an assertion error for bytes that are not a
 * command. `validation.ts` keeps both kinds out of the log.
 */
export function decodeCommand(bytes: Uint8Array, start = 0, end = bytes.length): Command {
  const typeByte = bytes[start] ?? 0
  const version = bytes[start + 1] ?? 0
  const typeCode = bytes[start + 2] ?? 0
  // The fast path handles every command that a Trivet encoder writes: a short array that begins with two
  // small numbers, the version and the type code.
  const hasShortHeader = typeByte >= 0x92 && typeByte <= 0x9f && (version | typeCode) < 0x80
  const readCommandFields =
    typeByte === 0x97 && commandTypeOfCode(typeCode) === 'writeSet' ? readWriteSetFields : readFields
  const fields = hasShortHeader
    ? readCommandFields(asBuffer(bytes), start + 3, end, typeByte - 0x92)
    : undefined
  if (fields !== undefined) return commandFromFields(version, typeCode, fields)
  const allFields = fieldsOf(unpackWithMsgpackr(bytes.subarray(start, end)))
  return commandFromFields(allFields[0], allFields[1], allFields.slice(2))
}

function commandFromFields(version: unknown, typeCode: unknown, fields: readonly unknown[]): Command {
  const type = commandTypeOfCode(typeCode)
  const isKnownVersion = typeof version === 'number' && Number.isInteger(version) && version <= commandVersion
  if (!isKnownVersion || type === undefined || !existsIn(type, version))
    throw new UnknownCommandError(version, typeCode)
  const command: { type?: Command['type'] } = commandDefinitionOf(type).shape.unpack(fields, version)
  command.type = type
  return command as Command
}

/** A stand-in for a malformed command. No token has the empty hash, so every member refuses it. */
const malformedCommandPlaceholder: Command = { type: 'openSession', token: '', session: '' }

/**
 * Decodes a command that is already in the log. A malformed command becomes a command that every member
 * refuses. The log can contain malformed commands, because older leaders did not validate their own commands.
 *
 * Do not let the decoder accept more values for a field without a new command version. A new member would
 * otherwise apply a logged command that the older members have refused as malformed.
 */
export function decodeCommandFromLog(bytes: Uint8Array, start = 0, end = bytes.length): Command {
  try {
    return decodeCommand(bytes, start, end)
  } catch (error) {
    if (
      error instanceof assert.AssertionError &&
      Array.isArray(unpackWithMsgpackr(bytes.subarray(start, end)))
    )
      return malformedCommandPlaceholder
    throw error
  }
}

function unpackWithMsgpackr(bytes: Uint8Array): unknown {
  try {
    return packr.unpack(bytes)
  } catch (cause) {
    throw new assert.AssertionError({
      message: `A command of ${bytes.length} bytes is not msgpack: ${cause}`,
    })
  }
}
