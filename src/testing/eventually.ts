// Polls for a condition. It uses only global timers, so it works in virtual time and in a browser.

/**
 * Resolves with the first value that is neither undefined nor false. After `seconds` it rejects and names `what`, which may be a
 * function that describes the last state.
 */
export async function eventually<T>(
  what: string | (() => string),
  look: () => Promise<T | false | undefined> | T | false | undefined,
  seconds = 20,
  pauseMs = 10,
): Promise<T> {
  const deadline = performance.now() + seconds * 1000
  for (;;) {
    const found = await look()
    if (found !== undefined && found !== false) return found
    if (performance.now() > deadline)
      throw new Error(`After ${seconds} s still waiting for: ${typeof what === 'string' ? what : what()}`)
    await new Promise((resolve) => setTimeout(resolve, pauseMs))
  }
}
