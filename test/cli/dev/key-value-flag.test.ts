// Tests that `trivet dev` rejects an invalid `--key-value` before it starts anything.

import { readdir } from 'node:fs/promises'
import { expect, it } from 'vitest'
import { temporaryDirectory, trivet } from '../../support/cli-process.ts'

it.each(['greeting', '=hello', ''])(
  'trivet dev rejects a --key-value argument that does not have the form KEY=VALUE: %j',
  async (text) => {
    const cwd = await temporaryDirectory()
    const { status, stderr } = await trivet(['dev', '--key-value', text], { cwd })
    expect(status).toBe(2)
    expect(stderr).toContain('Expected KEY=VALUE.')
    expect(await readdir(cwd)).toEqual([])
  },
)
