// The log of a node: its format, and how its last error is found after a crash.

import { mkdir, readFile, writeFile } from 'node:fs/promises'
import { expect, it } from 'vitest'

import { createLog, isRoutine, lastError, levelOf, logPath, plainLine } from '../../src/cli/server/log.ts'
import { temporaryDirectory } from './run.ts'

it('formats a line as time, level, message and fields', () => {
  const record = {
    level: 40,
    time: Date.UTC(2030, 0, 1, 12, 30, 1, 5),
    pid: 1,
    node: 'n1',
    role: 'leader',
    term: 3,
    msg: 'role',
  }
  expect(plainLine(JSON.stringify(record))).toBe('12:30:01.005 warn  role role=leader term=3')
  expect(plainLine('no JSON\n')).toBe('no JSON')
  expect(isRoutine(plainLine(JSON.stringify({ ...record, level: 30 })))).toBe(true)
  expect(isRoutine(plainLine(JSON.stringify(record)))).toBe(false)
  expect(isRoutine('no JSON')).toBe(false)
})

it('escapes user input, so that it cannot end a line or control the terminal', () => {
  const record = {
    level: 20,
    time: 0,
    msg: 'answered',
    url: '/a\u009b2J',
    token: 'cart status=200',
    err: { message: 'EIO\nat' },
  }
  expect(plainLine(JSON.stringify(record))).toBe(
    '00:00:00.000 debug answered: EIO\\nat url=/a\\u009b2J token="cart status=200"',
  )
  expect(plainLine(JSON.stringify({ level: 30, time: 0, msg: 'x', key: 'a\u001b[2J\u202eb' }))).toMatch(
    /^[ -~]*$/,
  )
})

it('starts at the given level, and changes level at run time', async () => {
  const directory = await temporaryDirectory()
  const { logger, flush } = await createLog(directory, 'n1', 'warn')
  logger.info('one')
  logger.level = 'debug'
  logger.debug('two')
  flush()
  const text = await readFile(logPath(directory), 'utf8')
  expect(text).toContain('"two"')
  expect(text).not.toContain('"one"')
})

it('takes its level from a flag, else from the environment, else from the file', () => {
  const file = 'error'
  expect(levelOf({ flag: 'debug', environment: 'warn', file })).toBe('debug')
  expect(levelOf({ flag: undefined, environment: 'warn', file })).toBe('warn')
  expect(levelOf({ flag: undefined, environment: 'warn\r\n', file })).toBe('warn')
  expect(levelOf({ flag: undefined, environment: '', file })).toBe('error')
  expect(() => levelOf({ flag: undefined, environment: 'loud', file })).toThrow(
    'TRIVET_LOG_LEVEL must be one of debug, info, warn, error, and not "loud".',
  )
})

it('finds the last error of a process, even if the log ends in a partial line', async () => {
  const directory = await temporaryDirectory()
  expect(await lastError(directory, process.pid)).toBeUndefined()
  const { logger, flush } = await createLog(directory, 'n1', 'info')
  logger.error({ err: new Error('no space left') }, 'the log could not be written')
  logger.info('going on')
  await expect.poll(async () => (await readFile(logPath(directory), 'utf8')).split('\n').length).toBe(3)
  flush()
  await writeFile(logPath(directory), '{"level":50,"pid":', { flag: 'a' })
  expect(await lastError(directory, process.pid)).toBe('the log could not be written: no space left')
  expect(await lastError(directory, 1)).toBeUndefined()
})

it('reports a log file that cannot be opened in one sentence', async () => {
  const directory = await temporaryDirectory()
  await mkdir(logPath(directory))
  await expect(createLog(directory, 'n1', 'info')).rejects.toThrow(
    /^The log .*node\.log cannot be opened: EISDIR/,
  )
})

it('flushes the last message of a process that exits at once', async () => {
  const directory = await temporaryDirectory()
  const { logger, flush } = await createLog(directory, 'n1', 'info')
  logger.fatal('the end')
  flush()
  expect(await lastError(directory, process.pid)).toBe('the end')
})
