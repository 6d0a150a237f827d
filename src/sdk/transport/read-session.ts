// Gives reads with `maxStale` two guarantees, whichever node serves them: read-your-writes and monotonic
// reads.
//
// With each such read, the client sends the newest log index and revision that it has seen. A node that has
// not reached them does a linearizable read instead. The revision alone is not enough, because a touch or an
// expiry does not advance it. The log index alone is not enough, because watch events have only a revision.

import { headers as fieldNames } from '../../protocol/rest.ts'
import type { HttpResponse } from './retry-rules.ts'

/**
 * Matches the query parameter `maxStale`, which is always the last one in a URL. A key or another parameter
 * cannot match by accident, because its `?`, `&` and `=` are percent-encoded.
 */
const maxStaleParameterPattern = /[?&]maxStale=(\d+)ms$/

/**
 * After a response from a node of an older version, the client sends its reads without `maxStale` for at
 * least this long. Such a node would refuse the parameter.
 */
const minFallbackMs = 10_000

/** Whether this path or query has `maxStale`. */
export function hasMaxStale(path: string): boolean {
  return maxStaleParameterPattern.test(path)
}

type Position = { readonly index: number; readonly revision: number }

/**
 * `seen` is the newest log index and revision that the client had seen when it sent the read. It is undefined
 * if the path has no `maxStale`.
 */
type PreparedRequest = { readonly path: string; readonly seen: Position | undefined }

export class ReadSession {
  readonly #now: () => number
  #index = 0
  #revision = 0
  /**
   * When the client last got a response without a log index and revision, as from a node of an older version.
   * The client cannot tell other nodes how new that response's state was. So it makes its reads linearizable
   * until that response is older than their `maxStale`.
   */
  #sawUnknownPositionAt = Number.NEGATIVE_INFINITY

  constructor(now: () => number = () => performance.now()) {
    this.#now = now
  }

  /**
   * Returns the path to send for a request. For a read with `maxStale`, it adds the newest log index and
   * revision that the client has seen. If a recent response had neither, it removes `maxStale` instead, which
   * makes the read linearizable.
   */
  prepare(path: string): PreparedRequest {
    const maxStaleMatch = path.endsWith('ms') ? maxStaleParameterPattern.exec(path) : null
    if (maxStaleMatch === null) return { path, seen: undefined }
    if (this.#now() - this.#sawUnknownPositionAt <= Math.max(Number(maxStaleMatch[1]), minFallbackMs))
      return { path: path.slice(0, maxStaleMatch.index), seen: undefined }
    const seen = { index: this.#index, revision: this.#revision }
    return { path: `${path}&seenIndex=${seen.index}&seenRevision=${seen.revision}`, seen }
  }

  /**
   * Records the log index and revision from a response. Returns `resend` if an older node has refused
   * `maxStale`.
   */
  record(
    { seen }: PreparedRequest,
    { status, headers }: Pick<HttpResponse, 'status' | 'headers'>,
  ): 'done' | 'resend' {
    if (status >= 500 || status === 429) return 'done'
    const index = Number(headers.get(fieldNames.index) ?? Number.NaN)
    const revision = Number(headers.get(fieldNames.revision) ?? Number.NaN)
    if (!Number.isSafeInteger(index) || !Number.isSafeInteger(revision)) {
      this.#sawUnknownPositionAt = this.#now()
      return seen !== undefined && status === 400 ? 'resend' : 'done'
    }
    if (seen !== undefined && status === 200 && (index < seen.index || revision < seen.revision)) {
      // The node's state is older than one that the client has seen, although a node in that situation does a
      // linearizable read. So the cluster was probably replaced by a new one, and the client forgets the old
      // index and revision.
      this.#sawUnknownPositionAt = this.#now()
      this.#index = 0
      this.#revision = 0
    }
    this.#index = Math.max(this.#index, index)
    this.recordRevision(revision)
    return 'done'
  }

  recordRevision(revision: number): void {
    this.#revision = Math.max(this.#revision, revision)
  }
}
