// Runs the user's command during a chaos run. The command's output is forwarded, and recorded with timestamps
// for the report.

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { constants } from 'node:os'
import type { Readable } from 'node:stream'
import { StringDecoder } from 'node:string_decoder'
import { setTimeout as delay } from 'node:timers/promises'
import { stripVTControlCharacters } from 'node:util'
import { messageOf } from '../../protocol/errors.ts'
import { hasCode } from '../../store/disk/disk.ts'

/** One line of the command's output. `time` is in milliseconds since the run began. */
export type OutputLine = {
  readonly time: number
  readonly stream: 'stdout' | 'stderr'
  readonly text: string
}

export type CommandRecord = {
  /** The exit status as a shell reports it: 128 plus the signal's number if a signal ended the command. */
  readonly exitStatus: number
  readonly endedAtMs: number
  readonly lines: readonly OutputLine[]
  /** The number of lines that were dropped from the middle of the output. */
  readonly omittedLineCount: number
}

type CommandOptions = {
  readonly env: Readonly<Record<string, string>>
  readonly now: () => number
  /**
   * Aborting this signal stops the command. If the abort reason is a signal's name, the command gets that
   * signal, and otherwise SIGTERM.
   */
  readonly signal: AbortSignal | undefined
}

const outputLimits = { firstLines: 1000, lastLines: 4000, lineLength: 1000 }

/**
 * How long to wait for the output pipes to close after the command has exited, in milliseconds. The wait is
 * bounded, because a daemon may have inherited the pipes.
 */
const pipeTimeoutMs = 2000

export function statusOfSignal(signal: NodeJS.Signals): number {
  return 128 + constants.signals[signal]
}

/**
 * Runs the command, and resolves when it has exited. Kills any processes that remain in its process group.
 */
export async function runCommand(
  [executable = '', ...args]: readonly string[],
  { env, now, signal }: CommandOptions,
): Promise<CommandRecord> {
  const outputLog = new OutputLog(now)
  const stopSignal = (): NodeJS.Signals => (signal?.reason in constants.signals ? signal?.reason : 'SIGTERM')
  if (signal?.aborted === true) return outputLog.finish(statusOfSignal(stopSignal()))
  let child: ReturnType<typeof spawn>
  try {
    // The command gets its own process group, so that signals also reach the children of `npm` or a shell.
    child = spawn(executable, args, {
      env: { ...process.env, ...env },
      stdio: ['inherit', 'pipe', 'pipe'],
      detached: true,
    })
    await once(child, 'spawn')
  } catch (error) {
    const message = `The command ${executable} cannot be started: ${messageOf(error)}.`
    process.stderr.write(`${message}\n`)
    outputLog.add('stderr', message)
    return outputLog.finish(hasCode(error, 'ENOENT') ? 127 : 126)
  }
  for (const streamName of ['stdout', 'stderr'] as const) {
    const stream = child[streamName]
    if (stream === null) continue
    outputLog.capture(streamName, stream)
    stream.pipe(process[streamName], { end: false })
  }
  const stopCommand = () => signalGroup(child.pid, stopSignal())
  const killCommand = () => signalGroup(child.pid, 'SIGKILL')
  signal?.addEventListener('abort', stopCommand)
  process.once('exit', killCommand)
  const pipesClosed = once(child, 'close')
  await once(child, 'exit')
  signal?.removeEventListener('abort', stopCommand)
  process.off('exit', killCommand)
  killCommand()
  await Promise.race([pipesClosed, delay(pipeTimeoutMs, undefined, { ref: false })])
  return outputLog.finish(child.exitCode ?? statusOfSignal(child.signalCode ?? 'SIGKILL'))
}

function signalGroup(pid: number | undefined, signal: NodeJS.Signals): void {
  try {
    if (pid !== undefined) process.kill(-pid, signal)
  } catch (error) {
    // ESRCH means that the process group is empty. macOS reports EPERM if the group has only zombies.
    if (!hasCode(error, 'ESRCH') && !hasCode(error, 'EPERM')) throw error
  }
}

/** Records the first and the last lines of a command's output, in bounded memory. */
export class OutputLog {
  readonly #now: () => number
  readonly #lines: OutputLine[] = []
  #omittedLines = 0

  constructor(now: () => number) {
    this.#now = now
  }

  capture(streamName: OutputLine['stream'], stream: Readable): void {
    const decoder = new StringDecoder()
    let partialLine = ''
    stream.on('data', (chunk: Buffer) => {
      const lines = (partialLine + decoder.write(chunk)).split('\n')
      partialLine = (lines.pop() ?? '').slice(0, outputLimits.lineLength)
      for (const line of lines) this.add(streamName, line)
    })
    stream.once('end', () => this.add(streamName, partialLine))
  }

  add(stream: OutputLine['stream'], line: string): void {
    // Copy the text through a buffer. In V8, a substring would keep the whole chunk of output in memory.
    const text = Buffer.from(
      stripVTControlCharacters(line.slice(0, outputLimits.lineLength)).trimEnd(),
    ).toString()
    if (text === '') return
    this.#lines.push({ time: this.#now(), stream, text })
    if (this.#lines.length > outputLimits.firstLines + 2 * outputLimits.lastLines) this.#dropMiddleLines()
  }

  finish(exitStatus: number): CommandRecord {
    this.#dropMiddleLines()
    return {
      exitStatus,
      endedAtMs: this.#now(),
      lines: [...this.#lines],
      omittedLineCount: this.#omittedLines,
    }
  }

  #dropMiddleLines(): void {
    this.#omittedLines += this.#lines.splice(
      outputLimits.firstLines,
      this.#lines.length - outputLimits.firstLines - outputLimits.lastLines,
    ).length
  }
}
