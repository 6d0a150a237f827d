// Decides when `trivet run` reacts to changes: after a burst has ended, and at another moment than the other instances.

export type Pacing = {
  /** How long the keys must stay unchanged. 0 for no wait. */
  readonly debounceMs: number
  /** The longest random wait after that. */
  readonly jitterMs: number
}

/** Keys that never rest would otherwise never reach the command. */
const maxDebounces = 10

/** Returns a function to call at each change. It calls `react` once for all changes that come until the waits are over. */
export function paced(react: () => void, { debounceMs, jitterMs }: Pacing): () => void {
  if (debounceMs === 0 && jitterMs === 0) return react
  let state: 'idle' | 'debouncing' | 'spreading' = 'idle'
  let quiet: NodeJS.Timeout | undefined
  let latest: NodeJS.Timeout | undefined
  const finish = (): void => {
    state = 'idle'
    react()
  }
  const spread = (): void => {
    clearTimeout(quiet)
    clearTimeout(latest)
    state = 'spreading'
    if (jitterMs === 0) finish()
    else after(Math.random() * jitterMs, finish)
  }
  return () => {
    if (state === 'spreading') return
    if (state === 'idle') latest = after(maxDebounces * debounceMs, spread)
    state = 'debouncing'
    clearTimeout(quiet)
    quiet = after(debounceMs, spread)
  }
}

/** A longer delay would make the timer fire at once. */
function after(ms: number, callback: () => void): NodeJS.Timeout {
  return setTimeout(callback, Math.min(ms, 2 ** 31 - 1)).unref()
}
