// Chooses the revision after which a new watch begins. A node begins a watch when it accepts the stream, and the
// client's later calls can overtake that stream. So a new watch learns the revisions of those calls, and begins
// at the lowest. No call waits for a watch.

import { TrivetError } from '../../protocol/errors.ts'
import { headers as fieldNames } from '../../protocol/rest.ts'
import { nodeRevisionByError } from '../support/failures.ts'
import { hasIsolatedRequests, withResolvers } from '../support/runtime.ts'
import { sleep } from '../support/sleep.ts'
import { type HttpResponse, startRevisionOf } from './retry-rules.ts'

/** How long a new watch in a Cloudflare Worker waits for calls. The call of a cancelled request never ends there. */
const maxIsolatedWaitMs = 10_000

/**
 * The calls that began while the same watches were starting. Watches share these groups, so that the cost of a
 * call does not depend on the number of watches.
 */
class CallGroup {
  inFlightCount = 0
  minRevision = Number.POSITIVE_INFINITY
  next: CallGroup | undefined
  #allEnded: ReturnType<typeof withResolvers<void>> | undefined

  add(call: Promise<number | undefined>): void {
    const onEnded = (revision: number | undefined): void => {
      if (revision !== undefined && revision < this.minRevision) this.minRevision = revision
      if (--this.inFlightCount === 0) this.#allEnded?.resolve()
    }
    this.inFlightCount += 1
    call.then(onEnded, () => onEnded(undefined))
  }

  /** Call it only while calls are in flight, and no further call can be added. */
  async waitForCalls(isolatedDeadline: number): Promise<void> {
    if (hasIsolatedRequests) {
      // A request of a Worker must not await the promise of another request.
      while (this.inFlightCount > 0 && performance.now() < isolatedDeadline) await sleep(2, undefined)
      return
    }
    this.#allEnded ??= withResolvers()
    await this.#allEnded.promise
  }
}

/** A watch whose first stream is not open yet. */
export type WatchStart = {
  /** Resolves with the revision after which the watch must begin, once its stream has opened at `streamRevision`. */
  choose(streamRevision: number): Promise<number>
  /** Stops tracking calls for this watch. Calling it twice is harmless. */
  end(): void
}

export class WatchStarts {
  readonly #getSeenRevision: () => number
  readonly #openStarts = new Set<WatchStart>()
  #latestGroup = new CallGroup()

  constructor(getSeenRevision: () => number) {
    this.#getSeenRevision = getSeenRevision
  }

  get isAnyStarting(): boolean {
    return this.#openStarts.size > 0
  }

  /** Records a call that has just begun. The starting watches must report the changes after its revision. */
  track(call: Promise<number | undefined>): void {
    this.#latestGroup.add(call)
  }

  begin(): WatchStart {
    const seenRevision = this.#getSeenRevision()
    let firstGroup: CallGroup | undefined = this.#closeGroup()
    const start: WatchStart = {
      choose: (streamRevision) => {
        // A lagging node must not bring back changes that the client had seen, unless the cluster is a new one.
        const bounds = { min: seenRevision <= streamRevision ? seenRevision : 0, max: streamRevision }
        const revision = lowestRevisionOf({ first: firstGroup, end: this.#closeGroup() }, bounds)
        start.end()
        return revision
      },
      end: () => {
        this.#openStarts.delete(start)
        // A watch that lasts would otherwise retain all later groups.
        firstGroup = undefined
      },
    }
    this.#openStarts.add(start)
    return start
  }

  /** Returns an empty group, which takes the calls from now on. */
  #closeGroup(): CallGroup {
    const group = this.#latestGroup
    if (group.inFlightCount === 0 && group.minRevision === Number.POSITIVE_INFINITY) return group
    group.next = new CallGroup()
    this.#latestGroup = group.next
    return group.next
  }
}

async function lowestRevisionOf(
  { first, end }: { readonly first: CallGroup | undefined; readonly end: CallGroup },
  { min, max }: { readonly min: number; readonly max: number },
): Promise<number> {
  const isolatedDeadline = performance.now() + maxIsolatedWaitMs
  let revision = max
  for (let group = first; group !== undefined && group !== end && revision > min; group = group.next) {
    if (group.inFlightCount > 0) await group.waitForCalls(isolatedDeadline)
    revision = Math.min(revision, group.minRevision)
  }
  return Math.max(revision, min)
}

/**
 * Resolves with a revision that is not later than anything that this call has learned, or with undefined if no
 * node has decided the call.
 */
export function revisionOfCall(
  response: Promise<HttpResponse>,
  isWrite: boolean,
): Promise<number | undefined> {
  return response.then(
    // The backend tracks the exact revision of a write. The start of its request can lag at a follower.
    ({ headers }) =>
      isWrite ? Number(headers.get(fieldNames.revision) ?? Number.NaN) : startRevisionOf(headers),
    (error: unknown) =>
      error instanceof TrivetError && !error.retryable ? nodeRevisionByError.get(error) : undefined,
  )
}
