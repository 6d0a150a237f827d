// The two forms of `eventually`, in virtual time. Most other tests would pass unnoticed if it resolved too early.

import { describe, expect, it } from 'vitest'
import { eventually } from '../../src/testing/eventually.ts'
import { inVirtualTime } from '../support/virtual-time.ts'

describe('waiting for an assertion', () => {
  it(
    'repeats it until it passes',
    inVirtualTime(async () => {
      let calls = 0
      await eventually(() => expect(++calls).toBe(3))
      await eventually(async () => expect(++calls).toBe(6))
      expect(calls).toBe(6)
    }),
  )

  it(
    'rejects with its last error at the deadline',
    inVirtualTime(async () => {
      let calls = 0
      const failing = () => Promise.reject(new Error(`call ${++calls}`))
      await expect(eventually(failing, { seconds: 1, pauseMs: 300 })).rejects.toThrow('call 5')
    }),
  )

  it('does not compile for a condition', () => {
    // @ts-expect-error A condition needs a description.
    void (() => eventually(() => false))
    // @ts-expect-error A condition needs a description.
    void (() => eventually(async () => false))
  })
})

describe('waiting for a value', () => {
  it(
    'resolves with the first that is neither undefined nor false',
    inVirtualTime(async () => {
      const values = [undefined, false, 0, 1]
      expect(await eventually('a number', () => values.shift())).toBe(0)
    }),
  )

  it(
    'rejects with the description at the deadline',
    inVirtualTime(() =>
      expect(eventually('a leader', () => false)).rejects.toThrow('After 20 s still waiting for: a leader'),
    ),
  )

  it('rejects at the first error', async () => {
    let calls = 0
    const failing = () => Promise.reject(new Error(`call ${++calls}`))
    await expect(eventually('a leader', failing)).rejects.toThrow('call 1')
  })
})
