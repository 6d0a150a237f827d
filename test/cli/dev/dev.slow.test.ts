// Tests `trivet dev` when something is wrong on this machine. test/system/integration/dev.full.cluster.test.ts
// tests its normal operation.

import { mkdir, readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { isReachable } from '../../../src/cli/server/ports.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { onTerminal, temporaryDirectory, trivet } from '../../support/cli-process.ts'
import { ask } from '../../support/http-client.ts'
import { freePorts } from '../../support/ports.ts'

it("trivet dev exits with a clear error, instead of crashing, if a node's log file cannot be opened", async () => {
  const cwd = await temporaryDirectory()
  await mkdir(join(cwd, 'data/n1/node.log'), { recursive: true })
  // The pid file is left over from a killed `trivet dev`, and a running process has the same id now.
  await writeFile(join(cwd, 'data/dev.pid'), `${process.pid}\n`)
  const ports = ['--http-port', String(await freePorts(1)), '--p2p-port', String(await freePorts(1))]
  const { status, stderr } = await trivet(['dev', '--nodes', '1', ...ports], { cwd })
  expect(status).toBe(1)
  expect(stderr).toMatch(/^n1 \| The log .*node\.log cannot be opened: EISDIR/)
  expect(stderr).toContain('That log cannot be read: EISDIR')
  expect(stderr).toMatch(/\nNo node could be started\.\n$/)
})

it('trivet dev refuses a --cors value that is not a web origin', async () => {
  const { status, stderr } = await trivet(['dev', '--cors', 'localhost:5173'], {
    cwd: await temporaryDirectory(),
  })
  expect([status === 0, stderr]).toEqual([false, expect.stringContaining('such as http://localhost:5173')])
})

it('trivet dev takes typed faults behind a proxy, and leaves no paused node when it is killed', async () => {
  const cwd = await temporaryDirectory()
  const port = await freePorts(3)
  const env = { NODE_USE_ENV_PROXY: '1', HTTP_PROXY: `http://127.0.0.1:${port + 2}`, NO_PROXY: 'localhost' }
  const dev = onTerminal(['dev', '--nodes', '1', '--http-port', `${port}`, '--p2p-port', `${port + 1}`], {
    cwd,
    env,
  })
  dev.type('help\npause leader\n')
  await dev.shows(/Give kill, pause.*Paused n1\./s)
  expect(await readFile(join(cwd, 'data/.gitignore'), 'utf8')).toContain('/n1/')
  process.kill(Number(await readFile(join(cwd, 'data/dev.pid'), 'utf8')), 'SIGKILL')
  await eventually('the node to end', async () => !(await isReachable(`http://127.0.0.1:${port}`)))
})

it("trivet dev's login link has an admin token of its own, which the next start ends", async () => {
  const cwd = await temporaryDirectory()
  const port = await freePorts(2)
  const secrets: string[] = []
  for (const expected of [[200], [401, 200]]) {
    const dev = onTerminal(['dev', '--nodes', '1', '--http-port', `${port}`, '--p2p-port', `${port + 1}`], {
      cwd,
    })
    await dev.shows(/Ctrl-C stops/)
    expect(dev.screen()).not.toContain((await readFile(join(cwd, 'data/admin.token'), 'utf8')).trim())
    secrets.push(/\/ui#login=(\S+)/.exec(dev.screen())?.[1] ?? '')
    const responses = await Promise.all(
      secrets.map((token) => ask(`http://127.0.0.1:${port}`, 'GET', '/v1/audit', { token })),
    )
    expect(responses.map(({ status }) => status)).toEqual(expected)
    dev.type('\x03')
    await dev.status
  }
}, 120_000)
