// The 64-bit integer arithmetic of Lua's libraries, which the engine's 32-bit build gets wrong.

const minInt64 = -(2n ** 63n)

/**
 * Converts a double to a 64-bit integer as C does on x86-64. A number that is out of range becomes the bit
 * pattern of -2^63. The exception is an unsigned conversion of 2^64 or more, which gives 0.
 */
function toInt64(number: number, isSigned: boolean): bigint {
  if (!isSigned && number >= 2 ** 64) return 0n
  const isInRange = number >= -(2 ** 63) && number < 2 ** (isSigned ? 63 : 64)
  const integer = isInRange ? BigInt(Math.trunc(number)) : minInt64
  return isSigned ? integer : BigInt.asUintN(64, integer)
}

const radixByConversion: Readonly<Record<string, number>> = { o: 8, x: 16, X: 16 }

/**
 * Formats one integer placeholder of Lua's `string.format`. The placeholder is passed in its parts: for
 * `%-8.3d`, they are `-`, `8`, `.3` and `d`.
 */
export function formatInteger(
  number: number,
  [flags = '', width = '', precision = '', conversion = 'd']: readonly string[],
): string {
  const isSigned = 'di'.includes(conversion)
  const integer = toInt64(number, isSigned)
  const radix = radixByConversion[conversion] ?? 10
  const digits = (integer < 0n ? -integer : integer).toString(radix).padStart(Number(precision.slice(1)), '0')
  let prefix = ''
  if (isSigned) prefix = integer < 0n ? '-' : (['+', ' '].find((flag) => flags.includes(flag)) ?? '')
  else if (flags.includes('#') && radix !== 10) prefix = radix === 8 ? '0' : '0x'
  const zeroPaddedWidth = flags.includes('0') && !flags.includes('-') && precision === '' ? Number(width) : 0
  const text = prefix + digits.padStart(zeroPaddedWidth - prefix.length, '0')
  const paddedText = flags.includes('-') ? text.padEnd(Number(width)) : text.padStart(Number(width))
  return conversion === 'X' ? paddedText.toUpperCase() : paddedText
}

/** Encodes one integer field of `struct.pack`, given its size in bytes and its byte order, `<` or `>`. */
export function packInteger(number: number, [size, order]: readonly string[]): Buffer {
  const bytes = Buffer.alloc(Math.max(8, Number(size)))
  bytes.writeBigUInt64LE(toInt64(number, false))
  const field = bytes.subarray(0, Number(size))
  return order === '<' ? field : field.reverse()
}

/**
 * Decodes one integer field of `struct.unpack`. A lower-case format letter means that the integer is signed.
 */
export function unpackInteger(field: Buffer, [, order, letter = '']: readonly string[]): bigint {
  const integer = Buffer.concat([order === '<' ? field : field.toReversed()], 8).readBigUInt64LE()
  return /[a-z]/.test(letter) ? BigInt.asIntN(8 * Math.min(field.length, 8), integer) : integer
}

/**
 * POSIX's `lrand48`, which Redis uses for `math.random`. A script that sets a seed therefore gets the same
 * numbers as in Redis.
 */
export class Random48 {
  #state: bigint

  constructor(seed: number) {
    this.#state = (BigInt.asUintN(32, toInt64(seed, true)) << 16n) | 0x330en
  }

  next(): bigint {
    this.#state = BigInt.asUintN(48, this.#state * 0x5deece66dn + 11n)
    return this.#state >> 17n
  }
}
