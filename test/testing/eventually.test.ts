// Tests both forms of `eventually`, in virtual time. If it resolved too early, most other tests would pass
// without checking anything.

import { describe, expect, it } from 'vitest'
import { eventually } from '../../src/testing/eventually.ts'
import { inVirtualTime } from '../support/virtual-time.ts'

describe('waiting for an assertion', () => {
  it(
    'eventually repeats an assertion until it passes',
    inVirtualTime(async () => {
      let calls = 0
      await eventually(() => expect(++calls).toBe(3))
      await eventually(async () => expect(++calls).toBe(6))
      expect(calls).toBe(6)
    }),
  )

  it(
    "eventually rejects with the assertion's last error at the deadline",
    inVirtualTime(async () => {
      let calls = 0
      const failing = () => Promise.reject(new Error(`call ${++calls}`))
      await expect(eventually(failing, { seconds: 1, pauseMs: 300 })).rejects.toThrow('call 5')
    }),
  )

  it('passing `eventually` a boolean condition without a description is a TypeScript error', () => {
    // @ts-expect-error A condition needs a description.
    void (() => eventually(() => false))
    // @ts-expect-error A condition needs a description.
    void (() => eventually(async () => false))
  })
})

describe('waiting for a value', () => {
  it(
    'eventually resolves with the first probed value that is neither undefined nor false',
    inVirtualTime(async () => {
      const values = [undefined, false, 0, 1]
      expect(await eventually('a number', () => values.shift())).toBe(0)
    }),
  )

  it(
    'eventually rejects with the description of the awaited value at the deadline',
    inVirtualTime(() =>
      expect(eventually('a leader', () => false)).rejects.toThrow('After 20 s still waiting for: a leader'),
    ),
  )

  it('eventually rejects as soon as the probe throws', async () => {
    let calls = 0
    const failing = () => Promise.reject(new Error(`call ${++calls}`))
    await expect(eventually('a leader', failing)).rejects.toThrow('call 1')
  })
})
