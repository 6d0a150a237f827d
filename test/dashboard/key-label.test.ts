// The labels of keys that have invisible or misleading characters.

import { expect, it } from 'vitest'
import { boundedKeyLabel, keyLabel, plainTokenName } from '../../src/dashboard/key-label.ts'

it('gives different labels to keys that would look alike', () => {
  const keys = [
    '',
    ' ',
    'a b',
    'a  b',
    'a b ',
    'a␣b ',
    'a\nb',
    '"a\\nb"',
    'a\u00a0b',
    'a\u200b b',
    'a b\ufe0f',
    'a b\u3164',
    '\u202eb a',
    'é',
    'e\u0301',
  ]
  const labels = keys.map(keyLabel)
  expect(new Set(labels).size).toBe(keys.length)
  for (const label of labels) expect(label).toMatch(/^([!-~␣é]+|a b)$/)
  expect(keyLabel('Köln/東京 😀')).toBe('Köln/東京 😀')
})

it("keeps both ends of a very long key, and drops the hash of a user's token", () => {
  expect(boundedKeyLabel(`a${'x'.repeat(500)}z`)).toMatch(/^ax{79}…x{78}z$/)
  expect([`users:ann~${'h'.repeat(22)}`, 'job~1'].map(plainTokenName)).toEqual(['users:ann', 'job~1'])
})
