// Reads the lines that the user types into the terminal, but only while this process is in the foreground,
// because the system suspends a background job that reads.

import { createInterface, type Interface } from 'node:readline'
import { isatty } from 'node:tty'
import { describeProcess } from '../describe-process.ts'

/** A shell sends no signal when it brings a running job to the foreground, so that needs polling. */
const foregroundPollMs = 1000

/** Shells and package managers, which read nothing while their command has their input. */
const waitingLauncherPattern =
  /^(\S*\/)?(node (\S*\/)?)?(sh|ash|bash|dash|zsh|npm|npx|pnpm|yarn|bunx)(\.[cm]?js)?( |$)/

/**
 * False if the input may belong to the program that has started this one. Such a program captures the output, or
 * shares this job of the terminal, as `run-p` does.
 */
export function canType(): boolean {
  if (!isatty(0) || !isatty(1)) return false
  try {
    let member = describeProcess(process.pid)
    while (member.pid !== member.group) {
      member = describeProcess(member.parent)
      if (!waitingLauncherPattern.test(member.command)) return false
    }
    return true
  } catch {
    // A launcher has ended or is hidden, so the owner of the input is unknown.
    return false
  }
}

/** Calls `onLine` for each line that is not empty. The end of the input ends nothing else. */
export function readTypedLines(onLine: (line: string) => void, onError: (error: Error) => void): void {
  let lines: Interface | undefined
  let timer: NodeJS.Timeout | undefined
  const readIfInForeground = async (): Promise<void> => {
    if (lines !== undefined) process.stdin.pause()
    const mayRead = isInForeground()
    clearTimeout(timer)
    if (!mayRead) {
      timer = setTimeout(check, foregroundPollMs).unref()
      return
    }
    // The terminal keeps its own line editing, so that Ctrl-C and Ctrl-Z stay signals.
    lines ??= createInterface({ input: process.stdin, terminal: false })
      .on('line', (line) => line.trim() !== '' && onLine(line))
      .on('error', onError)
    process.stdin.resume()
  }
  const check = (): void => void readIfInForeground().catch(onError)
  process.on('SIGCONT', check)
  check()
}

function isInForeground(): boolean {
  const { group, foregroundGroup } = describeProcess(process.pid)
  return group === foregroundGroup
}
