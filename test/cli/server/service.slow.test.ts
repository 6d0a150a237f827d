// Tests a node's process: its pid file, its signals and its fatal errors. The processes are real, but run a
// fake service.

import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdir, readFile, rename, stat, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { afterEach, expect, it } from 'vitest'

import { readLastError } from '../../../src/cli/server/log.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { temporaryDirectory } from '../../support/cli-process.ts'

const children: ChildProcess[] = []

afterEach(() => {
  for (const child of children.splice(0)) child.kill('SIGKILL')
})

type Running = {
  readonly child: ChildProcess
  readonly ended: Promise<{ status: unknown; stdout: string; stderr: string }>
}

function start(data: string, behaviour = 'well', stdio: 'pipe' | 'ipc' = 'pipe'): Running {
  const fixture = join(import.meta.dirname, 'fixtures/service.ts')
  const child = spawn(process.execPath, [fixture, data, behaviour], {
    stdio: ['ignore', 'pipe', 'pipe', ...(stdio === 'ipc' ? (['ipc'] as const) : [])],
  })
  children.push(child)
  const output = { stdout: '', stderr: '' }
  for (const name of ['stdout', 'stderr'] as const) {
    child[name]?.setEncoding('utf8').on('data', (text: string) => {
      output[name] += text
    })
  }
  // Wait for each stream instead of the child's `close` event, which never comes when a test has destroyed a
  // stream.
  const closed = [child.stdout, child.stderr].map((stream) => stream && once(stream, 'close'))
  const ended = Promise.all([once(child, 'exit'), ...closed]).then(([[code, signal]]) => ({
    status: code ?? signal,
    ...output,
  }))
  return { child, ended }
}

function pidIn(data: string): Promise<number | undefined> {
  return readFile(join(data, 'trivet.pid'), 'utf8').then(Number, () => undefined)
}

async function running(data: string, behaviour?: string, stdio?: 'pipe' | 'ipc'): Promise<Running> {
  const started = start(data, behaviour, stdio)
  await eventually(async () => expect(await pidIn(data)).toBe(started.child.pid))
  return started
}

for (const signal of ['SIGTERM', 'SIGINT'] as const) {
  it(`a node drains its requests, stops and removes its pid file on ${signal}`, async () => {
    const data = join(await temporaryDirectory(), 'n1')
    const { child, ended } = await running(data)
    child.kill(signal)
    const { status, stdout, stderr } = await ended
    expect({ status, stderr }).toEqual({ status: 0, stderr: '' })
    expect(stdout.replaceAll(/^\S+ info {2}/gm, '')).toBe(
      `stopping, because of ${signal}\ndraining\nended\nstopped\n`,
    )
    const log = (await readFile(join(data, 'node.log'), 'utf8')).trim().split('\n')
    expect(log.map((line) => (JSON.parse(line) as { msg: string }).msg).at(-1)).toBe('stopped')
    expect(await pidIn(data)).toBeUndefined()
  })
}

it('stops cleanly when its parent and the reader of its output are gone', async () => {
  const data = join(await temporaryDirectory(), 'n1')
  const { child, ended } = await running(data, 'well', 'ipc')
  child.stdout?.destroy()
  child.stderr?.destroy()
  child.disconnect()
  expect((await ended).status).toBe(0)
  const log = await readFile(join(data, 'node.log'), 'utf8')
  expect(log).toContain('stopping, because of the end of the parent process')
  expect(log).toContain('"stopped"')
  expect(await pidIn(data)).toBeUndefined()
})

it('a node treats two SIGINTs in quick succession as one, but a later second SIGINT makes it exit at once', async () => {
  const data = join(await temporaryDirectory(), 'n1')
  const patient = await running(data)
  patient.child.kill('SIGINT')
  patient.child.kill('SIGINT')
  expect((await patient.ended).status).toBe(0)
  const { child, ended } = await running(data, 'stuck')
  child.kill('SIGINT')
  // Repeat the signal, because a second SIGINT counts only after the time in which it could be a duplicate.
  const again = setInterval(() => child.kill('SIGINT'), 100)
  const { status, stdout } = await ended
  clearInterval(again)
  expect(status).toBe(1)
  expect(stdout).toContain('stopping immediately')
})

it('refuses a data directory that a running process holds', async () => {
  const data = join(await temporaryDirectory(), 'n1')
  const { child, ended } = await running(data)
  const log = () => readFile(join(data, 'node.log'), 'utf8')
  // Wait for the log, because the process writes its pid file before it opens its log.
  await eventually(async () => expect(await log().catch(() => 'absent')).toBe(''))
  const second = await start(data).ended
  expect(second).toMatchObject({ status: 1, stdout: '' })
  expect(second.stderr).toBe(`${data} is in use by another process (${child.pid}): stop that one first.\n`)
  expect(await log()).toBe('')
  expect(await pidIn(data)).toBe(child.pid)
  child.kill('SIGKILL')
  expect((await ended).status).toBe('SIGKILL')
  // The files of a killed process do not prevent a start.
  const third = await running(data)
  third.child.kill('SIGTERM')
  expect((await third.ended).status).toBe(0)
})

