// The commands that treat a value as bits. Bit 0 is the highest bit of the first byte, and all bits beyond
// the end are 0.

import type { KeyView } from '../../service/scripts/key-view.ts'
import type { Args } from '../resp/command-reader.ts'
import { RedisError, syntaxError } from '../resp/errors.ts'
import type { RedisReply } from '../resp/reply.ts'
import { keywordOf, missingArgument, parseInteger, toOffsetRange, truncatedTextOf } from './arguments.ts'
import { type CommandSpecs, valueReadSpec, valueUpdateSpec } from './command.ts'
import { paddedCopy } from './strings.ts'

const emptyValue = new Uint8Array(0)
const setBitsPerByte = Uint8Array.from(
  { length: 256 },
  (_, byte) => byte.toString(2).replaceAll('0', '').length,
)

function getBit(value: Uint8Array, offset: number): number {
  return ((value[Math.floor(offset / 8)] ?? 0) >> (7 - (offset % 8))) & 1
}

function setBit(value: Uint8Array, offset: number, bit: number): void {
  const byteIndex = Math.floor(offset / 8)
  if (getBit(value, offset) !== bit) value[byteIndex] = (value[byteIndex] ?? 0) ^ (0x80 >> (offset % 8))
}

/**
 * Parses a bit offset. If `widthBits` is given, the argument `#n` means the offset of the nth field of that
 * width.
 */
function parseOffset(arg: Buffer | undefined, widthBits?: number): number {
  const message = 'ERR bit offset is not an integer or out of range'
  const isFieldIndex = widthBits !== undefined && arg?.[0] === 0x23
  const offset = isFieldIndex
    ? Number(parseInteger(arg.subarray(1), message)) * widthBits
    : Number(parseInteger(arg, message))
  if (offset < 0 || offset >= 2 ** 32) throw new RedisError(message)
  return offset
}

/** Parses `BYTE` or `BIT`, and returns the number of bits per index. */
function parseBitsPerIndex(arg: Buffer | undefined): number {
  if (arg === undefined || keywordOf(arg) === 'BYTE') return 8
  if (keywordOf(arg) === 'BIT') return 1
  throw syntaxError()
}

function countSetBits([, key = missingArgument(), ...range]: Args, view: KeyView): number {
  const value = view.get(key)?.value
  if (value === undefined) return 0
  if (range.length === 1 || range.length > 3) throw syntaxError()
  const [start = 0n, endBitOffset = -1n] = range.slice(0, 2).map((arg) => parseInteger(arg))
  if (start < 0n && endBitOffset < start) return 0
  const bitsPerIndex = parseBitsPerIndex(range[2])
  const { from, to } = toOffsetRange(start, endBitOffset, (value.length * 8) / bitsPerIndex)
  let setBitCount = 0
  for (let bitOffset = from * bitsPerIndex; bitOffset < to * bitsPerIndex;) {
    const isWholeByte = bitOffset % 8 === 0 && bitOffset + 8 <= to * bitsPerIndex
    setBitCount += isWholeByte ? (setBitsPerByte[value[bitOffset / 8] ?? 0] ?? 0) : getBit(value, bitOffset)
    bitOffset += isWholeByte ? 8 : 1
  }
  return setBitCount
}

function findBitPosition(
  [, key = missingArgument(), bitArg, first, last, ...rest]: Args,
  view: KeyView,
): number {
  const bit = Number(parseInteger(bitArg))
  if (bit !== 0 && bit !== 1) throw new RedisError('ERR The bit argument must be 1 or 0.')
  const value = view.get(key)?.value
  if (value === undefined) return bit === 1 ? -1 : 0
  if (rest.length > 1) throw syntaxError()
  const start = first === undefined ? 0n : parseInteger(first)
  const bitsPerIndex = parseBitsPerIndex(rest[0])
  const { from, to } = toOffsetRange(
    start,
    last === undefined ? -1n : parseInteger(last),
    (value.length * 8) / bitsPerIndex,
  )
  const byteWithoutMatch = bit === 1 ? 0 : 0xff
  for (
    let bitOffset = from * bitsPerIndex;
    bitOffset < to * bitsPerIndex;
    bitOffset += bitOffset % 8 === 0 && value[bitOffset / 8] === byteWithoutMatch ? 8 : 1
  )
    if (getBit(value, bitOffset) === bit) return bitOffset
  return bit === 0 && last === undefined && from < to ? to * bitsPerIndex : -1
}

const bitwiseOperators = new Map<string, (left: number, right: number) => number>([
  ['AND', (left, right) => left & right],
  ['OR', (left, right) => left | right],
  ['XOR', (left, right) => left ^ right],
  ['NOT', (_, right) => ~right],
])

function runBitOperation([, operator, target = missingArgument(), ...sources]: Args, view: KeyView): number {
  const name = keywordOf(operator)
  const combineBytes = bitwiseOperators.get(name) ?? missingArgument()
  if (name === 'NOT' && sources.length > 1)
    throw new RedisError('ERR BITOP NOT must be called with a single source key.')
  const values = sources.map((key) => view.get(key)?.value ?? emptyValue)
  const resultBytes = values.reduce((max, { length }) => Math.max(max, length), 0)
  const result = Buffer.alloc(resultBytes, name === 'AND' ? 0xff : 0)
  for (const value of values)
    for (let byteIndex = 0; byteIndex < resultBytes; byteIndex++)
      result[byteIndex] = combineBytes(result[byteIndex] ?? 0, value[byteIndex] ?? 0)
  if (resultBytes === 0) view.delete(target)
  else view.set(target, result)
  return resultBytes
}

