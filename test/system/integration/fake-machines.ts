// An operator's shell in which `machines.sh` fakes ssh and systemd, so that `trivet deploy` runs on loopback.

import { execFile } from 'node:child_process'
import { existsSync } from 'node:fs'
import { mkdir, mkdtemp, readdir, readFile, rm, symlink } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { dirname, join, resolve } from 'node:path'
import { promisify } from 'node:util'
import { commandVersion } from '../../../src/store/model/features.ts'
import { mainFile } from '../../support/executable.ts'
import { freePorts } from '../../support/ports.ts'

const run = promisify(execFile)
const root = resolve(import.meta.dirname, '../../..')
const stoodFor = ['ssh', 'sudo', 'npm', 'systemctl', 'journalctl', 'useradd', 'chown', 'sync', 'trivet']

/** `folder` has the machines, `work` is the operator's directory, and `http` is the port of every node. */
export async function fakeMachines() {
  const folder = await mkdtemp(join(tmpdir(), 'trivet-deploying-'))
  const work = join(folder, 'work')
  const http = await freePorts(2)
  for (const name of ['bin', 'work', 'trivet']) await mkdir(join(folder, name), { recursive: true })
  await symlink(join(root, 'deploy'), join(folder, 'trivet/deploy'))
  for (const name of stoodFor)
    await symlink(join(import.meta.dirname, 'machines.sh'), join(folder, 'bin', name))
  return {
    folder,
    work,
    http,
    async shell(script: string): Promise<string> {
      const env = {
        PATH: `${join(folder, 'bin')}:${dirname(process.execPath)}:${process.env['PATH']}`,
        HOME: folder,
        MACHINES: folder,
        PROGRAM: mainFile,
        COMMAND_VERSION: String(commandVersion),
        HTTP_PORT: String(http),
        P2P_PORT: String(http + 1),
      }
      const options = { cwd: work, env, timeout: 200_000 }
      const { stdout } = await run('bash', ['--norc', '-euo', 'pipefail', '-c', script], options)
      return stdout
    },
    async [Symbol.asyncDispose]() {
      for (const host of await readdir(folder)) {
        const pid = join(folder, host, 'pid')
        if (existsSync(pid)) process.kill(Number(await readFile(pid, 'utf8')), 'SIGKILL')
      }
      await rm(folder, { recursive: true, force: true, maxRetries: 5 })
    },
  }
}
