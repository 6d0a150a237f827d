// Helpers for flags and output that all commands share, including `trivet start`. This module must not import
// the SDK's client, because every node would then load that code and keep it in memory.

import { InvalidArgumentError } from 'commander'

/**
 * The data directory of `trivet dev`. A command looks there for the cluster if no flag or variable names one.
 */
export const defaultDataDirectory = './data'

/**
 * Formats the example at the end of a command's help, which can be pasted into a shell. `line` is the text
 * after `trivet `.
 */
export function helpExample(line: string): string {
  return `\nExample:\n  trivet ${line}`
}

/** A Commander parser for a flag that may be repeated. It appends each value to the earlier values. */
export function collectRepeatedFlag(
  value: string,
  earlierValues: readonly string[] | undefined,
): readonly string[] {
  return [...(earlierValues ?? []), value]
}

/** Ends the command with success when the reader of standard output closes it, as in `trivet keys | head`. */
export function exitOnClosedPipe(): void {
  process.stdout.once('error', (error) => {
    if ('code' in error && error.code === 'EPIPE') process.exit(0)
    throw error
  })
}

/**
 * Makes the command fail if the reader closes standard output. By default a closed pipe ends a command with
 * success. That is wrong for a command whose work is not finished then, such as one that prints while it
 * writes keys. Call this function before connecting.
 */
export function failOnClosedPipe(): void {
  process.stdout.once('error', () => {
    process.stderr.write('Standard output was closed, so the command stopped early: run it again.\n')
    process.exit(1)
  })
}

/** Returns a parser for a flag that takes a whole number from `min` to `max`. */
export function wholeNumberParser(min: number, max: number): (text: string) => number {
  return (text) => {
    const parsedNumber = Number(text)
    if (!/^\d+$/.test(text) || parsedNumber < min || parsedNumber > max) {
      throw new InvalidArgumentError(`Must be a whole number from ${min} to ${max}.`)
    }
    return parsedNumber
  }
}

/** Reads an environment variable that can replace a flag. An empty variable counts as not set. */
export function environmentVariable(name: string): string | undefined {
  const text = process.env[name]?.trim()
  return text === '' ? undefined : text
}

/**
 * Reads a boolean environment variable. Throws unless its value is `true`, `false`, `1` or `0`, because a
 * typo must not count as false.
 */
export function booleanVariable(name: string): boolean | undefined {
  const text = environmentVariable(name)
  if (text === undefined) return undefined
  if (/^(true|1)$/i.test(text)) return true
  if (/^(false|0)$/i.test(text)) return false
  throw new Error(`${name} must be true or false, and not ${JSON.stringify(text)}.`)
}
