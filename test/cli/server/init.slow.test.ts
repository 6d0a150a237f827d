// Tests `trivet init`, which creates the files for a cluster on several machines, and the environment
// variables that can replace the flags of `trivet start`.

import { mkdir, readdir, readFile, rm, stat, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { readDeployFile } from '../../../src/cli/deploy/deploy-file.ts'
import { init } from '../../../src/cli/server/init.ts'
import { joinNodes } from '../../../src/cli/server/init-join.ts'
import { loadConfig } from '../../../src/node/config/config.ts'
import { peerKeyPath, readPeerKey } from '../../../src/node/libp2p/peer-key.ts'
import { temporaryDirectory, trivet } from '../../support/cli-process.ts'
import { blocksOf } from '../../support/manual-blocks.ts'

async function modeOf(path: string): Promise<string> {
  return ((await stat(path)).mode & 0o777).toString(8)
}

describe('trivet init', () => {
  it('creates one shared config, a folder with a key for each node, and a separate secret file', async () => {
    const cwd = await temporaryDirectory()
    const { status, stdout, stderr } = await trivet(
      ['init', 'n1=host1', 'n2=10.0.0.2', 'n3=fd00::3', '--tls'],
      {
        cwd,
      },
    )
    expect({ status, stderr }).toEqual({ status: 0, stderr: '' })
    const clusterDirectory = join(cwd, 'cluster')
    expect((await readdir(clusterDirectory)).sort()).toEqual([
      '.gitignore',
      'admin.token',
      'cluster.yml',
      'deploy.yml',
      'n1',
      'n2',
      'n3',
    ])
    expect([await modeOf(clusterDirectory), await modeOf(join(clusterDirectory, 'admin.token'))]).toEqual([
      '700',
      '600',
    ])

    const secret = (await readFile(join(clusterDirectory, 'admin.token'), 'utf8')).trim()
    expect(await readFile(join(clusterDirectory, 'cluster.yml'), 'utf8')).not.toContain(secret)
    for (const name of ['tls.crt', 'tls.key']) await writeFile(join(clusterDirectory, name), '')
    const config = loadConfig(join(clusterDirectory, 'cluster.yml'), { TRIVET_ADMIN_TOKEN: secret })
    expect(config.foundingErrors).toEqual([])
    expect(config.nodes.map(({ http }) => http)).toEqual([
      'https://host1:7001',
      'https://10.0.0.2:7001',
      'https://[fd00::3]:7001',
    ])
    expect(config.nodes.map(({ listen }) => `${listen.http.host} ${listen.p2p}`)).toEqual([
      '0.0.0.0 /ip4/0.0.0.0/tcp/7101',
      '0.0.0.0 /ip4/0.0.0.0/tcp/7101',
      'fd00::3 /ip6/fd00::3/tcp/7101',
    ])
    for (const { id, peer, data } of config.nodes) {
      expect(data).toBe(join(clusterDirectory, id))
      expect((await readPeerKey(peerKeyPath(data)))?.peer).toBe(peer)
    }

    const printed = stdout.toString()
    expect(printed).toMatch(/\n +trivet deploy\n$/)
    expect(printed).not.toContain(secret)
  })

  it('gives consecutive ports to nodes that all run on 127.0.0.1', async () => {
    const cwd = await temporaryDirectory()
    const { stdout } = await trivet(['init', 'n1=127.0.0.1', 'n2=127.0.0.1', 'n3=127.0.0.1'], { cwd })
    expect(stdout.toString()).toContain('trivet start --config cluster.yml --node n3')
    const { nodes } = loadConfig(join(cwd, 'cluster/cluster.yml'), {})
    expect(nodes.map(({ http, p2p }) => `${http} ${p2p}`)).toEqual(
      [1, 2, 3].map((n) => `http://127.0.0.1:700${n} /ip4/127.0.0.1/tcp/710${n}`),
    )
  })

  it('creates missing parent directories', async () => {
    const cwd = await temporaryDirectory()
    const args = ['init', 'n1=127.0.0.1', '--directory', 'clusters/first']
    expect(await trivet(args, { cwd })).toMatchObject({ status: 0, stderr: '' })
    expect(await readdir(join(cwd, 'clusters'))).toEqual(['first'])
  })

  it('requires an ASCII cluster name', async () => {
    expect(await trivet(['init', 'n1=127.0.0.1', '--cluster', 'Köln'])).toMatchObject({
      status: 1,
      stderr: expect.stringContaining('printable ASCII'),
    })
  })

  it('never overwrites existing files', async () => {
    const cwd = await temporaryDirectory()
    const args = ['init', 'n1=127.0.0.1']
    await mkdir(join(cwd, 'cluster'))
    await writeFile(join(cwd, 'cluster/notes'), 'mine')
    expect(await trivet(args, { cwd })).toMatchObject({
      status: 1,
      stderr: expect.stringMatching(/^\.\/cluster is not empty, .*: choose another --directory\.\n$/),
    })
    await writeFile(join(cwd, 'file'), 'mine')
    expect(await trivet([...args, '--directory', 'file'], { cwd })).toMatchObject({ status: 1 })
    expect(await readdir(cwd)).toEqual(['cluster', 'file'])
    expect(await readdir(join(cwd, 'cluster'))).toEqual(['notes'])
    expect(await readFile(join(cwd, 'file'), 'utf8')).toBe('mine')
  })

  it.each([
    [
      ['n1=host1'],
      /^Clients of host1 would send their tokens in the clear: give --tls .* or --insecure-beyond/,
    ],
    [['host1'], /^A node must be NAME=HOST, such as n1=host1/],
    [['n1=host1:7001', '--tls'], /^"host1:7001" is neither a host name nor an IP address; ports/],
    [['n1=0.0.0.0', 'n2=host2', '--tls'], /^0\.0\.0\.0 is not reachable from other machines: give n1/],
    [['n1=host1', 'n1=host2', '--tls'], /^n1 is given twice/],
    [['n1=host1', 'n2=host1', '--tls'], /^host1 is given twice/],
    [['n1=127.0.0.1', 'n2=127.0.0.1', '--p2p-port', '7002'], /consecutive ports, and n2 finds none/],
    [['n1=127.0.0.1', 'n2=127.0.0.1', '--p2p-port', '65535'], /consecutive ports, and n2 finds none/],
  ])('rejects the arguments %j, and creates no file', async (args, message) => {
    const cwd = await temporaryDirectory()
    const { status, stderr } = await trivet(['init', ...args], { cwd })
    expect({ status, stderr }).toEqual({ status: 1, stderr: expect.stringMatching(message) })
    expect(await readdir(cwd)).toEqual([])
  })
})

describe('trivet init --join', () => {
  const nodesOf = async (cwd: string) => {
    const clusterDirectory = join(cwd, 'cluster')
    for (const name of ['tls.crt', 'tls.key']) await writeFile(join(clusterDirectory, name), '')
    return loadConfig(join(clusterDirectory, 'cluster.yml'), {}).nodes
  }

  it("adds a node to cluster.yml with a new peer key and the other nodes' ports and TLS, and prints the command to join", async () => {
    const cwd = await temporaryDirectory()
    await trivet(
      ['init', 'n1=10.0.0.1', 'n2=10.0.0.2', '--tls', '--http-port', '8001', '--p2p-port', '8101'],
      { cwd },
    )
    const before = await nodesOf(cwd)
    const { status, stdout, stderr } = await trivet(['init', 'n3=10.0.0.3', '--join'], { cwd })
    expect({ status, stderr }).toEqual({ status: 0, stderr: '' })

    const [n1, n2, n3] = await nodesOf(cwd)
    expect([n1, n2]).toEqual(before)
    const peer = (await readPeerKey(peerKeyPath(join(cwd, 'cluster/n3'))))?.peer
    const http = 'https://10.0.0.3:8001'
    const p2p = '/ip4/10.0.0.3/tcp/8101'
    expect(n3).toMatchObject({ id: 'n3', http, p2p, peer })
    const printed = stdout.toString()
    expect(printed).toContain(`trivet member add n3 --http ${http} --p2p ${p2p} --peer ${peer}`)
    // The command and the manual must agree on this step, because an old file can lead to a second cluster.
    expect(printed).toMatch(/copy the new cluster\.yml to the other machines/i)
    const adding = blocksOf('docs/deploying.md').filter(({ section }) => section === 'Add a machine')
    expect(adding.map(({ text }) => text).join('')).toMatch(/^trivet deploy$/m)
    expect(printed).toMatch(/^ +trivet deploy$/m)
    const replica = await trivet(['init', 'r1=10.0.0.4', '--join', '--read-only'], { cwd })
    expect(replica.stdout.toString()).toContain('trivet member add r1 --read-only --http')
  })

  /** Creates a cluster directory in this process, so that the tests need no process for each step. */
  const clusterDirectory = async (...nodes: readonly string[]) => {
    const cwd = await temporaryDirectory()
    const directory = join(cwd, 'cluster')
    const ports = { httpPort: 7001, p2pPort: 7101 }
    const flags = { cluster: 'trivet', tls: true, insecureBeyondLoopback: false }
    await init({ nodes, directory, ...ports, ...flags })
    const add = (node: string, to = directory) =>
      joinNodes({ nodes: [node], directory: to, httpPort: undefined, p2pPort: undefined })
    return { cwd, add, before: await nodesOf(cwd) }
  }

  it("generates a new peer key for an existing node name only after that node's old directory was deleted", async () => {
    const { cwd, add, before } = await clusterDirectory('n1=10.0.0.1', 'n2=10.0.0.2')
    await expect(add('n2=10.0.0.9')).rejects.toThrow(
      /^n2 is in the file already, and .*cluster\/n2 has its key\./,
    )
    expect(await nodesOf(cwd)).toEqual(before)

    await rm(join(cwd, 'cluster/n2'), { recursive: true })
    expect(await add('n2=10.0.0.9')).toContain('trivet member replace n2 --http ')
    const [n1, n2] = await nodesOf(cwd)
    expect(n1).toEqual(before[0])
    expect(n2).toMatchObject({ id: 'n2', http: 'https://10.0.0.9:7001' })
    expect(n2?.peer).not.toBe(before[1]?.peer)
  })

  it('lets a node that joins by name listen on all addresses, and keeps the shared Redis port', async () => {
    const { cwd, add } = await clusterDirectory('n1=10.0.0.1')
    await writeFile(join(cwd, 'cluster/cluster.yml'), 'listen: { redis: "0.0.0.0:6379" }\n', { flag: 'a' })
    await add('n2=admin@kv2.test')
    const [n1, n2] = await nodesOf(cwd)
    expect(n1?.listen.http.host).toBe('10.0.0.1')
    expect(n2?.listen).toEqual({
      http: { host: '0.0.0.0', port: 7001 },
      p2p: '/ip4/0.0.0.0/tcp/7101',
      redis: { host: '0.0.0.0', port: 6379 },
    })
  })

  it('loses no node if several runs overlap', async () => {
    const { cwd, add } = await clusterDirectory('n1=10.0.0.1')
    await Promise.all([2, 3, 4].map((number) => add(`n${number}=10.0.0.${number}`)))
    const ids = ['n1', 'n2', 'n3', 'n4']
    expect((await nodesOf(cwd)).map(({ id }) => id).sort()).toEqual(ids)
    expect([...(await readDeployFile(join(cwd, 'cluster'))).nodes.keys()].sort()).toEqual(ids)
  })

  it("changes no file if the new node's address or the cluster directory is invalid", async () => {
    const { cwd, add, before } = await clusterDirectory('n1=10.0.0.1')
    await expect(add('n3=10.0.0.1')).rejects.toThrow(/^10\.0\.0\.1 is the machine of n1/)
    await expect(add('n3')).rejects.toThrow(/^A node must be NAME=HOST/)
    await expect(add('n3=10.0.0.3', join(cwd, 'other'))).rejects.toThrow(
      /^There is no .*: --directory must name/,
    )
    expect(await nodesOf(cwd)).toEqual(before)
    expect(await readdir(join(cwd, 'cluster'))).not.toContain('n3')
  })
})

describe('environment variables instead of flags', () => {
  it('reads the config, node and data directory from environment variables, unless flags are given', async () => {
    const cwd = await temporaryDirectory()
    await trivet(['init', 'n1=127.0.0.1'], { cwd })
    const env = { TRIVET_CONFIG: 'cluster/cluster.yml', TRIVET_NODE: 'n1', TRIVET_DATA: 'elsewhere' }
    expect((await trivet(['start'], { cwd, env })).stderr).toMatch(/^There is no peer key in elsewhere/)
    expect((await trivet(['start', '--data', 'there'], { cwd, env })).stderr).toMatch(
      /^There is no peer key in there/,
    )
    const other = await trivet(['start', '--config', 'other.yml'], { cwd, env })
    expect(other.stderr).toBe('other.yml does not exist\n')
  })

  it('treats an empty environment variable as unset', async () => {
    const env = { TRIVET_CONFIG: '', TRIVET_DATA: '' }
    expect(await trivet(['start'], { env })).toMatchObject({
      status: 2,
      stderr: 'the configuration file must be given with --config or TRIVET_CONFIG\n',
    })
    expect(await trivet(['recover'], { env })).toMatchObject({ status: 2 })
  })

  it('trivet keygen creates the key in TRIVET_DATA', async () => {
    const cwd = await temporaryDirectory()
    expect(await trivet(['keygen'], { cwd, env: { TRIVET_DATA: 'mine' } })).toMatchObject({ status: 0 })
    expect(await readdir(join(cwd, 'mine'))).toEqual(['peer.key'])
  })
})
