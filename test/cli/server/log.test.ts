// Tests a node's log: its format, its rotation, and how its last error is found after a crash.

import { execFile } from 'node:child_process'
import { existsSync } from 'node:fs'
import { mkdir, readdir, readFile, readlink, symlink, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { expect, it } from 'vitest'

import {
  chooseLogLevel,
  createLog,
  isRoutineLine,
  logPath,
  readLastError,
  toReadableLine,
} from '../../../src/cli/server/log.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { temporaryDirectory } from '../../support/cli-process.ts'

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
  expect(toReadableLine(JSON.stringify(record))).toBe('12:30:01.005 warn  role=leader term=3')
  expect(toReadableLine('no JSON\n')).toBe('no JSON')
  expect(isRoutineLine(toReadableLine(JSON.stringify({ ...record, level: 30 })))).toBe(true)
  expect(isRoutineLine(toReadableLine(JSON.stringify(record)))).toBe(false)
  expect(isRoutineLine('no JSON')).toBe(false)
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
  expect(toReadableLine(JSON.stringify(record))).toBe(
    '00:00:00.000 debug answered: EIO\\nat url=/a\\u009b2J token="cart status=200"',
  )
  expect(toReadableLine(JSON.stringify({ level: 30, time: 0, msg: 'x', key: 'a\u001b[2J\u202eb' }))).toMatch(
    /^[ -~]*$/,
  )
})

it('logs at the given level, and changes the level at run time', async () => {
  const directory = await temporaryDirectory()
  const { logger, file } = await createLog(directory, { id: 'n1', level: 'warn', output: 'file' })
  logger.info('one')
  logger.level = 'debug'
  logger.debug('two')
  file?.flush()
  const text = await readFile(logPath(directory), 'utf8')
  expect(text).toContain('"two"')
  expect(text).not.toContain('"one"')
})

it('takes the log level from a flag, else from the environment, else from the file', () => {
  const file = 'error'
  expect(chooseLogLevel({ flag: 'debug', environment: 'warn', file })).toBe('debug')
  expect(chooseLogLevel({ flag: undefined, environment: 'warn', file })).toBe('warn')
  expect(chooseLogLevel({ flag: undefined, environment: 'warn\r\n', file })).toBe('warn')
  expect(chooseLogLevel({ flag: undefined, environment: '', file })).toBe('error')
  expect(() => chooseLogLevel({ flag: undefined, environment: 'loud', file })).toThrow(
    'TRIVET_LOG_LEVEL must be one of debug, info, warn, error, and not "loud".',
  )
})

it("reads a process's last error message from the log file, even if the file ends in a partial line", async () => {
  const directory = await temporaryDirectory()
  expect(await readLastError(directory, process.pid)).toBeUndefined()
  const { logger, file } = await createLog(directory, { id: 'n1', level: 'info', output: 'file' })
  logger.error({ err: new Error('no space left') }, 'the log could not be written')
  logger.info('going on')
  await eventually(async () =>
    expect((await readFile(logPath(directory), 'utf8')).split('\n').length).toBe(3),
  )
  file?.flush()
  await writeFile(logPath(directory), '{"level":50,"pid":', { flag: 'a' })
  expect(await readLastError(directory, process.pid)).toBe('the log could not be written: no space left')
  expect(await readLastError(directory, 1)).toBeUndefined()
})

it('reports a log file that cannot be opened in one sentence', async () => {
  const directory = await temporaryDirectory()
  await mkdir(logPath(directory))
  await expect(createLog(directory, { id: 'n1', level: 'info', output: 'file' })).rejects.toThrow(
    /^The log .*node\.log cannot be opened: EISDIR/,
  )
})

it('flushes the last message of a process that exits at once', async () => {
  const directory = await temporaryDirectory()
  const { logger, file } = await createLog(directory, { id: 'n1', level: 'info', output: 'file' })
  logger.fatal('the end')
  file?.flush()
  expect(await readLastError(directory, process.pid)).toBe('the end')
})

it.skipIf(!existsSync('/dev/full'))('lets the process exit although its log cannot be written', async () => {
  const program = `
    import { LogFile } from '${new URL('../../../src/cli/server/log-file.ts', import.meta.url)}'
    const file = await LogFile.open('/dev/full', { logError() {} })
    process.once('exit', () => file.flush())
    file.write('first')
    await file.reopen()
    file.write('second')
    file.write('third')
    process.exit()`
  const { stderr } = await promisify(execFile)(process.execPath, ['--input-type=module', '-e', program], {
    timeout: 30_000,
    killSignal: 'SIGKILL',
  })
  expect(stderr).toContain('The log /dev/full cannot be written: ENOSPC')
})

it('writes a burst of lines in their order', async () => {
  const directory = await temporaryDirectory()
  const { file } = await createLog(directory, { id: 'n1', level: 'info', output: 'file' })
  const lines = Array.from({ length: 2500 }, (_, n) => `ä${n}\n`)
  for (const line of lines) file?.write(line)
  await file?.reopen()
  expect(await readFile(logPath(directory), 'utf8')).toBe(lines.join(''))
})

it('drops no line of a long log whose disk keeps up', async () => {
  const directory = await temporaryDirectory()
  const { file } = await createLog(directory, { id: 'n1', level: 'info', output: 'file' })
  for (let count = 0; count < 17; count++) {
    file?.write('x'.repeat(2 ** 20))
    await file?.reopen()
  }
  expect((await readFile(logPath(directory))).length).toBe(17 * 2 ** 20)
})

const small = { id: 'n1', level: 'info', output: 'file', maxFileBytes: 2000 } as const
const filler = 'x'.repeat(2000)

it('rotates the log file at its size limit, counting the bytes that an earlier process wrote', async () => {
  const directory = await temporaryDirectory()
  const path = logPath(directory)
  await writeFile(path, `${filler.slice(10)}\n`)
  const { logger, file } = await createLog(directory, small)
  const old = () => readFile(`${path}.old`, 'utf8').catch(() => '')
  logger.info('first')
  await eventually(async () => expect(await old()).toMatch(/^x+\n.*"first"}\n$/))
  // Waits for the rest of the rotation.
  await file?.reopen()
  logger.info('second')
  await eventually(async () => expect(await readFile(path, 'utf8')).toContain('second'))
  logger.info({ filler }, 'third')
  await eventually(async () => expect(await old()).toMatch(/^.*"second"}\n.*"third"}\n$/))
  await file?.reopen()
  expect((await readdir(directory)).toSorted()).toEqual(['node.log', 'node.log.old'])
})

it('keeps logging when the log file cannot be rotated, and reports that once', async () => {
  const directory = await temporaryDirectory()
  await mkdir(`${logPath(directory)}.old`)
  const { logger } = await createLog(directory, small)
  logger.info({ filler }, 'first')
  await eventually(async () =>
    expect(await readLastError(directory, process.pid)).toMatch(/^cannot rotate the log.*EISDIR/),
  )
  logger.info('second')
  await eventually(async () =>
    expect(await readFile(logPath(directory), 'utf8')).toMatch(/^.*first.*\n.*rotate.*\n.*second.*\n$/),
  )
})

it('does not rotate a log file that is a symbolic link', async () => {
  const directory = await temporaryDirectory()
  await symlink(join(directory, 'elsewhere'), logPath(directory))
  const { logger, file } = await createLog(directory, small)
  logger.info({ filler }, 'first')
  await file?.reopen()
  expect(await readlink(logPath(directory))).toBe(join(directory, 'elsewhere'))
})
