// Converts MessagePack directly to JSON text. It builds no JavaScript values, because a JavaScript number
// would round a 64-bit integer.

/**
 * The error for a MessagePack value that JSON cannot represent. The message names the kind of value in a few
 * words.
 */
export class UnrepresentableError extends Error {
  override readonly name = 'UnrepresentableError'
}

const quoteByte = 0x22
const backslashByte = 0x5c

/**
 * A list or map that is being converted. `partCount` is the number of items in a list, or the number of names
 * plus values in a map.
 */
type OpenContainer = { readonly isMap: boolean; readonly partCount: number; remainingPartCount: number }

export class MsgpackToJson {
  readonly #source: Buffer
  #offset: number
  readonly #openContainers: OpenContainer[] = []
  #output = Buffer.allocUnsafe(256)
  #outputLength = 0

  /**
   * Prepares the conversion of the value at the offset `start`. The caller must have validated the source
   * with `scanPlainData`.
   */
  constructor(source: Buffer, start: number) {
    this.#source = source
    this.#offset = start
  }

  /** The JSON text that has been written so far. */
  get jsonBytes(): Buffer {
    return this.#output.subarray(0, this.#outputLength)
  }

  /**
   * Converts about this many more bytes of the source, and returns true when the value is complete. Throws
   * `UnrepresentableError` for a value that JSON cannot represent.
   */
  convertMore(byteCount: number): boolean {
    const stopOffset = this.#offset + byteCount
    while (this.#offset < stopOffset) {
      this.#convertValue()
      if (this.#writeSeparatorOrClosingBrackets()) return true
    }
    return false
  }

  #convertValue(): void {
    const typeByte = this.#source[this.#consumeBytes(1)] ?? 0
    if (typeByte <= 0x7f) this.#writeAscii(String(typeByte))
    else if (typeByte <= 0x8f) this.#beginContainer(true, typeByte & 0x0f)
    else if (typeByte <= 0x9f) this.#beginContainer(false, typeByte & 0x0f)
    else if (typeByte <= 0xbf) this.#convertString(typeByte & 0x1f)
    else if (typeByte >= 0xe0) this.#writeAscii(String(typeByte - 0x100))
    else if (typeByte >= 0xde) this.#beginContainer(true, this.#readUint(typeByte === 0xde ? 2 : 4))
    else if (typeByte >= 0xdc) this.#beginContainer(false, this.#readUint(typeByte === 0xdc ? 2 : 4))
    else if (typeByte >= 0xd9) this.#convertString(this.#readUint(2 ** (typeByte - 0xd9)))
    else this.#writeAscii(this.#readScalar(typeByte))
  }

  #beginContainer(isMap: boolean, entryCount: number): void {
    const partCount = isMap ? entryCount * 2 : entryCount
    this.#openContainers.push({ isMap, partCount, remainingPartCount: partCount })
    this.#writeAscii(isMap ? '{' : '[')
  }

  /**
   * Writes the separator or the closing brackets that follow a value. Returns true when the outermost value
   * is complete.
   */
  #writeSeparatorOrClosingBrackets(): boolean {
    for (
      let container = this.#openContainers.at(-1);
      container !== undefined;
      container = this.#openContainers.at(-1)
    ) {
      if (container.remainingPartCount > 0) {
        const isAfterFieldName = container.isMap && container.remainingPartCount % 2 === 1
        if (container.remainingPartCount < container.partCount) this.#writeAscii(isAfterFieldName ? ':' : ',')
        container.remainingPartCount -= 1
        return false
      }
      this.#openContainers.pop()
      this.#writeAscii(container.isMap ? '}' : ']')
    }
    return true
  }

  #readScalar(typeByte: number): string {
    switch (typeByte) {
      case 0xc0:
        return 'null'
      case 0xc2:
        return 'false'
      case 0xc3:
        return 'true'
      case 0xca:
        return formatFinite(this.#source.readFloatBE(this.#consumeBytes(4)))
      case 0xcb:
        return formatFinite(this.#source.readDoubleBE(this.#consumeBytes(8)))
      case 0xcc:
      case 0xcd:
      case 0xce:
        return String(this.#readUint(2 ** (typeByte - 0xcc)))
      case 0xcf:
        return String(this.#source.readBigUInt64BE(this.#consumeBytes(8)))
      case 0xd0:
      case 0xd1:
      case 0xd2: {
        const widthBytes = 2 ** (typeByte - 0xd0)
        return String(this.#source.readIntBE(this.#consumeBytes(widthBytes), widthBytes))
      }
      case 0xd3:
        return String(this.#source.readBigInt64BE(this.#consumeBytes(8)))
      default:
        // This value must be a byte string, because `scanPlainData` has refused all other remaining types.
        // JSON has no byte strings.
        throw new UnrepresentableError('bytes')
    }
  }

  #consumeBytes(byteCount: number): number {
    const offset = this.#offset
    this.#offset += byteCount
    return offset
  }

  #readUint(widthBytes: number): number {
    return this.#source.readUIntBE(this.#consumeBytes(widthBytes), widthBytes)
  }

  #convertString(length: number): void {
    const start = this.#consumeBytes(length)
    const end = start + length
    if (!needsNoEscapes(this.#source, start, end)) {
      const text = Buffer.from(JSON.stringify(this.#source.toString('utf8', start, end)))
      this.#ensureCapacity(text.length)
      this.#outputLength += text.copy(this.#output, this.#outputLength)
      return
    }
    this.#ensureCapacity(length + 2)
    this.#output[this.#outputLength] = quoteByte
    this.#source.copy(this.#output, this.#outputLength + 1, start, end)
    this.#output[this.#outputLength + length + 1] = quoteByte
    this.#outputLength += length + 2
  }

  #writeAscii(text: string): void {
    this.#ensureCapacity(text.length)
    for (let offset = 0; offset < text.length; offset++)
      this.#output[this.#outputLength + offset] = text.charCodeAt(offset)
    this.#outputLength += text.length
  }

  #ensureCapacity(byteCount: number): void {
    const neededBytes = this.#outputLength + byteCount
    if (neededBytes <= this.#output.length) return
    const largerBuffer = Buffer.allocUnsafe(Math.max(neededBytes, this.#output.length * 2))
    this.#output.copy(largerBuffer, 0, 0, this.#outputLength)
    this.#output = largerBuffer
  }
}

function formatFinite(number: number): string {
  if (Number.isFinite(number)) return String(number)
  throw new UnrepresentableError('a number that is not finite')
}

/** Whether a string needs no escapes in JSON. */
function needsNoEscapes(source: Buffer, start: number, end: number): boolean {
  for (let offset = start; offset < end; offset++) {
    const byte = source[offset] ?? 0
    if (byte < 0x20 || byte === quoteByte || byte === backslashByte) return false
  }
  return true
}
