// How a program with subcommands runs: how it reports errors, and the exit status.

import { AssertionError } from 'node:assert'
import { Command, CommanderError } from 'commander'

import { TrivetError } from '../protocol/errors.ts'
import { InvariantError } from '../raft/assert.ts'
import { version } from '../runtime/version.ts'
import { exitOnClosedPipe } from './flags.ts'
import { warnOfRepeats } from './ignored-flags.ts'
import { withSourceLines } from './source-lines.ts'

/** Adds subcommands. Calls `end` with the exit status of one that has run a server. */
export type AddCommands = (program: Command, end: (status: number) => void) => void

/**
 * Runs one command and resolves with its exit status: 0 done, 1 refused or failed, 2 usage, 3 no such key, 4 condition
 * failed, 5 outcome unknown. `reportError` gets one sentence about what went wrong.
 */
export async function runProgram(
  add: AddCommands,
  args: readonly string[],
  reportError: (message: string) => void,
): Promise<number> {
  try {
    let status = 0
    const program = newProgram(add, reportError, (ended) => {
      status = ended
    })
    await program.parseAsync(args, { from: 'user' })
    return status
  } catch (error) {
    // Commander has already printed its own message.
    if (!(error instanceof CommanderError)) reportError(describe(error))
    return exitStatus(error)
  }
}

/**
 * Creates a program. `reportError` gets commander's error messages; `end` gets the exit status of a command that has
 * run a server.
 */
export function newProgram(
  add: AddCommands,
  reportError: (message: string) => void,
  end: (status: number) => void,
): Command {
  const program = new Command('trivet')
  program
    .description('A replicated key-value store.')
    .version(version)
    .exitOverride()
    // Makes one sentence of messages that commander would print on several lines.
    .configureOutput({
      writeOut: (text) => {
        exitOnClosedPipe()
        process.stdout.write(text)
      },
      outputError: (text) =>
        reportError(
          text
            .trim()
            .replace(/^error: /, '')
            // Without the arguments, because one may be a secret value whose quotes were forgotten.
            .replace(/^(too many arguments.*? but got \d+):.*/s, '$1.')
            .replace(/\s*\n\s*/g, ' '),
        ),
    })
    .helpCommand(false)
  add(program, end)
  warnOfRepeats(program)
  return program
}

function exitStatus(error: unknown): number {
  if (error instanceof CommanderError) return error.exitCode === 0 ? 0 : 2
  if (!(error instanceof TrivetError)) return 1
  switch (error.code) {
    case 'no-such-key':
      return 3
    case 'condition-failed':
      return 4
    case 'outcome-unknown':
      return 5
    default:
      return 1
  }
}

/** Explanations of the system's error codes for files. */
const refusals: Readonly<Record<string, string>> = {
  EACCES: 'permission denied',
  EPERM: 'permission denied',
  EROFS: 'its file system is read-only',
  ENOSPC: 'its disk is full',
  ENOENT: 'no such file or directory',
  ENOTDIR: 'a part of its path is a file, not a directory',
  EEXIST: 'it already exists',
  EISDIR: 'it is a directory',
  EMFILE: 'this process has too many files open',
}

/** The error of a file operation in one sentence; undefined for any other error. */
function systemErrorMessage(error: Error): string | undefined {
  const { code, path, syscall }: NodeJS.ErrnoException = error
  const why = code === undefined ? undefined : refusals[code]
  if (code === undefined || why === undefined || path === undefined || syscall === undefined) return undefined
  return `${path} cannot be used: ${why} (${syscall}: ${code}).`
}

/** Errors that are bugs of this program and not mistakes of an operator. They need a stack trace. */
const faults = [TypeError, RangeError, ReferenceError, SyntaxError, AssertionError, InvariantError]

/** One line for a refusal, or for an operator's mistake; a stack trace for a bug. */
function describe(error: unknown): string {
  if (error instanceof TrivetError) return `${error.code}: ${error.detail}`
  if (!(error instanceof Error)) return String(error)
  const system = systemErrorMessage(error)
  if (system !== undefined) return system
  const fault = faults.some((kind) => error instanceof kind)
  return fault ? withSourceLines(error.stack ?? error.message) : error.message
}
