// Tests `trivet lock` as a process: when the user's command runs, which signals it gets, and how both
// processes end.

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { describe, expect, it, onTestFinished } from 'vitest'
import { eventually } from '../../../src/testing/eventually.ts'
import { type Finished, temporaryDirectory, trivet } from '../../support/cli-process.ts'
import { mainFile } from '../../support/executable.ts'
import { fakeStore } from '../../support/fake-cluster.ts'

const { api, server, store } = await fakeStore()

const environment = () => ({ TRIVET_ENDPOINTS: server.url, TRIVET_TOKEN: 'secret' })

function lock(...args: readonly string[]): Promise<Finished> {
  return trivet(['lock', ...args], { env: environment() })
}

/** Starts a command without waiting for it, for tests that send signals. */
function begin(...args: readonly string[]) {
  const child = spawn(process.execPath, [mainFile, 'lock', ...args], {
    env: { ...process.env, ...environment() },
  })
  const ended = Promise.all([text(child.stdout), text(child.stderr), once(child, 'exit')]).then(
    ([stdout, stderr, [status]]) => ({ stdout, stderr, status }),
  )
  return { child, ended, begun: once(child.stdout, 'data') }
}

describe('a command with --token-file', () => {
  async function beginWithFile(name: string, ...args: readonly string[]) {
    const file = join(await temporaryDirectory(), 'token')
    const { secret = '' } = await api.client.mintToken({ name, stores: ['default'] })
    await writeFile(file, secret)
    const child = spawn(process.execPath, [mainFile, name, '--token-file', file, ...args], {
      env: { PATH: process.env['PATH'], TRIVET_ENDPOINTS: server.url },
    })
    onTestFinished(() => void child.kill('SIGKILL'))
    let stdout = ''
    child.stdout.on('data', (chunk) => (stdout += chunk))
    return {
      child,
      status: once(child, 'exit').then(([status]) => status),
      prints: (part: string) => eventually(() => expect(stdout).toContain(part), { seconds: 30 }),
      /**
       * Rotates the token and updates its file. The command is paused meanwhile, so the old secret needs no
       * overlap.
       */
      rotate: async () => {
        child.kill('SIGSTOP')
        await writeFile(file, `${(await api.client.rotateToken(name)).secret}\n`)
        child.kill('SIGCONT')
      },
    }
  }

  it("trivet lock can still release its lock after its token's secret was rotated", async () => {
    const job = await beginWithFile('lock', 'job', '--ttl', '1h', '--', 'sh', '-c', 'echo working; read line')
    await job.prints('working')
    await job.rotate()
    job.child.stdin.write('\n')
    expect([await job.status, await api.keys()]).toEqual([0, []])
  })

  it('trivet watch continues with the new secret after a rotation, and ends when the token is revoked', async () => {
    await store.set('earlier', '')
    const watch = await beginWithFile('watch', '--snapshot')
    await watch.prints('earlier')
    await watch.rotate()
    await store.set('later', '')
    await watch.prints('later')
    await api.client.revokeToken('watch')
    expect(await watch.status).toBe(1)
  })
})

