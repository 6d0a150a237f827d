// Runs a test in virtual time. Clocks, timers and simulated clusters share one event queue, so waiting takes
// no real time.

import { World } from '../../src/testing/simulator/world.ts'
import { VirtualClock } from '../../src/testing/virtual-time/clock.ts'
import { Overrides } from '../../src/testing/virtual-time/overrides.ts'

let current: World | undefined

/** The virtual world of the running test, or undefined if the test runs in real time. */
export function virtualWorld(): World | undefined {
  return current
}

/**
 * Wraps a test function so that it runs in virtual time. The test must not wait for real I/O, such as a
 * socket or a file.
 */
export function inVirtualTime<Args extends unknown[]>(
  test: (...args: Args) => Promise<void>,
  limitMinutes = 10,
): (...args: Args) => Promise<void> {
  return (...args) =>
    new Promise((resolve, reject) => {
      // A world must start in a callback of the event loop, because its promises could not continue inside
      // another promise's callback.
      setImmediate(() => {
        try {
          resolve(run(() => test(...args), limitMinutes))
        } catch (error) {
          reject(error)
        }
      })
    })
}

function run(test: () => Promise<void>, limitMinutes: number): Promise<void> {
  const world = new World(1)
  const clock = new VirtualClock(world)
  let isDone = false
  const finish = () => {
    isDone = true
  }
  current = world
  try {
    return Overrides.runWith(
      (overrides) => clock.install(overrides),
      () => {
        const result = test()
        result.then(finish, finish)
        // Waits for pending `setImmediate` callbacks too, because a module that queues work behind one would
        // otherwise block later tests.
        const done = () => isDone && !clock.hasPendingImmediates
        world.run({ deadline: limitMinutes * 60_000, done, afterEvent: () => {} })
        if (!isDone)
          throw new Error(
            `The test waits for something real, or for over ${limitMinutes} minutes of virtual time.`,
          )
        return result
      },
    )
  } finally {
    current = undefined
  }
}
