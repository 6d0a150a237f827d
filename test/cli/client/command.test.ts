// The tables that commands print.

import { expect, it } from 'vitest'
import { formatTable } from '../../../src/cli/client/command.ts'

it('formats a table with more rows than a call takes arguments', () => {
  const rows = Array<string[]>(150_000).fill(['a'])
  expect(formatTable(['KEY'], rows)).toHaveLength('KEY'.length + 2 * rows.length)
})
