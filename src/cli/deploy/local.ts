// What deploying needs from the operator's computer: the files of this package, and other programs.

import { execFile } from 'node:child_process'
import { existsSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { constants, tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { hasCode } from '../../store/disk/disk.ts'

/** The directory with this command's `dist` and `package.json`. */
export const buildDirectory = join(import.meta.dirname, '../../..')

/** The package's root. In a clone, `npm run trivet` runs a build that lies below it. */
export function packageDirectory(): string {
  for (let directory = buildDirectory; directory !== dirname(directory); directory = dirname(directory))
    if (existsSync(join(directory, 'deploy/trivet.service'))) return directory
  throw new Error(`${buildDirectory} lacks the folder deploy: install Trivet again.`)
}

/** The text of a file in the package's folder `deploy`. */
export function shippedFile(name: string): string {
  return readFileSync(join(packageDirectory(), 'deploy', name), 'utf8')
}

/** Makes a private directory that is removed when this process ends, also by a signal, because it holds keys. */
export function scratchDirectory(): string {
  const path = mkdtempSync(join(tmpdir(), 'trivet-'))
  process.once('exit', () => rmSync(path, { recursive: true, force: true, maxRetries: 3 }))
  for (const signal of ['SIGHUP', 'SIGINT', 'SIGTERM'] as const)
    process.once(signal, () => process.exit(128 + constants.signals[signal]))
  return path
}

/** Runs a program without a shell, and returns its output. Rejects with what it said on standard error. */
export function runLocally(
  program: string,
  args: readonly string[],
  { cwd, env }: { readonly cwd?: string; readonly env?: Readonly<Record<string, string>> } = {},
): Promise<string> {
  return new Promise((resolve, reject) => {
    const options = { cwd, env: { ...process.env, ...env }, maxBuffer: 64 * 1024 * 1024 }
    execFile(program, args, options, (error, stdout, stderr) => {
      if (error === null) resolve(stdout)
      else if (hasCode(error, 'ENOENT')) reject(new Error(`This command needs ${program}: install it.`))
      else reject(new Error(`${[program, ...args].join(' ')} failed: ${stderr.trim() || error.message}`))
    })
  })
}
