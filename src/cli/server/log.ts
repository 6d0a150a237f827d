// The log of a node: lines of JSON in `<data>/node.log`, and readable lines on standard output.

import { once } from 'node:events'
import { open } from 'node:fs/promises'
import { join } from 'node:path'
import { destination, type Logger, multistream, pino, stdSerializers } from 'pino'

import { isLogLevel, type LogLevel, logLevels } from '../../node/config/config.ts'
import { escapeControls, oneLine } from '../terminal-text.ts'

const levels: Readonly<Record<number, string>> = {
  10: 'trace',
  20: 'debug',
  30: 'info',
  40: 'warn',
  50: 'error',
  60: 'fatal',
}

export function logPath(directory: string): string {
  return join(directory, 'node.log')
}

/** The log level of a node. A flag has precedence over the environment, and the environment over the file. Throws a message for the user. */
export function levelOf({
  flag,
  environment,
  file,
}: {
  readonly flag: LogLevel | undefined
  readonly environment: string | undefined
  readonly file: LogLevel
}): LogLevel {
  if (flag !== undefined) return flag
  if (environment === undefined || environment === '') return file
  const named = environment.trim()
  if (isLogLevel(named)) return named
  throw new Error(
    `TRIVET_LOG_LEVEL must be one of ${logLevels.join(', ')}, and not ${JSON.stringify(environment)}.`,
  )
}

export type NodeLog = {
  /** Its `level` may be changed at any time. */
  readonly logger: Logger
  /** Writes the remaining lines when the process ends. */
  readonly flush: () => void
  /**
   * Continues in a new file, after a log rotation has moved the old one. If no new file can be opened, it continues in
   * the old one, and logs that.
   */
  readonly reopen: () => Promise<void>
}

/** Opens the log in an existing data directory. Rejects when the file cannot be opened. */
export async function createLog(directory: string, id: string, level: LogLevel): Promise<NodeLog> {
  const path = logPath(directory)
  let hasReported = false
  const reportError = (error: unknown): void => {
    // A full disk must not stop the node, but nobody should search the log for missing lines.
    if (!hasReported)
      process.stderr.write(`The log ${path} cannot be written: ${messageOf({ err: error })}\n`)
    hasReported = true
  }
  let file = await openLog(path, reportError)
  const terminal = {
    write: (line: string) => {
      // A fatal error is not printed here, because the code that ends the process prints it on standard error.
      if (!isFatal(line)) process.stdout.write(`${plainLine(line)}\n`)
    },
  }
  const logger = pino(
    // The causes of an error are fields of their own, and not part of its message.
    { level, base: { pid: process.pid, node: id }, serializers: { err: stdSerializers.errWithCause } },
    // Both streams get every line, because the logger's own level has already filtered them.
    multistream([
      { level: 'trace', stream: { write: (line: string) => void file.write(escapeControls(line)) } },
      { level: 'trace', stream: terminal },
    ]),
  )
  return {
    logger,
    flush: () => {
      try {
        file.flushSync()
      } catch (error) {
        reportError(error)
      }
    },
    reopen: async () => {
      try {
        const next = await openLog(path, reportError)
        const former = file
        file = next
        hasReported = false
        former.end()
      } catch (error) {
        logger.error({ err: error }, 'cannot reopen the log: continuing in the old file')
      }
    },
  }
}

/** Rejects with a message for the user. */
async function openLog(path: string, reportError: (error: unknown) => void) {
  try {
    // Tries to open the file first, because a destination of pino that never opened throws when the process ends.
    await (await open(path, 'a')).close()
  } catch (cause) {
    throw new Error(`The log ${path} cannot be opened: ${messageOf({ err: cause })}`, { cause })
  }
  // Asynchronous, because a disk that hangs must not stop the node.
  const file = destination({ dest: path, append: true, sync: false })
  await once(file, 'ready')
  file.on('error', reportError)
  return file
}

const hidden: ReadonlySet<string> = new Set(['level', 'time', 'pid', 'node', 'msg', 'err'])

/** A line of the log for people: time, level, message, and the other fields. */
export function plainLine(line: string): string {
  const record = parseRecord(line)
  if (record === undefined) return line.trimEnd()
  const time = new Date(Number(record['time'])).toISOString().slice(11, 23)
  const level = levels[Number(record['level'])] ?? 'log'
  const fields = Object.entries(record)
    .filter(([name]) => !hidden.has(name))
    .map(
      ([name, value]) =>
        ` ${name}=${typeof value === 'string' && isWord(value) ? value : JSON.stringify(value)}`,
    )
  // Escapes text from users, so that it cannot end the line.
  return oneLine(`${time} ${level.padEnd(5)} ${messageOf(record)}${fields.join('')}`)
}

/** Whether a text can be printed without quotes and still be read as one field. */
function isWord(text: string): boolean {
  return /^[^\s"=]+$/.test(text)
}

/** Whether a line of `plainLine` reports normal operation. */
export function isRoutine(line: string): boolean {
  return /^[\d:.]{12} (trace|debug|info) /.test(line)
}

/** The last message of level error or above that this process has logged; undefined when there is none. */
export async function lastError(directory: string, pid: number): Promise<string | undefined> {
  const records = (await tail(logPath(directory), 65_536)).split('\n').map(parseRecord)
  const last = records.findLast((record) => record?.['pid'] === pid && Number(record['level']) >= 50)
  return last === undefined ? undefined : messageOf(last)
}

function messageOf(record: Readonly<Record<string, unknown>>): string {
  const { msg, err } = record
  const cause = typeof err === 'object' && err !== null ? Reflect.get(err, 'message') : undefined
  const parts = [msg, cause].filter((part): part is string => typeof part === 'string' && part !== '')
  return [...new Set(parts)].join(': ')
}

function isFatal(line: string): boolean {
  return Number(parseRecord(line)?.['level']) >= 60
}

function parseRecord(line: string): Readonly<Record<string, unknown>> | undefined {
  try {
    const parsed: unknown = JSON.parse(line)
    return typeof parsed === 'object' && parsed !== null ? { ...parsed } : undefined
  } catch {
    // The first line of a file's tail is usually incomplete, and so is the last one after a kill.
    return undefined
  }
}

async function tail(path: string, bytes: number): Promise<string> {
  try {
    await using file = await open(path, 'r')
    const { size } = await file.stat()
    const { buffer, bytesRead } = await file.read({
      buffer: Buffer.alloc(bytes),
      position: Math.max(0, size - bytes),
    })
    return buffer.toString('utf8', 0, bytesRead)
  } catch (error) {
    if (error instanceof Error && 'code' in error && error.code === 'ENOENT') return ''
    throw error
  }
}
