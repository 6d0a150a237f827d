// Tests which keys `trivet run` turns into environment variables.

import { spawnSync } from 'node:child_process'
import { expect, it } from 'vitest'
import { variablesOf } from '../../../src/cli/run/variables.ts'
import { withValueReaders } from '../../../src/sdk/model/entry.ts'

function variables(
  values: Record<string, string | Buffer>,
  contentType = 'text/plain',
  allowed: string[] = [],
) {
  const entries = Object.entries(values).map(
    ([name, value]) =>
      [
        name,
        withValueReaders({
          key: `p/${name}`,
          value: new Uint8Array(Buffer.from(value)),
          contentType,
          revision: 1,
        }),
      ] as const,
  )
  return variablesOf(entries, allowed)
}

it('trivet run passes values to environment variables unchanged, except that it unquotes a JSON string', () => {
  const values = { A: '"a\\nb"', B: '12345678901234567890', C: '{"a": 1}', D: '"', E: '', F: '$(id)\n' }
  expect(Object.fromEntries(variables(values).valueByName)).toEqual(values)
  expect(Object.fromEntries(variables(values, 'application/json').valueByName)).toEqual({
    ...values,
    A: 'a\nb',
  })
})

it('trivet run skips and reports keys that are not valid environment variable names, and silently ignores the keys of locks', () => {
  const names = ['', 'a/b', '1a', 'PATH=x', 'BASH_FUNC_ls%%', 'A\n', 'ä']
  const keys = Object.fromEntries([...names, 'job/.lock/1'].map((name) => [name, '']))
  expect(variables(keys)).toEqual({
    valueByName: new Map(),
    skippedKeys: names.map((name) => `p/${name}`),
    nullKeys: [],
    refusalReasons: [],
  })
})

it('distinguishes a JSON null from the text "null"', () => {
  expect(variables({ A: 'null', B: '"null"' }, 'application/json').nullKeys).toEqual(['p/A'])
  expect(variables({ A: 'null' }).nullKeys).toEqual([])
})

it.each([
  'LD_PRELOAD',
  'NODE_OPTIONS',
  'PATH',
  'Path',
  'BASH_ENV',
  'PYTHONPATH',
  'npm_config_script_shell',
  'TRIVET_TOKEN',
])('trivet run refuses to set a dangerous environment variable unless --allow names it: %s', (name) => {
  expect(variables({ [name]: 'x' }, 'text/plain', ['HOME'])).toMatchObject({
    valueByName: new Map(),
    refusalReasons: [expect.stringContaining(`--allow ${name}`)],
  })
  expect(variables({ [name]: 'x' }, 'text/plain', [name]).valueByName).toEqual(new Map([[name, 'x']]))
})

it('accepts common variable names such as NODE_ENV and PORT', () => {
  const names = ['NODE_ENV', 'PORT', 'DATABASE_URL', 'GIT_SHA', 'UPLOAD_PATH', 'HOME_URL', 'TZ']
  expect([...variables(Object.fromEntries(names.map((name) => [name, '']))).valueByName.keys()]).toEqual(
    names,
  )
})

it('refuses values that are not text', () => {
  const values = { A: 'a\0b', B: Buffer.from([0xff]), C: '"\\u0000"', D: '"\\ud800"' }
  expect(variables(values, 'application/json').refusalReasons).toEqual(
    Object.keys(values).map((name) => `p/${name} must be UTF-8 without a null byte`),
  )
})

it('trivet run refuses a value above 128 KiB, or variables above 512 KiB in total, so that the command can still start', () => {
  const longest = 'x'.repeat(128 * 1024 - 3)
  const most = { A: longest, B: longest, C: longest, D: longest.slice(32) }
  expect(variables(most).refusalReasons).toEqual([])
  expect(spawnSync('/bin/sh', ['-c', ':'], { env: most }).status).toBe(0)
  expect(variables({ A: `${longest}x` }).refusalReasons).toEqual([
    'p/A exceeds the 128.0 KiB of one variable',
  ])
  expect(variables({ ...most, E: '' }).refusalReasons).toEqual(['the variables together exceed 512.0 KiB'])
})
