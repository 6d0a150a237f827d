// Polls for a condition. It uses only global timers, so it works in virtual time and in a browser.

type Probe<T> = () => Promise<T | false | undefined> | T | false | undefined
type Description = string | (() => string)
/**
 * A function that throws until a condition is met. Its return type is void, so that the compiler rejects a
 * function that returns a boolean. Such a function never throws, so the wait would end at once.
 */
type Assertion = () => void | Promise<void>
type PollOptions = { readonly seconds?: number; readonly pauseMs?: number }

/** Repeats `assertion` until it no longer throws. After `seconds` it rejects with the last error. */
export function eventually(assertion: Assertion, options?: PollOptions): Promise<void>
/**
 * Calls `probe` until it returns a value other than undefined or false, and resolves with that value. After
 * `seconds` it rejects with a message that contains `description`, which may be a function that describes the
 * last state. If `probe` throws, the wait ends with that error.
 */
export function eventually<T>(
  description: Description,
  probe: Probe<T>,
  seconds?: number,
  pauseMs?: number,
): Promise<T>
export function eventually(
  first: Assertion | Description,
  second?: PollOptions | Probe<unknown>,
  seconds = 20,
  pauseMs = 10,
): Promise<unknown> {
  if (typeof second !== 'function') return untilPassing(first as Assertion, second)
  const timeoutError = () =>
    new Error(`After ${seconds} s still waiting for: ${typeof first === 'string' ? first : first()}`)
  return poll(second, timeoutError, { seconds, pauseMs })
}

async function untilPassing(
  assertion: Assertion,
  { seconds = 30, pauseMs = 50 }: PollOptions = {},
): Promise<void> {
  let lastError: unknown
  const tryAssertion = async () => {
    try {
      await assertion()
      return true
    } catch (error) {
      lastError = error
      return false
    }
  }
  await poll(tryAssertion, () => lastError, { seconds, pauseMs })
}

async function poll<T>(
  probe: Probe<T>,
  createTimeoutError: () => unknown,
  { seconds, pauseMs }: Required<PollOptions>,
): Promise<T> {
  const deadline = performance.now() + seconds * 1000
  for (;;) {
    const probedValue = await probe()
    if (probedValue !== undefined && probedValue !== false) return probedValue
    if (performance.now() > deadline) throw createTimeoutError()
    await new Promise((resolve) => setTimeout(resolve, pauseMs))
  }
}
