// When a mirror retries its first load.

import { expect, it, onTestFinished, vi } from 'vitest'
import { TrivetError } from '../../../src/sdk/index.ts'
import { ErrorReporter } from '../../../src/sdk/keys/recovery.ts'
import { FirstLoadMonitor } from '../../../src/sdk/mirror/first-load.ts'

it('a mirror retries its initial load after a timeout only if its own process was too busy to read the response', () => {
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] })
  const clock = vi.spyOn(performance, 'now').mockReturnValue(0)
  onTestFinished(() => {
    clock.mockRestore()
    vi.useRealTimers()
  })
  const runTimerAt = (time: number) => {
    clock.mockReturnValue(time)
    vi.advanceTimersToNextTimer()
  }
  const load = new FirstLoadMonitor(
    { mirrorDescription: '', wait: undefined, callTimeoutMs: 5000 },
    new ErrorReporter('', undefined),
  )
  const timeout = new TrivetError('deadline-exceeded', 'no response')
  runTimerAt(5000)
  expect(load.shouldRetryAfter(timeout)).toBe(true)
  runTimerAt(5250)
  expect(load.shouldRetryAfter(timeout)).toBe(false)
})
