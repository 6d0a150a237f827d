// Tests `trivet start` when the node cannot run: it prints one sentence, exits with 1, and changes nothing.
// It also tests `TRIVET_DATA`, and what a running node does with an expired certificate or an unread log.

import { execFileSync, spawn } from 'node:child_process'
import { once } from 'node:events'
import { chmod, chown, cp, mkdir, mkdtemp, readdir, readFile, rm, symlink, writeFile } from 'node:fs/promises'
import { createServer } from 'node:net'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { connect as connectTls } from 'node:tls'
import { describe, expect, it, onTestFinished } from 'vitest'
import { loadPeerKey } from '../../../src/node/libp2p/peer-key.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { type Finished, temporaryDirectory, trivet } from '../../support/cli-process.ts'
import { mainFile } from '../../support/executable.ts'
import { generatePeerKey } from '../../support/peer-keys.ts'
import { freePorts } from '../../support/ports.ts'

type NodeSetup = {
  readonly directory: string
  readonly data: string
  readonly http: number
  readonly p2p: number
}

/** Creates the configuration of one node, and its data directory with a key. */
async function setUpNode(
  options: { readonly scheme?: string; readonly more?: string } = {},
): Promise<NodeSetup> {
  const { scheme = 'http', more = '' } = options
  const directory = await temporaryDirectory()
  const data = join(directory, 'n1')
  const { peer } = await loadPeerKey(data)
  const http = await freePorts(1)
  const p2p = await freePorts(1)
  await writeFile(
    join(directory, 'cluster.yml'),
    `cluster: test\nnodes:\n  n1:\n    http: ${scheme}://127.0.0.1:${http}\n    p2p: /ip4/127.0.0.1/tcp/${p2p}\n    peer: ${peer}\n    data: ./n1\n${more}`,
  )
  return { directory, data, http, p2p }
}

function start({ directory }: NodeSetup, ...more: readonly string[]): Promise<Finished> {
  return trivet(['start', '--config', 'cluster.yml', '--node', 'n1', ...more], { cwd: directory })
}

/** Expects one sentence on standard error, and no other output. */
function expectRefusal(finished: Finished, message: RegExp): void {
  expect(finished).toMatchObject({ status: 1, stdout: Buffer.alloc(0) })
  expect(finished.stderr).toMatch(message)
  expect(finished.stderr.trim()).not.toContain('\n')
}

