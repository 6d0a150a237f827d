// The file name that the dashboard gives the download of a value.

import { expect, it } from 'vitest'
import { fileNameOf } from '../../../src/dashboard/keys/value-file.ts'

it.each([
  ['a path', '..\\..\\img/logo.png', '_.._img_logo.png'],
  ['a hidden file', ' .profile', 'profile'],
  ['dots only', '..', 'value'],
  ['invisible characters', 'a\n\u202egnp.exe', 'a__gnp.exe'],
  ['4,000 bytes', `${'🍐'.repeat(999)}.png`, `${'🍐'.repeat(49)}.png`],
])('makes a plain file name of a key with %s', (_, key, name) => {
  expect(fileNameOf(key)).toBe(name)
})
