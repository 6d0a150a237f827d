// Encodes and decodes MessagePack as the server uses it: plain data, values as bytes, and 64-bit integers.
//
// The library msgpackr decodes, but this file has its own encoder. The library's encoder would need a copy of
// each operation of a batch, which makes a call a sixth more expensive. It would also add 4 KB to a browser
// bundle.

import { Unpackr } from 'msgpackr/unpack'
import { packedHeaderBytes, putPackedHeader } from '../../protocol/packed-writes.ts'
import type { DeleteOperation, SetOperation } from '../model/operations.ts'
import type { Bytes } from '../model/types.ts'
import { isInstance } from '../support/runtime.ts'

const unpacker = new Unpackr({ useRecords: false, int64AsType: 'bigint' })

/** Throws when the bytes are not MessagePack. 64-bit integers become `bigint`. */
export function unpack(bytes: Bytes): unknown {
  const data: unknown = unpacker.unpack(bytes)
  return data
}

/** Encodes data, and leaves out undefined fields. Throws a `TypeError` for anything but plain data. */
export function pack(data: unknown): Bytes {
  const writer = new MessagePackWriter(512)
  writer.writeValue(data)
  return writer.writtenBytes
}

/** The conditions and branches of a transaction, as they are sent. */
type TransactionLists = Readonly<Record<'conditions' | 'onSuccess' | 'onFailure', readonly object[]>>

/**
 * Encodes the body of a transaction. `encodedLists` is a view of its fields `if`, `then` and `else`, so that a
 * batch need not encode them again.
 */
export function packTransactionBody(
  { conditions, onSuccess, onFailure }: TransactionLists,
  { isPacked, estimatedBytes }: { readonly isPacked: boolean; readonly estimatedBytes: number },
): { readonly body: Bytes; readonly encodedLists: Bytes } {
  const writer = new MessagePackWriter(estimatedBytes)
  writer.writeHeader(typeBytes.map, isPacked ? 4 : 3)
  writer.writeField('if', conditions)
  writer.writeField('then', onSuccess)
  writer.writeField('else', onFailure)
  const listsEnd = writer.writtenBytes.length
  if (isPacked) writer.writeField('packed', true)
  const body = writer.writtenBytes
  return { body, encodedLists: body.subarray(1, listsEnd) }
}

/** The `encodedLists` of a transaction's body that has no other field. They follow the map's one type byte. */
export function encodedListsOf(plainBody: Bytes): Bytes {
  return plainBody.subarray(1)
}

/** Writes that the encoder turns into one byte string (`protocol/packed-writes.ts`). */
export class PackedWrites {
  readonly writes: readonly (SetOperation | DeleteOperation)[]

  constructor(writes: PackedWrites['writes']) {
    this.writes = writes
  }
}

/** An item of a batch. A transaction has `encodedLists`, and any other item has its own fields. */
export type BatchItem = {
  readonly op: string
  readonly encodedLists?: Bytes
  readonly [field: string]: unknown
}

/** An item with the field by which the server recognizes its retry. A read has no `id`. */
type ItemWithId = {
  readonly item: BatchItem
  readonly idField: string
  readonly id: number | string | undefined
}

/** Encodes the body of a batch request. `estimatedBytes` is the initial size of the buffer. */
export function packBatch(
  items: readonly ItemWithId[],
  {
    isOrdered,
    isPacked,
    estimatedBytes,
  }: { readonly isOrdered: boolean; readonly isPacked: boolean; readonly estimatedBytes: number },
): Bytes {
  const writer = new MessagePackWriter(estimatedBytes)
  writer.writeHeader(typeBytes.map, 1 + Number(isOrdered) + Number(isPacked))
  if (isPacked) writer.writeField('packed', true)
  if (isOrdered) writer.writeField('ordered', true)
  writer.writeValue('operations')
  writer.writeHeader(typeBytes.list, items.length)
  for (const item of items) writer.writeItem(item)
  return writer.writtenBytes
}

