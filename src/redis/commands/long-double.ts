// Adds floating-point numbers for `INCRBYFLOAT`, with the same results as Redis on x86-64. Redis uses C's
// `long double`, whose mantissa has 64 bits. A JavaScript number has only 53, so this module emulates the
// type with bigints.

import { toLatin1 } from '../../service/scripts/key-view.ts'
import { RedisError } from '../resp/errors.ts'

/** A floating-point number with the value `mantissa` × 2 ^ `exponent`. */
type LongDouble = { readonly mantissa: bigint; readonly exponent: number }

const maxTextBytes = 5 * 1024
/** The binary exponent of the smallest positive `long double`. */
const minExponent = -16_445
/** The binary exponent at which a `long double` overflows. */
const maxExponent = 16_384
const decimalPlaces = 17

const decimalPattern = /^([-+]?)(?=\.?\d)(\d*)(?:\.(\d*))?(?:e([-+]?\d+))?$/i
const hexadecimalPattern = /^([-+]?)0x(?=\.?[\da-f])([\da-f]*)(?:\.([\da-f]*))?(?:p([-+]?\d+))?$/i

const abs = (number: bigint): bigint => (number < 0n ? -number : number)
const bitLength = (number: bigint): number => abs(number).toString(2).length

/** Divides by a power of two, and rounds half to even. */
function shiftRight(number: bigint, bits: number): bigint {
  const shiftBits = BigInt(bits)
  if (bits <= 0) return number << -shiftBits
  return (number + (1n << (shiftBits - 1n)) - 1n + ((number >> shiftBits) & 1n)) >> shiftBits
}

/** Rounds `exact` × 2 ^ `power` to a `long double`. Returns undefined on overflow. */
function roundToLongDouble(exact: bigint, power: number): LongDouble | undefined {
  const exponent = Math.max(power + bitLength(exact) - 64, minExponent)
  const mantissa = shiftRight(exact, exponent - power)
  return bitLength(mantissa) + exponent > maxExponent ? undefined : { mantissa, exponent }
}

function fromDecimal(digits: bigint, power: number): LongDouble | undefined {
  const powerOfTen = 10n ** BigInt(Math.abs(power))
  if (power >= 0) return roundToLongDouble(digits * powerOfTen, 0)
  const extraBits = bitLength(powerOfTen) + 70
  const shiftedDigits = digits << BigInt(extraBits)
  // If the division has a remainder, set the quotient's lowest bit (a sticky bit) to record that the result
  // is inexact. Otherwise a number just above the midpoint between two floats would be rounded as if it were
  // exactly the midpoint.
  return roundToLongDouble(
    (shiftedDigits / powerOfTen) | (shiftedDigits % powerOfTen === 0n ? 0n : 1n),
    -extraBits,
  )
}

/** Parses a decimal or hexadecimal number. Returns undefined for infinity. */
function parseLongDouble(bytes: Uint8Array): LongDouble | undefined {
  const invalidFloatError = () => new RedisError('ERR value is not a valid float')
  const text = bytes.length < maxTextBytes ? toLatin1(bytes) : ''
  if (/^[-+]?inf(inity)?$/i.test(text)) return undefined
  const hexMatch = hexadecimalPattern.exec(text)
  const [, sign, integerDigits, fractionDigits = '', power = '0'] =
    hexMatch ?? decimalPattern.exec(text) ?? []
  if (integerDigits === undefined) throw invalidFloatError()
  const digits = BigInt(`${hexMatch === null ? '' : '0x'}${integerDigits}${fractionDigits}`)
  if (digits === 0n) return { mantissa: 0n, exponent: 0 }
  // An exponent this large puts the number out of range, whatever its digits are. It is refused early,
  // because computing the power would be expensive.
  if (Math.abs(Number(power)) > (hexMatch === null ? 2 : 8) * maxTextBytes) throw invalidFloatError()
  const parsedNumber =
    hexMatch === null
      ? fromDecimal(digits, Number(power) - fractionDigits.length)
      : roundToLongDouble(digits, Number(power) - 4 * fractionDigits.length)
  if (parsedNumber === undefined || parsedNumber.mantissa === 0n) throw invalidFloatError()
  return sign === '-' ? { ...parsedNumber, mantissa: -parsedNumber.mantissa } : parsedNumber
}

function addLongDoubles(left: LongDouble, right: LongDouble): LongDouble | undefined {
  const power = Math.min(left.exponent, right.exponent)
  const alignMantissa = ({ mantissa, exponent }: LongDouble) => mantissa << BigInt(exponent - power)
  return roundToLongDouble(alignMantissa(left) + alignMantissa(right), power)
}

/**
 * Adds two numbers that are given as text, and formats the sum without an exponent or trailing zeros. Throws
 * `RedisError`.
 */
export function addFloats(first: Uint8Array, second: Uint8Array): string {
  const left = parseLongDouble(first)
  const right = parseLongDouble(second)
  const sum = left && right && addLongDoubles(left, right)
  if (sum === undefined) throw new RedisError('ERR increment would produce NaN or Infinity')
  const scaledSum = shiftRight(sum.mantissa * 10n ** BigInt(decimalPlaces), -sum.exponent)
  const digits = String(abs(scaledSum)).padStart(decimalPlaces + 1, '0')
  const fractionDigits = `.${digits.slice(-decimalPlaces)}`.replace(/\.?0*$/, '')
  return `${scaledSum < 0n ? '-' : ''}${digits.slice(0, -decimalPlaces)}${fractionDigits}`
}
