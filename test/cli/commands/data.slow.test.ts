// Tests the commands for keys and for the cluster as a shell sees them: standard output, standard error and
// exit status.

import { mkdir, readFile, truncate, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { describe, expect, it, vi } from 'vitest'

import { run as runHere } from '../../../src/cli/program.ts'
import {
  type Finished,
  onTerminal,
  type RunOptions,
  temporaryDirectory,
  trivet,
} from '../../support/cli-process.ts'
import { fakeStore } from '../../support/fake-cluster.ts'
import { freePorts } from '../../support/ports.ts'

const { api, server } = await fakeStore()

function run(args: readonly string[], options: RunOptions = {}): Promise<Finished> {
  return trivet(args, {
    ...options,
    env: { TRIVET_ENDPOINTS: server.url, TRIVET_TOKEN: 'secret', ...options.env },
  })
}

async function put(key: string, value: string | Uint8Array): Promise<void> {
  await api.store.set(key, value, { contentType: 'text/plain' })
}

async function stored(key: string): Promise<Buffer | undefined> {
  const value = await api.store.get(key)
  return value && Buffer.from(value)
}

describe('trivet get', () => {
  it('trivet get writes the bytes of the value and nothing else', async () => {
    await put('k', Uint8Array.of(0, 255, 10))
    const { status, stdout, stderr } = await run(['get', 'k'])
    expect({ status, stderr }).toEqual({ status: 0, stderr: '' })
    expect(stdout).toEqual(Buffer.of(0, 255, 10))
  })

  it('get and export escape control characters on a terminal, but not in a file', async () => {
    const [key, value] = ['a\u009b\u202e\u200c', 'admin\r\u001b[Kguest\t\u200c']
    await put(key, value)
    const env = { TRIVET_ENDPOINTS: server.url, TRIVET_TOKEN: 'secret' }
    await onTerminal(['get', key], { env }).shows(/admin\\u000d\\u001b\[Kguest\t\u200c\r\n/)
    await onTerminal(['export', '-'], { env }).shows(/^\{"key":"a\\u009b\\u202e\u200c"/)
    const cwd = await temporaryDirectory()
    const redirected = async (...args: string[]) => {
      expect(await onTerminal(args, { env, cwd, redirection: '> output' }).status).toBe(0)
      return readFile(join(cwd, 'output'), 'utf8')
    }
    expect(await redirected('get', key)).toBe(value)
    expect(await redirected('export', '-')).toContain(`"key":"${key}"`)
  })

  it('export shows no progress bar where it could erase a line that a pipe has printed', async () => {
    await put('k', 'v')
    const env = { TRIVET_ENDPOINTS: server.url, TRIVET_TOKEN: 'secret' }
    const cwd = await temporaryDirectory()
    const exportTo = (redirection: string) => onTerminal(['export', '-'], { env, cwd, redirection })
    await exportTo('| grep key').shows(/^\{"key":"k"/)
    await onTerminal(['export', 'file'], { env, cwd }).shows(/\[-{10}/)
    await exportTo('> output').shows(/\[-{10}/)
    await exportTo('2> log | cat > output; cat log').shows(/^1 key, /)
  })

  it('trivet get accepts --max-stale, but not together with --consistency', async () => {
    await put('k', 'hi')
    expect((await run(['get', 'k', '--max-stale', '100ms'])).stdout.toString()).toBe('hi')
    expect((await run(['get', 'k', '--max-stale', '100ms', '--consistency', 'stale'])).status).toBe(2)
  })

  it('exits with 3 for a missing key, with nothing on standard output', async () => {
    const { status, stdout, stderr } = await run(['get', 'k', '--json'])
    expect({ status, stderr }).toEqual({ status: 3, stderr: 'no-such-key: "k" is not in default\n' })
    expect(stdout).toHaveLength(0)
  })

  it('trivet get --json prints the value with its metadata', async () => {
    await put('k', 'hi')
    const { stdout } = await run(['get', 'k', '--json'])
    expect(JSON.parse(stdout.toString())).toEqual({
      key: 'k',
      value: Buffer.from('hi').toString('base64'),
      revision: api.revision,
      contentType: 'text/plain',
      size: 2,
    })
  })
})

describe('trivet set', () => {
  it('trivet set stops reading a file that is larger than any value', async () => {
    const cwd = await temporaryDirectory()
    await writeFile(join(cwd, 'dump'), '')
    await truncate(join(cwd, 'dump'), 65 * 2 ** 20)
    const { status, stderr } = await run(['set', 'dump', '--file', 'dump'], { cwd })
    expect(stderr).toContain('value-too-large: The file dump has more than 67108864 bytes')
    expect(status).toBe(1)
  })

  it('trivet set takes the value from an argument, a file, or standard input', async () => {
    const directory = await temporaryDirectory()
    await writeFile(join(directory, 'f'), Uint8Array.of(0, 1, 2))
    const [argument, file, input] = await Promise.all([
      run(['set', 'a', 'grüße']),
      run(['set', 'b', '--file', 'f'], { cwd: directory }),
      run(['set', 'c', '-', '--json'], { input: Uint8Array.of(9, 10) }),
    ])
    expect([argument.status, file.status, input.status]).toEqual([0, 0, 0])
    expect(argument.stdout.toString()).toMatch(/^created, revision \d+\n$/)
    expect(JSON.parse(input.stdout.toString())).toMatchObject({ created: true, changed: true })
    expect((await stored('a'))?.toString()).toBe('grüße')
    expect(await stored('b')).toEqual(Buffer.of(0, 1, 2))
    expect(await stored('c')).toEqual(Buffer.of(9, 10))
  })

  it('exits with 4 when a condition fails', async () => {
    await put('k', 'old')
    const [absent, revision, good] = await Promise.all([
      run(['set', 'k', 'v', '--if-absent']),
      run(['delete', 'k', '--if-revision', '3000']),
      run(['set', 'other', 'v', '--if-absent']),
    ])
    expect([absent.status, revision.status, good.status]).toEqual([4, 4, 0])
    expect(absent.stderr).toMatch(/^condition-failed: .+\n$/)
    expect((await stored('k'))?.toString()).toBe('old')
  })

  it('trivet set retries a write with an unknown outcome, and the write takes effect once', async () => {
    const { revision } = api
    server.faults.push({ type: 'cutAfter' })
    expect(await run(['set', 'k', 'v'])).toMatchObject({ status: 0 })
    expect([api.revision, api.sessions]).toEqual([revision + 1, []])
  })

  it('exits with 5 when the outcome is unknown', async () => {
    server.faults.push({ type: 'garbage' })
    const { status, stdout, stderr } = await run(['set', 'k', 'v'])
    expect(status).toBe(5)
    expect(stderr).toMatch(/^outcome-unknown: The write may or may not take effect: [^\n]+\n$/)
    expect(stdout).toHaveLength(0)
  })
})

describe('trivet delete', () => {
  it('trivet delete says whether the key existed', async () => {
    await put('k', 'v')
    expect((await run(['delete', 'k'])).stdout.toString()).toMatch(/^deleted, revision \d+\n$/)
    const again = await run(['delete', 'k', '--json'])
    expect(again.status).toBe(0)
    expect(JSON.parse(again.stdout.toString())).toMatchObject({ deleted: false })
  })
})

describe('trivet keys', () => {
  it('trivet keys prints one key per line, filtered by prefix or range', async () => {
    for (const key of ['b/2', 'b/1', 'a', 'c']) await put(key, 'v')
    const [all, prefix, range] = await Promise.all([
      run(['keys']),
      run(['keys', '--prefix', 'b/', '--reverse']),
      run(['keys', '--start', 'b/2', '--end', 'd', '--json']),
    ])
    expect(all.stdout.toString()).toBe('a\nb/1\nb/2\nc\n')
    expect(prefix.stdout.toString()).toBe('b/2\nb/1\n')
    expect(JSON.parse(range.stdout.toString())).toMatchObject({
      keys: [{ key: 'b/2', revision: api.revision - 3, size: 1, contentType: 'text/plain' }, { key: 'c' }],
    })
  })
})

describe('names with a newline or a control sequence', () => {
  const unusualKeys = ['a\nb', '\u001b[2J', 'plain']

  /** The output of the command when standard output is a terminal. */
  async function atTerminal(...args: readonly string[]): Promise<string> {
    const cwd = await temporaryDirectory()
    await writeFile(join(cwd, 'token'), 'secret')
    const flags = ['--endpoint', server.url, '--token-file', join(cwd, 'token')]
    const { write, isTTY } = process.stdout
    let shown = ''
    process.stdout.write = (chunk: string | Uint8Array) => {
      shown += String(chunk)
      return true
    }
    process.stdout.isTTY = true
    try {
      expect(await runHere([...args, ...flags], () => undefined)).toBe(0)
    } finally {
      Object.assign(process.stdout, { write, isTTY })
    }
    return shown
  }

  it('quotes keys with control characters on a terminal', async () => {
    for (const key of unusualKeys) await put(key, 'v')
    expect(await atTerminal('keys')).toBe('"\\u001b[2J"\n"a\\nb"\nplain\n')
  })

  it("trivet status escapes terminal control characters in the cluster's name", async () => {
    const cluster = { ...api.node.cluster(), cluster: 'dev\u001b[2J' }
    using _renamed = vi.spyOn(api.node, 'cluster').mockReturnValue(cluster)
    expect((await run(['status'])).stdout.toString()).toContain('dev\\u001b[2J: n1 leads')
  })

  it('writes keys unchanged to a pipe, and separates them by NUL with --null', async () => {
    for (const key of unusualKeys) await put(key, 'v')
    expect((await run(['keys'])).stdout.toString()).toBe('\u001b[2J\na\nb\nplain\n')
    expect((await run(['keys', '--null'])).stdout.toString()).toBe('\u001b[2J\0a\nb\0plain\0')
    expect(await atTerminal('keys', '--null')).toBe('\u001b[2J\0a\nb\0plain\0')
  })
})

describe('trivet status and leader', () => {
  it('trivet status shows a table of members, and trivet leader transfers leadership', async () => {
    const { node } = api
    node.members = [
      ...node.members,
      { id: 'n3', peer: '', http: 'http://127.0.0.1:7003', p2p: '/ip4/127.0.0.1/tcp/7103', role: 'voter' },
    ]
    const stats = [
      { commitIndex: 90, lastApplied: 89, lag: 1, digest: { index: 64, digest: 'abcdef01'.repeat(4) } },
      { commitIndex: 90, lastApplied: 88, lag: 2, role: 'follower', term: 3, healthy: true },
    ] as const
    const cluster = node.cluster()
    const members = cluster.members.map((member, at) => ({ ...member, alarms: [], ...stats[at] }))
    node.cluster = () => ({ ...cluster, leader: node.leader, members })
    const { status, stdout } = await run(['status'])
    expect(status).toBe(0)
    expect(stdout.toString().split('\n').slice(0, 6)).toEqual([
      expect.stringMatching(/^dev: n1 leads, term 3, revision \d+$/),
      '',
      'ID   ROLE      TERM  COMMIT  APPLIED  LAG  DIGEST       HEALTH  HTTP                   P2P',
      'n1*  leader    3     90      89       1    abcdef01@64  ok      http://127.0.0.1:7001  /ip4/127.0.0.1/tcp/7101',
      'n2   follower  3     90      88       2    -            ok      http://127.0.0.1:7002  /ip4/127.0.0.1/tcp/7102',
      'n3   unknown   -     -       -        -    -            down    http://127.0.0.1:7003  /ip4/127.0.0.1/tcp/7103',
    ])
    expect((await run(['leader', 'n2'])).stdout.toString()).toBe('n2 leads\n')
    const json = await run(['status', '--json'])
    expect(JSON.parse(json.stdout.toString())).toMatchObject({
      leader: 'n2',
      members: [{ id: 'n1' }, {}, {}],
    })
    const wrong = await run(['leader', 'n9'])
    expect(wrong).toMatchObject({ status: 1, stderr: expect.stringMatching(/^invalid-request: .+\n$/) })
  })
})

describe('a command that is refused', () => {
  it('a refused command exits with 1, and prints the error code and one sentence', async () => {
    const [token, store, name] = await Promise.all([
      run(['get', 'k'], { env: { TRIVET_TOKEN: 'wrong' } }),
      run(['keys', '--store', 'nowhere']),
      run(['get', 'k', '--store', 'No Store']),
    ])
    expect(token).toMatchObject({ status: 1, stderr: expect.stringMatching(/^unauthenticated: .+\n$/) })
    expect(store).toMatchObject({ status: 1, stderr: expect.stringMatching(/^no-such-store: .+\n$/) })
    expect(name.status).toBe(1)
    expect(name.stderr).toMatch(/^invalid-request: A store name must consist of .+\n$/)
  })

  it('says which endpoint could not be reached', async () => {
    const { status, stderr } = await run([
      'get',
      'k',
      '--endpoint',
      `http://127.0.0.1:${await freePorts(1)}`,
      '--timeout',
      '3s',
    ])
    expect(status).toBe(1)
    expect(stderr).toMatch(/^deadline-exceeded: http:\/\/127\.0\.0\.1:\d+ is unreachable: [^\n]+\n$/)
  })
})

describe('connection settings', () => {
  it('without connection flags, a command takes its endpoints and token from the local cluster in ./data', async () => {
    const cwd = await temporaryDirectory()
    await mkdir(join(cwd, 'data/n1'), { recursive: true })
    const nodesAt = (...urls: readonly string[]) =>
      writeFile(
        join(cwd, 'data/cluster.yml'),
        `nodes:\n${urls.map((url, at) => `  n${at + 1}: { http: "${url}" }\n`).join('')}`,
      )
    const gone = `http://127.0.0.1:${await freePorts(1)}`
    // The pid file is left over from a killed process, and another process has the same id now.
    await writeFile(join(cwd, 'data/n1/trivet.pid'), `${process.pid}\n`)
    await nodesAt(gone)
    await writeFile(join(cwd, 'data/admin.token'), 'secret\n')
    const stopped = await trivet(['keys'], { cwd })
    expect(stopped.status).toBe(1)
    expect(stopped.stderr).toMatch(/^No cluster runs under \.\/data: [^\n]+\n$/)
    await nodesAt(gone, server.url)
    await put('k', 'v')
    expect(await trivet(['keys'], { cwd })).toMatchObject({ status: 0, stdout: Buffer.from('k\n') })
  })

  it('accepts several endpoints and a token file, and reports a missing token or token file', async () => {
    const cwd = await temporaryDirectory()
    await writeFile(join(cwd, 'token'), 'secret\n')
    await put('k', 'v')
    const dead = `http://127.0.0.1:${await freePorts(1)}`
    const [several, flags, none, missing] = await Promise.all([
      run(['get', 'k'], { env: { TRIVET_ENDPOINTS: `${dead}, ${server.url}` } }),
      trivet(['get', 'k', '--endpoint', dead, '--endpoint', server.url, '--token-file', 'token'], { cwd }),
      trivet(['get', 'k', '--endpoint', server.url]),
      trivet(['get', 'k', '--endpoint', server.url, '--token-file', 'nowhere']),
    ])
    expect([several.stdout.toString(), flags.stdout.toString()]).toEqual(['v', 'v'])
    expect(none).toMatchObject({
      status: 1,
      stderr: expect.stringMatching(/^No token: set TRIVET_TOKEN, [^\n]+\n$/),
    })
    expect(missing).toMatchObject({ status: 1, stderr: 'The token file nowhere does not exist.\n' })
  })
})

describe('a usage error', () => {
  const mistakes: readonly (readonly [string, RegExp])[] = [
    ['get --foo k', /unknown option '--foo'/],
    ['nope', /unknown command 'nope'/],
    ['get', /missing required argument 'key'/],
    ['get a b', /too many arguments.* but got 2\. See --help for its arguments and flags\.$/m],
    ['set k', /give the value/],
    ['set k v --file f', /give the value/],
    ['set k v --if-revision 0', /positive integer/],
    ['set k v --if-absent --if-revision 3', /cannot be used together/],
    ['get k --consistency loose', /Allowed choices/],
    ['keys --timeout 500', /'500' is invalid\. Must be a number and a unit, such as 500ms or 500s\.$/],
    ['keys --timeout none', /such as 500ms or 5s\.$/],
    ['set k v --ttl 1,5h', /such as 500ms or 5s\.$/],
    ['touch k --ttl 60', /such as 60ms or 60s\.$/],
    ['set k v --if-absend', /^set has no such flag \(did you mean --if-absent\?\); put -- before/],
    ['keys --null --json', /'--null' cannot be used with option '--json'/],
    ['keys --token secret', /unknown option '--token'/],
    ['dev --nodes 0', /whole number from 1 to 9/],
    ['start --node n1', /--config/],
    ['start --config cluster.yml', /--node or TRIVET_NODE/],
  ]
  for (const [line, message] of mistakes) {
    it(`a command with invalid arguments prints a one-line error and exits with 2: ${line}`, async () => {
      const errorMessages: string[] = []
      expect(await runHere(line.split(' '), (message) => errorMessages.push(message))).toBe(2)
      expect(errorMessages).toEqual([expect.stringMatching(message)])
      expect(errorMessages[0]).not.toContain('\n')
    })
  }

  it('suggests a fix for a value that begins with a dash, without printing the value', async () => {
    const errorMessages: string[] = []
    const key = '-----BEGIN PRIVATE KEY-----\nMIIEvQ\n-----END PRIVATE KEY-----'
    expect(await runHere(['set', 'cert', key], (message) => errorMessages.push(message))).toBe(2)
    expect(errorMessages).toEqual([
      'set has no such flag; put -- before a value that begins with a dash, or take it from a file with --file',
    ])
    expect(await run(['set', 'cert', '--', key])).toMatchObject({ status: 0 })
    expect((await stored('cert'))?.toString()).toBe(key)
  })

  it('prints a usage error on standard error, and help on standard output', async () => {
    const [mistake, help] = await Promise.all([trivet(['get', '--foo']), trivet(['set', '--help'])])
    expect(mistake).toMatchObject({ status: 2, stdout: Buffer.of(), stderr: "unknown option '--foo'\n" })
    expect(help).toMatchObject({ status: 0, stderr: '' })
    expect(help.stdout.toString()).toContain('--if-absent')
  })
})
