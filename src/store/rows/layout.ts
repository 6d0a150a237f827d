// Declarative binary layouts. A layout lists the fields of a key or a row once, and provides their size,
// writer and reader. Integers are big-endian.
//
// Encoding with a layout is slower than handwritten code. So the rows that every write produces have
// handwritten encoders: records, pointers into value files, and events.

import assert from 'node:assert/strict'
import { putBytes } from '../../runtime/byte-fields.ts'
import { ByteReader } from '../../runtime/byte-reader.ts'
import { asBuffer } from '../../runtime/bytes.ts'
import { seal, sealSize, unseal } from './record.ts'

export type Layout<Value> = {
  size(value: Value): number
  /** Returns the offset after the value. */
  write(target: Buffer, at: number, value: Value): number
  read(source: ByteReader): Value
}

function uint(width: 1 | 2 | 4 | 6): Layout<number> {
  return {
    size: () => width,
    write: (target, at, value) => target.writeUIntBE(value, at, width),
    read: (source) => source.uint(width),
  }
}

export const u8 = uint(1)
export const u16 = uint(2)
export const u32 = uint(4)
export const u48 = uint(6)

/**
 * The length of a field: a constant, or the layout of a length prefix. With undefined the field takes all
 * remaining bytes.
 */
type Length = number | Layout<number> | undefined

function variableSizeLayout<Value>(
  length: Length,
  sizeOf: (value: Value) => number,
  writeValue: Layout<Value>['write'],
  decodeValue: (storedValue: Buffer) => Value,
): Layout<Value> {
  const lengthPrefix = typeof length === 'object' ? length : undefined
  return {
    size: (value) => (lengthPrefix?.size(0) ?? 0) + sizeOf(value),
    write: (target, at, value) =>
      writeValue(target, lengthPrefix?.write(target, at, sizeOf(value)) ?? at, value),
    read: (source) =>
      decodeValue(
        source.take(typeof length === 'object' ? length.read(source) : (length ?? source.remainingBytes)),
      ),
  }
}

/** A field of raw bytes. Reading it returns a view, not a copy. */
export function bytes(length?: Length): Layout<Uint8Array> {
  return variableSizeLayout<Uint8Array>(
    length,
    (value) => value.length,
    putBytes,
    (storedValue) => storedValue,
  )
}

/** Derives a layout from another layout, with a conversion in each direction. */
export function storedAs<Stored, Value>(
  layout: Layout<Stored>,
  toStored: (value: Value) => Stored,
  fromStored: (storedValue: Stored) => Value,
): Layout<Value> {
  return {
    size: (value) => layout.size(toStored(value)),
    write: (target, at, value) => layout.write(target, at, toStored(value)),
    read: (source) => fromStored(layout.read(source)),
  }
}

export function text(encoding: 'utf8' | 'latin1' | 'hex', length?: Length): Layout<string> {
  return variableSizeLayout(
    length,
    (value) => Buffer.byteLength(value, encoding),
    (target, at, value) => at + target.write(value, at, encoding),
    (storedValue) => storedValue.toString(encoding),
  )
}

type Fields<Value> = { readonly [Name in keyof Value]: Layout<Value[Name]> }

/** The layout of an object. Its fields are stored in the order in which `layouts` lists them. */
export function struct<Value>(layouts: Fields<Value>): Layout<Value> {
  const fields = Object.entries(layouts) as [keyof Value, Layout<Value[keyof Value]>][]
  return {
    size: (value) => fields.reduce((size, { 0: name, 1: field }) => size + field.size(value[name]), 0),
    write: (target, start, value) =>
      fields.reduce((at, { 0: name, 1: field }) => field.write(target, at, value[name]), start),
    read(source) {
      const value: Partial<Value> = {}
      for (const { 0: name, 1: field } of fields) value[name] = field.read(source)
      return value as Value
    },
  }
}

/** Encodes a value into a new buffer that begins with `prefix`. */
export function encode<Value>(layout: Layout<Value>, value: Value, prefix: ArrayLike<number> = []): Buffer {
  const target = Buffer.allocUnsafe(prefix.length + layout.size(value))
  target.set(prefix)
  assert(
    layout.write(target, prefix.length, value) === target.length,
    'A layout must write exactly its computed size',
  )
  return target
}

/**
 * Returns a reader for bytes that have passed their checksum. Malformed bytes are then a bug, so the reader
 * throws an assertion error.
 */
export function readerOf(bytes: Uint8Array, start: number): ByteReader {
  return new ByteReader(
    asBuffer(bytes),
    (fault) => new assert.AssertionError({ message: `A sealed row is not valid: ${fault}` }),
    start,
  )
}

export type SealedRow = { readonly key: Buffer; readonly value: Buffer }

const sealPlaceholder = new Uint8Array(sealSize)

type RowCodec<Value> = {
  readonly encode: (key: Buffer, value: Value) => SealedRow
  readonly decode: (key: Uint8Array, row: Uint8Array) => Value
}

/**
 * Returns the encoder and decoder for checksummed rows with these fields and this format number. The caller
 * supplies each row's key. `decode` throws `StateCorruptError` if the checksum fails.
 */
export function sealedRowCodec<Value>(format: number, fields: Fields<Value>): RowCodec<Value> {
  const layout = struct(fields)
  return {
    encode: (key, value) => ({ key, value: seal(key, format, encode(layout, value, sealPlaceholder)) }),
    decode: (key, row) => layout.read(readerOf(unseal(key, format, row), sealSize)),
  }
}

type TableCodec<Key, Value> = {
  readonly keyOf: (item: Key) => Buffer
  readonly readKey: (key: Uint8Array) => Key
  readonly encode: (item: Key & Value) => SealedRow
  readonly decode: (key: Uint8Array, row: Uint8Array) => Key & Value
}

/**
 * Returns the codec of a table whose keys begin with `prefix`. A decoded item has the fields of both its key
 * and its row.
 */
export function tableCodec<Key, Value>(
  prefix: ArrayLike<number>,
  keyFields: Fields<Key>,
  format: number,
  rowFields: Fields<Value>,
): TableCodec<Key, Value> {
  const keyLayout = struct(keyFields)
  const rowCodec = sealedRowCodec(format, rowFields)
  const keyOf = (item: Key): Buffer => encode(keyLayout, item, prefix)
  const readKey = (key: Uint8Array): Key => keyLayout.read(readerOf(key, prefix.length))
  return {
    keyOf,
    readKey,
    encode: (item) => rowCodec.encode(keyOf(item), item),
    decode: (key, row) => Object.assign(rowCodec.decode(key, row) as Value & object, readKey(key)),
  }
}
