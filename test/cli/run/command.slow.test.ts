// Tests `trivet run` as a process: the variables that its command gets, and when the command is restarted,
// signalled or left alone.

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { readdir, readFile, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { describe, expect, it, onTestFinished } from 'vitest'
import { eventually } from '../../../src/testing/eventually.ts'
import { onTerminal, temporaryDirectory, trivet } from '../../support/cli-process.ts'
import { mainFile } from '../../support/executable.ts'
import { fakeStore } from '../../support/fake-cluster.ts'

const { api, server } = await fakeStore()
const { store } = api
const env = { TRIVET_ENDPOINTS: server.url, TRIVET_TOKEN: 'secret' }

const set = (values: Record<string, string>) =>
  store.setMany(Object.entries(values).map(([name, value]) => [`app/${name}`, value] as const))

/**
 * The arguments for a command that runs `script`, prints its variables, and waits. It sleeps in short steps,
 * because a shell runs its traps only between commands. It ends with its parent, which a finished test kills.
 */
const service = (script = ':') => [
  '--',
  'sh',
  '-c',
  `${script}; echo "start $A$B"; while kill -0 $PPID 2> /dev/null; do sleep 0.05; done`,
]
/** A trap that makes the command outlast SIGTERM until the test sends a line. */
const slowStop = 'trap "echo stopping; read line; exit 3" TERM'

function begin(args: readonly string[], variables: object = env) {
  const child = spawn(process.execPath, [mainFile, 'run', '--prefix', 'app/', ...args], {
    env: { PATH: process.env['PATH'], ...variables },
  })
  onTestFinished(() => void child.kill('SIGKILL'))
  const output = { stdout: '', stderr: '' }
  for (const name of ['stdout', 'stderr'] as const) child[name].on('data', (chunk) => (output[name] += chunk))
  const status = once(child, 'close').then(([code]) => code)
  return {
    child,
    status,
    output,
    prints: (stdout: string) => eventually(() => expect(output.stdout).toBe(stdout), { seconds: 30 }),
    warns: (text: string) => eventually(() => expect(output.stderr).toContain(text), { seconds: 30 }),
  }
}

/**
 * Waits until every thread of a process sleeps. Any thread may receive a signal, so until then a later signal
 * could overtake an earlier one.
 */
async function untilSignalTaken(pid: number | undefined): Promise<void> {
  for (const thread of await readdir(`/proc/${pid}/task`)) {
    const stat = () => readFile(`/proc/${pid}/task/${thread}/stat`, 'utf8')
    await eventually(async () => expect(await stat()).toMatch(/\) S /), { seconds: 30, pauseMs: 1 })
  }
}