/** One operation of `BITFIELD`. */
type BitFieldOperation = {
  readonly operation: string
  readonly isSigned: boolean
  readonly widthBits: number
  readonly offset: number
  readonly operand: bigint
  readonly overflowMode: string
}

const arityByFieldOperation: ReadonlyMap<string, number> = new Map(
  Object.entries({ OVERFLOW: 2, GET: 3, SET: 4, INCRBY: 4 }),
)

function parseBitFieldOperations(args: Args): readonly BitFieldOperation[] {
  const fieldOperations: BitFieldOperation[] = []
  let overflowMode = 'WRAP'
  for (let argIndex = 2; argIndex < args.length;) {
    const operation = keywordOf(args[argIndex])
    const arity = arityByFieldOperation.get(operation) ?? missingArgument()
    const [, type, position, amount] = args.slice(argIndex, argIndex + arity)
    argIndex += arity
    if (argIndex > args.length) throw syntaxError()
    if (operation === 'OVERFLOW') {
      overflowMode = keywordOf(type)
      if (!['WRAP', 'SAT', 'FAIL'].includes(overflowMode))
        throw new RedisError('ERR Invalid OVERFLOW type specified')
      continue
    }
    const [, sign, widthDigits] = /^([iu])([1-9]\d?)$/.exec(truncatedTextOf(type)) ?? []
    const isSigned = sign === 'i'
    const widthBits = Number(widthDigits)
    if (!(widthBits <= (isSigned ? 64 : 63)))
      throw new RedisError(
        'ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.',
      )
    const offset = parseOffset(position, widthBits)
    fieldOperations.push({
      operation,
      isSigned,
      widthBits,
      offset,
      overflowMode,
      operand: amount === undefined ? 0n : parseInteger(amount),
    })
  }
  return fieldOperations
}

function applyBitFieldOperation(
  value: Uint8Array,
  { operation, isSigned, widthBits, offset, operand, overflowMode }: BitFieldOperation,
): bigint | null {
  const wrapToWidth = isSigned ? BigInt.asIntN : BigInt.asUintN
  let fieldBits = 0n
  for (let bitIndex = 0; bitIndex < widthBits; bitIndex++)
    fieldBits = (fieldBits << 1n) | BigInt(getBit(value, offset + bitIndex))
  const oldValue = wrapToWidth(widthBits, fieldBits)
  if (operation === 'GET') return oldValue
  const resultBeforeOverflow = operation === 'SET' ? wrapToWidth(64, operand) : oldValue + operand
  let result = wrapToWidth(widthBits, resultBeforeOverflow)
  if (result !== resultBeforeOverflow && overflowMode === 'FAIL') return null
  if (result !== resultBeforeOverflow && overflowMode === 'SAT') {
    const maxFieldValue = (1n << BigInt(isSigned ? widthBits - 1 : widthBits)) - 1n
    result = resultBeforeOverflow > maxFieldValue ? maxFieldValue : wrapToWidth(widthBits, maxFieldValue + 1n)
  }
  for (let bitIndex = 0; bitIndex < widthBits; bitIndex++)
    setBit(value, offset + bitIndex, Number((result >> BigInt(widthBits - 1 - bitIndex)) & 1n))
  return operation === 'SET' ? oldValue : result
}

function runBitField(args: Args, view: KeyView): RedisReply {
  const [name, key = missingArgument()] = args
  const fieldOperations = parseBitFieldOperations(args)
  const writeOperations = fieldOperations.filter(({ operation }) => operation !== 'GET')
  const entry = view.get(key)
  if (writeOperations.length === 0)
    return fieldOperations.map((field) => applyBitFieldOperation(entry?.value ?? emptyValue, field))
  if (keywordOf(name) === 'BITFIELD_RO')
    throw new RedisError('ERR BITFIELD_RO only supports the GET subcommand')
  const endBitOffset = writeOperations.reduce(
    (max, { offset, widthBits }) => Math.max(max, offset + widthBits),
    0,
  )
  const value = paddedCopy(entry, Math.ceil(endBitOffset / 8), view)
  const replies = fieldOperations.map((field) => applyBitFieldOperation(value, field))
  if (entry === undefined || !value.equals(entry.value)) view.set(key, value, entry)
  return replies
}

export const bitCommands: CommandSpecs = {
  GETBIT: {
    ...valueReadSpec,
    arity: 3,
    run: ([, key = missingArgument(), offset], view) =>
      getBit(view.get(key)?.value ?? emptyValue, parseOffset(offset)),
  },
  SETBIT: {
    ...valueUpdateSpec,
    arity: 4,
    run: ([, key = missingArgument(), position, bitArg], view) => {
      const offset = parseOffset(position)
      const bit = ['0', '1'].indexOf(truncatedTextOf(bitArg))
      if (bit === -1) throw new RedisError('ERR bit is not an integer or out of range')
      const entry = view.get(key)
      const oldValue = getBit(entry?.value ?? emptyValue, offset)
      if (oldValue === bit && offset < (entry?.size ?? 0) * 8) return oldValue
      const value = paddedCopy(entry, Math.floor(offset / 8) + 1, view)
      setBit(value, offset, bit)
      view.set(key, value, entry)
      return oldValue
    },
  },
  BITCOUNT: { ...valueReadSpec, arity: -2, isSlow: true, run: countSetBits },
  BITPOS: { ...valueReadSpec, arity: -3, isSlow: true, run: findBitPosition },
  BITOP: {
    ...valueUpdateSpec,
    arity: -4,
    keys: [2, -1, 1],
    destinationArgIndex: 2,
    isSlow: true,
    run: runBitOperation,
  },
  BITFIELD: { ...valueUpdateSpec, arity: -2, isSlow: true, run: runBitField },
  BITFIELD_RO: { ...valueReadSpec, arity: -2, isSlow: true, run: runBitField },
}
