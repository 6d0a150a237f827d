// Runs the real `trivet` command in a child process, by default in an empty directory.

import { spawn } from 'node:child_process'
import { mkdtemp } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { buffer } from 'node:stream/consumers'
import { expect, onTestFinished } from 'vitest'
import { shellWord } from '../../src/protocol/shell-word.ts'
import { eventually } from '../../src/testing/eventually.ts'
import { mainFile } from './executable.ts'

export type Finished = { readonly status: number | null; readonly stdout: Buffer; readonly stderr: string }

export type RunOptions = {
  readonly cwd?: string
  readonly input?: string | Uint8Array
  readonly env?: Readonly<Record<string, string>>
}

/** Creates an empty directory that is removed after the test run. */
export function temporaryDirectory(): Promise<string> {
  return mkdtemp(join(tmpdir(), 'trivet-cli-'))
}

/** Runs `trivet` with these arguments. The child inherits none of Trivet's environment variables. */
export function trivet(args: readonly string[], options: RunOptions = {}): Promise<Finished> {
  return runProcess(process.execPath, [mainFile, ...args], options)
}

/**
 * Runs a line of bash with `pipefail`, in which `trivet` is a shell function. File permissions apply to
 * `trivet`, even for root.
 */
export function shell(line: string, options: RunOptions = {}): Promise<Finished> {
  const unprivileged = process.getuid?.() === 0 ? 'setpriv --bounding-set -dac_override' : ''
  const script = `program=("$@"); trivet() { ${unprivileged} "\${program[@]}" "$@"; }; set -o pipefail; ${line}`
  return runProcess('bash', ['--norc', '-c', script, 'bash', process.execPath, mainFile], options)
}

/** Starts `trivet` on a pseudo-terminal, which `script` of util-linux provides. `redirection` is shell code, such as `| cat`. */
export function onTerminal(
  args: readonly string[],
  { cwd, env, redirection = '' }: RunOptions & { readonly redirection?: string },
) {
  const line = `exec ${[process.execPath, mainFile, ...args].map(shellWord).join(' ')} ${redirection}`
  const child = spawn('script', ['--quiet', '--return', '--command', line, '/dev/null'], {
    cwd,
    env: { PATH: process.env['PATH'], ...env },
  })
  onTestFinished(() => void child.kill())
  let screen = ''
  child.stdout.on('data', (chunk) => (screen += chunk))
  return {
    status: new Promise<number | null>((done) => child.once('exit', done)),
    shows: (pattern: RegExp) => eventually(() => expect(screen).toMatch(pattern), { seconds: 30 }),
    screen: () => screen,
    type: (text: string) => child.stdin.write(text),
  }
}

async function runProcess(
  executable: string,
  args: readonly string[],
  options: RunOptions,
): Promise<Finished> {
  const inherited = Object.entries(process.env).filter(([name]) => !name.startsWith('TRIVET_'))
  const child = spawn(executable, args, {
    cwd: options.cwd ?? (await temporaryDirectory()),
    env: { ...Object.fromEntries(inherited), ...options.env },
  })
  child.stdin.end(options.input)
  const [stdout, stderr, status] = await Promise.all([
    buffer(child.stdout),
    buffer(child.stderr),
    new Promise<number | null>((done) => child.once('exit', done)),
  ])
  return { status, stdout, stderr: stderr.toString() }
}
