// Pastes the blocks of each page into one shell, from the top, and compares their output with the page.
// The pages share two clusters of one node each, so a page sees the keys of the pages before it.

import { execFile } from 'node:child_process'
import { mkdir, rm, symlink, writeFile } from 'node:fs/promises'
import { dirname, join, resolve } from 'node:path'
import { DatabaseSync } from 'node:sqlite'
import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest'
import { parse } from 'yaml'
import { secrets } from '../../support/bootstrap.ts'
import { temporaryDirectory } from '../../support/cli-process.ts'
import { promised } from '../../support/doc-examples.ts'
import { mainFile } from '../../support/executable.ts'
import { TestIssuer } from '../../support/jwt-issuer.ts'
import { type Block, examplesFor, placeOf, textOf } from '../../support/manual-blocks.ts'
import { freePorts } from '../../support/ports.ts'
import { clientOf, type ProcessCluster, startProcessCluster } from '../../support/process-cluster.ts'
import { startRedis } from '../../support/resp-client.ts'

type Node = { readonly cluster: ProcessCluster; readonly redisPort: number }

/** Changes the script of a block: it adds what the prose asks for, or fills in a value of this test. */
type Adapt = (script: string) => string

const root = resolve(import.meta.dirname, '../../..')
const examples = examplesFor(import.meta.filename)
const pages = [...new Set(examples.map(({ page }) => page))]

/**
 * These pages get the first node, and all others the second. The page on history comes first, because it names
 * revisions. It creates stores that pages of the second node create too.
 */
const pagesOfFirstNode = new Set(['docs/history.md'])

/** The pages that need more than a node. */
const specialPages: Readonly<Record<string, (blocks: readonly Block[], node: Node) => Promise<void>>> = {
  'docs/command-line.md': followCommandLine,
  'docs/operating.md': followOperating,
  'docs/recovery.md': followRecovery,
  'docs/security.md': followSecurity,
  'docs/spin-and-mattermost.md': followSpin,
}

let directory: string
let issuer: TestIssuer
let first: Node
let second: Node

beforeAll(async () => {
  directory = await temporaryDirectory()
  await mkdir(join(directory, 'bin'))
  const command = `#!/bin/sh\nexec ${process.execPath} ${mainFile} "$@"\n`
  await writeFile(join(directory, 'bin/trivet'), command, { mode: 0o755 })
  await symlink(join(root, 'node_modules'), join(directory, 'node_modules'))
  await save('package.json', '{ "type": "module" }')
  issuer = await TestIssuer.start()
  first = await startNode(parse(loginRule()))
  // As under `trivet dev`, the store `default` keeps a history.
  second = await startNode({ stores: { default: { history: '1d' } } })
})

afterAll(async () => {
  await first?.cluster[Symbol.asyncDispose]()
  await second?.cluster[Symbol.asyncDispose]()
  issuer[Symbol.dispose]()
  await rm(directory, { recursive: true })
})

it.each(pages)('the commands in %s print the output that the page shows', async (page) => {
  const blocks = examples.filter((block) => block.page === page)
  const followPage = specialPages[page] ?? follow
  await followPage(blocks, pagesOfFirstNode.has(page) ? first : second)
})

/** The logins get the first node, because they create a store that pages of the second node create too. */
async function followSecurity(blocks: readonly Block[], node: Node): Promise<void> {
  const isLogin = ({ section }: Block): boolean => section === 'Login with OIDC'
  await follow(
    blocks.filter((block) => !isLogin(block)),
    node,
  )
  await followLogin(blocks.filter(isLogin), first)
}

async function followLogin(blocks: readonly Block[], node: Node): Promise<void> {
  await save('new.yml', loginRule())
  for (const [sub, group] of Object.entries({ ann: '/customers', mallory: '/customers', bob: '/guests' }))
    await save(`${sub}.jwt`, await issuer.sign({ sub, aud: 'shop', azp: 'shop', groups: [group] }))
  const logIn = 'trivet login users --jwt-file mallory.jwt > /dev/null 2>&1'
  await follow(blocks, node, (script) =>
    script
      .replace(/^trivet token list .*/m, (line) => `${logIn}\n${line} | tee listed`)
      .replace(/'users:mallory~[\w-]+'/, () => '"$(cut -d " " -f 1 listed)"'),
  )
}

async function followCommandLine(blocks: readonly Block[], node: Node): Promise<void> {
  const redis = await startRedis()
  onTestFinished(redis.close)
  const commands = ['MSET a 1 b 2 c 3', 'HSET d field 4', 'CONFIG SET requirepass password']
  const fill = commands
    .map((command) => `REDISCLI_AUTH=${secrets.admin} redis-cli -p ${redis.port} ${command} > /dev/null\n`)
    .join('')
  await follow(blocks, node, (script) =>
    script.includes('redis://') ? fill + script.replace('10.0.0.7:6379', `127.0.0.1:${redis.port}`) : script,
  )
}

async function followOperating(blocks: readonly Block[], node: Node): Promise<void> {
  await using admin = clientOf(node.cluster)
  // The page on security has created this store.
  await admin.store('carts').set('eu/7', 'pear')
  await admin.store('carts').set('eu/8', 'plum')
  await follow(blocks, node)
}

/** Restores the backup that the page on operating has taken. */
async function followRecovery(blocks: readonly Block[], node: Node): Promise<void> {
  const mistake = '(trivet delete eu/7 --store carts; trivet set eu/8 fig --store carts) > /dev/null 2>&1\n'
  const isFullRestore = ({ text }: Block): boolean => /^trivet restore \S+$/m.test(text)
  await follow(
    blocks.filter((block) => !isFullRestore(block)),
    node,
    (script) => (/^trivet restore .*--dry-run/.test(script) ? mistake + script : script),
  )

  const empty = await startNode()
  await using _cluster = empty.cluster
  await follow(blocks.filter(isFullRestore), empty)
}

