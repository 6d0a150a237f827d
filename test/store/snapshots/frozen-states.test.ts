// Readers may close a frozen state at any moment without damaging the state.

import { existsSync } from 'node:fs'
import { Readable } from 'node:stream'
import { setImmediate as turn } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { openLevel } from '../../../src/store/apply/open.ts'
import { set, TestStates } from '../fixtures.ts'

it('reports a frozen state that is closed during a read as closed, not damaged', async () => {
  await using testStates = new TestStates()
  const level = await openLevel(await testStates.directory(), { largeBytes: 40, fullBytes: 20_000 })
  const machine = await testStates.open(level)
  await machine.run(...Array.from({ length: 600 }, (_, n) => set(`key-${n}`, 'x'.repeat(1000))))
  for (let turns = 0; turns < 8; turns++) {
    const read = await machine.state.reads.openRead([{ store: 'default' }], { limit: 500, maxBytes: 2 ** 20 })
    const pages = Promise.allSettled([Readable.from(read.pages()).toArray()])
    for (let n = 0; n < turns; n++) await turn()
    await read.close()
    await pages
    expect(testStates.failures).toEqual([])
  }
  await machine.state.recompute()
})

// The check of all rows opens its copy late, perhaps while the state closes. New files would make the removal, and so the close, fail.
it('does not open a frozen copy once its removal has begun', async () => {
  await using testStates = new TestStates()
  const level = await openLevel(await testStates.directory())
  await testStates.open(level)
  const frozen = await level.freeze()
  const closing = frozen.close()
  await expect(frozen.open()).rejects.toThrow()
  await closing
  await expect(frozen.open()).rejects.toThrow()
  expect(existsSync(frozen.directory ?? '.')).toBe(false)
})
