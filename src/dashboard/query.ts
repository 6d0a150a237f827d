// Runs a query for as long as a component shows its result, and keeps the result current.
//
// Queries poll instead of using a watch, for two reasons. A browser opens only six connections to a node, and
// each tab's watch would occupy one. A watch would also deliver every change under a busy prefix, although a
// page shows only a few keys.

import { type Inputs, useEffect, useMemo, useState } from 'preact/hooks'
import { TrivetError } from '../sdk/index.ts'
import { errorMessage } from './format.ts'
import { useSession } from './session.ts'

/**
 * The result of a query. Both fields are undefined while the first result loads. After a failure, `value`
 * keeps the last result.
 */
type QueryResult<T> = { readonly value?: T | undefined; readonly failure?: string }

export type Query<T> = QueryResult<T> & { readonly isLoading: boolean }

/** Says when a query runs again. In a hidden tab, queries wait until the tab is visible. */
type RepeatPolicy<T> = {
  /**
   * When to repeat the query:
   *
   * - `pause`: after every pause.
   * - `writes`: after the pause, but only if the cluster's revision has changed.
   * - `changes`: like `writes`, but also after a change that makes no revision, such as a renewal or a new store.
   * - `outage`: only after a retryable error. Even the dashboard's own writes do not repeat the query.
   */
  readonly trigger: 'writes' | 'changes' | 'pause' | 'outage'
  /**
   * The minimum pause between two runs, in milliseconds. By default the query may run again after the next
   * poll of the cluster status, which happens every second.
   */
  readonly pauseMs?: number
  /**
   * Returns how many keys a run has read, for queries that may read many. The pause grows with that number.
   */
  readonly countKeysRead?: (value: T) => number
}

/**
 * After each run, a query pauses for this multiple of the run's duration. So an open dashboard cannot keep a
 * node busy with a slow query.
 */
const pauseToRunTimeRatio = 4
/**
 * After each run, a query also pauses at least this many milliseconds for each key that it read. Otherwise
 * the dashboard's own reads would dominate its charts of the cluster's load.
 */
const pausePerKeyMs = 5

/**
 * A hook that runs a query. The query runs again after each write by the dashboard, after an outage, and as
 * `repeatPolicy` says. When an input changes, the earlier run is aborted, and its result stays visible with
 * `isLoading` set.
 */
export function useQuery<T>(
  run: (signal: AbortSignal, previous: T | undefined) => Promise<T>,
  inputs: Inputs,
  repeatPolicy?: RepeatPolicy<T>,
): Query<T> {
  const { clusterPoller } = useSession()
  const aborter = useMemo(() => new AbortController(), inputs)
  const [result, setResult] = useState<QueryResult<T> & { readonly producedBy?: AbortController }>({})
  useEffect(() => {
    const { signal } = aborter
    const runRepeatedly = async (): Promise<void> => {
      let value: T | undefined
      let previousRunMs = 0
      while (!signal.aborted) {
        const { refreshCount, revision, logPosition } = clusterPoller
        const startedAt = performance.now()
        let failure: { readonly failure: string } | undefined
        let shouldRetry = false
        try {
          value = await run(signal, value)
        } catch (error) {
          shouldRetry = error instanceof TrivetError && error.retryable
          failure = { failure: `${errorMessage(error)}${shouldRetry ? ' Retrying automatically.' : ''}` }
        }
        if (signal.aborted) return
        setResult({ value, ...failure, producedBy: aborter })
        if (repeatPolicy?.trigger === 'outage' && !shouldRetry) return
        const endedAt = performance.now()
        const keysReadCount = value === undefined ? 0 : (repeatPolicy?.countKeysRead?.(value) ?? 0)
        // The pause grows with the duration of a run. It uses the shorter of the last two runs, because one
        // slow run does not show an expensive query: it may only have waited for an election.
        const runMs = Math.min(previousRunMs, endedAt - startedAt)
        previousRunMs = endedAt - startedAt
        const nextRunAt =
          endedAt +
          Math.max(repeatPolicy?.pauseMs ?? 0, pauseToRunTimeRatio * runMs, pausePerKeyMs * keysReadCount)
        const isDue = () =>
          repeatPolicy !== undefined &&
          performance.now() > nextRunAt &&
          (repeatPolicy.trigger === 'pause' ||
            clusterPoller.revision !== revision ||
            (repeatPolicy.trigger === 'changes' && clusterPoller.logPosition !== logPosition))
        if (clusterPoller.refreshCount !== refreshCount) continue
        await clusterPoller.waitUntil(
          () => clusterPoller.refreshCount !== refreshCount || (!document.hidden && (shouldRetry || isDue())),
          signal,
        )
      }
    }
    void runRepeatedly()
    return () => aborter.abort()
  }, [aborter])
  return { ...result, isLoading: result.producedBy !== aborter }
}
