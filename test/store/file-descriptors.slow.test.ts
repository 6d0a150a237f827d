// Tests that a process without free file descriptors refuses long reads and delays writes, and that its state
// stays intact.

import { execFile } from 'node:child_process'
import { promisify } from 'node:util'
import { expect, it } from 'vitest'

const program = `
import { closeSync, openSync } from 'node:fs'
import { openLevel } from '../../src/store/apply/open.ts'
import { set, TestStates } from '../support/state-fixtures.ts'

const testStates = new TestStates()
// Each batch needs a new value file.
const machine = await testStates.open(await openLevel(await testStates.directory(), { largeBytes: 40, fullBytes: 1 }))
const write = (key) => machine.run(set(key, 'x'.repeat(100))).then(() => machine.state.flush())
await write('a')
const taken = []
try {
  for (;;) taken.push(openSync('/dev/null'))
} catch (error) {
  if (error.code !== 'EMFILE') throw error
}
const written = write('b')
// The descriptors are released one at a time, so that each step of a checkpoint read reaches the limit.
const timer = setInterval(() => taken.length > 0 && closeSync(taken.pop()), 60)
await written
const answers = new Set()
while (!answers.has('read')) {
  const read = machine.state.copies.snapshot()
  answers.add(await read.then((snapshot) => snapshot.close()).then(() => 'read', (error) => error.code))
  if (testStates.failures.length > 0) break
}
clearInterval(timer)
for (const descriptor of taken) closeSync(descriptor)
await machine.state.verifyRows()
console.log(JSON.stringify({ answers: [...answers], failures: testStates.failures, checkpoints: machine.state.copies.openCheckpoints }))
await testStates[Symbol.asyncDispose]()
`

it('does not treat running out of file descriptors as corruption', async () => {
  const command = [
    '-c',
    'ulimit -n 256 && exec "$@"',
    'sh',
    process.execPath,
    '--input-type=module',
    '-e',
    program,
  ]
  const { stdout } = await promisify(execFile)('sh', command, { cwd: import.meta.dirname, timeout: 60_000 })
  const { answers, ...rest } = JSON.parse(stdout) as { readonly answers: readonly string[] }
  expect(answers.filter((answer) => answer !== 'overloaded')).toEqual(['read'])
  expect(rest).toEqual({ failures: [], checkpoints: 0 })
})
