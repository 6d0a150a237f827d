// Types and helpers that the YAML, JSON, TOML and `.env` readers share: numbers that keep their exact digits,
// and errors that name a line but never a value.

/** The top-level fields of a file, in the file's order. `JSON.stringify` gives the text of each value. */
export type TopLevelFields = ReadonlyMap<string, unknown>

/**
 * A mistake at one line of a source file. The caller puts the file and the line number before the message.
 * The message never quotes the value, because values may be secrets, and errors end up in CI logs.
 */
export class LineError extends Error {
  readonly line: number
  /**
   * The error message to print under `--hide-values`. It omits the field's name, because what looks like a
   * name may be part of a secret value.
   */
  readonly messageWithoutNames: string

  constructor(line: number, message: string, messageWithoutNames = message) {
    super(message)
    this.line = line
    this.messageWithoutNames = messageWithoutNames
  }
}

/** Every supported version of Node has `JSON.rawJSON`, but TypeScript's library does not declare it. */
const { rawJSON } = JSON as JSON & { rawJSON(text: string): unknown }

/**
 * Returns a value that `JSON.stringify` writes with exactly the digits of this decimal number. Throws for
 * infinity and NaN.
 */
export function exactNumber(text: string, line: number): unknown {
  const [, sign, integerDigits, fractionDigits, exponent = ''] =
    /^(?:\+|(-))?(\d*)(?:\.(\d*))?(e[-+]?\d+)?$/i.exec(text) ?? []
  if (integerDigits === undefined)
    throw new LineError(line, 'JSON has no infinity and no NaN, so put the value in quotes')
  return rawJSON(
    `${sign ?? ''}${integerDigits || '0'}${fractionDigits ? `.${fractionDigits}` : ''}${exponent}`,
  )
}

/**
 * The most digits that a 64-bit number has in hexadecimal, octal and binary. The keys are the letters of the
 * prefixes `0x`, `0o` and `0b`.
 */
const maxDigitsByBase: Readonly<Record<string, number>> = { x: 16, o: 22, b: 64 }

/**
 * Converts a hexadecimal, octal or binary number to decimal, because JSON has only decimal numbers. Returns
 * any other number unchanged. Throws beyond 64 bits, because such a value is probably an address or a hash.
 */
export function toDecimalText(text: string, line: number): string {
  const digitLimit = text.startsWith('0') ? maxDigitsByBase[text.charAt(1)] : undefined
  if (digitLimit === undefined) return text
  if (text.length - 2 > digitLimit)
    throw new LineError(
      line,
      'a number of more than 64 bits would be stored in decimal, so write it in decimal, or put the value in quotes',
    )
  return String(BigInt(text))
}

/**
 * Creates a checker for the field names of one object. Call the checker with each name; it throws if it has
 * seen the name before.
 */
export function duplicateNameChecker(): (name: string, line: number) => void {
  const lineByName = new Map<string, number>()
  return (name, line) => {
    const firstLine = lineByName.get(name)
    if (firstLine !== undefined)
      throw new LineError(
        line,
        `the name ${JSON.stringify(name)} is repeated from line ${firstLine}, so remove one`,
        `a name is repeated from line ${firstLine}, so remove one`,
      )
    lineByName.set(name, line)
  }
}

/** Converts a parser's error message to a clause: lower case at the start, and no final period. */
export function messageAsClause(message: string): string {
  return message.replace(/\.$/, '').replace(/^[A-Z](?=[a-z ])/, (firstLetter) => firstLetter.toLowerCase())
}
