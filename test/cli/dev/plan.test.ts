// Tests the plans, files and errors of `trivet dev`, without starting a process.

import { execFileSync } from 'node:child_process'
import { mkdir, readdir, readFile, stat, writeFile } from 'node:fs/promises'
import { createServer } from 'node:net'
import { join } from 'node:path'
import { beforeEach, describe, expect, it } from 'vitest'
import { parse } from 'yaml'

import {
  checkPorts,
  createMissingFiles,
  devFilesIn,
  findPlan,
  hideFromGit,
} from '../../../src/cli/dev/files.ts'
import {
  checkRedisPorts,
  clusterFile,
  type DevOptions,
  environmentOf,
  planCluster,
  portsOf,
  readPlan,
} from '../../../src/cli/dev/plan.ts'
import { curlLines } from '../../../src/cli/shell.ts'
import { shellWord } from '../../../src/protocol/shell-word.ts'
import { temporaryDirectory } from '../../support/cli-process.ts'
import { freePorts } from '../../support/ports.ts'

let data: string

beforeEach(async () => {
  data = join(await temporaryDirectory(), 'data')
})

function options(changes: Partial<DevOptions> & { readonly flags?: readonly string[] } = {}): DevOptions {
  const { flags = [], ...rest } = changes
  return {
    nodes: 3,
    data,
    httpPort: 7001,
    p2pPort: 7101,
    host: '127.0.0.1',
    typedFlags: new Set(flags),
    ...rest,
  }
}

/** Returns the syntax with which a configuration file refers to an environment variable. */
function reference(name: string): string {
  return `\${${name}}`
}

describe('the first start of trivet dev', () => {
  it('gives the nodes of a dev cluster consecutive names and ports', () => {
    expect(planCluster(options({ data: 'data' }))).toEqual({
      hasSeparateListenAddress: false,
      nodes: [1, 2, 3].map((number) => ({
        id: `n${number}`,
        http: `http://127.0.0.1:${7000 + number}`,
        p2p: `/ip4/127.0.0.1/tcp/${7100 + number}`,
        data: `data/n${number}`,
      })),
    })
  })

  it('refuses HTTP and libp2p ports that overlap or exceed 65535', () => {
    expect(() => planCluster(options({ p2pPort: 7003 }))).toThrow(
      /--http-port 7001 and --p2p-port 7003 overlap/,
    )
    expect(() => planCluster(options({ httpPort: 65_534 }))).toThrow(/ports up to 65536/)
  })

  it('with --host 0.0.0.0, the nodes listen on all interfaces but advertise 127.0.0.1', () => {
    const wide = options({ host: '0.0.0.0' })
    const plan = planCluster(wide)
    const [first] = plan.nodes
    if (first === undefined) throw new Error('no nodes')
    expect(first.http).toBe('http://127.0.0.1:7001')
    expect(environmentOf(plan, first, wide.host, 's')).toEqual({
      TRIVET_ADMIN_TOKEN: 's',
      TRIVET_HTTP_LISTEN: '0.0.0.0:7001',
    })
    const file: unknown = parse(clusterFile(plan, wide, ['a', 'b', 'c']))
    expect(file).toMatchObject({
      listen: { http: reference('TRIVET_HTTP_LISTEN') },
      http: { insecureBeyondLoopback: true, openToLoopback: true },
    })
    expect(portsOf(plan, wide.host).map(({ host }) => host)).toEqual(
      Array(3).fill(['0.0.0.0', '127.0.0.1']).flat(),
    )
    expect(planCluster(options({ host: '::1' })).nodes[0]?.http).toBe('http://[::1]:7001')
  })
})

