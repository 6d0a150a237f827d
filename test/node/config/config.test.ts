// The configuration file: how it is parsed, and how each error is reported.

import { createHash } from 'node:crypto'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterEach, assert, beforeEach, describe, expect, test } from 'vitest'
import { type ClusterConfig, ConfigError, loadConfig } from '../../../src/node/config/config.ts'
import { ConfigReader } from '../../../src/node/config/config-reader.ts'
import { generatePeerKey } from '../../support/peer-keys.ts'

const peers = await Promise.all(Array.from({ length: 3 }, async () => (await generatePeerKey()).peer))
const secret = 'correct-horse-battery-staple-0123456789'

let directory = ''
let path = ''

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), 'trivet-config-'))
  path = join(directory, 'cluster.yml')
})

afterEach(() => rmSync(directory, { recursive: true }))

function load(text: string, env: Record<string, string> = {}): ClusterConfig {
  writeFileSync(path, text)
  return loadConfig(path, env)
}

/** Returns the errors of a configuration file, and fails if it has none. */
function errorsOf(text: string, env: Record<string, string> = {}): readonly string[] {
  try {
    const { foundingErrors } = load(text, env)
    if (foundingErrors.length > 0) return foundingErrors
  } catch (error) {
    if (error instanceof ConfigError) {
      expect(error.message).toBe(error.errors.join('\n'))
      for (const message of error.errors) expect(message).not.toContain('\n')
      return error.errors
    }
    throw error
  }
  throw new Error('the file has no mistake')
}

/** Returns a configuration file with one node on lines 1 to 3, followed by `more`. */
function minimalConfig(more = ''): string {
  return `cluster: dev\nnodes:\n  n1: { http: "http://127.0.0.1:7001", p2p: /ip4/127.0.0.1/tcp/7101, peer: ${peers[0]}, data: ./data/n1 }\n${more}`
}

