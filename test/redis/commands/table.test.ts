// Compares the table of Redis commands with the manual.

import { readFileSync } from 'node:fs'
import { expect, it } from 'vitest'
import { commandTable } from '../../../src/redis/commands/table.ts'

it('docs/redis.md lists exactly the Redis commands that Trivet supports', () => {
  const page = readFileSync(new URL('../../../docs/redis.md', import.meta.url), 'utf8')
  const [, table = ''] = /## Commands\n.*?\n(\|.*?)\n\n/s.exec(page) ?? []
  const claimed = [...table.matchAll(/`([A-Z_]+)`(?: \(`(.*?)`\))?/g)].flatMap(
    ([, name = '', subcommands]) =>
      subcommands === undefined ? [name] : subcommands.split(' ').map((sub) => `${name}|${sub}`),
  )
  expect(claimed.sort()).toEqual([...commandTable.keys()].sort())
})
