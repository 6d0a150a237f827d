// Times out the requests for a snapshot when their sender falls silent. Once no other member is worth a try, a
// chunk has no time limit of its own, because a slow link could never meet that limit.

import type { Clock } from '../../runtime/clock.ts'
import type { Transport } from '../transport.ts'
import type { SnapshotReceiverOptions } from './snapshot-receiver.ts'

/** After this many milliseconds without a byte the connection may be dead, so the request fails. */
const maxSilenceMs = 10_000

type SilenceTimeoutOptions = {
  readonly transport: Pick<Transport, 'request'>
  readonly clock: Clock
  /** Requests for an unwanted snapshot get no more time, because a stop or a repair waits for them. */
  readonly isWanted: () => boolean
  /** While this is true, requests also get no more time, so that the receiver leaves a very slow sender. */
  readonly mayFindFasterSource: () => boolean
}

/** Returns the function with which a receiver sends its requests. */
export function requestsUntilSilence({
  transport,
  clock,
  isWanted,
  mayFindFasterSource,
}: SilenceTimeoutOptions): SnapshotReceiverOptions['request'] {
  // A sender sends its chunks one after the other, so the bytes of any chunk count for all requests.
  let lastBytesAt = Number.NEGATIVE_INFINITY
  const onBytesReceived = () => {
    lastBytesAt = clock.monotonic()
  }
  return (peer, request) => {
    const timeout = new AbortController()
    const check = () => {
      const remainingMs = Math.ceil(lastBytesAt + maxSilenceMs - clock.monotonic())
      if (!isWanted()) timeout.abort(new Error('The snapshot is no longer needed.'))
      else if (mayFindFasterSource())
        timeout.abort(new Error(`The request has taken over ${maxSilenceMs / 1000} s.`))
      else if (remainingMs > 0) cancelCheck = clock.after(remainingMs, check)
      else timeout.abort(new Error(`No byte has arrived for ${maxSilenceMs / 1000} s.`))
    }
    let cancelCheck = clock.after(maxSilenceMs, check)
    return transport
      .request(peer, request, { signal: timeout.signal, onBytesReceived })
      .finally(() => cancelCheck())
  }
}
