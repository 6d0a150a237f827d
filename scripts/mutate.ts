// `npm run mutate -- FILE [TEST...]`: plants small bugs in a file with Stryker, and prints those that its tests
// miss. Stryker rewrites the sources, so it is installed and run in a scratch copy of the checkout.

import { spawnSync } from 'node:child_process'
import {
  constants,
  cpSync,
  existsSync,
  globSync,
  mkdtempSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join, relative } from 'node:path'

const strykerPackages = ['@stryker-mutator/core@10.1.1', '@stryker-mutator/vitest-runner@10.1.1']
const root = join(import.meta.dirname, '..')
/** The tests of the other stages run a bundle in other processes, where no mutant is active. */
const otherStages = /\.(cluster|browser|package|image|nightly)\.test\.ts$/

/** Returns the named test files and those in the named folders. By default, the tests with the file's name. */
function testsOf(file: string, paths: readonly string[]): string[] {
  const patterns =
    paths.length === 0
      ? [file.replace(/^src\/(.*)\.ts$/, 'test/$1{,.*}.test.ts')]
      : paths.map((path) => (statSync(path).isDirectory() ? join(path, '**/*.test.ts') : path))
  return globSync(patterns).filter((test) => !otherStages.test(test))
}

function run(command: string, args: readonly string[], cwd: string): void {
  const { status, signal, error } = spawnSync(command, args, { cwd, stdio: 'inherit' })
  if (status !== 0)
    throw error ?? new Error(`${command} ${args[0]} ended with ${signal ?? `status ${status}`}.`)
}

function mutate(scratch: string, target: string, tests: readonly string[]): void {
  const listing = spawnSync('git', ['ls-files', '-z', '--cached', '--others', '--exclude-standard'], {
    encoding: 'utf8',
  })
  if (listing.status !== 0) throw new Error('npm run mutate must run in a Git checkout.')
  for (const path of [...listing.stdout.split('\0').filter(existsSync), 'node_modules'])
    cpSync(path, join(scratch, path), {
      recursive: true,
      verbatimSymlinks: true,
      mode: constants.COPYFILE_FICLONE,
    })
  // Stryker gets a folder of its own, so that npm leaves the project's dependencies alone. From there it finds
  // the project's vitest.
  const tools = join(scratch, '.stryker')
  run(
    'npm',
    [
      'install',
      '--prefix',
      tools,
      '--legacy-peer-deps',
      '--ignore-scripts',
      '--no-audit',
      '--no-fund',
      ...strykerPackages,
    ],
    scratch,
  )
  const test = { include: tests, setupFiles: ['test/setup.ts'], testTimeout: 120_000 }
  writeFileSync(join(scratch, 'vitest.config.ts'), `export default ${JSON.stringify({ test })}`)
  const options = {
    testRunner: 'vitest',
    inPlace: true,
    disableTypeChecks: false,
    mutate: [target],
    reporters: ['clear-text', 'progress'],
    clearTextReporter: { reportTests: false, logTests: false },
  }
  writeFileSync(join(scratch, 'stryker.config.json'), JSON.stringify(options))
  run(join(tools, 'node_modules/.bin/stryker'), ['run'], scratch)
}

function main([target = '', ...testPaths]: readonly string[]): void {
  const file = target.replace(/:\d+-\d+$/, '')
  if (!/^src\/.*\.ts$/.test(file) || !existsSync(file))
    throw new Error('Name a file of src: npm run mutate -- FILE[:FROM-TO] [TEST...]')
  const tests = testsOf(file, testPaths)
  if (tests.length === 0)
    throw new Error(`No test of ${file} was found: name test files or folders after it.`)
  const scratch = mkdtempSync(join(tmpdir(), 'trivet-mutate-'))
  // Ctrl-C ends the child process. This process stays to remove the copy.
  process.on('SIGINT', () => {})
  try {
    mutate(scratch, target, tests)
  } finally {
    rmSync(scratch, { recursive: true })
  }
}

try {
  main(process.argv.slice(2).map((path) => relative(root, path)))
} catch (error) {
  process.stderr.write(`${error instanceof Error ? error.message : error}\n`)
  process.exitCode = 1
}
