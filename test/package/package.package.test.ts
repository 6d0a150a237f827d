// The package as its users get it: packed, installed into an empty folder with the versions that are tested here, and run.

import { execFile } from 'node:child_process'
import { createHash } from 'node:crypto'
import { existsSync } from 'node:fs'
import { access, cp, mkdir, mkdtemp, readFile, rm, symlink, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { promisify } from 'node:util'
import { Redis } from 'ioredis'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { DevProcess } from '../integration/dev-process.ts'
import { freePorts } from '../support/ports.ts'
import { testKit } from './testing-kit.ts'

type Lock = {
  readonly packages: Readonly<Record<string, { readonly version: string; readonly dev?: true }>>
}

const run = promisify(execFile)
const root = resolve(import.meta.dirname, '../..')

const readJson = async <T>(path: string): Promise<T> => JSON.parse(await readFile(path, 'utf8'))

let folder: string
beforeAll(async () => {
  folder = await mkdtemp(join(tmpdir(), 'trivet-package-'))
})
afterAll(() => rm(folder, { recursive: true, force: true }))

/**
 * Installs the packed package as if it came from a registry. A registry tells npm that a package has a shrinkwrap file;
 * for a local file, npm learns that only from a lock file.
 */
async function install(): Promise<void> {
  // In a copy, because packing builds anew, while other tests use `dist`.
  const source = join(folder, 'source')
  await commitAll(source)
  await symlink(join(root, 'node_modules'), join(source, 'node_modules'))
  const { stdout } = await run('npm', ['pack', '--silent', '--pack-destination', folder], { cwd: source })
  const file = stdout.trim().split('\n').at(-1) ?? ''
  const digest = createHash('sha512').update(await readFile(join(folder, file)))
  const { version, dependencies, optionalDependencies, bin } = await readJson<{
    version: string
    dependencies: object
    optionalDependencies: object
    bin: object
  }>(join(root, 'package.json'))
  const user = { name: 'user', version: '1.0.0', dependencies: { trivet: `file:${file}` } }
  const trivet = {
    version,
    resolved: `file:${file}`,
    integrity: `sha512-${digest.digest('base64')}`,
    hasShrinkwrap: true,
    dependencies,
    optionalDependencies,
    bin,
  }
  const lock = { lockfileVersion: 3, requires: true, packages: { '': user, 'node_modules/trivet': trivet } }
  await writeFile(join(folder, 'package.json'), JSON.stringify(user))
  await writeFile(join(folder, 'package-lock.json'), JSON.stringify({ ...user, ...lock }))
  await run('npm', ['ci', '--no-audit', '--no-fund', '--prefer-offline'], { cwd: folder })
}

let installation: Promise<string> | undefined
const installOnce = () => (installation ??= install().then(() => folder))

it('installs the tested versions and no development dependencies, and founds a cluster', async () => {
  await installOnce()
  const locked = await readJson<Lock>(join(root, 'package-lock.json'))
  const installed = await readJson<Lock>(join(folder, 'node_modules/.package-lock.json'))
  const versions = Object.entries(installed.packages)
    .filter(([path]) => path !== 'node_modules/trivet')
    .map(([path, { version }]) => {
      const { version: tested, dev } = locked.packages[path.slice('node_modules/trivet/'.length)] ?? {}
      return { path, version, tested, dev }
    })
  expect(versions.length).toBeGreaterThan(100)
  expect(versions.filter(({ version, tested, dev }) => version !== tested || dev === true)).toEqual([])

  await works(folder)
})

describe('the testing kit', () => testKit(installOnce))

it('is built by npm when it is installed from a git repository', async () => {
  const [clone, user] = [join(folder, 'clone'), join(folder, 'git-user')]
  await commitAll(clone)
  await mkdir(user)
  const manifest = { name: 'user', version: '1.0.0' }
  await writeFile(join(user, 'package.json'), JSON.stringify(manifest))
  // npm keeps the versions of an existing lock file, so a new version in the registry cannot fail this test.
  const { packages } = await readJson<Lock>(join(root, 'package-lock.json'))
  const needed = Object.fromEntries(Object.entries(packages).filter(([, { dev }]) => dev !== true))
  const lock = { ...manifest, lockfileVersion: 3, packages: { ...needed, '': manifest } }
  await writeFile(join(user, 'package-lock.json'), JSON.stringify(lock))
  await run('npm', ['install', '--no-audit', '--no-fund', '--prefer-offline', `git+file://${clone}`], {
    cwd: user,
  })
  await works(user)
})

it('refuses to pack a clone in which it cannot be built', async () => {
  const clone = join(folder, 'fresh')
  await commitAll(clone)
  await expect(run('npm', ['pack'], { cwd: clone })).rejects.toThrow('Run npm ci before npm pack')
})

/** Creates a repository with the current files of this one, committed or not. */
async function commitAll(clone: string): Promise<void> {
  const listed = await run('git', ['ls-files', '-co', '--exclude-standard', '-z'], {
    cwd: root,
    maxBuffer: 1e8,
  })
  for (const path of listed.stdout.split('\0').filter((one) => one !== '')) {
    // A file that was deleted and not yet committed is listed too.
    if (existsSync(join(root, path))) await cp(join(root, path), join(clone, path))
  }
  const author = ['-c', 'user.name=test', '-c', 'user.email=test@example.com', '-c', 'commit.gpgsign=false']
  for (const args of [
    ['init', '-q'],
    ['add', '-A'],
    [...author, 'commit', '-q', '-m', 'Everything'],
  ]) {
    await run('git', args, { cwd: clone, maxBuffer: 1e8 })
  }
}

/**
 * Checks what a user finds after installing the package: a cluster with `npx trivet dev`, the SDK, the docs, and an example file.
 */
async function works(user: string): Promise<void> {
  const http = await freePorts(9)
  await using dev = new DevProcess({
    data: join(user, 'data'),
    http,
    p2p: http + 3,
    flags: ['--key-value', 'greeting=hello', '--redis-port', String(http + 6)],
    program: join(user, 'node_modules/.bin/trivet'),
  })
  await dev.printed('3 nodes are ready')
  const reader = `import { connect } from 'trivet/sdk'
    await using client = connect({ endpoints: [process.env.ENDPOINT], token: process.env.TOKEN })
    console.log(await (await client.open('default')).getText('greeting'))`
  await writeFile(join(user, 'reader.mjs'), reader)
  const token = (await readFile(join(user, 'data/admin.token'), 'utf8')).trim()
  const env = { ...process.env, ENDPOINT: `http://127.0.0.1:${http + 1}`, TOKEN: token }
  expect((await run(process.execPath, ['reader.mjs'], { cwd: user, env })).stdout).toBe('hello\n')
  // The worker for scripts and its WebAssembly are found by their paths.
  const redis = new Redis({ host: '127.0.0.1', port: http + 6, password: token })
  const greeting = redis.eval("return redis.call('get', KEYS[1]):upper()", 1, 'greeting')
  expect(await greeting.finally(() => redis.disconnect())).toBe('HELLO')
  expect(await dev.interrupt()).toBe(0)
  const trivet = join(user, 'node_modules/trivet')
  const { exports } = await readJson<{ exports: Record<string, string | Record<string, string>> }>(
    join(trivet, 'package.json'),
  )
  for (const door of Object.values(exports)) {
    for (const path of typeof door === 'string' ? [door] : Object.values(door))
      await access(join(trivet, path))
  }
  for (const page of [
    'README.md',
    'cluster.yml',
    'deploy/trivet.service',
    'docs/operating.md',
    'docs/sdk.md',
  ]) {
    await access(join(user, 'node_modules/trivet', page))
  }
}
