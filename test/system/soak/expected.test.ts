// Tests the soak test's model of the values that keys must have.

import { expect, it } from 'vitest'
import { ExpectedValues, type Name, nameOf } from './expected.ts'

/** Writes a new value with the given outcome, and returns the value's name. */
async function write(expected: ExpectedValues, outcome: 'acknowledged' | 'unknown'): Promise<Name> {
  let name: Name
  const writing = expected.set('key', 100, async (value) => {
    name = nameOf(value)
    if (outcome === 'unknown') throw new Error('no response')
  })
  await (outcome === 'unknown' ? expect(writing).rejects.toThrow('no response') : writing)
  return name
}

it("the soak test's checker rejects a stale value, a missing key, and a key that was never written", async () => {
  const expected = new ExpectedValues()
  const old = await write(expected, 'acknowledged')
  const current = await write(expected, 'acknowledged')
  expected.checkAll(new Map([['key', current]]))
  expect(() => expected.check('key', old)).toThrow()
  expect(() => expected.checkAll(new Map())).toThrow()
  expect(() => expected.checkAll(new Map(Object.entries({ key: current, other: old })))).toThrow()
})

it("the soak test's checker allows a write that got no response to take effect late, but only once", async () => {
  const expected = new ExpectedValues()
  const late = await write(expected, 'unknown')
  const overtaken = await write(expected, 'acknowledged')
  expected.check('key', overtaken)
  expected.check('key', late)
  expect(() => expected.check('key', overtaken)).toThrow()
  await write(expected, 'acknowledged')
  expect(() => expected.check('key', late)).toThrow()
})
