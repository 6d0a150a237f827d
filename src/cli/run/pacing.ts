// Decides when `trivet run` reacts to changes: after a burst of changes has ended, and after a random delay,
// so that instances do not all react at once.

export type DebounceOptions = {
  /** How long the keys must stay unchanged before the reaction, in milliseconds. 0 means no wait. */
  readonly debounceMs: number
  /** The longest random delay after the debounce, in milliseconds. */
  readonly jitterMs: number
}

/**
 * The debounce lasts at most this many times `debounceMs`, because otherwise keys that change constantly
 * would never reach the command.
 */
const maxDebouncePeriods = 10

/**
 * Returns a function to call at each change. It calls `react` once for all changes that arrive during the
 * debounce and the random delay.
 */
export function debounceWithJitter(react: () => void, { debounceMs, jitterMs }: DebounceOptions): () => void {
  if (debounceMs === 0 && jitterMs === 0) return react
  let state: 'idle' | 'debouncing' | 'spreading' = 'idle'
  let debounceTimer: NodeJS.Timeout | undefined
  let maxWaitTimer: NodeJS.Timeout | undefined
  const resetAndReact = (): void => {
    state = 'idle'
    react()
  }
  const startJitter = (): void => {
    clearTimeout(debounceTimer)
    clearTimeout(maxWaitTimer)
    state = 'spreading'
    if (jitterMs === 0) resetAndReact()
    else setCappedTimeout(Math.random() * jitterMs, resetAndReact)
  }
  return () => {
    if (state === 'spreading') return
    if (state === 'idle') maxWaitTimer = setCappedTimeout(maxDebouncePeriods * debounceMs, startJitter)
    state = 'debouncing'
    clearTimeout(debounceTimer)
    debounceTimer = setCappedTimeout(debounceMs, startJitter)
  }
}

/**
 * Like `setTimeout`, but caps the delay at 2^31 - 1 ms, because a timer with a longer delay fires
 * immediately.
 */
function setCappedTimeout(ms: number, callback: () => void): NodeJS.Timeout {
  return setTimeout(callback, Math.min(ms, 2 ** 31 - 1)).unref()
}