async function followSpin(blocks: readonly Block[], node: Node): Promise<void> {
  await save('spin.toml', textOf('docs/spin-and-mattermost.md', 'Run `spin up` with Trivet', 'toml'))
  await mkdir(join(directory, '.spin'))
  const database = new DatabaseSync(join(directory, '.spin/sqlite_key_value.db'))
  database.exec(`
    CREATE TABLE spin_key_value (store TEXT NOT NULL, key TEXT NOT NULL, value BLOB NOT NULL, PRIMARY KEY (store, key));
    INSERT INTO spin_key_value VALUES ('default', 'spin/a', x'61'), ('default', 'spin/b', x'62')`)
  database.close()
  await follow(blocks, node)
}

/** Runs the blocks in one shell, which stops at the first command that fails. */
async function follow(
  blocks: readonly Block[],
  node: Node,
  adapt: Adapt = (script) => script,
): Promise<void> {
  const scripts = blocks.map((block) => placed(adapt(scriptOf(block)), node))
  const session = ['exec 2>&1 < /dev/null\n', ...scripts.map((script) => `${script}printf '\\0'\n`)].join('')
  expect(session, 'an address that the test has not replaced').not.toMatch(/\b10\.0\.0\.\d/)
  const env = {
    PATH: `${join(directory, 'bin')}:${dirname(process.execPath)}:${process.env['PATH']}`,
    HOME: directory,
    NODE_COMPILE_CACHE: process.env['NODE_COMPILE_CACHE'],
    TRIVET_ENDPOINTS: node.cluster.urls.join(','),
    TRIVET_TOKEN: node.cluster.token,
  }
  const stdout = await new Promise<string>((done) => {
    execFile('bash', ['-ec', session], { cwd: directory, env, timeout: 200_000 }, (_, output) => done(output))
  })
  // Each block that succeeds ends its output with a zero byte.
  const outputs = stdout.split('\0')
  for (const [index, block] of blocks.entries()) {
    const output = outputs[index] ?? ''
    if (index === outputs.length - 1) expect.fail(`${placeOf(block)} has failed:\n${output}`)
    const shown = block.prints ?? promised(block.text).join('\n')
    if (shown !== '') expect.soft(masked(output), placeOf(block)).toMatch(patternOf(masked(shown)))
  }
}

function scriptOf({ language, text, prints, lastCommandFails }: Block): string {
  if (language === 'js' || language === 'ts') {
    const program = text.replace(
      /'trivet\/(sdk|testing)'/g,
      (_, part) => `'${join(root, 'src', part, 'index.ts')}'`,
    )
    return `cat > example.${language} <<'END'\n${program}END\nnode --no-warnings example.${language}\n`
  }
  if (language !== 'sh' && language !== 'bash') throw new Error(`This test cannot run "${language}"`)
  if (lastCommandFails) return text.replace(/(.+)\n$/, "if $1; then echo 'It was not refused.'; exit 1; fi\n")
  if (!prints?.includes('[y/N] y')) return text
  // `apply` shows values only on a terminal, which `script` provides.
  const onTerminal = "script --quiet --echo never --command '$&' /dev/null | tr -d '\\r'"
  return `{\n${text.replace(/^trivet apply .*/m, onTerminal)}} <<< y\n`
}

/** Replaces the ports of `trivet dev` with those of the node. */
function placed(script: string, { cluster, redisPort }: Node): string {
  return script
    .replaceAll('http://127.0.0.1:7001', cluster.urls[0] ?? '')
    .replace(/(?<=-p |port: |127\.0\.0\.1:)7201\b/g, String(redisPort))
}

/**
 * Hides what differs between runs, and what differs from a terminal. A terminal echoes the answer to a
 * question, and erases the lines of progress.
 */
function masked(output: string): string {
  return output
    .replace(/^((checked|sent) \d+ keys?|\d+ keys?, \d+ bytes)(, \d+ %)?\n/gm, '')
    .replace(/\d{4}-\d\d-\d\dT[\d:.]+Z/g, 'TIME')
    .replace(/(?<=expires in )\d+ min( \d+ s)?/g, 'DURATION')
    .replace(/(?<=revision |--to |--as-of )\d+/g, 'REVISION')
    .replace(/~[\w-]{22}/g, '~HASH')
    .replace(/(?<=\[y\/N\]) y?\n?/g, '\n')
    .trimEnd()
}

/**
 * `...` is any text within one line. The widths of columns may differ. A line break may be missing, because
 * `trivet get` ends a value with a line break only on a terminal.
 */
function patternOf(shown: string): RegExp {
  const parts = shown.split('...').map((part) => part.replace(/[.*+?^${}()|[\]\\]/g, '\\$&'))
  return new RegExp(`^${parts.join('.*').replace(/ {2,}/g, ' {2,}').replaceAll('\n', '\\n?')}$`)
}

function loginRule(): string {
  return textOf('docs/security.md', 'Set up a login', 'yaml').replace('https://id.example.com', issuer.url)
}

async function startNode(settings: object = {}): Promise<Node> {
  const redisPort = await freePorts(1)
  const listen = { redis: `127.0.0.1:${redisPort}` }
  const cluster = await startProcessCluster({ nodes: 1, threads: 0, settings: { ...settings, listen } })
  return { cluster, redisPort }
}

function save(name: string, text: string): Promise<void> {
  return writeFile(join(directory, name), text)
}