describe('a valid configuration', () => {
  test('does not list settings that the previous release understands as new', () => {
    const more = 'limits: { keyBytes: 100, atomicKeys: 5000 }\nraft: { election: 1.5s, heartbeat: 100ms }\n'
    expect(load(minimalConfig(more)).newKeys).toEqual([])
  })

  test('lists a key that the previous release refuses once, and only if the file has it', () => {
    const reader = new ConfigReader('cluster.yml', 'given: 1\n', {})
    const { given, missing } = reader.fields(reader.root, ['given', 'missing']) ?? assert.fail('no map')
    for (const field of [given, missing, given]) reader.recordKeyUnknownToPreviousRelease(field)
    expect(reader.keysUnknownToPreviousRelease).toEqual(['given'])
  })

  test('fills in all defaults for a minimal configuration file', () => {
    expect(load(minimalConfig())).toEqual({
      path,
      cluster: 'dev',
      nodes: [
        {
          id: 'n1',
          http: 'http://127.0.0.1:7001',
          p2p: '/ip4/127.0.0.1/tcp/7101',
          peer: peers[0],
          data: join(directory, 'data/n1'),
          listen: { http: { host: '127.0.0.1', port: 7001 }, p2p: '/ip4/127.0.0.1/tcp/7101' },
        },
      ],
      logins: [],
      tls: undefined,
      http: {
        insecureBeyondLoopback: false,
        trustProxy: false,
        shutdownDelay: 1_000,
        cors: { origins: [] },
        openToLoopback: false,
      },
      stores: [{ name: 'default' }],
      tokens: [],
      listedTokens: [],
      foundingErrors: [],
      newKeys: [],
      limits: { keyBytes: 4_096, valueBytes: 4_194_304, bodyBytes: 8_388_608, atomicKeys: 100_000 },
      raft: { heartbeat: 200, election: 1_000 },
      mattermost: { strict: false, valueBytes: 8_192 },
      log: { level: 'info' },
    })
  })

  test('reads the log level, defaults to info, and rejects an unknown level', () => {
    expect(load(minimalConfig('log: { level: debug }')).log).toEqual({ level: 'debug' })
    expect(load(minimalConfig('log: {}')).log).toEqual({ level: 'info' })
    expect(() => load(minimalConfig('log: { level: loud }'))).toThrow(
      'log.level: expected one of debug, info, warn, error, found "loud" (cluster.yml:',
    )
  })

  test('derives the value size limit of the Mattermost API from the configuration', () => {
    const section = (more: string) => load(minimalConfig(more)).mattermost
    expect(section('mattermost: { strict: true }')).toEqual({ strict: true, valueBytes: 8_192 })
    expect(section('mattermost: { valueBytes: 65536 }')).toEqual({ strict: false, valueBytes: 65_536 })
    expect(section('limits: { valueBytes: 1000 }')).toEqual({ strict: false, valueBytes: 1_000 })
  })

  test('makes the default body limit large enough for the largest value', () => {
    const bodyBytes = (limits: string) => load(minimalConfig(`limits: { ${limits} }`)).limits.bodyBytes
    const mebibyte = 1024 * 1024
    expect(bodyBytes('valueBytes: 1000')).toBe(8 * mebibyte)
    expect(bodyBytes(`valueBytes: ${16 * mebibyte}`)).toBe(16 * mebibyte + 65_536)
    expect(bodyBytes(`valueBytes: ${64 * mebibyte}`)).toBe(64 * mebibyte)
    expect(bodyBytes(`valueBytes: ${16 * mebibyte}, bodyBytes: 65536`)).toBe(65_536)
  })

  test('accepts limits.atomicKeys from 1,000 to 100,000, and rejects other values', () => {
    const atomicKeys = (keys: number) =>
      load(minimalConfig(`limits: { atomicKeys: ${keys} }`)).limits.atomicKeys
    for (const keys of [1000, 100_000]) expect(atomicKeys(keys)).toBe(keys)
    for (const keys of [999, 100_001]) expect(() => atomicKeys(keys)).toThrow('limits.atomicKeys')
  })

  test('reads every configuration option, including values from environment variables', () => {
    writeFileSync(join(directory, 'tls.crt'), 'cert')
    writeFileSync(join(directory, 'tls.key'), 'key')
    const config = load(
      `cluster: "\${NAME} east"
nodes:
  n1: { http: "https://n1.example:7001", p2p: "/dns4/n1.example/tcp/\${P2P_PORT}", peer: ${peers[0]}, data: /data }
  n2: { http: "https://[2001:db8::2]:7001", p2p: /ip6/2001:db8::2/tcp/7101, peer: ${peers[1]}, data: /data }
listen: { http: "0.0.0.0:7001", p2p: /ip4/0.0.0.0/tcp/7101 }
tls: { cert: tls.crt, key: ./tls.key }
http:
  trustProxy: true
  shutdownDelay: 250ms
  cors: { origins: ["https://app.example.com", "http://localhost:5173"] }
  openToLoopback: true
stores:
  carts: { ttl: 1h, maxValueBytes: 65536 }
  eu-sessions:
tokens:
  - { name: admin, admin: true, secret: "\${ADMIN}" }
  - { name: prometheus, monitor: true, secret: "\${MONITOR}" }
  - name: cart
    stores: [default, { store: carts, access: read, prefix: "a/" }, { store: carts, prefix: "b/" }]
    secret: "\${CART}"
  - { name: minter, stores: [default], mint: true, secret: "\${MINTER}" }
  - { name: todo-bot, app: com.example.todo, bot: todo, secret: "\${BOT}" }
  - { name: todo-ann, app: com.example.todo, user: ann, secret: "\${ANN}" }
limits: { keyBytes: 256, valueBytes: "\${BYTES}", bodyBytes: 1000000, atomicKeys: 5000 }
raft: { heartbeat: 50ms, election: 1m }
`,
      {
        NAME: 'shop',
        P2P_PORT: '7102',
        ADMIN: `a${secret}`,
        MONITOR: `m${secret}`,
        CART: `c${secret}`,
        BYTES: '100000',
        MINTER: `i${secret}`,
        BOT: `b${secret}`,
        ANN: `n${secret}`,
      },
    )
    expect(config.cluster).toBe('shop east')
    expect(config.nodes.map(({ http, p2p, listen }) => ({ http, p2p, listen }))).toEqual([
      {
        http: 'https://n1.example:7001',
        p2p: '/dns4/n1.example/tcp/7102',
        listen: { http: { host: '0.0.0.0', port: 7001 }, p2p: '/ip4/0.0.0.0/tcp/7101' },
      },
      {
        http: 'https://[2001:db8::2]:7001',
        p2p: '/ip6/2001:db8::2/tcp/7101',
        listen: { http: { host: '0.0.0.0', port: 7001 }, p2p: '/ip4/0.0.0.0/tcp/7101' },
      },
    ])
    expect(config.tls).toEqual({ cert: join(directory, 'tls.crt'), key: join(directory, 'tls.key') })
    expect(config.http).toEqual({
      insecureBeyondLoopback: false,
      trustProxy: true,
      shutdownDelay: 250,
      cors: { origins: ['https://app.example.com', 'http://localhost:5173'] },
      openToLoopback: true,
    })
    expect(config.stores).toEqual([
      { name: 'default' },
      { name: 'carts', ttl: 3_600_000, maxValueBytes: 65_536 },
      { name: 'eu-sessions' },
    ])
    expect(config.tokens.map(({ name, principal }) => ({ name, principal }))).toEqual([
      { name: 'admin', principal: { type: 'admin' } },
      { name: 'prometheus', principal: { type: 'monitor' } },
      {
        name: 'cart',
        principal: {
          type: 'component',
          grants: [
            { store: 'default', access: 'read-write' },
            { store: 'carts', access: 'read', prefix: 'a/' },
            { store: 'carts', access: 'read-write', prefix: 'b/' },
          ],
        },
      },
      {
        name: 'minter',
        principal: { type: 'component', grants: [{ store: 'default', access: 'read-write' }], mint: true },
      },
      {
        name: 'todo-bot',
        principal: { type: 'app', app: 'com.example.todo', holder: { type: 'bot', id: 'todo' } },
      },
      {
        name: 'todo-ann',
        principal: { type: 'app', app: 'com.example.todo', holder: { type: 'user', id: 'ann' } },
      },
    ])
    expect(config.tokens[2]?.hash).toBe(createHash('sha256').update(`c${secret}`).digest('base64url'))
    expect(JSON.stringify(config)).not.toContain(secret)
    expect(config.limits).toEqual({
      keyBytes: 256,
      valueBytes: 100_000,
      bodyBytes: 1_000_000,
      atomicKeys: 5000,
    })
    expect(config.raft).toEqual({ heartbeat: 50, election: 60_000 })
  })

  test('shortens the default heartbeat interval for a short election timeout', () => {
    const raft = (text: string) => load(minimalConfig(`raft: ${text}\n`)).raft
    expect(raft('{ election: 500ms }')).toEqual({ heartbeat: 100, election: 500 })
    expect(raft('{ election: 1s500ms }')).toMatchObject({ election: 1500 })
    expect(raft('{ election: 5s }')).toEqual({ heartbeat: 200, election: 5_000 })
    expect(raft('{ heartbeat: 100ms }')).toEqual({ heartbeat: 100, election: 1_000 })
  })

  test('keeps a token name or secret of digits as a string, although YAML would parse it as a number', () => {
    const digits = '00000000001111111111222222222233'
    const config = load(minimalConfig(`tokens: [{ name: 007, admin: true, secret: ${digits} }]\n`))
    expect(config.tokens[0]?.name).toBe('007')
    expect(config.tokens[0]?.hash).toBe(createHash('sha256').update(digits).digest('base64url'))
  })

  test('strips Windows line endings from the values of environment variables', () => {
    const text = minimalConfig(`log: { level: "\${LEVEL}" }\n`).replace(peers[0] ?? '', `"\${PEER}"`)
    expect(load(text, { PEER: `${peers[0]}\r`, LEVEL: 'warn\r\n' })).toMatchObject({
      nodes: [{ peer: peers[0] }],
      log: { level: 'warn' },
    })
  })

  test('accepts the YAML and Python spellings of true and false', () => {
    const config = load(
      minimalConfig(
        `http: { trustProxy: True, openToLoopback: FALSE }\ntokens: [{ name: a, admin: True, secret: ${secret} }]\n`,
      ),
    )
    expect(config.http).toMatchObject({ trustProxy: true, openToLoopback: false })
    expect(config.tokens).toMatchObject([{ principal: { type: 'admin' } }])
  })

  test('resolves YAML anchors and aliases in the configuration file', () => {
    const config = load(minimalConfig('stores:\n  a: &small { maxValueBytes: 10 }\n  b: *small\n'))
    expect(config.stores.slice(1)).toEqual([
      { name: 'a', maxValueBytes: 10 },
      { name: 'b', maxValueBytes: 10 },
    ])
  })

  test('allows HTTP without TLS on a non-loopback address if insecureBeyondLoopback is set', () => {
    const config = load(
      minimalConfig('listen: { http: "0.0.0.0:80" }\nhttp: { insecureBeyondLoopback: true }\n'),
    )
    expect(config.nodes[0]?.listen.http).toEqual({ host: '0.0.0.0', port: 80 })
  })
})

