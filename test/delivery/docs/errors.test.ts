// Compares the manual's tables of errors with the errors that a node may send.

import { readFileSync } from 'node:fs'
import { expect, it } from 'vitest'
import { errorStatuses, redisErrors } from '../../system/requests/documented.ts'

function read(path: string): string {
  return readFileSync(new URL(`../../../${path}`, import.meta.url), 'utf8')
}

function quoted(text: string): string[] {
  return [...text.matchAll(/`([\w-]+)`/g)].map(([, word = '']) => word)
}

it('docs/rest.md gives each error code its HTTP status', () => {
  const rows = [...read('docs/rest.md').matchAll(/^\| (?!500)([45]\d\d) +\|([^|]*)/gm)]
  const statuses = rows.flatMap(([, status, codes = '']) =>
    quoted(codes).map((code) => [code, Number(status)] as const),
  )
  expect(new Map(statuses)).toEqual(errorStatuses)
})

it('docs/redis.md lists exactly the codes of Redis errors', () => {
  const [, section = ''] = read('docs/redis.md').split(/^## Errors$/m)
  const rows = [...section.matchAll(/^\| ((?:`[A-Z]+` )+)/gm)]
  expect(new Set(rows.flatMap(([, codes = '']) => quoted(codes)))).toEqual(redisErrors)
})