it('starts when the pid file names an unrelated live process', async () => {
  const data = join(await temporaryDirectory(), 'n1')
  const { child, ended } = await running(data)
  child.kill('SIGKILL')
  await ended
  await writeFile(join(data, 'trivet.pid'), `${process.pid}\n`)
  const again = await running(data)
  again.child.kill('SIGTERM')
  expect(await again.ended).toMatchObject({ status: 0, stderr: '' })
})

it('reopens its log and reloads on SIGHUP, and keeps running', async () => {
  const data = join(await temporaryDirectory(), 'n1')
  const log = join(data, 'node.log')
  const { child, ended } = await running(data)
  await eventually(async () => expect(await readFile(log, 'utf8').catch(() => undefined)).toBeDefined())
  await rename(log, `${log}.1`)
  child.kill('SIGHUP')
  await eventually(async () => expect(await readFile(log, 'utf8').catch(() => '')).toContain('"renewed"'))
  expect(await readFile(`${log}.1`, 'utf8')).not.toContain('renewed')
  child.kill('SIGTERM')
  expect(await ended).toMatchObject({ status: 0, stderr: '' })
  expect(await readFile(log, 'utf8')).toContain('"stopped"')
})

it('defers a SIGHUP that arrives during the start, and reloads afterwards', async () => {
  const data = join(await temporaryDirectory(), 'n1')
  await running(data, 'early')
  await eventually(async () => expect(await readFile(join(data, 'node.log'), 'utf8')).toContain('"renewed"'))
})

it('keeps its old settings and log file when a reload on SIGHUP fails', async () => {
  const data = join(await temporaryDirectory(), 'n1')
  const log = join(data, 'node.log')
  const { child, ended } = await running(data, 'outdated')
  await eventually(async () => expect(await readFile(log, 'utf8').catch(() => undefined)).toBeDefined())
  await rename(log, `${log}.1`)
  await mkdir(log)
  child.kill('SIGHUP')
  await eventually(async () =>
    expect(await readFile(`${log}.1`, 'utf8')).toContain('The certificate is none.'),
  )
  expect(await readFile(`${log}.1`, 'utf8')).toContain('cannot reopen the log: continuing in the old file')
  child.kill('SIGTERM')
  expect(await ended).toMatchObject({ status: 0, stderr: '' })
})

it('a node that logs to stdout writes JSON lines with dates, and creates no log file', async () => {
  const data = join(await temporaryDirectory(), 'n1')
  const { child, ended } = await running(data, 'container')
  child.kill('SIGTERM')
  const { status, stdout, stderr } = await ended
  expect({ status, stderr }).toEqual({ status: 0, stderr: '' })
  expect(
    stdout
      .trim()
      .split('\n')
      .map((line) => JSON.parse(line))
      .at(-1),
  ).toEqual({
    level: 'info',
    time: expect.stringMatching(/^\d{4}-\d\d-\d\dT[\d:.]{12}Z$/),
    pid: child.pid,
    node: 'n1',
    msg: 'stopped',
  })
  await expect(stat(join(data, 'node.log'))).rejects.toThrow('ENOENT')
})

it('reports why the node could not start, and leaves no pid file', async () => {
  const data = join(await temporaryDirectory(), 'n1')
  const { child, ended } = start(data, 'cannot', 'ipc')
  expect(await ended).toMatchObject({ status: 1, stderr: 'The port is taken.\n' })
  expect(await readLastError(data, child.pid ?? 0)).toBe('the node could not start: The port is taken.')
  await expect(stat(join(data, 'trivet.pid'))).rejects.toThrow('ENOENT')
})

it('reports in one sentence that the log file cannot be opened', async () => {
  const data = join(await temporaryDirectory(), 'n1')
  await mkdir(join(data, 'node.log'), { recursive: true })
  const { status, stdout, stderr } = await start(data).ended
  expect({ status, stdout }).toEqual({ status: 1, stdout: '' })
  expect(stderr).toMatch(/^The log .*node\.log cannot be opened: EISDIR.*\n$/)
})

it("a node prints only the message of a fatal error to stderr, and writes the error's causes to the log file", async () => {
  const data = join(await temporaryDirectory(), 'n1')
  const { ended } = start(data, 'because')
  expect(await ended).toMatchObject({ status: 1, stdout: '', stderr: 'The disk failed.\n' })
  const log = JSON.parse(await readFile(join(data, 'node.log'), 'utf8')) as { err: { message: string } }
  expect(log.err).toMatchObject({ message: 'The disk failed.', cause: { message: 'EIO\nat the disk' } })
})

it('after a fatal error, a node exits with status 1 and a one-line message', async () => {
  const data = join(await temporaryDirectory(), 'n1')
  const { child, ended } = start(data, 'fatal')
  expect(await ended).toMatchObject({ status: 1, stderr: 'The disk failed.\n' })
  expect(await readLastError(data, child.pid ?? 0)).toBe('the node cannot continue: The disk failed.')
})
