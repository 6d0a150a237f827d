// Tests that names which other users have chosen are shown safely on a terminal.

import { expect, it, onTestFinished } from 'vitest'
import { formatTable } from '../../src/cli/client/command.ts'
import { formatEvent, formatLongEvent } from '../../src/cli/commands/watch.ts'
import { escapeControls, jsonLine, printable, terminalText } from '../../src/cli/terminal-text.ts'
import { formatDetails } from '../../src/protocol/audit.ts'

it.each(['cart/7', 'grüße', 'two words', "it's", '日本', '😀', '\\n'])(
  'a printable name is shown unchanged: %s',
  (name) => expect(printable(name)).toBe(name),
)

it.each([
  ['a\nb', '"a\\nb"'],
  ['\u001b[2J', '"\\u001b[2J"'],
  ['\u009b2J', '"\\u009b2J"'],
  ['nul\0', '"nul\\u0000"'],
  ['txt.\u202eexe', '"txt.\\u202eexe"'],
  ['zero\u200bwidth', '"zero\\u200bwidth"'],
  ['\u{e0041}', '"\\udb40\\udc41"'],
  ['line\u2028end', '"line\\u2028end"'],
  ['"a"', '"\\"a\\""'],
])(
  'a name is printed as a JSON string if it has invisible characters or begins with a quote: %j',
  (name, shown) => {
    expect(printable(name)).toBe(shown)
    expect(JSON.parse(shown)).toBe(name)
  },
)

it('a watch event is printed on one line, even if its key contains a newline', () => {
  const event = { type: 'delete', id: '1', key: 'a\nb', revision: 7 } as const
  expect(formatEvent(event, printable)).toBe('delete 7 "a\\nb"')
  expect(formatLongEvent({ ...event, time: new Date(0), by: 'bot' })).toBe(
    'delete 7 "a\\nb"  at 1970-01-01T00:00:00.000Z by bot',
  )
  expect(formatEvent(event, String)).toBe('delete 7 a\nb')
})

it('text for a terminal keeps its newlines, but its escape sequences are neutralized', () => {
  expect(escapeControls('one\ntwo \u001b]0;title\u0007')).toBe('one\ntwo \\u001b]0;title\\u0007')
})

it.each(['a\tb\r\nc\n', '👩‍👩‍👧 ❤️ 🏴󠁧󠁢󠁳󠁣󠁴󠁿', 'می\u200cخواهم\u200f', '\ufeff\\u001b'])(
  'a value for a terminal keeps its tabs, line ends, joiners and marks: %j',
  (text) => expect(terminalText(Buffer.from(text))).toBe(text),
)

it.each([
  ['admin\rguest\r', 'admin\\u000dguest\\u000d'],
  ['\u001b]52;c;eA==\u0007', '\\u001b]52;c;eA==\\u0007'],
  ['\0\b\v\f\u000e\u007f\u009b', '\\u0000\\u0008\\u000b\\u000c\\u000e\\u007f\\u009b'],
  ['\u202a\u202e\u2066\u2069', '\\u202a\\u202e\\u2066\\u2069'],
])('a value for a terminal has escapes for what the terminal would act on: %j', (text, shown) => {
  expect(terminalText(Buffer.from(text))).toBe(shown)
})

it('a byte that is not UTF-8 does not reach a terminal, which could take it for a control character', () => {
  expect(terminalText(Uint8Array.of(0x9b, 0x32, 0x4a))).toBe('\ufffd2J')
})

it('a newline in a table cell is escaped, so that it cannot forge a row', () => {
  expect(formatTable(['KEY'], [['a\nb\u009b']])).toBe('KEY\na\\nb\\u009b')
})

it('a right-to-left override in the details of an audit entry is escaped', () => {
  expect(formatDetails({ prefix: 'a\u202eb' })).toBe('prefix="a\\u202eb"')
})

it.each([
  [true, '"\\u009b\\u202e"'],
  [false, '"\u009b\u202e"'],
])('escapes hidden characters in JSON only for a terminal (is a terminal: %s)', (isTTY, line) => {
  const before = process.stdout.isTTY
  onTestFinished(() => void Object.assign(process.stdout, { isTTY: before }))
  process.stdout.isTTY = isTTY
  expect(jsonLine('\u009b\u202e')).toBe(line)
})
