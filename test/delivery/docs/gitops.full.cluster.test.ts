// The recipe of docs/command-line.md, run as written: from commits in a git repository to two programs, also through a failover.

import { type ChildProcess, spawn } from 'node:child_process'
import { once } from 'node:events'
import { mkdir, writeFile } from 'node:fs/promises'
import { join, resolve } from 'node:path'
import { expect, it, onTestFinished } from 'vitest'
import { parse } from 'yaml'
import { eventually } from '../../../src/testing/eventually.ts'
import { temporaryDirectory } from '../../support/cli-process.ts'
import { mainFile } from '../../support/executable.ts'
import { TestIssuer } from '../../support/jwt-issuer.ts'
import { examplesFor, textOf } from '../../support/manual-blocks.ts'
import { clientOf, startProcessCluster } from '../../support/process-cluster.ts'

const sdk = resolve(import.meta.dirname, '../../../src/sdk/index.ts')

it("the GitOps guide's steps deliver a commit atomically, detect a manual edit, and undo a bad commit", async () => {
  const rule = textOf('docs/command-line.md', 'From a commit to a running program', 'yaml')
  const [tokens, commit, job, run, mirror, check, ...others] = examplesFor(import.meta.filename)
  if (!tokens || !commit || !job || !run || !mirror || !check || others.length > 0)
    throw new Error('The page has other steps')
  using issuer = await TestIssuer.start()
  const settings = parse(rule.replace('https://ci.example.com', issuer.url))
  await using cluster = await startProcessCluster({ threads: 2, settings })
  await using admin = clientOf(cluster, { timeout: 60_000 })
  await admin.updateStore('default', { history: '1d' })

  const home = await temporaryDirectory()
  const repository = join(home, 'repository')
  const checkout = join(home, 'checkout')
  await mkdir(repository)
  await writeFile(join(home, 'trivet'), `#!/bin/sh\nexec ${process.execPath} ${mainFile} "$@"\n`, {
    mode: 0o755,
  })
  await writeFile(join(home, '.gitconfig'), '[user]\nname = Ann\nemail = ann@example.com\n')
  await writeFile(join(home, 'mirror.mts'), mirror.text.replace('trivet/sdk', sdk))
  await writeFile(
    join(home, 'server.js'),
    'console.log(process.env.GREETING, process.env.PORT); setInterval(() => {}, 1000)',
  )
  const env = { PATH: `${home}:${process.env['PATH']}`, HOME: home, TRIVET_ENDPOINTS: cluster.urls.join(',') }
  const asAdmin = { ...env, TRIVET_TOKEN: cluster.token }
  const start = (script: string, cwd: string, variables = env) =>
    started(spawn('sh', ['-ec', script], { cwd, env: variables }))
  const succeeds = async (...args: Parameters<typeof start>) => {
    const ended = await start(...args).ended
    expect(ended.status, ended.stderr).toBe(0)
    return ended.stdout
  }
  /** As a CI system does: in a new clone, with a new JWT. */
  const runJob = async () => {
    await succeeds('rm -rf checkout; git clone --quiet repository checkout', home)
    const claims = { sub: 'shop', repository_id: '4711', ref: 'refs/heads/main', event_name: 'push' }
    await writeFile(join(checkout, 'ci.jwt'), await issuer.sign(claims))
    return succeeds(job.text, checkout)
  }
  const push = (yaml: string) =>
    succeeds(`printf '${yaml}' > shop.yaml; git commit --quiet --all --message Change`, repository)

  await succeeds(tokens.text, home, asAdmin)
  await succeeds(`git init --quiet\n${commit.text}`, repository)
  const masked = (text = '') =>
    text.replace(/(?<=revision |--to |--as-of )\d+/g, 'N').replace(/~[\w-]{22}/, '~...')
  expect(masked(await runJob())).toBe(masked(job.prints))

  const programs = [
    start(`exec ${run.text}`, home),
    start('TRIVET_TOKEN=$(cat shop.token) exec node mirror.mts', home),
  ]
  const allPrint = (expected: unknown) =>
    eventually(() => expect(programs.map(({ output }) => output.stdout)).toEqual([expected, expected]), {
      seconds: 60,
    })
  await allPrint('hello 8080\n')

  await push('GREETING: hi\nPORT: 9090\n')
  await cluster.kill(await cluster.leader())
  await runJob()
  await allPrint('hello 8080\nhi 9090\n')

  const checkAsJob = () => start(`${job.text.replace(/^trivet apply.*\n/m, '')}${check.text}`, checkout).ended
  expect(await checkAsJob()).toMatchObject({ status: 0 })
  await succeeds('trivet set config/shop/DEBUG yes', home, asAdmin)
  expect(await checkAsJob()).toMatchObject({
    status: 4,
    stdout: 'delete    config/shop/DEBUG\nwould delete 1 key; 2 keys already the same\n',
  })

  await push('GREETING: oops\n')
  const [revert] = /trivet revert .*/.exec(await runJob()) ?? []
  await allPrint(expect.stringMatching(/\noops undefined\n$/))
  await succeeds(`echo y | ${revert}`, home, asAdmin)
  await allPrint(expect.stringMatching(/\nhi 9090\n$/))
  expect(await admin.store('default').getText('config/shop/DEBUG')).toBe('yes')
})

function started(child: ChildProcess) {
  const output = { stdout: '', stderr: '' }
  for (const name of ['stdout', 'stderr'] as const)
    child[name]?.on('data', (chunk) => (output[name] += chunk))
  const ended = once(child, 'close').then(([status]) => ({ status, ...output }))
  onTestFinished(async () => {
    child.kill()
    await ended
  })
  return { output, ended }
}