describe('trivet run', () => {
  it('passes the keys to the command as environment variables, hides the token from it, and exits with its status', async () => {
    await set({ A: '$(id) "a"\n', KEPT: 'key', NODE_PATH: 'x', 'sub/\x1b': '' })
    const script = 'printf "%s|" "$A" "$KEPT" "$OWN" "$NODE_PATH" "$TRIVET_TOKEN" "$@"; exit 7'
    const args = [
      'run',
      '--prefix',
      'app/',
      '--allow',
      'NODE_PATH',
      '--',
      'sh',
      '-c',
      script,
      'sh',
      '$A',
      '--all',
    ]
    const { status, stdout, stderr } = await trivet(args, { env: { ...env, KEPT: 'own', OWN: 'own' } })
    expect([status, String(stdout)]).toEqual([7, '$(id) "a"\n|key|own|x||$A|--all|'])
    expect(stderr).toMatch(/^Skipping "app\/sub\/\\u001b", because [^\n]+\n$/)
  })

  it('does not start the command if a key would set a dangerous variable such as LD_PRELOAD, or has a value of 1 MiB', async () => {
    await set({ LD_PRELOAD: 'x', LARGE: 'x'.repeat(1024 * 1024) })
    const run = begin(['--', 'echo', 'ran'])
    expect([await run.status, run.output.stdout]).toEqual([1, ''])
    expect(run.output.stderr).toMatch(
      /^The command was not started: app\/LARGE exceeds .*--allow LD_PRELOAD\.\n$/,
    )
  })

  it('with --restart, restarts the command once per transaction that changes its variables, unless a new variable is dangerous', async () => {
    await set({ A: '1', B: '1' })
    const run = begin(['--restart', ...service()])
    await run.prints('start 11\n')
    await set({ A: '2', B: '2' })
    await run.prints('start 11\nstart 22\n')
    await set({ A: '2', 'job/.lock/1': '', 'no-name': '' })
    await set({ A: '3', PATH: '/tmp' })
    await run.warns('keeps its variables: app/PATH could run code')
    await server.stop()
    await store.deleteMany(['app/PATH', 'app/B'])
    await server.listen()
    await run.prints('start 11\nstart 22\nstart 3\n')
    expect(run.output.stderr.match(/Restarting/g)).toHaveLength(2)
    run.child.kill('SIGTERM')
    expect(await run.status).toBe(143)
  })

  it('with --restart, starts the command with the latest keys once the old process has exited, unless trivet run got SIGTERM meanwhile', async () => {
    await set({ A: '1' })
    const run = begin(['--restart', '--grace', '1h', ...service(slowStop)])
    await run.prints('start 1\n')
    await set({ A: '2' })
    await run.prints('start 1\nstopping\n')
    await set({ A: '3', 'a-marker': '' })
    await run.warns('a-marker')
    run.child.stdin.write('\n')
    await run.prints('start 1\nstopping\nstart 3\n')
    await set({ A: '4' })
    await run.prints('start 1\nstopping\nstart 3\nstopping\n')
    run.child.kill('SIGTERM')
    await untilSignalTaken(run.child.pid)
    await set({ A: '5' })
    run.child.stdin.write('\n')
    expect([await run.status, run.output.stdout]).toEqual([3, 'start 1\nstopping\nstart 3\nstopping\n'])
  })

  it('with --restart, kills a command that ignores SIGTERM after the grace period, and then starts the command again', async () => {
    await set({ A: '1' })
    const run = begin(['--restart', '--grace', '100ms', ...service('trap "" TERM; [ $A = 1 ] || exit 9')])
    await run.prints('start 1\n')
    await set({ A: '2' })
    expect(await run.status).toBe(9)
  })

  it('with --signal, signals the command once for each transaction that changes its keys, and does not signal its child processes', async () => {
    await set({ A: '1' })
    // The worker is the shell that prints the start. SIGHUP would end it.
    const worker = `sh -c 'echo start; read line; echo worker' <&3 &`
    const script = `exec 3<&0; trap "echo reload" HUP; ${worker} until wait; do :; done`
    const run = begin(['--signal', 'hup', '--', 'sh', '-c', script])
    await run.prints('start\n')
    await set({ A: '2', B: '2' })
    await run.prints('start\nreload\n')
    run.child.kill('SIGHUP')
    await run.prints('start\nreload\nreload\n')
    run.child.stdin.write('\n')
    expect([await run.status, run.output.stdout]).toEqual([0, 'start\nreload\nreload\nworker\n'])
  })

  it('with --signal HUP, restarts a command that dies of that signal after a key change, but exits if the user sent the SIGHUP', async () => {
    await set({ A: '1' })
    const run = begin(['--signal', 'HUP', ...service()])
    await run.prints('start 1\n')
    await set({ A: '2' })
    await run.prints('start 1\nstart 2\n')
    await run.warns('died of the SIGHUP')
    run.child.kill('SIGHUP')
    expect(await run.status).toBe(129)
  })

  it('with --signal TERM, exits instead of restarting when a key change has terminated the command', async () => {
    await set({ A: '1' })
    const run = begin(['--signal', 'TERM', ...service()])
    await run.prints('start 1\n')
    await set({ A: '2' })
    expect([await run.status, run.output.stdout]).toEqual([143, 'start 1\n'])
    expect(run.output.stderr).toContain('has ended at the SIGTERM')
  })

  it('with --require, postpones the restart of the command while the required key is missing', async () => {
    await store.setJson('app/A', null)
    const run = begin(['--restart', '--require', 'A', '--debounce', '10ms', '--jitter', '10ms', ...service()])
    await run.prints('start null\n')
    await run.warns('the text "null" for app/A')
    await store.delete('app/A')
    await run.warns('No key of default')
    await run.warns('keeps its variables: app/A is required')
    await set({ A: '2' })
    await run.prints('start null\nstart 2\n')
  })

  it('keeps the command running when the secret is rotated, and reads the new secret from the token file', async () => {
    await set({ A: '1' })
    const file = join(await temporaryDirectory(), 'token')
    const { secret = '' } = await api.client.mintToken({ name: 'shop', stores: ['default'] })
    await writeFile(file, secret)
    const run = begin(['--restart', '--token-file', file, ...service()], { TRIVET_ENDPOINTS: server.url })
    await run.prints('start 1\n')
    const rotated = await api.client.rotateToken('shop')
    await run.warns('Changes do not reach the command')
    await set({ A: '2' })
    await writeFile(file, rotated.secret ?? '')
    await run.prints('start 1\nstart 2\n')
  })

  it('on SIGTSTP, suspends both itself and the command, and resumes both on SIGCONT', async () => {
    const run = begin(['--', 'sh', '-c', 'echo $$; kill -TSTP $PPID; read line'])
    const isSuspended = async (pid: unknown) => /\) T /.test(await readFile(`/proc/${pid}/stat`, 'utf8'))
    const [command] = await once(run.child.stdout, 'data')
    for (const pid of [run.child.pid, Number(command)])
      await eventually(async () => expect(await isSuspended(pid)).toBe(true), { seconds: 30 })
    run.child.kill('SIGCONT')
    run.child.stdin.write('\n')
    expect(await run.status).toBe(0)
  })

  it('stops waiting for the cluster at SIGINT, without starting the command', async () => {
    server.faults.push({ type: 'stalled', until: new Promise(() => {}) })
    const run = begin(['--', 'echo', 'ran'])
    await eventually(() => expect(server.faults).toEqual([]), { seconds: 30 })
    run.child.kill('SIGINT')
    expect([await run.status, run.output]).toEqual([130, { stdout: '', stderr: '' }])
  })

  it('lets the command read a terminal, also after a restart, and passes Ctrl-C on', async () => {
    await set({ A: '1' })
    const script = 'trap "exit 5" INT; echo "start $A"; while read line; do echo "got $line"; done'
    const terminal = onTerminal(['run', '--prefix', 'app/', '--restart', '--', 'sh', '-c', script], { env })
    await terminal.shows(/start 1/)
    await set({ A: '2' })
    await terminal.shows(/start 2/)
    terminal.type('hello\n')
    await terminal.shows(/got hello/)
    terminal.type('\x03')
    expect(await terminal.status).toBe(5)
  })
})