describe('a start is refused before anything is changed', () => {
  it.each([
    'start --config cluster.yml --node n1 --threads 0',
    'start --config cluster.yml --node n1 --threads 1',
    'dev --data dev --nodes 1',
  ])('names the Node that it needs if node:http has changed (rule 17): %s', async (command) => {
    const at = await setUpNode()
    // Imitates a Node whose parser reads only from the socket's native handle, without a data listener.
    await writeFile(
      join(at.directory, 'changed.cjs'),
      `const http = require('node:http'), { createServer } = http
      http.createServer = (...args) => createServer(...args).on('connection', (socket) => socket.removeAllListeners('data'))`,
    )
    const ports = command.startsWith('dev') ? ['--http-port', `${at.http}`, '--p2p-port', `${at.p2p}`] : []
    const finished = await trivet([...command.split(' '), ...ports], {
      cwd: at.directory,
      env: { NODE_OPTIONS: '--require ./changed.cjs' },
    })
    expectRefusal(finished, /^Trivet needs Node [\d.]+ with an unpatched node:http/)
    expect(await readdir(at.data)).toEqual(['peer.key'])
    expect((await readdir(at.directory)).sort()).toEqual(['changed.cjs', 'cluster.yml', 'n1'])
  })

  it('refuses to start when the HTTP or libp2p port is in use', async () => {
    for (const name of ['http', 'p2p'] as const) {
      const at = await setUpNode()
      const occupier = createServer().listen(at[name], '127.0.0.1')
      await once(occupier, 'listening')
      const what = name === 'http' ? 'HTTP' : 'libp2p'
      expectRefusal(
        await start(at),
        new RegExp(
          `^Port ${at[name]} on 127.0.0.1 is in use, and the ${what} of n1 needs it: .* in cluster.yml\\.`,
        ),
      )
      expect(await readdir(at.data)).toEqual(['peer.key'])
      occupier.close()
    }
  })

  it.each([
    ['win32', /use WSL or a container/],
    ['darwin', /threads must be 0 or 1/],
  ])(
    'refuses to start on an unsupported platform or with unsupported threads: %s',
    async (platform, message) => {
      const { directory, data } = await setUpNode()
      // Load the native modules before the platform is faked, so that they match the real system.
      const loaded = ['classic-level', 'msgpackr']
        .map((name) => `import '${import.meta.resolve(name)}'`)
        .join('; ')
      await writeFile(
        join(directory, 'system.mjs'),
        `${loaded}; Object.defineProperty(process, 'platform', { value: '${platform}' })`,
      )
      const options = { cwd: directory, env: { NODE_OPTIONS: '--import ./system.mjs' } }
      expectRefusal(
        await trivet(['start', '--config', 'cluster.yml', '--node', 'n1', '--threads', '2'], options),
        message,
      )
      expect(await readdir(data)).toEqual(['peer.key'])
    },
  )

  it('refuses to start when the data directory has no key, or the key of another node', async () => {
    const at = await setUpNode()
    expectRefusal(
      await start(at, '--data', 'empty'),
      /^There is no peer key in empty, but cluster.yml names.*trivet member replace n1/,
    )
    expect(await readdir(at.directory)).not.toContain('empty')
    await loadPeerKey(join(at.directory, 'n2'))
    expectRefusal(await start(at, '--data', 'n2'), /Is this the data directory of another node\?$/m)
    expect(await readdir(join(at.directory, 'n2'))).toEqual(['peer.key'])
  })

  it('refuses to start when the data directory is a file', async () => {
    const at = await setUpNode()
    await writeFile(join(at.directory, 'file'), '')
    expectRefusal(
      await start(at, '--data', 'file'),
      /^file\/peer\.key cannot be used: a part of its path is a file, not a directory/,
    )
  })

  it('refuses to start when the TLS certificate and its key do not match', async () => {
    const tls = join(import.meta.dirname, '../../support/tls')
    const more = `tls: { cert: ${join(tls, 'first.crt')}, key: ${join(tls, 'second.key')} }\n`
    const at = await setUpNode({ scheme: 'https', more })
    expectRefusal(await start(at), /^The TLS files .*first\.crt and .*second\.key do not fit together: /)
    expect(await readdir(at.data)).toEqual(['peer.key'])
  })

  it("keeps root's rights on the data of another user, and warns", async () => {
    const at = await setUpNode({ scheme: 'https', more: 'tls: { cert: private.pem, key: private.pem }\n' })
    await writeFile(join(at.directory, 'private.pem'), 'no key', { mode: 0o600 })
    await mkdir(join(at.data, 'lock'))
    await writeFile(join(at.data, 'lock/CURRENT'), '')
    const isRoot = process.getuid?.() === 0
    for (const path of [at.directory, at.data]) await chmod(path, 0o755)
    if (isRoot) await chown(join(at.data, 'lock/CURRENT'), 65_534, 65_534)
    const { stderr } = await start(at)
    expect(stderr).toContain('do not fit together')
    expect(stderr.includes('chown -R 65534:65534')).toBe(isRoot)
  })

  it('refuses to start when --found-without, which skips a node at bootstrap, names this node or an unknown node', async () => {
    const at = await setUpNode()
    expectRefusal(
      await start(at, '--found-without', 'n1'),
      /^The cluster cannot be bootstrapped without n1: that is this node\.$/m,
    )
    expectRefusal(
      await start(at, '--found-without', 'n9'),
      /^The cluster cannot be bootstrapped without n9: \/.*\/cluster\.yml has no such node; its nodes are n1\.$/m,
    )
    expect(await readdir(at.data)).toEqual(['peer.key'])
  })

  it('refuses to start when the configuration lacks the node, or is invalid', async () => {
    const at = await setUpNode()
    const other = await trivet(['start', '--config', 'cluster.yml', '--node', 'n7'], { cwd: at.directory })
    expectRefusal(other, /^\/.*\/cluster\.yml has no node n7; its nodes are n1\.$/m)
    const peer = await generatePeerKey()
    const text = await readFile(join(at.directory, 'cluster.yml'), 'utf8')
    await writeFile(
      join(at.directory, 'cluster.yml'),
      `${text.replace(/peer: .*/, `peer: ${peer.peer}`)}limit: {}\nraft: { heartbeat: 1s }\n`,
    )
    const { status, stderr } = await start(at)
    expect(status).toBe(1)
    expect(stderr.trim().split('\n')).toEqual([
      'limit: unknown; did you mean limits? (cluster.yml:8)',
      'raft.heartbeat: expected an election timeout of at least 5 heartbeats, found 1000ms with a heartbeat of 1000ms (cluster.yml:9)',
    ])
    expect(await readdir(at.data)).toEqual(['peer.key'])
  })
})

it.for([
  { variable: 'other', flags: [], warns: true },
  { variable: 'link/', flags: [], warns: false },
  { variable: 'other', flags: ['--data', 'other'], warns: false },
])('warns only if TRIVET_DATA overrides another directory: %j', async ({ variable, flags, warns }) => {
  const { directory, data } = await setUpNode()
  await cp(data, join(directory, 'other'), { recursive: true })
  await symlink(data, join(directory, 'link'))
  const child = spawn(
    process.execPath,
    [mainFile, 'start', '--config', 'cluster.yml', '--node', 'n1', '--threads', '0', ...flags],
    {
      cwd: directory,
      env: { TRIVET_DATA: variable, TRIVET_LOG_OUTPUT: 'stdout' },
    },
  )
  onTestFinished(() => void child.kill('SIGKILL'))
  const warnings: string[] = []
  for await (const line of createInterface(child.stdout)) {
    if (line.includes('TRIVET_DATA')) warnings.push(line)
    if (line.includes('n1 listens')) break
  }
  expect(warnings).toEqual(warns ? [expect.stringMatching(/in \/.*\/other, and not in \/.*\/n1\./)] : [])
  expect(await readdir(join(directory, variable))).toContain('lock')
})

