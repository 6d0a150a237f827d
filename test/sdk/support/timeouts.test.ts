// `Timeouts` calls each handler once, and never early.

import { describe, expect, it, onTestFinished, vi } from 'vitest'
import { type TimeoutHandler, Timeouts } from '../../../src/sdk/support/timeouts.ts'

/** A handler, and the time at which it was called. */
function newHandler(): TimeoutHandler & { readonly ended: Promise<number> } {
  const { promise, resolve } = Promise.withResolvers<number>()
  return { ended: promise, timerIndex: -1, onTimeout: () => resolve(performance.now()) }
}

describe('the timer that the timeouts of all calls share', () => {
  it('calls each timeout handler, and never early', async () => {
    const timeouts = new Timeouts()
    const now = performance.now()
    const waits = [30, 5.25, 5.75, 5.25, 1, 0, -3]
    const ended = waits.map((ms) => {
      const one = newHandler()
      timeouts.set(one, now + ms, now)
      return one.ended
    })
    for (const [at, time] of (await Promise.all(ended)).entries())
      expect(time).toBeGreaterThanOrEqual(now + (waits[at] ?? 0))
  })

  it('does not call a cancelled handler, but still calls another handler that is due at the same time', async () => {
    const timeouts = new Timeouts()
    const now = performance.now()
    const stays = newHandler()
    let called = false
    const gone = {
      timerIndex: -1,
      onTimeout: () => {
        called = true
      },
    }
    timeouts.set(gone, now + 5, now)
    timeouts.set(stays, now + 5, now)
    timeouts.clear(gone)
    await stays.ended
    expect(called).toBe(false)
  })

  it('calls each timeout handler at its own time, although other handlers are added and cleared', () => {
    const timeouts = inVirtualTime()
    const ended: number[] = []
    const [first, , third] = [300, 200, 100, 400, 50].map((at) => {
      const handler = { timerIndex: -1, onTimeout: () => ended.push(performance.now()) }
      timeouts.set(handler, at, 0)
      return handler
    })
    for (const handler of [first, third, first]) if (handler !== undefined) timeouts.clear(handler)
    vi.runAllTimers()
    expect(ended).toEqual([50, 200, 400])
  })

  it('lets responses in after each pause of the program, but delays a timeout only once', () => {
    const timeouts = inVirtualTime()
    const clock = vi.spyOn(performance, 'now')
    const fireLate = () => {
      clock.mockReturnValue(performance.now() + 7000)
      vi.advanceTimersToNextTimer()
    }
    for (const hasResponse of [true, true, false, false]) {
      const handler = { timerIndex: -1, onTimeout: vi.fn() }
      timeouts.set(handler, performance.now() + 5000, performance.now())
      fireLate()
      expect(handler.onTimeout).not.toHaveBeenCalled()
      if (hasResponse) timeouts.clear(handler)
      fireLate()
      expect(handler.onTimeout).toHaveBeenCalledTimes(hasResponse ? 0 : 1)
    }
    clock.mockRestore()
  })

  it('uses one timer for all handlers, and stops it when the last handler is cleared', () => {
    const timeouts = inVirtualTime()
    const handlers = Array.from({ length: 100 }, newHandler)
    for (const [at, handler] of handlers.entries()) timeouts.set(handler, 5000 - 20 * at, 0)
    expect(vi.getTimerCount()).toBe(1)
    for (const handler of handlers) timeouts.clear(handler)
    expect(vi.getTimerCount()).toBe(0)
  })
})

function inVirtualTime(): Timeouts {
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout', 'performance'] })
  onTestFinished(() => void vi.useRealTimers())
  return new Timeouts()
}