describe('trivet lock', () => {
  it('runs a command with the fencing token, forwards its exit status, and releases the lock', async () => {
    const script = 'echo $TRIVET_LOCK_TOKEN "$@"; exit 7'
    const { status, stdout, stderr } = await lock('job', '--', 'sh', '-c', script, 'sh', '--all', 'a b')
    expect({ status, stderr }).toEqual({ status: 7, stderr: '' })
    expect(stdout.toString()).toMatch(/^\d+ --all a b\n$/)
    expect(await api.keys()).toEqual([])
    expect((await lock('job', '--wait', '0', '--foreground', '--', 'sh', '-c', 'kill -KILL $$')).status).toBe(
      137,
    )
  })

  it('does not run the command while another client holds the lock', async () => {
    await using _held = await store.lock('job', { value: 'somebody' })
    const { status, stdout, stderr } = await lock('job', '--wait', '0s', '--', 'echo', 'ran')
    expect({ status, stdout: stdout.toString() }).toEqual({ status: 4, stdout: '' })
    expect(stderr).toBe('condition-failed: The lock "job" is held by "somebody"\n')
  })

  it('waits for a cluster that is down when the command starts, and prints a notice', async () => {
    await server.stop()
    const { child, ended } = begin('job', '--timeout', '1s', '--', 'echo', 'ran')
    await once(child.stderr, 'data')
    await server.listen()
    expect(await ended).toEqual({
      status: 0,
      stdout: 'ran\n',
      stderr: expect.stringMatching(/^Waiting for the cluster: .+\n$/),
    })
  })

  it('reports bad arguments or a bad command in one sentence', async () => {
    const [flags, missing, short] = await Promise.all([
      lock('job', 'ls', '-l'),
      lock('job', '--', './nowhere'),
      lock('job', '--ttl', '10ms', '--', 'ls'),
    ])
    expect(flags).toMatchObject({
      status: 2,
      stderr: "unknown option '-l'; put -- before the command that is to be run\n",
    })
    expect(missing.status).toBe(1)
    expect(missing.stderr).toMatch(/^The command \.\/nowhere cannot be started: [^\n]+\n$/)
    expect(short.stderr).toMatch(/^invalid-request: The ttl of a lock must be from 1s to 1d, [^\n]+\n$/)
    expect(await api.keys()).toEqual([])
  })

  it('stops the command when the lock is lost, by force if necessary', async () => {
    const { ended, begun } = begin(
      'job',
      '--ttl',
      '1s',
      '--',
      'sh',
      '-c',
      'trap "" TERM; echo on; while :; do :; done',
    )
    await begun
    await store.deleteRange({ prefix: 'job/.lock/' })
    const { status, stderr } = await ended
    expect(status).toBe(4)
    expect(stderr).toMatch(/^condition-failed: The lock "job" is lost: its key "[^"]+" is gone, [^\n]+\n$/)
  })

  it('forwards SIGTERM to the command, or stops waiting for the lock if the command has not started', async () => {
    const first = begin('job', '--', 'sh', '-c', 'trap "echo bye; exit 3" TERM; echo on; while :; do :; done')
    await first.begun
    const second = begin('job', '--', 'echo', 'ran')
    await eventually(async () => expect(await api.keys()).toHaveLength(2))
    second.child.kill('SIGTERM')
    expect(await second.ended).toEqual({ status: 143, stdout: '', stderr: '' })
    expect(await api.keys()).toHaveLength(1)
    first.child.kill('SIGTERM')
    expect(await first.ended).toEqual({ status: 3, stdout: 'on\nbye\n', stderr: '' })
    expect(await api.keys()).toEqual([])
  })
})

// The child processes inherit standard output, so `ended` resolves only when none of them runs any more.
describe('the processes that the command starts', () => {
  const script = (step: string) => [
    '--',
    'sh',
    '-c',
    `ulimit -c 0; sh -c '${step}; echo on; sleep 120; echo late'; echo late`,
  ]

  it('kills the child processes of the command when the lock is lost, even if they ignore SIGTERM', async () => {
    const { ended, begun } = begin('job', '--ttl', '6s', ...script('trap "" TERM'))
    await begun
    await store.deleteRange({ prefix: 'job/.lock/' })
    expect(await ended).toMatchObject({ status: 4, stdout: 'on\n' })
  })

  it.each(['SIGINT', 'SIGHUP', 'SIGQUIT', 'SIGUSR2', 'SIGKILL'] as const)(
    'ends the child processes of the command when trivet lock gets %s',
    async (signal) => {
      const step = `"${process.execPath}" -e 'console.log("on"); setTimeout(() => {}, 120_000)'`
      const { child, ended, begun } = begin('job', '--', 'sh', '-c', `ulimit -c 0; ${step}; echo late`)
      await begun
      // A renewal shows that `trivet lock` has finished starting the command.
      if (signal === 'SIGKILL')
        await eventually(() => expect(server.seen.at(-1)?.path).toContain('/touch'), { seconds: 60 })
      child.kill(signal)
      expect((await ended).stdout).toBe('on\n')
      if (signal !== 'SIGKILL') expect(await api.keys()).toEqual([])
    },
  )

  it('keeps the lock until the child processes of the command have finished their cleanup', async () => {
    const cleanup =
      'trap "echo cleaning; read line; echo clean; exit" TERM; echo on; while :; do sleep 0.1; done'
    const { child, ended, begun } = begin('job', ...script(cleanup))
    await begun
    child.kill('SIGTERM')
    await once(child.stdout, 'data')
    await expect(store.lock('job', { wait: '200ms' })).rejects.toMatchObject({ code: 'condition-failed' })
    child.stdin.end('\n')
    expect(await ended).toMatchObject({ status: 143, stdout: 'on\ncleaning\nclean\n' })
  })

  it('ends the background processes of the command when the command ends', async () => {
    const { ended } = begin('job', '--', 'sh', '-c', '(sleep 120; echo late) & echo on')
    expect(await ended).toEqual({ status: 0, stdout: 'on\n', stderr: '' })
  })
})
