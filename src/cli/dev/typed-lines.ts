// Reads the lines that the user types into the terminal, but only while this process is in the foreground,
// because the system suspends a background job that reads.

import { execFile } from 'node:child_process'
import { existsSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { createInterface, type Interface } from 'node:readline'
import { isatty } from 'node:tty'
import { promisify } from 'node:util'

/** A shell sends no signal when it brings a running job to the foreground, so that needs polling. */
const foregroundPollMs = 1000

/** False if the output is captured, because the input then belongs to the program that has started this one. */
export function canType(): boolean {
  return isatty(0) && isatty(1)
}

/** Calls `onLine` for each line that is not empty. The end of the input ends nothing else. */
export function readTypedLines(onLine: (line: string) => void, onError: (error: Error) => void): void {
  let lines: Interface | undefined
  let timer: NodeJS.Timeout | undefined
  const readIfInForeground = async (): Promise<void> => {
    if (lines !== undefined) process.stdin.pause()
    const mayRead = await isInForeground()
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

async function isInForeground(): Promise<boolean> {
  if (existsSync('/proc/self/stat')) {
    const stat = await readFile('/proc/self/stat', 'utf8')
    const [_state, _parent, group, _session, _terminal, foregroundGroup] = stat
      .slice(stat.lastIndexOf(')') + 2)
      .split(' ')
    return group === foregroundGroup
  }
  const { stdout } = await promisify(execFile)('ps', ['-o', 'stat=', '-p', String(process.pid)])
  return stdout.includes('+')
}
