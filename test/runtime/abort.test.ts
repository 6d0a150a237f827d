// Tests `raceWithAbort`: the wait ends with the work or with the signal, and leaves no listener behind.

import { getEventListeners } from 'node:events'
import { expect, it } from 'vitest'
import { raceWithAbort } from '../../src/runtime/abort.ts'

const reason = new Error('the caller has gone')

it('raceWithAbort rejects if the signal is already aborted, even if the awaited promise has resolved', async () => {
  await expect(raceWithAbort(Promise.resolve(1), AbortSignal.abort(reason))).rejects.toBe(reason)
})

it('raceWithAbort rejects when the signal is aborted, and causes no unhandled rejection if the awaited promise rejects later', async () => {
  const caller = new AbortController()
  const work = Promise.withResolvers<void>()
  const waiting = raceWithAbort(work.promise, caller.signal)
  caller.abort(reason)
  await expect(waiting).rejects.toBe(reason)
  work.reject(new Error('too late'))
})

it('raceWithAbort removes its listener from the signal once the awaited promise has settled', async () => {
  const { signal } = new AbortController()
  expect(await raceWithAbort(Promise.resolve(1), signal)).toBe(1)
  expect(getEventListeners(signal, 'abort')).toEqual([])
})