it.each(['', 'not/yet/created'])(
  'refuses a TRIVET_DATA on the root file system, if cluster.yml names a directory on a volume: %j',
  async (subdirectory) => {
    const { directory } = await setUpNode()
    const [volume, inside] = [await mkdtemp('/dev/shm/trivet-'), await mkdtemp('/var/tmp/trivet-')]
    for (const path of [volume, inside]) onTestFinished(() => rm(path, { recursive: true }))
    const file = join(directory, 'cluster.yml')
    await writeFile(file, (await readFile(file, 'utf8')).replace('./n1', join(volume, subdirectory)))
    const args = ['start', '--config', file, '--node', 'n1']
    const env = { TRIVET_DATA: join(inside, 'node') }
    expectRefusal(await trivet(args, { env }), /^TRIVET_DATA puts the data in .* --data\.$/m)
    // These get as far as the missing key.
    expectRefusal(await trivet([...args, '--data', env.TRIVET_DATA], { env }), /no peer key/)
    expectRefusal(await trivet(args, { env: { TRIVET_DATA: join(volume, 'other') } }), /no peer key/)
    // So does a node that has run there before.
    await mkdir(join(env.TRIVET_DATA, 'log'), { recursive: true })
    expectRefusal(await trivet(args, { env }), /no peer key/)
  },
)

/** Starts the node, and resolves once it listens. Its log goes to standard output, and is collected. */
async function run({ directory }: NodeSetup, env = {}) {
  const args = [mainFile, 'start', '--config', 'cluster.yml', '--node', 'n1', '--threads', '2']
  const child = spawn(process.execPath, args, {
    cwd: directory,
    env: { TRIVET_LOG_OUTPUT: 'stdout', ...env },
  })
  onTestFinished(() => void child.kill('SIGKILL'))
  let log = ''
  child.stdout.on('data', (chunk) => (log += chunk))
  const logs = (text: string) =>
    eventually(() => expect(log.includes(text), text).toBe(true), { seconds: 30 })
  await logs('n1 listens')
  return { child, logs }
}

it.each([
  { what: 'it has', days: 0, issuerDays: 90 },
  { what: 'its issuer has', days: 90, issuerDays: 0 },
])(
  'keeps a valid certificate if its successor is useless, because $what expired',
  async ({ days, issuerDays }) => {
    const setup = await setUpNode({ scheme: 'https', more: 'tls: { cert: tls.crt, key: tls.key }\n' })
    const shell = (input: string) =>
      execFileSync('sh', ['-e'], { cwd: setup.directory, input, stdio: 'pipe' })
    shell(`for name in ca tls; do
    openssl req -new -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout $name.key -out $name.csr -subj /CN=$name
  done`)
    const issue = (serial: number, ownDays: number, caDays: number) =>
      shell(`openssl x509 -req -in ca.csr -key ca.key -days ${caDays} -out ca.crt
      openssl x509 -req -in tls.csr -CA ca.crt -CAkey ca.key -days ${ownDays} -set_serial ${serial} -out own.crt
      cat own.crt ca.crt > new.crt && mv new.crt tls.crt`)
    const serialInUse = async () => {
      const socket = connectTls({ host: '127.0.0.1', port: setup.http, rejectUnauthorized: false })
      await once(socket, 'secureConnect')
      const { serialNumber } = socket.getPeerCertificate()
      socket.destroy()
      return Number(serialNumber)
    }
    issue(1, 90, 90)
    const { child, logs } = await run(setup)
    await eventually(async () => expect(await serialInUse()).toBe(1), { seconds: 30 })
    issue(2, days, issuerDays)
    await logs('so the node keeps the previous one')
    expect(await serialInUse()).toBe(1)
    issue(3, 1, 1)
    child.kill('SIGHUP')
    await eventually(async () => expect(await serialInUse()).toBe(3), { seconds: 30 })
  },
)

it('drops log lines beyond 16 MiB that nobody reads, and later says how many', async () => {
  const setup = await setUpNode()
  const { child, logs } = await run(setup, { TRIVET_LOG_LEVEL: 'debug' })
  child.stdout.pause()
  const url = `http://127.0.0.1:${setup.http}/v1/${'x'.repeat(12_000)}`
  for (let round = 0; round < 40; round++)
    await Promise.all(Array.from({ length: 50 }, async () => (await fetch(url)).text()))
  child.stdout.resume()
  await logs('dropped lines of standard output')
})
