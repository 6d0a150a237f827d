// Runs a query for as long as a component shows its result.

import { type Inputs, useEffect, useMemo, useState } from 'preact/hooks'
import { errorMessage } from '../format.ts'

/** Both are undefined while the first result loads. */
type QueryResult<T> = { readonly value?: T; readonly failure?: string }

/** Runs again when an input changes, and aborts the earlier run. Its result stays meanwhile, with `isLoading`. */
export function useQuery<T>(
  run: (signal: AbortSignal) => Promise<T>,
  inputs: Inputs,
): QueryResult<T> & { readonly isLoading: boolean } {
  const aborter = useMemo(() => new AbortController(), inputs)
  const [result, setResult] = useState<QueryResult<T> & { readonly of?: AbortController }>({})
  useEffect(() => {
    const { signal } = aborter
    run(signal).then(
      (value) => signal.aborted || setResult({ value, of: aborter }),
      (error: unknown) => signal.aborted || setResult({ failure: errorMessage(error), of: aborter }),
    )
    return () => aborter.abort()
  }, [aborter])
  return { ...result, isLoading: result.of !== aborter }
}