describe('loading a configuration', () => {
  test('reports all errors at once, each with its path, expected value, actual value and line', () => {
    const found = errorsOf(`cluster: ""
nodes:
  n1: { http: "http://127.0.0.1:7001/x", p2p: foo, peer: QmFoo, data: ./n1 }
  N2:
    http: http://127.0.0.1:7002
    p2p: /ip4/127.0.0.1/tcp/70000
    peer: ${peers[1]}
    dta: ./n2
raft: { heartbeat: 300ms, election: 1s, electoin: 2s }
limits: { keyBytes: 5000 }
colour: red
`)
    expect(found).toEqual([
      'colour: unknown; known here: cluster, secret, nodes, listen, tls, http, stores, tokens, logins, limits, raft, mattermost, log, threads (cluster.yml:11)',
      'cluster: expected a name of 1 to 63 printable ASCII characters, found "" (cluster.yml:1)',
      'nodes.n1.http: expected an address like http://127.0.0.1:7001, without a path, found "http://127.0.0.1:7001/x" (cluster.yml:3)',
      'nodes.n1.p2p: expected a multiaddr like /ip4/127.0.0.1/tcp/7101, found "foo" (cluster.yml:3)',
      'nodes.n1.peer: expected a peer id like 12D3KooW..., of an Ed25519 key, found "QmFoo" (cluster.yml:3)',
      'nodes.N2: expected a node id of lower-case letters, digits, - and _, found "N2" (cluster.yml:4)',
      'nodes.N2.dta: unknown; did you mean data? (cluster.yml:8)',
      'nodes.N2.p2p: expected a multiaddr like /ip4/127.0.0.1/tcp/7101, found "/ip4/127.0.0.1/tcp/70000" (cluster.yml:6)',
      'nodes.N2.data: expected the path of a directory, found nothing (cluster.yml:4)',
      'limits.keyBytes: expected a whole number from 1 to 4096, found "5000" (cluster.yml:10)',
      'raft.electoin: unknown; did you mean election? (cluster.yml:9)',
      'raft.election: expected an election timeout of at least 5 heartbeats, found 1000ms with a heartbeat of 300ms (cluster.yml:9)',
    ])
  })

  describe('an advertised address', () => {
    /** Returns a configuration file whose nodes advertise these hosts for HTTP and for peers. */
    const file = (...hosts: readonly string[]) => `cluster: test
http: { insecureBeyondLoopback: true }
nodes:
${hosts
  .map((host, at) => {
    const [url, kind] = host.includes(':') ? [`[${host}]`, 'ip6'] : [host, 'ip4']
    return `  n${at + 1}: { http: "http://${url}:700${at}", p2p: "/${kind}/${host}/tcp/710${at}", peer: ${peers[at]}, data: ./n${at + 1} }`
  })
  .join('\n')}`

    test.each([
      '0.0.0.0',
      '::',
      '0:0:0:0:0:0:0:0',
      '::ffff:0.0.0.0',
      '224.0.0.1',
      '255.255.255.255',
      'ff02::1',
    ])('reports a bootstrap error if a node advertises the unreachable address %s', (host) => {
      const { foundingErrors } = load(file('10.0.0.1', host))
      expect(foundingErrors).toHaveLength(2)
      expect(foundingErrors[1]).toMatch(
        /^nodes\.n2\.p2p: expected an address where the other nodes reach n2, found \S+; to listen there, set listen\.p2p \(cluster\.yml:5\)$/,
      )
    })

    test.each([[['0.0.0.0']], [['0.0.0.0', '127.0.0.1']], [['::', '::']], [['10.0.0.1', '10.0.0.2']]])(
      'accepts advertised addresses that the other nodes can reach: %j',
      (hosts) => {
        expect(load(file(...hosts)).foundingErrors).toEqual([])
      },
    )
  })

  test.each<[string, string, string]>([
    [
      'an unset variable',
      `tokens: [{ name: a, admin: true, secret: "\${NOPE}" }]`,
      'tokens[0].secret: the environment variable NOPE is not set (cluster.yml:4)',
    ],
    [
      'a short secret',
      'tokens: [{ name: a, admin: true, secret: hunter2 }]',
      'tokens[0].secret: expected a secret of at least 32 characters, found one of 7 characters (cluster.yml:4)',
    ],
    [
      'a token with two roles',
      `tokens: [{ name: a, admin: true, monitor: true, secret: ${secret} }]`,
      'tokens[0]: expected one of admin: true, monitor: true, stores and app, found admin and monitor (cluster.yml:4)',
    ],
    [
      'a token without a role',
      `tokens: [{ name: a, secret: ${secret} }]`,
      'tokens[0]: expected one of admin: true, monitor: true, stores and app, found none (cluster.yml:4)',
    ],
    [
      'a token that has admin: false',
      `tokens: [{ name: a, admin: false, secret: ${secret} }]`,
      'tokens[0].admin: expected true, found "false" (cluster.yml:4)',
    ],
    [
      'a grant of an undefined store',
      `tokens: [{ name: cart, stores: [sesions], secret: ${secret} }]`,
      'tokens[0].stores[0]: token "cart" is granted the store "sesions", which is not defined under stores (cluster.yml:4)',
    ],
    [
      'a grant of an unknown kind of access',
      `tokens: [{ name: a, stores: [{ store: default, access: write }], secret: ${secret} }]`,
      'tokens[0].stores[0].access: expected read or read-write, found "write" (cluster.yml:4)',
    ],
    [
      'a store granted twice',
      `tokens: [{ name: a, stores: [default, default], secret: ${secret} }]`,
      'tokens[0].stores[1]: expected a unique store or prefix, found that of tokens[0].stores[0] (cluster.yml:4)',
    ],
    [
      'a TTL above the maximum',
      'stores: { default: { ttl: 3651d } }',
      'stores.default.ttl: expected a duration from 1ms to 3650d, written like 100ms, 1s or 5m, found "3651d" (cluster.yml:4)',
    ],
    [
      'a CORS origin with a path',
      'http: { cors: { origins: ["https://app.example.com/"] } }',
      'http.cors.origins[0]: expected an origin as browsers send it, like https://app.example.com, without a path, found "https://app.example.com/" (cluster.yml:4)',
    ],
    [
      'a wildcard as a CORS origin',
      'http: { cors: { origins: ["*"] } }',
      'http.cors.origins[0]: expected an origin as browsers send it, like https://app.example.com, without a path, found "*" (cluster.yml:4)',
    ],
    [
      'an app token without a user or bot',
      `tokens: [{ name: a, app: com.x, secret: ${secret} }]`,
      'tokens[0]: expected either user or bot together with app, found none (cluster.yml:4)',
    ],
    [
      'an app token with both a user and a bot',
      `tokens: [{ name: a, app: com.x, user: u, bot: b, secret: ${secret} }]`,
      'tokens[0]: expected either user or bot together with app, found both (cluster.yml:4)',
    ],
    [
      'an admin that may mint',
      `tokens: [{ name: a, admin: true, mint: true, secret: ${secret} }]`,
      'tokens[0].mint: allowed only together with stores (cluster.yml:4)',
    ],
    [
      'a malformed store name',
      'stores: { My_Store: {} }',
      'stores.My_Store: expected a store name of lower-case letters, digits, - and _, at most 63 characters, found "My_Store" (cluster.yml:4)',
    ],
    [
      'a store whose maxValueBytes exceeds limits.valueBytes',
      'stores: { a: { maxValueBytes: 5000000 } }',
      'stores.a.maxValueBytes: expected at most limits.valueBytes, 4194304, found 5000000 (cluster.yml:4)',
    ],
    [
      'an unknown key, as from a later version',
      'http: { http2: true }',
      'http.http2: unknown; known here: insecureBeyondLoopback, trustProxy, shutdownDelay, cors, openToLoopback (cluster.yml:4)',
    ],
    [
      'plain HTTP beyond loopback',
      'listen: { http: "0.0.0.0:7001" }',
      'listen.http: expected tls, or http.insecureBeyondLoopback: true, to listen beyond loopback, found neither for 0.0.0.0 (cluster.yml:4)',
    ],
    [
      'an invalid port',
      'listen: { http: "127.0.0.1:0" }',
      'listen.http: expected host and port, like 0.0.0.0:7001, found "127.0.0.1:0" (cluster.yml:4)',
    ],
    [
      'an invalid boolean',
      'http: { trustProxy: yes }',
      'http.trustProxy: expected true or false, found "yes" (cluster.yml:4)',
    ],
    [
      'a duration without a unit',
      'raft: { election: 1000 }',
      'raft.election: expected a duration from 50ms to 1m, written like 100ms, 1s or 5m, found "1000" (cluster.yml:4)',
    ],
    [
      'both mattermost.strict and mattermost.valueBytes',
      'mattermost: { strict: true, valueBytes: 9000 }',
      'mattermost.valueBytes: strict takes values of 8192 bytes as Mattermost does: leave this out (cluster.yml:4)',
    ],
    [
      'mattermost.strict and a value limit below 8192 bytes',
      'mattermost: { strict: true }\nlimits: { valueBytes: 4096 }',
      'mattermost.strict: strict takes values of 8192 bytes, but limits.valueBytes is 4096 (cluster.yml:4)',
    ],
    ['a list where a map belongs', 'limits: [1]', 'limits: expected a map, found a list (cluster.yml:4)'],
    [
      'a map where a list belongs',
      'tokens: { a: 1 }',
      'tokens: expected a list, found a map (cluster.yml:4)',
    ],
    ['a duplicate key', 'raft: {}\nraft: {}', 'the key "raft" appears twice (cluster.yml:5)'],
  ])('rejects a configuration with %s', (_, more, expected) => {
    expect(errorsOf(minimalConfig(`${more}\n`))).toEqual([expected])
  })

  test('reports a duplicate address, peer id, token name or secret at its second occurrence', () => {
    const node = `{ http: "http://127.0.0.1:7001", p2p: /ip4/127.0.0.1/tcp/7101, peer: ${peers[0]}, data: ./n }`
    const token = `{ name: a, admin: true, secret: ${secret} }`
    const text = `cluster: dev\nnodes:\n  n1: ${node}\n  n2: ${node}\ntokens:\n  - ${token}\n  - ${token}\n`
    expect(errorsOf(text)).toEqual([
      'nodes.n2.p2p: expected a unique value, found that of nodes.n1.p2p: "/ip4/127.0.0.1/tcp/7101" (cluster.yml:4)',
      `nodes.n2.peer: expected a unique value, found that of nodes.n1.peer: ${JSON.stringify(peers[0])} (cluster.yml:4)`,
      'nodes.n2.http: expected a unique value, found that of nodes.n1.http: "http://127.0.0.1:7001" (cluster.yml:4)',
      'tokens[1].name: expected a unique name, found that of tokens[0] (cluster.yml:7)',
      'tokens[1].secret: expected a unique secret, found that of tokens[0] (cluster.yml:7)',
    ])
  })

  test('rejects TLS settings that contradict the addresses, and missing TLS files', () => {
    expect(errorsOf(minimalConfig('tls: { cert: a.crt, key: a.key }\n'))).toEqual([
      `tls.cert: expected a file that can be read, found none at ${join(directory, 'a.crt')} (cluster.yml:4)`,
      `tls.key: expected a file that can be read, found none at ${join(directory, 'a.key')} (cluster.yml:4)`,
      'nodes.n1.http: expected an https:// address because tls is set, found http:// (cluster.yml:3)',
    ])
    expect(errorsOf(minimalConfig().replace('http://', 'https://')).join()).toContain(
      'this address is https://',
    )
  })

  test('reports a configuration file that is missing, empty or not valid YAML', () => {
    expect(() => loadConfig(join(directory, 'nope.yml'), {})).toThrow(
      `${join(directory, 'nope.yml')} does not exist`,
    )
    expect(() => loadConfig(directory, {})).toThrow('cannot be read')
    expect(errorsOf('')).toEqual([`${path} is empty`])
    expect(errorsOf('# only words\n')).toEqual([`${path} is empty`])
    expect(errorsOf('just some text')).toEqual(['expected a map, found "just some text" (cluster.yml:1)'])
    expect(errorsOf('cluster: dev\nnodes: { n1: [')[0]).toMatch(/^invalid YAML: .* \(cluster\.yml:\d\)$/)
    expect(errorsOf('cluster: "a"b\n')[0]).toMatch(/^invalid YAML: /)
    expect(errorsOf('cluster: dev\nnodes: {}\n')).toEqual([
      'nodes: expected 1 to 100 nodes, found 0 (cluster.yml:2)',
    ])
    expect(errorsOf('cluster: dev\n')).toEqual(['nodes: expected a map, found nothing (cluster.yml:1)'])
    expect(errorsOf(`cluster: ${'x'.repeat(1_100_000)}`)[0]).toContain('larger than')
  })

  test('reports a YAML syntax error once, with a hint to quote a variable inside braces', () => {
    const [only, ...more] = errorsOf(
      `cluster: dev\nnodes:\n  n1: { peer: \${PEER}, data: ./n1 }\nstores: {}\n`,
    )
    expect(only).toMatch(/^invalid YAML: .*put quotes around "\$\{PEER\}" \(cluster\.yml:3\)$/)
    expect(more).toEqual([])
    expect(errorsOf('cluster: a\n---\ncluster: b\n')).toEqual([
      'expected one YAML document, found another after it (cluster.yml:2)',
    ])
  })

  test('requires a valid cluster secret for nodes without a peer id, and never prints the secret', () => {
    const node = (id: string, port: number) =>
      `  ${id}: { http: "http://127.0.0.1:70${port}", p2p: /ip4/127.0.0.1/tcp/71${port}, data: ./${id} }\n`
    const nodes = `nodes:\n${node('n1', 10)}${node('n2', 11)}`
    expect(errorsOf(`cluster: dev\n${nodes}`)[1]).toBe(
      'nodes.n2.peer: expected a peer id, or a secret of the cluster that gives each node its key, found nothing (cluster.yml:4)',
    )
    expect(errorsOf(`cluster: dev\nsecret: short\n${nodes}`)).toEqual([
      'secret: expected a secret of at least 32 visible ASCII characters without blanks, found one of 5 characters (cluster.yml:2)',
    ])
    expect(errorsOf(`cluster: dev\nsecret: \${SECRET}\n${nodes}`)).toEqual([
      'secret: the environment variable SECRET is not set (cluster.yml:2)',
    ])
    const config = load(`cluster: dev\nsecret: \${SECRET}\n${nodes}`, { SECRET: secret })
    expect(new Set(config.nodes.map(({ peer }) => peer)).size).toBe(2)
    expect(JSON.stringify(config)).not.toContain(secret)
    const named = nodes.replace('data: ./n1', `data: ./n1, peer: ${peers[0]}`)
    const mixed = load(`cluster: dev\nsecret: ${secret}\n${named}`)
    expect(mixed.nodes.map(({ peer }) => peer)).toEqual([peers[0], config.nodes[1]?.peer])
  })

  test('reads the variable NAME from the file that NAME_FILE names, as with container secrets', () => {
    const file = join(directory, 'level')
    writeFileSync(file, 'warn\n')
    const text = minimalConfig(`log: { level: "\${LEVEL}" }\n`)
    expect(load(text, { LEVEL_FILE: file }).log.level).toBe('warn')
    expect(load(text, { LEVEL_FILE: file, LEVEL: 'error' }).log.level).toBe('error')
    expect(errorsOf(text, { LEVEL_FILE: join(directory, 'none') })[0]).toMatch(
      /^log\.level: the file that LEVEL_FILE names cannot be read: ENOENT/,
    )
  })

  test('reads a configuration file in UTF-8 or UTF-16 with a byte order mark', () => {
    for (const bytes of [
      Buffer.from(`\ufeff${minimalConfig()}`),
      Buffer.from(`\ufeff${minimalConfig()}`, 'utf16le'),
    ]) {
      writeFileSync(path, bytes)
      expect(loadConfig(path, {}).cluster).toBe('dev')
    }
  })

  test('rejects a configuration file that is binary or endless', () => {
    writeFileSync(path, Buffer.from([0xff, 0xfe, 0x00]))
    expect(() => loadConfig(path, {})).toThrow(`${path} must be UTF-8 text`)
    expect(() => loadConfig('/dev/zero', {})).toThrow('/dev/zero is larger than 1048576 bytes')
  })

  test('reports a port that is used for both HTTP and peers', () => {
    expect(errorsOf(minimalConfig().replace('tcp/7101', 'tcp/7001'))).toEqual([
      'nodes.n1.http: expected a unique value, found that of nodes.n1.p2p: "http://127.0.0.1:7001" (cluster.yml:3)',
    ])
  })

  test('never prints a token secret in an error message, even if it was put into the wrong field', () => {
    const found = errorsOf(
      minimalConfig(`tokens: ["${secret}", { name: a, admin: "\${S}", secret: "\${S}" }]\n`),
      {
        S: secret,
      },
    )
    expect(found).toEqual([
      'tokens[0]: expected a map, found a text of 39 characters (cluster.yml:4)',
      `tokens[1].admin: expected true, found "\${S}" (cluster.yml:4)`,
    ])
    expect(errorsOf(minimalConfig(`tokens: ${secret}\n`)).join()).not.toContain(secret)
  })

  test('never prints an invalid token secret in an error message', () => {
    const env = { SHORT: 'shhh-too-short', NAME: 'UPPER-CASE' }
    const text = minimalConfig(
      `tokens: [{ name: a, admin: true, secret: "\${SHORT}" }, { name: b, monitor: true, secret: [x] }]\n`,
    )
    const found = errorsOf(text, env)
    expect(found.length).toBe(2)
    expect(found.join()).not.toContain('shhh')
  })
})

describe('a file with invisible characters', () => {
  test('accepts a configuration file whose lines end with CR alone', () => {
    expect(load(minimalConfig().replaceAll('\n', '\r'))).toEqual(load(minimalConfig()))
  })

  test.each(['threads:\u00a02', 'threads\u00a0: 2', 'log:\n\u00a0\u00a0level: info'])(
    'reports a no-break space in a line of the configuration file: %j',
    (text) => {
      expect(errorsOf(minimalConfig(text))[0]).toMatch(/found U\+00A0.*cluster.yml:[45]/)
    },
  )
})

test.each([
  [`prefix: \${CUSTOMER}`, true],
  ['prefix:', true],
  ['prefix: a/', false],
  ['access: read', false],
])('refuses to bootstrap only if an empty prefix would grant the whole store: %s', (line, isRefused) => {
  const tokens = `tokens:\n- name: ann\n  secret: ${secret}\n  stores:\n  - store: default\n    ${line}\n`
  const error = expect.stringMatching(/prefix: .* empty: leave it out .* every key of default.*cluster.yml:9/)
  expect(load(minimalConfig(tokens), { CUSTOMER: '' }).foundingErrors).toEqual(isRefused ? [error] : [])
})