/**
 * The MessagePack type bytes for one type that has a size, such as a string or a list. A size below
 * `inlineSizeLimit` is added to the type byte `inlineSizeTypeByte`. A larger size follows the type byte
 * `size8TypeByte`, `size16TypeByte` or `size16TypeByte + 1`, in 8, 16 or 32 bits. Lists and maps have no
 * 8-bit form.
 */
type TypeBytes = {
  readonly inlineSizeTypeByte: number
  readonly inlineSizeLimit: number
  readonly size8TypeByte: number | undefined
  readonly size16TypeByte: number
}

const typeBytes = {
  unsigned: { inlineSizeTypeByte: 0, inlineSizeLimit: 128, size8TypeByte: 0xcc, size16TypeByte: 0xcd },
  text: { inlineSizeTypeByte: 0xa0, inlineSizeLimit: 32, size8TypeByte: 0xd9, size16TypeByte: 0xda },
  bytes: { inlineSizeTypeByte: 0, inlineSizeLimit: 0, size8TypeByte: 0xc4, size16TypeByte: 0xc5 },
  list: { inlineSizeTypeByte: 0x90, inlineSizeLimit: 16, size8TypeByte: undefined, size16TypeByte: 0xdc },
  map: { inlineSizeTypeByte: 0x80, inlineSizeLimit: 16, size8TypeByte: undefined, size16TypeByte: 0xde },
} as const satisfies Record<string, TypeBytes>

const utf8Encoder = new TextEncoder()

class MessagePackWriter {
  #buffer: Bytes
  #offset = 0

  constructor(size: number) {
    this.#buffer = new Uint8Array(size)
  }

  get writtenBytes(): Bytes {
    return this.#buffer.subarray(0, this.#offset)
  }

  writeValue(data: unknown): void {
    if (typeof data === 'string') this.#writeText(data)
    else if (typeof data === 'number' && data >>> 0 === data) this.writeHeader(typeBytes.unsigned, data)
    else if (typeof data === 'number') this.#reserve64Bits(0xcb).setFloat64(0, data)
    else if (typeof data === 'boolean') this.#writeTypeByte(data ? 0xc3 : 0xc2, 0, 0)
    else if (typeof data === 'bigint' && BigInt.asIntN(64, data) === data)
      this.#reserve64Bits(0xd3).setBigInt64(0, data)
    else if (data === null || data === undefined) this.#writeTypeByte(0xc0, 0, 0)
    else if (typeof data !== 'object') throw new TypeError(`A request cannot contain this ${typeof data}`)
    else if (Array.isArray(data)) this.#writeList(data)
    else if (data instanceof PackedWrites) this.#writePacked(data)
    else if (isInstance(data, 'Uint8Array')) this.#writeWithSize(typeBytes.bytes, data)
    else if (isInstance(data, 'ArrayBuffer')) this.#writeWithSize(typeBytes.bytes, new Uint8Array(data))
    else this.#writeMap(data)
  }

  writeItem({ item, idField, id }: ItemWithId): void {
    const { op, encodedLists } = item
    if (encodedLists === undefined) {
      this.#writeMap(item, idField, id)
      return
    }
    this.writeHeader(typeBytes.map, id === undefined ? 4 : 5)
    this.#writeBytes(encodedLists)
    this.writeField('op', op)
    this.writeField(idField, id)
  }

  #writePacked({ writes }: PackedWrites): void {
    // The sizes are filled in afterwards, because the size of a key is known only when it is encoded.
    const startOffset = this.#offset
    this.#writeTypeByte(0xc6, 0, 4)
    const contentOffset = this.#offset
    for (const write of writes) {
      const value = write.op === 'set' ? write.value : undefined
      const headerOffset = this.#offset
      this.#reserveBytes(packedHeaderBytes)
      this.#offset += packedHeaderBytes
      if (!this.#tryWriteAscii(write.key)) this.#writeBytes(utf8Encoder.encode(write.key))
      putPackedHeader(
        this.#buffer,
        headerOffset,
        this.#offset - headerOffset - packedHeaderBytes,
        value?.length,
      )
      if (value !== undefined) this.#writeBytes(value)
    }
    new DataView(this.#buffer.buffer).setUint32(startOffset + 1, this.#offset - contentOffset)
  }

  /** Writes an object as a map. If `id` is defined, it becomes the first field. */
  #writeMap(fields: object, idField = '', id?: unknown): void {
    const startOffset = this.#offset
    this.writeHeader(typeBytes.map, 0)
    let fieldCount = this.writeField(idField, id)
    for (const name in fields)
      if (Object.hasOwn(fields, name)) fieldCount += this.writeField(name, fields[name as keyof object])
    if (fieldCount < typeBytes.map.inlineSizeLimit) {
      this.#buffer[startOffset] = typeBytes.map.inlineSizeTypeByte + fieldCount
      return
    }
    const content = this.#buffer.slice(startOffset + 1, this.#offset)
    this.#offset = startOffset
    this.#writeWithSize(typeBytes.map, content, fieldCount)
  }

