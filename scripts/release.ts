// `npm run release -- [--repository URL] [--registry REGISTRY]`: builds the last commit into `release/VERSION`,
// and tries what it has built. It publishes nothing.
//
// docs/internals/releasing.md has the whole procedure.

import { execFileSync, spawn, spawnSync } from 'node:child_process'
import { createHash } from 'node:crypto'
import { once } from 'node:events'
import { cpSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { createInterface } from 'node:readline'
import { freePorts } from '../test/support/ports.ts'
import { type Addresses, imageOf, parseAddresses, writeAddresses } from './release-addresses.ts'
import { checkVersions } from './release-versions.ts'

const root = resolve(import.meta.dirname, '..')
const quiet = ['--no-audit', '--no-fund']
const startTimeoutMs = 120_000

function say(line: string): void {
  process.stdout.write(`${line}\n`)
}

/** Returns the standard output. Throws with all output if the command fails. */
function run(cwd: string, command: string, ...args: readonly string[]): string {
  const { status, stdout, stderr, error } = spawnSync(command, args, {
    cwd,
    encoding: 'utf8',
    maxBuffer: 1e8,
  })
  if (status === 0) return stdout.trim()
  throw new Error(`${[command, ...args].join(' ')} failed:\n${error?.message ?? stdout + stderr}`)
}

/** Returns the version. */
function checkCheckout(): string {
  if (run(root, 'git', 'status', '--porcelain', '--untracked-files=no') !== '')
    throw new Error('A release is built from the last commit: commit or stash your changes.')
  if (spawnSync('helm', ['version']).error !== undefined)
    throw new Error(
      'The chart needs helm on the PATH: install it, for example as kubernetes-helm of conda-forge.',
    )
  const { version, faults } = checkVersions(root)
  if (faults.length > 0) throw new Error(faults.join('\n'))
  return version
}

/** Builds in a copy of the commit, so that neither an untracked file nor a stale node_modules can get into a package. */
function build(source: string, files: string, version: string, addresses: Addresses): void {
  mkdirSync(source)
  const archive = execFileSync('git', ['archive', 'HEAD'], { cwd: root, maxBuffer: 1e9 })
  execFileSync('tar', ['-x'], { cwd: source, input: archive })
  writeAddresses(source, addresses)
  // Before `npm ci`, because users build it without the server's dependencies.
  run(source, process.execPath, 'scripts/pack-sdk.ts', '--destination', files)
  run(source, 'npm', 'ci', ...quiet)
  run(source, 'npm', 'pack', '--pack-destination', files)
  for (const name of ['trivet', 'trivet-sdk'])
    run(source, 'npx', 'publint', 'run', '--strict', join(files, `${name}-${version}.tgz`))
  run(source, 'helm', 'lint', '--strict', 'deploy/helm/trivet', '--set', 'tls.insecure=true')
  // In a folder of its own, because the chart has the same file name as the server's package.
  run(source, 'helm', 'package', 'deploy/helm/trivet', '--destination', join(files, 'chart'))
}

const roundTrip = `
  import { connect } from 'trivet-sdk'
  const client = connect({ endpoints: [process.argv[1]], token: process.argv[2], timeout: '60s' })
  const store = await client.open('default')
  await store.set('release', 'works')
  console.log(await store.getText('release'))
  await client.close()
`

/** Installs both packages into an empty project, starts the server of one, and writes and reads with the other. */
async function tryPackages(project: string, files: string, version: string): Promise<void> {
  mkdirSync(project)
  writeFileSync(join(project, 'package.json'), '{}')
  const packages = ['trivet', 'trivet-sdk'].map((name) => join(files, `${name}-${version}.tgz`))
  run(project, 'npm', 'install', ...quiet, ...packages)
  const trivet = join(project, 'node_modules/.bin/trivet')
  const reported = run(project, trivet, '--version')
  if (reported !== version) throw new Error(`The installed command reports ${reported}, and not ${version}.`)
  const port = await freePorts(2)
  const url = `http://127.0.0.1:${port}`
  const places = ['--data', 'data', '--http-port', String(port), '--p2p-port', String(port + 1)]
  const dev = spawn(trivet, ['dev', '--nodes', '1', ...places], {
    cwd: project,
    stdio: ['ignore', 'pipe', 'inherit'],
    timeout: startTimeoutMs,
  })
  const ended = once(dev, 'exit')
  try {
    for await (const line of createInterface({ input: dev.stdout })) if (line.includes(url)) break
    if (dev.stdout.readableEnded)
      throw new Error('The installed command has ended before its node was ready.')
    const token = readFileSync(join(project, 'data/admin.token'), 'utf8').trim()
    const value = run(project, process.execPath, '--input-type=module', '-e', roundTrip, url, token)
    if (value !== 'works') throw new Error(`The installed SDK has read ${value}, and not what it wrote.`)
  } finally {
    dev.kill('SIGINT')
    await ended
  }
}

function checkRepository(project: string, repository: string): void {
  for (const name of ['trivet', 'trivet-sdk']) {
    const manifest = JSON.parse(readFileSync(join(project, 'node_modules', name, 'package.json'), 'utf8'))
    if (!manifest.repository?.url.includes(repository))
      throw new Error(`The package ${name} must name the repository ${repository}.`)
  }
}

function tryChart(files: string, version: string, image: string): void {
  const manifests = run(
    files,
    'helm',
    'template',
    'trivet',
    `chart/trivet-${version}.tgz`,
    '--set',
    'tls.insecure=true',
  )
  if (!manifests.includes(`image: ${image}:${version}`))
    throw new Error(`The chart must run the image ${image}:${version}.`)
}

/** In the format of `sha256sum --check`. */
function checksums(files: string): string {
  const names = readdirSync(files, { recursive: true, encoding: 'utf8' }).filter((name) =>
    name.endsWith('.tgz'),
  )
  const sumOf = (name: string) =>
    createHash('sha256')
      .update(readFileSync(join(files, name)))
      .digest('hex')
  return names
    .toSorted()
    .map((name) => `${sumOf(name)}  ${name}\n`)
    .join('')
}

const scratch = mkdtempSync(join(tmpdir(), 'trivet-release-'))
try {
  const addresses = parseAddresses(process.argv.slice(2))
  const version = checkCheckout()
  const files = join(scratch, 'files')
  const target = join(root, 'release', version)
  // Comes first, so that a failed run leaves no old files that look like its result.
  rmSync(target, { recursive: true, force: true })
  mkdirSync(files)
  say(`Building ${version} from ${run(root, 'git', 'rev-parse', '--short', 'HEAD')}`)
  build(join(scratch, 'source'), files, version, addresses)
  say('Installing both packages, and writing to a node')
  const project = join(scratch, 'project')
  await tryPackages(project, files, version)
  if (addresses.repository !== undefined) checkRepository(project, addresses.repository)
  tryChart(files, version, imageOf(addresses))
  const sums = checksums(files)
  writeFileSync(join(files, 'SHA256SUMS'), sums)
  cpSync(files, target, { recursive: true })
  say(`${sums}The files are in release/${version}. Nothing was published.`)
  for (const [name, address] of Object.entries(addresses))
    if (address === undefined)
      say(`The files name no ${name}. Before you publish, build them with --${name}.`)
} catch (error) {
  process.stderr.write(`${error instanceof Error ? error.message : String(error)}\n`)
  process.exitCode = 1
} finally {
  rmSync(scratch, { recursive: true })
}
