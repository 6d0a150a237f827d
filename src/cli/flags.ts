// What all commands share, also the one that runs a node. It loads no client, because a node would keep that in memory.

import { InvalidArgumentError } from 'commander'

/** The data directory of `trivet dev`. Commands without flags and variables look here. */
export const defaultData = './data'

/** The end of every command's help: an example that can be pasted into a shell. `line` is what follows `trivet `. */
export function example(line: string): string {
  return `\nExample:\n  trivet ${line}`
}

/** Collects the values of a flag that may be repeated. */
export function collect(value: string, before: readonly string[] | undefined): readonly string[] {
  return [...(before ?? []), value]
}

/** Ends the command with success when the reader of standard output closes it, as in `trivet keys | head`. */
export function exitOnClosedPipe(): void {
  process.stdout.once('error', (error) => {
    if ('code' in error && error.code === 'EPIPE') process.exit(0)
    throw error
  })
}

/** For a command that prints while it writes keys: a closed pipe interrupts it, which is no success. Call it before connecting. */
export function failOnClosedPipe(): void {
  process.stdout.once('error', () => {
    process.stderr.write('Standard output was closed, so the command stopped early: run it again.\n')
    process.exit(1)
  })
}

/** The parser of a flag that takes a whole number. */
export function wholeNumber(min: number, max: number): (text: string) => number {
  return (text) => {
    const number = Number(text)
    if (!/^\d+$/.test(text) || number < min || number > max) {
      throw new InvalidArgumentError(`Must be a whole number from ${min} to ${max}.`)
    }
    return number
  }
}
