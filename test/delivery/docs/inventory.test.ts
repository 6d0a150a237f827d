// Every command and program in the manual is run by a test, or marked as not run.

import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import {
  blocksOf,
  isRunnable,
  manualPages,
  parseBlocks,
  partsByTest,
  placeOf,
  selects,
  testOf,
} from '../../support/manual-blocks.ts'

const root = join(import.meta.dirname, '../../..')
const runnable = manualPages().flatMap(blocksOf).filter(isRunnable)

it('every runnable code block in the docs is assigned to a test that runs it, or is marked as not run', () => {
  expect(runnable.length).toBeGreaterThan(200)
  const forgotten = runnable.filter((block) => !block.isMarkedNotRun && testOf(block) === undefined)
  const advice =
    'assign these blocks in test/support/manual-blocks.ts, or mark them with <!-- not run: REASON -->'
  expect(forgotten.map(placeOf), advice).toEqual([])
})

it('no shell block has a comment, because an interactive zsh takes it for arguments', () => {
  expect(
    runnable.filter(({ language, text }) => language === 'sh' && /(^| )# /m.test(text)).map(placeOf),
  ).toEqual([])
})

it.each(Object.entries(partsByTest))(
  'each test file that is meant to run code blocks from the docs really loads those blocks: %s',
  (test, parts) => {
    expect(readFileSync(join(root, test), 'utf8')).toContain('examplesFor(import.meta.filename)')
    const assigned = runnable.filter((block) => testOf(block) === test)
    expect(parts.filter((part) => !assigned.some((block) => selects(part, block)))).toEqual([])
  },
)

it.each(manualPages())(
  "the parser for the docs' examples finds every fenced code block of a page: %s",
  (page) => {
    const fences = readFileSync(join(root, page), 'utf8').match(/^[ >]*(```|~~~)/gm) ?? []
    const found = blocksOf(page).flatMap(({ text, prints }) =>
      prints === undefined ? [text] : [text, prints],
    )
    expect(found.length * 2).toBe(fences.length)
  },
)

it('the parser for the docs\' examples reads each code block with its expected output and its "not run" or "fails" comment', () => {
  const markdown = [
    '## Steps',
    '1. Try it:',
    '   <!-- fails: the last command -->',
    '   ```sh\n   # no heading\n   false\n   ```',
    '   ```text\n   refused\n   ```',
    '### Later',
    '<!-- not run: it needs Docker -->',
    '```sh\ndocker ps\n```',
    'An illustration:',
    '```text\nup\n```',
  ].join('\n\n')
  expect(parseBlocks('page.md', markdown)).toMatchObject([
    {
      line: 7,
      text: '# no heading\nfalse\n',
      prints: 'refused\n',
      lastCommandFails: true,
      isMarkedNotRun: false,
    },
    { section: 'Steps', heading: 'Later', prints: undefined, isMarkedNotRun: true },
    { language: 'text', isMarkedNotRun: false },
  ])
})