describe('trivet dev, creating its files', () => {
  it('writes the admin secret only to the token file, which only its owner can read', async () => {
    const { plan, hasClusterFile: exists } = await findPlan(options())
    expect(exists).toBe(false)
    const secret = await createMissingFiles(plan, exists, options())
    expect(secret).toMatch(/^trv_[\w-]{43}$/)
    const { configPath, tokenPath } = devFilesIn(data)
    expect(await readFile(tokenPath, 'utf8')).toBe(`${secret}\n`)
    expect((await stat(tokenPath)).mode & 0o777).toBe(0o600)
    const text = await readFile(configPath, 'utf8')
    expect(text).not.toContain(secret)
    const file = parse(text) as { nodes: Record<string, { peer: string }>; tokens: unknown; http?: unknown }
    expect(file.tokens).toEqual([{ name: 'admin', admin: true, secret: reference('TRIVET_ADMIN_TOKEN') }])
    expect(file.http).toEqual({ openToLoopback: true })
    const peers = Object.values(file.nodes).map((node) => node.peer)
    expect(new Set(peers).size).toBe(3)
    for (const [index, peer] of peers.entries()) {
      expect(peer).toMatch(/^12D3KooW/)
      expect(await readFile(join(data, `n${index + 1}`, 'peer.key'), 'utf8')).toContain(peer)
    }
  })

  it('reuses the files of the first start unchanged at every later start', async () => {
    const first = await findPlan(options())
    const secret = await createMissingFiles(first.plan, first.hasClusterFile, options())
    const { configPath, tokenPath } = devFilesIn(data)
    const before = await readFile(configPath, 'utf8')
    const second = await findPlan(options())
    expect(second).toEqual({ plan: first.plan, hasClusterFile: true })
    expect(await createMissingFiles(second.plan, second.hasClusterFile, options())).toBe(secret)
    expect(await readFile(configPath, 'utf8')).toBe(before)
    await writeFile(tokenPath, '')
    await expect(createMissingFiles(second.plan, second.hasClusterFile, options())).rejects.toThrow(
      /admin\.token is missing/,
    )
  })

  it("hides its own files from git, and keeps the project's files and rules", async () => {
    const plan = planCluster(options())
    await createMissingFiles(plan, false, options())
    for (const name of ['.gitignore', 'own.csv', 'own.tmp']) await writeFile(join(data, name), '*.tmp')
    await hideFromGit(plan, data)
    await hideFromGit(plan, data)
    const git = (...words: string[]) => execFileSync('git', words, { cwd: data, encoding: 'utf8' })
    git('init', '-q')
    expect(git('ls-files', '--others', '--exclude-per-directory=.gitignore')).toBe('.gitignore\nown.csv\n')
    expect((await readFile(join(data, '.gitignore'), 'utf8')).match(/n1/g)).toHaveLength(1)
  })

  it('deletes the mark of an earlier cluster only when it writes a new cluster.yml', async () => {
    const plan = planCluster(options())
    await createMissingFiles(plan, false, options())
    await writeFile(join(data, 'cluster.yml.bootstrapped'), '')
    await createMissingFiles(plan, true, options())
    expect(await readdir(data)).toContain('cluster.yml.bootstrapped')
    await createMissingFiles(plan, false, options())
    expect(await readdir(data)).not.toContain('cluster.yml.bootstrapped')
  })

  it('creates the missing files after an interrupted first start', async () => {
    const { plan } = await findPlan(options())
    await mkdir(data)
    await writeFile(devFilesIn(data).tokenPath, 'trv_kept\n')
    expect(await createMissingFiles(plan, false, options())).toBe('trv_kept')
    expect((await findPlan(options())).hasClusterFile).toBe(true)
  })

  it('trivet dev refuses an existing admin.token file whose text is not a valid token', async () => {
    const { plan } = await findPlan(options())
    await mkdir(data)
    await writeFile(devFilesIn(data).tokenPath, 'my own words\n')
    await expect(createMissingFiles(plan, false, options())).rejects.toThrow(
      /admin\.token must contain only a token/,
    )
    expect((await findPlan(options())).hasClusterFile).toBe(false)
  })
})