  writeHeader(
    { inlineSizeTypeByte, inlineSizeLimit, size8TypeByte, size16TypeByte }: TypeBytes,
    size: number,
  ): void {
    if (size < inlineSizeLimit) this.#writeTypeByte(inlineSizeTypeByte + size, 0, 0)
    else if (size < 0x100 && size8TypeByte !== undefined) this.#writeTypeByte(size8TypeByte, size, 1)
    else if (size < 0x10000) this.#writeTypeByte(size16TypeByte, size, 2)
    else this.#writeTypeByte(size16TypeByte + 1, size, 4)
  }

  /** Writes a field unless it is undefined. Returns the number of fields written. */
  writeField(name: string, field: unknown): 0 | 1 {
    if (field === undefined) return 0
    this.#writeText(name)
    this.writeValue(field)
    return 1
  }

  #writeList(items: readonly unknown[]): void {
    this.writeHeader(typeBytes.list, items.length)
    for (const item of items) this.writeValue(item)
  }

  #writeText(text: string): void {
    const startOffset = this.#offset
    this.writeHeader(typeBytes.text, text.length)
    if (this.#tryWriteAscii(text)) return
    this.#offset = startOffset
    this.#writeWithSize(typeBytes.text, utf8Encoder.encode(text))
  }

  /** Copies a text in a loop, which is faster than `TextEncoder` for short texts. Returns false unless it is ASCII. */
  #tryWriteAscii(text: string): boolean {
    const bytes = this.#reserveBytes(text.length)
    let writeOffset = this.#offset
    let combinedCharCodeBits = 0
    for (let index = 0; index < text.length; index++) {
      const charCode = text.charCodeAt(index)
      combinedCharCodeBits |= charCode
      bytes[writeOffset++] = charCode
    }
    if (combinedCharCodeBits >= 0x80) return false
    this.#offset = writeOffset
    return true
  }

  #writeWithSize(type: TypeBytes, content: Uint8Array, size = content.length): void {
    this.writeHeader(type, size)
    this.#writeBytes(content)
  }

  #writeBytes(content: Uint8Array): void {
    this.#reserveBytes(content.length).set(content, this.#offset)
    this.#offset += content.length
  }

  /** Writes a type byte, followed by `value` in `widthBytes` bytes. */
  #writeTypeByte(type: number, value: number, widthBytes: number): void {
    const bytes = this.#reserveBytes(1 + widthBytes)
    bytes[this.#offset++] = type
    for (let shift = 8 * widthBytes - 8; shift >= 0; shift -= 8) bytes[this.#offset++] = value >>> shift
  }

  /** Writes a type byte, and returns a view of the 64 bits after it for the caller to fill. */
  #reserve64Bits(type: number): DataView {
    this.#writeTypeByte(type, 0, 8)
    return new DataView(this.#buffer.buffer, this.#offset - 8)
  }

  #reserveBytes(length: number): Bytes {
    if (this.#offset + length > this.#buffer.length) {
      // The new buffer has 512 bytes to spare, so that the small fields after a large value do not make it
      // grow again.
      const largerBuffer = new Uint8Array(2 * this.#offset + length + 512)
      largerBuffer.set(this.writtenBytes)
      this.#buffer = largerBuffer
    }
    return this.#buffer
  }
}
