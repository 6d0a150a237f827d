// vitest.config.ts, .ci/run and the GitHub workflow each list the stages. A stage that one of them lacks would
// never run. Here .ci/run calls stand-ins for npm and npx.

import { spawnSync } from 'node:child_process'
import { cpSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { parse } from 'yaml'
import config from '../../vitest.config.ts'

const root = join(import.meta.dirname, '../..')
const read = (path: string) => readFileSync(join(root, path), 'utf8')

/** The command whose last argument is `failing` fails. Returns the stages that ran after the installation. */
function runCheck(args: readonly string[], failing = 'nothing') {
  const directory = mkdtempSync(join(tmpdir(), 'trivet-ci-'))
  onTestFinished(() => rmSync(directory, { recursive: true }))
  cpSync(join(root, '.ci/run'), join(directory, '.ci/run'))
  for (const program of ['npm', 'npx', '.ci/install'])
    writeFileSync(join(directory, program), `#!/bin/sh\ncase " $*" in *" ${failing}") exit 1 ;; esac\n`, {
      mode: 0o755,
    })
  // At the idle priority, a stage could wait long for the other tests.
  writeFileSync(join(directory, 'chrt'), '#!/bin/sh\nshift 2\nexec "$@"\n', { mode: 0o755 })
  const env = { PATH: `${directory}:${process.env['PATH']}` }
  const { status, stdout } = spawnSync('bash', ['.ci/run', ...args], {
    cwd: directory,
    env,
    encoding: 'utf8',
  })
  const stages = [...stdout.matchAll(/^ +\d+ s {2}(\S+) +(?:passed|FAILED)/gm)].map(([, stage = '']) => stage)
  return { status, stages: stages.slice(2) }
}

it('the release check runs every project of vitest but two, which have npm scripts', () => {
  const { status, stages } = runCheck(['full'])
  const projects = config.test?.projects as { test: { name: string } }[]
  const others = projects.map(({ test }) => test.name).filter((name) => !stages.includes(name))
  expect([status, others]).toEqual([0, ['image', 'nightly']])
  const { scripts } = JSON.parse(read('package.json'))
  for (const name of others) expect(scripts[`test:${name}`]).toContain(`--project ${name}`)
})

it('the GitHub workflow has a job for each stage of both checks', () => {
  const matrix: { stage: string[]; exclude: { stage: string }[] } = parse(read('.github/workflows/ci.yml'))
    .jobs.check.strategy.matrix
  const long = matrix.stage.filter((name) => !matrix.exclude.some(({ stage }) => stage === name))
  expect(runCheck([]).stages).toEqual(matrix.stage)
  expect(runCheck(['full']).stages).toEqual([...matrix.stage, ...long.map((name) => `full-${name}`)])
})

it('only the release check installs Firefox and WebKit', () => {
  expect(runCheck([], '--browsers').status).toBe(0)
  expect(runCheck(['tools', 'full-browser'], '--browsers').status).toBe(1)
})

it.each([
  { failing: 'lint', last: 'static' },
  { failing: 'unit', last: 'unit' },
  { failing: 'cpu', last: 'full-browser' },
  { failing: 'full-cpu', last: 'full-browser' },
  { failing: 'cluster', last: 'full-browser' },
])('a failure of $failing fails the check, which ends after the stage $last', ({ failing, last }) => {
  const { status, stages } = runCheck(['full'], failing)
  expect([status, stages.at(-1)]).toEqual([1, last])
})
