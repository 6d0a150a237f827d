// What the readers of files share: numbers that keep their digits, and errors that name a line but never a value.

/** The top-level fields of a file, in its order. `JSON.stringify` gives the text of each value. */
export type Fields = ReadonlyMap<string, unknown>

/** A mistake in a file. Its message is a clause without the value, because values may be secrets and errors go to CI logs. */
export class LineError extends Error {
  readonly line: number
  /** The message for `--hide-values`. It quotes no name, because a name may be inside a value, or be the rest of a wrapped one. */
  readonly withoutNames: string

  constructor(line: number, message: string, withoutNames = message) {
    super(message)
    this.line = line
    this.withoutNames = withoutNames
  }
}

/** Reports a line that is valid, but probably not what its author meant. The clause has neither a name nor a value. */
export type Note = (line: number, clause: string) => void

/** Every supported Node has it, but the compiler's library does not. */
const { rawJSON } = JSON as JSON & { rawJSON(text: string): unknown }

/** A value that `JSON.stringify` writes with the digits of this decimal number. Throws for infinity and NaN. */
export function exactNumber(text: string, line: number): unknown {
  const [, sign, whole, fraction, exponent = ''] =
    /^(?:\+|(-))?(\d*)(?:\.(\d*))?(e[-+]?\d+)?$/i.exec(text) ?? []
  if (whole === undefined)
    throw new LineError(line, 'JSON has no infinity and no NaN, so put the value in quotes')
  return rawJSON(`${sign ?? ''}${whole || '0'}${fraction ? `.${fraction}` : ''}${exponent}`)
}

/** The digits of 64 bits, by the letter of their base. */
const maxDigits: Readonly<Record<string, number>> = { x: 16, o: 22, b: 64 }

/** Converts a hexadecimal, octal or binary number, because JSON has none. Returns any other number as it is. */
export function decimalOf(text: string, line: number, note: Note): string {
  const limit = text.startsWith('0') ? maxDigits[text.charAt(1)] : undefined
  if (limit === undefined) return text
  if (text.length - 2 > limit)
    note(
      line,
      'a number of more than 64 bits is stored in decimal digits: put an address or a hash in quotes',
    )
  return String(BigInt(text))
}

/** Returns a function to call with each name of one object. It throws when a name is repeated. */
export function uniqueNames(): (name: string, line: number) => void {
  const lines = new Map<string, number>()
  return (name, line) => {
    const first = lines.get(name)
    if (first !== undefined)
      throw new LineError(
        line,
        `the name ${JSON.stringify(name)} is repeated from line ${first}, so remove one`,
        `a name is repeated from line ${first}, so remove one`,
      )
    lines.set(name, line)
  }
}

/** A parser's message as a clause. */
export function clauseOf(message: string): string {
  return message.replace(/\.$/, '').replace(/^[A-Z](?=[a-z ])/, (first) => first.toLowerCase())
}
