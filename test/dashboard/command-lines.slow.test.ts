// Pastes the dashboard's example commands into real shells, and checks that every key arrives unchanged.

import { execFileSync, spawnSync } from 'node:child_process'
import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { describe, expect, it, onTestFinished } from 'vitest'
import { createProgram } from '../../src/cli/program.ts'
import { folderCommands, keyCommands, watchCommands } from '../../src/dashboard/command-lines.ts'
import { hasHiddenCharacters } from '../../src/protocol/hidden-characters.ts'
import { connect } from '../../src/sdk/index.ts'
import { Random } from '../../src/testing/simulator/random.ts'
import { startOpenApiFixture } from '../api/openapi-fixture.ts'
import { secrets } from '../support/bootstrap.ts'
import { shell as inBash, temporaryDirectory } from '../support/cli-process.ts'

const place = { baseUrl: 'http://node.invalid', store: 'shop', hasHistory: true, mayWrite: true }
const parts = [...`'"\\$\`;#&|<>(){}[]*?~!%=^ -./\n\r\t\x03\x15\x1b\x7fa1é\u202e\uf600😀`, '..', '$(', '--']
const random = new Random(1)
const names = [
  ...['--endpoint=http://other.invalid', '--version', '-V', '--help', '--', '-', '%self', '~', '=ls'],
  ...["a\\';echo RAN;#", 'a\\', 'a\n', '\r', '..', '../../../tokens', 'a//b', 'a/./b', 'é'.repeat(2000)],
  ...Array.from({ length: 20 }, () => Array.from({ length: 8 }, () => random.pick(parts)).join('')),
]

/**
 * Shell functions that stand in for `trivet` and `curl`. They print their null-terminated arguments, and then
 * END.
 */
const stubs = {
  sh: ['trivet', 'curl'].map((name) => `${name}() { printf '%s\\0' ${name} "$@" END; }`),
  fish: ['trivet', 'curl'].map((name) => `function ${name}; printf '%s\\0' ${name} $argv END; end`),
}

async function paste(shell: keyof typeof stubs, lines: readonly string[]): Promise<string[][]> {
  const file = join(await temporaryDirectory(), 'lines')
  await writeFile(file, `${[...stubs[shell], ...lines].join('\n')}\n`)
  const env = { PATH: process.env['PATH'], LANG: 'C.UTF-8', TRIVET_TOKEN: 'secret' }
  const output = execFileSync(shell, shell === 'fish' ? ['--no-config', file] : [file], {
    env,
    encoding: 'utf8',
  })
  const calls = output.split('\0END\0')
  expect([calls.pop(), calls.length]).toEqual(['', lines.length])
  return calls.map((call) => call.split('\0'))
}

/** The keys and prefixes that the real parser finds in the arguments of `trivet`. */
async function parsed(args: readonly string[]): Promise<unknown> {
  const program = createProgram(
    () => undefined,
    () => undefined,
  )
  const command = program.commands.find((one) => one.name() === args[0])?.action(() => undefined)
  await program.parseAsync(args, { from: 'user' })
  const { store, endpoint, prefix = [] } = command?.opts() ?? {}
  return { store, endpoint, names: [...(command?.args ?? []), ...prefix] }
}

/** The keys and prefixes in the request that curl would send. `URL` resolves dots in a path, as curl does. */
function requested(args: readonly string[]): unknown {
  const { origin, pathname, searchParams } = new URL(args.at(-1) ?? '')
  expect([origin, args[1]]).toEqual([place.baseUrl, 'Authorization: Bearer secret'])
  if (pathname === '/v1/batch') {
    const [{ store, key }] = JSON.parse(args.at(-2) ?? '').operations
    return { store, names: [key] }
  }
  const [, store, key] = /^\/v1\/stores\/(\w+)\/(?:keys|watch)(?:\/(.*))?$/.exec(pathname) ?? []
  return { store, names: key === undefined ? searchParams.getAll('prefix') : [decodeURIComponent(key)] }
}

const linesFor = (name: string) =>
  [keyCommands, folderCommands, watchCommands].flatMap((of) => of(place, name))

describe.each(['sh', 'fish'] as const)("the dashboard's example commands, pasted into %s", (shell) => {
  it('pass any key name through the shell unchanged, whatever special characters it has', async ({
    skip,
  }) => {
    skip(spawnSync(shell, ['-c', 'true']).status !== 0, `no ${shell} here: run .ci/install`)
    const lines = [...names, 'a\0b'].flatMap((name) => linesFor(name).map((line) => ({ name, line })))
    const calls = await paste(
      shell,
      lines.map(({ line }) => line),
    )
    for (const [at, [program, ...args]] of calls.entries()) {
      const { name, line } = lines[at] ?? {}
      expect(await (program === 'curl' ? requested : parsed)(args), line).toEqual({
        store: 'shop',
        names: [name],
      })
    }
  })
})

it('the trivet and curl examples both read a key from a real node, even if the key cannot be part of a URL', async () => {
  const fixture = await startOpenApiFixture({ isEmpty: true })
  onTestFinished(() => fixture.close())
  const baseUrl = fixture.api.address.url
  await using client = connect({ endpoints: [baseUrl], token: secrets.admin, timeout: '60s' })
  const key = "--help/../it's\\"
  await client.store('default').set(key, 'pear')
  const lines = keyCommands({ baseUrl, store: 'default' }, key).join('\n')
  const env = { TRIVET_ENDPOINTS: baseUrl, TRIVET_TOKEN: secrets.admin }
  expect(String((await inBash(lines, { env })).stdout)).toMatch(new RegExp(`^pear.*"${btoa('pear')}"`))
})

it('contain no control or invisible characters except newlines', () => {
  expect(names.flatMap(linesFor).filter((line) => hasHiddenCharacters(line.replaceAll('\n', '')))).toEqual([])
})

it('have no --prefix when they are for a whole store, and none of them deletes keys', () => {
  expect(folderCommands(place, '')).toEqual([
    'trivet keys --store shop',
    'curl -H "Authorization: Bearer $TRIVET_TOKEN" http://node.invalid/v1/stores/shop/keys',
    'trivet history --store shop',
    'trivet revert --store shop --all --to 30m --dry-run',
  ])
})
