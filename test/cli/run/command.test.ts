// Tests the defaults of `trivet run`. `command.slow.test.ts` tests what its flags do to a process.

import { expect, it } from 'vitest'
import { createProgram } from '../../../src/cli/program.ts'

it('trivet run gives its command 10 s between SIGTERM and SIGKILL by default, as docs/command-line.md says', () => {
  const program = createProgram(
    () => undefined,
    () => undefined,
  )
  const run = program.commands.find((command) => command.name() === 'run')
  expect(run?.opts()).toMatchObject({ grace: '10s' })
})
