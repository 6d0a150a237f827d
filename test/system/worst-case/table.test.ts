// Checks that the worst-case table leaves out no route and no Redis command.

import { readFileSync } from 'node:fs'
import { expect, test } from 'vitest'
import { commandTable } from '../../../src/redis/commands/table.ts'
import { ofRedis, ofRoutes, unmeasuredRoutes } from './table.ts'

test('every REST route has a worst-case cost test, or is listed as not measured', () => {
  // `test/api/rest-examples.slow.test.ts` compares this table with the routes of the server.
  const page = readFileSync(new URL('../../../docs/rest.md', import.meta.url), 'utf8')
  const [, table = ''] = /^## All routes\n(.*?)\n## /ms.exec(page) ?? []
  const routes = [...table.matchAll(/^\| `([A-Z, ]+) (\S+)`/gm)].flatMap(([, methods = '', path]) =>
    methods.split(', ').map((method) => `${method} ${path}`),
  )
  expect([...Object.values(ofRoutes).flat(), ...unmeasuredRoutes].sort()).toEqual(routes.sort())
})

test('every Redis command has an entry in the table of worst-case cost tests', () => {
  expect(Object.values(ofRedis).flat().sort()).toEqual([...commandTable.keys()].sort())
})
