// The error of a write that the client drops under an overload.

import { expect, it } from 'vitest'
import { unsentWriteError } from '../../../src/sdk/support/failures.ts'

it("has no stack trace, and leaves the application's errors theirs", () => {
  const { stackTraceLimit } = Error
  expect(unsentWriteError('late').stack).not.toContain('\n')
  expect(Error.stackTraceLimit).toBe(stackTraceLimit)
})

it('is made even if the application has locked the limit of stack traces', () => {
  Object.defineProperty(Error, 'stackTraceLimit', { writable: false })
  try {
    expect(unsentWriteError('late')).toMatchObject({ code: 'deadline-exceeded', outcome: 'none' })
  } finally {
    Object.defineProperty(Error, 'stackTraceLimit', { writable: true })
  }
})
