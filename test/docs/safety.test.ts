// Every rule of `docs/internals/safety.md` has a test that names it in its title.

import { globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'

const root = join(import.meta.dirname, '../..')
const read = (path: string) => readFileSync(join(root, path), 'utf8')

it('has a test for every safety rule, and none for a rule that does not exist', () => {
  const rules = [...read('docs/internals/safety.md').matchAll(/^(\d+)\. /gm)].map(([, rule]) => rule)
  const tested = globSync('test/**/*.ts', { cwd: root }).flatMap((path) =>
    [...read(path).matchAll(/ \(rules? ([\d, ]+)\)['"`],/g)].flatMap(([, list = '']) => list.split(', ')),
  )
  expect(rules).not.toEqual([])
  expect(new Set(tested)).toEqual(new Set(rules))
})
