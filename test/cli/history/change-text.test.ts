// Tests how `trivet history` formats changes, and how its flags parse a point in time.

import { expect, it } from 'vitest'
import { changeLines } from '../../../src/cli/history/change-text.ts'
import { parseHistoryPoint } from '../../../src/cli/history/point.ts'

function linesOf(before: string, after: string, key = 'k'): string[] {
  const version = (text: string) => ({
    revision: 1,
    size: text.length,
    contentType: 'a/b',
    value: new TextEncoder().encode(text),
  })
  return changeLines(
    {
      type: 'set',
      revision: 7,
      time: new Date(0),
      by: 'bot',
      key,
      before: version(before),
      after: version(after),
    },
    'diff',
  )
}

it('escapes keys and values so that they cannot control a terminal or fake a change', () => {
  expect(linesOf('a\n', 'a\n8  forged\u001b[2J\r\u202e\n', 'k\n9')).toEqual([
    '7  1970-01-01T00:00:00.000Z  set     bot  "k\\n9"',
    '    @@ line 1',
    '     a',
    '    +8  forged\\u001b[2J\\r\\u202e',
  ])
})

it('trivet history shortens the diff of a very long line to the changed part, and shows only the size of a binary value', () => {
  const start = 'x'.repeat(100_000)
  expect(linesOf(`${start}1`, `${start}2`).at(-1)).toBe(`    +...${'x'.repeat(40)}2`)
  expect(linesOf('\0\0', 'a').slice(1)).toEqual(['    -(2 bytes of a/b)', '    +a'])
  expect(linesOf('a\n'.repeat(5000), 'b\n'.repeat(5000)).length).toBeLessThan(100)
})

it.each([
  '2027-01-31T12:00Z',
  '2027-01-31 13:00:00 +0100',
  '2027-01-31 13:00:00,000000000+01:00',
  '2027-01-31 12:00 UTC',
])('trivet history accepts a timestamp with a time zone in several common formats: %s', (text) => {
  expect(new Date(parseHistoryPoint(text))).toEqual(new Date('2027-01-31T12:00:00Z'))
})

it.each(['2027-01-31', '2027-01-31T12:00', '12:00'])(
  'trivet history refuses a date or time without a time zone as ambiguous: %s',
  (text) => {
    expect(() => parseHistoryPoint(text)).toThrow('ambiguous')
  },
)
