// The manual's other ways to use `npm start`: with five nodes, and with the example cluster.yml.

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { readFile, symlink, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { eventually } from '../../../src/testing/eventually.ts'
import { temporaryDirectory, trivet } from '../../support/cli-process.ts'
import { examplesFor } from '../../support/manual-blocks.ts'
import { freePorts } from '../../support/ports.ts'

const root = join(import.meta.dirname, '../../..')

it.each(examplesFor(import.meta.filename))(
  '$heading starts a cluster that serves',
  async ({ text, prints }) => {
    const cwd = await temporaryDirectory()
    for (const name of ['scripts', 'node_modules', 'package.json'])
      await symlink(join(root, name), join(cwd, name))
    const port = await freePorts(10)
    const example = await readFile(join(root, 'cluster.yml'), 'utf8')
    await writeFile(
      join(cwd, 'cluster.yml'),
      example.replace(/\b7([01])0(\d)\b/g, (_, isPeer, node) => String(port + 5 * isPeer + Number(node) - 1)),
    )
    const script = `${text.trimEnd().replace('npm start', 'exec npm start')} --http-port ${port} --p2p-port ${port + 5}`
    const env = { PATH: process.env['PATH'], HOME: cwd, npm_config_update_notifier: 'false' }
    const child = spawn('bash', ['--norc', '-ec', script], { cwd, env })
    const closed = once(child, 'close')
    onTestFinished(async () => {
      child.kill('SIGINT')
      await closed
    })
    let output = ''
    for (const stream of [child.stdout, child.stderr]) stream.on('data', (chunk) => (output += chunk))
    await eventually(() => expect(output).toContain('Ctrl-C stops'), { seconds: 90 })
    for (const part of String(prints).split('...')) expect(output).toContain(part.trim())
    const access = [
      '--endpoint',
      `http://127.0.0.1:${port}`,
      '--token-file',
      String(/\S+admin\.token/.exec(output)),
    ]
    expect(await trivet(['set', 'greeting', 'hello', '--timeout', '60s', ...access], { cwd })).toMatchObject({
      status: 0,
    })
  },
)
