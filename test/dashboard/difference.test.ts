// Tests the diff that the dashboard shows between two values.

import * as fc from 'fast-check'
import { expect, it } from 'vitest'
import { diffTexts, withOnlyContext } from '../../src/dashboard/difference.ts'

it('the diff compares single-line texts by word, and multi-line texts by line', () => {
  expect(diffTexts('{"items":3,"owner":"ann"}', '{"items":14,"owner":"ann"}')).toEqual([
    { type: 'same', text: '{"items":' },
    { type: 'removed', text: '3' },
    { type: 'added', text: '14' },
    { type: 'same', text: ',"owner":"ann"}' },
  ])
  expect(diffTexts('a\nb\nc', 'a\nc')).toEqual([
    { type: 'same', text: 'a\n' },
    { type: 'removed', text: 'b\n' },
    { type: 'same', text: 'c' },
  ])
})

it('both original texts can be rebuilt from their diff', async () => {
  const text = fc.string({ unit: fc.constantFrom('a', 'b', ' ', '\n', '"', '7'), maxLength: 40 })
  await fc.assert(
    fc.property(text, text, (before, after) => {
      const without = (type: 'removed' | 'added') =>
        diffTexts(before, after)
          .filter((part) => part.type !== type)
          .map((part) => part.text)
          .join('')
      expect(without('added')).toBe(before)
      expect(without('removed')).toBe(after)
    }),
  )
})

it('a diff with too many edits is shown as one replacement', () => {
  const text = (word: string) =>
    `first\n${Array.from({ length: 2000 }, (_, at) => `${word}\n${at}\n`).join('')}`
  expect(diffTexts(text('a'), text('b')).map(({ type }) => type)).toEqual([
    'same',
    'removed',
    'added',
    'same',
  ])
})

it('a diff shortens long unchanged parts to their context, and says how many lines it leaves out', () => {
  const shown = (before: string, after: string) =>
    withOnlyContext(diffTexts(before, after))
      .map(({ text }) => text)
      .join('')
  const between = (lineCount: number) => '=\n'.repeat(lineCount)
  expect(shown(`a\n${between(9)}b`, `A\n${between(9)}B`)).toBe(`a\nA\n${between(9)}bB`)
  expect(shown(`a\n${between(10)}b`, `A\n${between(10)}B`)).toBe(
    `a\nA\n${between(3)}… 4 unchanged lines …\n${between(3)}bB`,
  )
  expect(shown(`${'= '.repeat(200)}a`, `${'= '.repeat(200)}A`)).toBe(`${'= '.repeat(200)}aA`)
  expect(shown(`${'= '.repeat(201)}a`, `${'= '.repeat(201)}A`)).toBe(` … ${'= '.repeat(100)}aA`)
  expect(shown(between(50), between(50))).toBe(between(50))
})
