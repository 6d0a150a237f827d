// A wait for a write id ends exactly once, and leaves nothing behind.

import { AsyncLocalStorage } from 'node:async_hooks'
import { getEventListeners } from 'node:events'
import { afterEach, beforeEach, expect, it, vi } from 'vitest'
import { IsolatedWriteSession, type WriteIdSource, WriteSession } from '../../../src/sdk/transport/session.ts'

beforeEach(() => void vi.useFakeTimers())
afterEach(() => void vi.useRealTimers())

function beginWait(source: WriteIdSource, signal?: AbortSignal) {
  const wait = { deadline: performance.now() + 5000, signal, onWriteId: vi.fn(), onFailure: vi.fn() }
  source.take(wait)
  return wait
}

it('a wait that gets its id leaves no timer and no listener', async () => {
  const { signal } = new AbortController()
  const { onWriteId } = beginWait(new WriteSession(async () => 's1'), signal)
  await vi.advanceTimersByTimeAsync(0)
  expect(onWriteId).toHaveBeenCalledOnce()
  expect(vi.getTimerCount()).toBe(0)
  expect(getEventListeners(signal, 'abort')).toEqual([])
})

it.each([WriteSession, IsolatedWriteSession])('an aborted write does not wait: %o', async (Session) => {
  const { onFailure } = beginWait(new Session(() => new Promise(() => {})), AbortSignal.abort('enough'))
  await vi.advanceTimersByTimeAsync(0)
  expect(onFailure.mock.calls).toEqual([['enough']])
})

it('a wait fails once if the failure of an earlier wait aborts it', async () => {
  const session = new WriteSession(() => Promise.reject(new Error('no session')))
  const aborter = new AbortController()
  beginWait(session).onFailure.mockImplementation(() => aborter.abort('enough'))
  const { onFailure } = beginWait(session, aborter.signal)
  await vi.advanceTimersByTimeAsync(0)
  expect(onFailure.mock.calls).toEqual([[new Error('no session')]])
})

it("a wait ends in its caller's async context", async () => {
  const session = new WriteSession(async () => 's1')
  const caller = new AsyncLocalStorage<string>()
  const waits = ['ann', 'eve'].map((name) => caller.run(name, () => beginWait(session)))
  for (const { onWriteId } of waits) onWriteId.mockImplementation(() => caller.getStore())
  await vi.advanceTimersByTimeAsync(0)
  expect(waits.map(({ onWriteId }) => onWriteId.mock.results[0]?.value)).toEqual(['ann', 'eve'])
})

it('waiting writes keep their order when they leave a session that is held up', async () => {
  let opened = 0
  const session = new WriteSession(async () => `s${++opened}`)
  const waits = Array.from({ length: 1027 }, () => beginWait(session))
  const writeIds = () => waits.map(({ onWriteId }) => onWriteId.mock.lastCall?.[0])
  await vi.advanceTimersByTimeAsync(0)
  for (const writeId of writeIds().slice(1, 1024)) writeId.markWriteEnded()
  await vi.advanceTimersByTimeAsync(0)
  expect(writeIds().slice(1024)).toMatchObject([1, 2, 3].map((seq) => ({ sessionId: 's2', seq })))
})
