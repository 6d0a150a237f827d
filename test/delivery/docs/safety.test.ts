// Every rule of `docs/internals/safety.md` gives its reason, and has a test that names the rule in its title.

import { globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'

const root = join(import.meta.dirname, '../../..')
const read = (path: string) => readFileSync(join(root, path), 'utf8')

/** The text of each rule by its number. */
const rules = new Map(
  read('docs/internals/safety.md')
    .split(/^(?=\d+\. )/m)
    .slice(1)
    .map((text) => [text.slice(0, text.indexOf('.')), text]),
)

/** A title names its rules at its end, or before the colon that introduces its case. */
function rulesTestedIn(path: string): readonly string[] {
  return [...read(path).matchAll(/ \(rules? ([\d, ]+)\)(?:['"`],|: )/g)].flatMap(([, list = '']) =>
    list.split(', '),
  )
}

it('every safety rule has a test, and no test names a rule that does not exist', () => {
  const tested = globSync('test/**/*.ts', { cwd: root }).flatMap(rulesTestedIn)
  expect(rules.size).toBeGreaterThan(0)
  expect(new Set(tested)).toEqual(new Set(rules.keys()))
})

it('the docs give a reason and a test file for each safety rule', () => {
  const lacking = [...rules].filter(([number, text]) => {
    const [, path] = /_Reason:_ .+_Test:_ `(.+?)`/s.exec(text) ?? []
    return path === undefined || !rulesTestedIn(path).includes(number)
  })
  expect(lacking.map(([number]) => number)).toEqual([])
})
