// What the readers of files share: numbers that keep their digits, and errors that name a line but never a value.

/** The top-level fields of a file, in its order. `JSON.stringify` gives the text of each value. */
export type Fields = ReadonlyMap<string, unknown>

/** A mistake in a file. Its message is a clause without the value, because values may be secrets and errors go to CI logs. */
export class LineError extends Error {
  readonly line: number

  constructor(line: number, message: string) {
    super(message)
    this.line = line
  }
}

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

/** Returns a function to call with each name of one object. It throws when a name is repeated. */
export function uniqueNames(): (name: string, line: number) => void {
  const lines = new Map<string, number>()
  return (name, line) => {
    const first = lines.get(name)
    if (first !== undefined)
      throw new LineError(
        line,
        `the name ${JSON.stringify(name)} is repeated from line ${first}, so remove one`,
      )
    lines.set(name, line)
  }
}

/** A parser's message as a clause. */
export function clauseOf(message: string): string {
  return message.replace(/\.$/, '').replace(/^[A-Z](?=[a-z ])/, (first) => first.toLowerCase())
}
