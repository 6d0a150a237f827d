// Polls the cluster status every second while the dashboard is open. The health summary, the charts and the
// timeline show these samples. Each new sample also prompts the pages to refresh their data.

import { useLayoutEffect, useState } from 'preact/hooks'
import type { LastMinute } from '../../protocol/application-findings.ts'
import type { RemoteClient } from '../../sdk/client.ts'
import { type ClusterDescription, type MemberDescription, TrivetError } from '../../sdk/index.ts'
import { type ClusterEvent, eventsBetween, isUnreachable } from './events.ts'
import { type Health, healthOf, unknownHealth } from './health.ts'

/** The members' status at one time. `members` is empty if the node did not respond. */
export type Sample = {
  /** Milliseconds since the epoch. */
  readonly time: number
  readonly members: ReadonlyMap<string, MemberDescription>
}

const sampleIntervalMs = 1000
/** The dashboard keeps this many samples, which cover ten minutes. */
const maxSamples = 600
const maxEvents = 200
const requestCountsIntervalMs = 3000

export class ClusterPoller {
  readonly #client: RemoteClient
  readonly #listeners = new Set<() => void>()
  readonly #stopAborter = new AbortController()
  readonly samples: Sample[] = []
  readonly events: ClusterEvent[] = []
  /** The last known cluster status. It is out of date while `unreachableSince` is set. */
  cluster: ClusterDescription | undefined
  /** The errors and slow requests of all members. */
  lastMinute: LastMinute
  /** When the node stopped reporting the cluster status. Undefined while the node reports it. */
  unreachableSince: number | undefined
  /**
   * Whether the node was removed from the cluster. Such a node still responds, but gets no more updates from
   * the members.
   */
  isNodeRemoved = false
  /** The error of the last status request, or undefined if that request succeeded. */
  lastPollError: unknown
  /**
   * How many times `refresh` has been called. A query runs again when it sees that this counter has changed.
   */
  refreshCount = 0

  constructor(client: RemoteClient, { maySeeLoad }: { readonly maySeeLoad: boolean }) {
    this.#client = client
    void this.#pollUntilStopped()
    if (maySeeLoad) void this.#pollRequestCounts()
  }

  get isTokenRejected(): boolean {
    return this.lastPollError instanceof TrivetError && this.lastPollError.code === 'unauthenticated'
  }

  get revision(): number | undefined {
    return this.cluster?.revision
  }

  /**
   * Unlike the revision, this text changes with every entry of the log. It also changes with the leader, so that
   * a page notices an outage.
   */
  get logPosition(): string {
    return `${this.cluster?.leader} ${this.cluster?.members.find(({ self }) => self)?.lastApplied}`
  }

  /** The cluster's health. Undefined before the first sample. */
  get health(): Health | undefined {
    if (this.unreachableSince !== undefined) return unknownHealth
    return this.cluster && healthOf(this.cluster, this.lastMinute)
  }

  /**
   * Makes all queries run again at once. Call it after the dashboard has changed something in the cluster.
   */
  refresh(): void {
    this.refreshCount += 1
    for (const listener of this.#listeners) listener()
  }

  /**
   * Resolves once the condition is true or the signal has aborted. Both are checked only at each sample and
   * refresh.
   */
  waitUntil(condition: () => boolean, signal: AbortSignal): Promise<void> {
    return new Promise((resolve) => {
      const check = (): void => {
        if (!signal.aborted && !condition()) return
        this.#listeners.delete(check)
        resolve()
      }
      this.#listeners.add(check)
    })
  }

  stop(): void {
    this.#stopAborter.abort()
  }

  subscribe(listener: () => void): () => void {
    this.#listeners.add(listener)
    return () => this.#listeners.delete(listener)
  }

  async #pollUntilStopped(): Promise<void> {
    const { signal } = this.#stopAborter
    while (!signal.aborted && !this.isTokenRejected) {
      const startedAt = Date.now()
      await this.#takeSample()
      for (const listener of this.#listeners) listener()
      await new Promise((resolve) =>
        setTimeout(resolve, Math.max(100, startedAt + sampleIntervalMs - Date.now())),
      )
    }
  }

  /** This loop is separate, because its request needs a leader and waits for every member. */
  async #pollRequestCounts(): Promise<void> {
    const { signal } = this.#stopAborter
    await this.waitUntil(() => true, signal)
    while (!signal.aborted && !this.isTokenRejected) {
      const isServing = this.unreachableSince === undefined && this.cluster?.leader !== undefined
      try {
        this.lastMinute = isServing ? (await this.#client.usage({ limit: 1, signal })).lastMinute : undefined
      } catch (error) {
        // The poll of the status reports other errors, such as a revoked token.
        this.lastMinute = error instanceof TrivetError && error.retryable ? 'unanswered' : undefined
      }
      await new Promise((resolve) => setTimeout(resolve, requestCountsIntervalMs))
    }
  }

  async #takeSample(): Promise<void> {
    const time = Date.now()
    try {
      const signal = AbortSignal.any([this.#stopAborter.signal, AbortSignal.timeout(2000)])
      const cluster = withSortedMembers(withoutStaleStats(await this.#client.cluster({ signal })))
      this.lastPollError = undefined
      this.isNodeRemoved = !cluster.members.some(({ self }) => self)
      if (this.isNodeRemoved) {
        this.#recordMissedSample(time)
        return
      }
      this.#addEvents(eventsBetween(this.cluster, cluster, time))
      this.cluster = cluster
      this.unreachableSince = undefined
      this.#addSample({ time, members: new Map(cluster.members.map((member) => [member.id, member])) })
    } catch (error) {
      if (this.#stopAborter.signal.aborted) return
      this.lastPollError = error
      this.#recordMissedSample(time)
    }
  }

  #recordMissedSample(time: number): void {
    this.unreachableSince ??= time
    this.#addSample({ time, members: new Map() })
  }

  #addSample(sample: Sample): void {
    this.samples.push(sample)
    if (this.samples.length > maxSamples) this.samples.shift()
  }

  #addEvents(newEvents: readonly ClusterEvent[]): void {
    this.events.push(...newEvents)
    this.events.splice(0, this.events.length - maxEvents)
  }
}

/**
 * Removes the stats of members that are down, because the node keeps reporting their last stats for some
 * seconds.
 */
function withoutStaleStats(cluster: ClusterDescription): ClusterDescription {
  const members = cluster.members.map((member) => {
    if (!isUnreachable(member)) return member
    const { id, role, voter, http, p2p, peer, healthy, alarms, self, readOnly } = member
    return { id, role, voter, http, p2p, peer, healthy, alarms, self, ...(readOnly && { readOnly }) }
  })
  return { ...cluster, members }
}

/** Sorts the members by name, so that a member keeps its row and colour when it is replaced. */
function withSortedMembers(cluster: ClusterDescription): ClusterDescription {
  const members = cluster.members.toSorted((one, other) =>
    one.id.localeCompare(other.id, 'en', { numeric: true }),
  )
  return { ...cluster, members }
}

/** A hook that re-renders the component after every sample. */
export function useRerenderOnSample(clusterPoller: ClusterPoller): ClusterPoller {
  const [, setRenderCount] = useState(0)
  // Uses `useLayoutEffect`, because `useEffect` runs after the paint and could miss a sample that arrives
  // before then.
  useLayoutEffect(
    () => clusterPoller.subscribe(() => setRenderCount((renderCount) => renderCount + 1)),
    [clusterPoller],
  )
  return clusterPoller
}
