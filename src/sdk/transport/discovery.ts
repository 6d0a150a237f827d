// Keeps a client's list of the cluster's members current. Asks for the members regularly, and when an
// endpoint fails.

import type { ClusterDescription } from '../../protocol/cluster.ts'
import { hasIsolatedRequests, unref } from '../support/runtime.ts'

const refreshIntervalMs = 10_000
const minRefreshIntervalMs = 500

export type DiscoveryDependencies = {
  /** Asks any node for the description of the cluster. */
  readonly fetchClusterDescription: () => Promise<ClusterDescription>
  readonly onMembers: (members: ClusterDescription['members']) => void
  /** A monotonic clock, in milliseconds. */
  readonly now: () => number
}

export class Discovery {
  readonly #deps: DiscoveryDependencies
  #timer: ReturnType<typeof setTimeout> | undefined
  #isRefreshing = false
  #refreshedAt = Number.NEGATIVE_INFINITY
  /**
   * The revision of the cluster description from which the current list of members came. A description with a
   * lower revision is ignored.
   */
  #descriptionRevision = 0
  #isStopped = false

  constructor(deps: DiscoveryDependencies) {
    this.#deps = deps
  }

  /** Called for each request of the client. The first call starts the regular refresh. */
  onRequest(): void {
    // Usually a timer triggers the later refreshes. Cloudflare Workers have no such timer, because a timer
    // ends with the incoming request. There the client's calls trigger every refresh.
    if (this.#timer === undefined && this.#deps.now() - this.#refreshedAt >= refreshIntervalMs)
      void this.#refresh()
  }

  /** Asks for the members soon, because an endpoint has failed or has refused the client. */
  refreshSoon(): void {
    if (this.#isRefreshing || this.#isStopped) return
    const delayMs = this.#refreshedAt + minRefreshIntervalMs - this.#deps.now()
    if (delayMs <= 0) void this.#refresh()
    else this.#scheduleRefresh(delayMs)
  }

  stop(): void {
    this.#isStopped = true
    clearTimeout(this.#timer)
  }

  async #refresh(): Promise<void> {
    if (this.#isRefreshing || this.#isStopped) return
    // `#isRefreshing` prevents concurrent refreshes, except in Cloudflare Workers. There the incoming request
    // may end before the response arrives. The flag would then never be reset, and would block all later
    // refreshes.
    this.#isRefreshing = !hasIsolatedRequests
    this.#refreshedAt = this.#deps.now()
    this.#scheduleRefresh(refreshIntervalMs)
    try {
      this.applyDescription(await this.#deps.fetchClusterDescription())
    } catch {
      // No node can be reached now. The client's calls report that themselves, and the next refresh tries
      // again.
    } finally {
      this.#isRefreshing = false
    }
  }

  /**
   * Updates the members from a description of the cluster. The description comes from a refresh, or from the
   * application's own call of `cluster()`.
   */
  applyDescription({ members, leader, revision }: ClusterDescription): void {
    // Ignores the description if the responding node may be out of date. A node that is missing from its own
    // list was removed, and a node without a leader may be cut off.
    if (leader === undefined || !members.some(({ self }) => self) || revision < this.#descriptionRevision)
      return
    this.#descriptionRevision = revision
    this.#deps.onMembers(members)
  }

  #scheduleRefresh(delayMs: number): void {
    if (hasIsolatedRequests) return
    clearTimeout(this.#timer)
    this.#timer = setTimeout(() => void this.#refresh(), delayMs)
    unref(this.#timer)
  }
}