describe('a later start of trivet dev', () => {
  it('rejects flags that contradict the existing cluster', async () => {
    const { plan } = await findPlan(options({ nodes: 5 }))
    await createMissingFiles(plan, false, options({ nodes: 5 }))
    expect((await findPlan(options())).plan.nodes).toHaveLength(5)
    for (const [flags, change, message] of [
      ['nodes', { nodes: 3 }, /made for 5 nodes, so --nodes cannot change it/],
      ['httpPort', { httpPort: 8001 }, /HTTP ports from 7001 on, so --http-port/],
      ['p2pPort', { p2pPort: 8101 }, /libp2p ports from 7101 on, so --p2p-port/],
      ['host', { host: '0.0.0.0' }, /for the host 127\.0\.0\.1, so --host/],
    ] as const) {
      await expect(findPlan(options({ ...change, flags: [flags] }))).rejects.toThrow(message)
    }
    const same = { nodes: 5, httpPort: 7001, flags: ['nodes', 'httpPort', 'p2pPort', 'host'] }
    expect((await findPlan(options(same))).plan).toEqual(plan)
  })

  it('rejects a cluster.yml without nodes or addresses', () => {
    expect(() => readPlan('nodes: {}', 'x.yml', options())).toThrow(/x\.yml names no nodes/)
    expect(() => readPlan('nodes: { n1: { http: 5 } }', 'x.yml', options())).toThrow(
      /no http and p2p address for the node n1/,
    )
  })
})

describe('the port check of trivet dev', () => {
  it('reports a port that is in use before it creates any file', async () => {
    const server = createServer()
    await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
    const { port } = server.address() as { port: number }
    try {
      const taken = options({ nodes: 1, httpPort: port, p2pPort: port > 2000 ? port - 1000 : port + 1000 })
      const { plan } = await findPlan(taken)
      await expect(checkPorts(plan, false, taken)).rejects.toThrow(
        `Port ${port} on 127.0.0.1 is in use, and the HTTP of n1 needs it: stop the process that uses it, or choose others with --http-port.`,
      )
      await expect(checkPorts(plan, true, taken)).rejects.toThrow(/change it in .*cluster\.yml/)
      const free = await freePorts(2)
      const redis = options({ nodes: 1, httpPort: free, p2pPort: free + 1, redisPort: port })
      await expect(checkPorts(planCluster(redis), true, redis)).rejects.toThrow(/is in use.*--redis-port/)
      await expect(stat(data)).rejects.toThrow('ENOENT')
    } finally {
      server.close()
    }
  })

  it('refuses a Redis port that collides with an HTTP or libp2p port', async () => {
    const refused = options({ redisPort: 7099 })
    await expect(checkPorts(planCluster(refused), false, refused)).rejects.toThrow(
      '--redis-port 7099 gives n3 the port 7101, but the libp2p of n1 needs it: choose another.',
    )
    const check = (given: DevOptions) => () => checkRedisPorts(planCluster(given), given)
    expect(check(options({ redisPort: 7003 }))).toThrow('the HTTP of n3')
    expect(check(options({ redisPort: 7103, host: '0.0.0.0' }))).toThrow('the libp2p of n3')
    for (const free of [{ redisPort: 7098 }, { redisPort: 7104 }, { redisPort: 7101, host: '127.0.0.2' }])
      expect(check(options(free))).not.toThrow()
  })

  it('reports a host that is not an address of this machine', async () => {
    const away = options({ nodes: 1, host: '192.0.2.1' })
    await expect(checkPorts(planCluster(away), false, away)).rejects.toThrow(
      /192\.0\.2\.1 is not an address of this machine/,
    )
  })
})

describe('trivet dev, printing example commands', () => {
  it('an argument is shell-quoted only if it contains special characters', () => {
    expect(shellWord('./data/n1')).toBe('./data/n1')
    expect(shellWord("it's here")).toBe(`'it'\\''s here'`)
  })

  it('prints curl examples that alternate between nodes and read the token from its file', () => {
    const lines = curlLines(['http://a', 'http://b'], 'my data/admin.token')
    expect(lines).toHaveLength(3)
    for (const line of lines)
      expect(line).toContain(`-H "Authorization: Bearer $(cat 'my data/admin.token')"`)
    expect(lines.map((line) => /http:\/\/\w/.exec(line)?.[0])).toEqual(['http://a', 'http://b', 'http://a'])
  })
})
