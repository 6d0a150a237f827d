// Tests `trivet start` when the node cannot run: it prints one sentence, exits with 1, and changes nothing.
// It also tests the warning about `TRIVET_DATA`.

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { chmod, chown, cp, mkdir, readdir, readFile, symlink, writeFile } from 'node:fs/promises'
import { createServer } from 'node:net'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { describe, expect, it, onTestFinished } from 'vitest'
import { loadPeerKey } from '../../../src/node/libp2p/peer-key.ts'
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
