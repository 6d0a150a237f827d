// Counts the keys and bytes that each token reads and writes on this thread, and reports them to the node.
// The thread's errors and slow requests travel in the same report.

import type { NodeApi } from '../node/node-api.ts'
import { RequestTally } from '../protocol/request-counts.ts'
import { type ClusterUsage, noUsage, type UsageCounts, usageLimits } from '../protocol/usage.ts'
import type { Command } from '../store/model/commands.ts'
import type { ItemOrMetadata } from '../store/model/items.ts'
import { accessOf } from '../store/model/operations.ts'
import type { Outcome } from '../store/model/outcomes.ts'
import { checkLimit } from './limits.ts'
import { type Permit, requireRole } from './permit.ts'

/**
 * The counts are collected for this many milliseconds, and then reported to the node together. So counting a
 * request costs only one map lookup.
 */
const reportDelayMs = 100

/**
 * A function that starts a timer. It replaces the service's `Clock` here, because a pending timer of that
 * clock would keep an application with an embedded node from exiting.
 */
type StartTimer = (ms: number, run: () => void) => void

export class TokenLoad {
  readonly #node: Pick<NodeApi, 'usage'>
  readonly #countsByToken = new Map<string, UsageCounts>()
  readonly #startTimer: StartTimer
  #requests = new RequestTally()
  #isReportScheduled = false

  constructor(
    node: Pick<NodeApi, 'usage'>,
    startTimer: StartTimer = (ms, run) => setTimeout(run, ms).unref(),
  ) {
    this.#startTimer = startTimer
    this.#node = node
  }

  /** Returns the tally that the next report takes. Callers must count at once, and not keep it. */
  requestsToReport(): RequestTally {
    this.#scheduleReport()
    return this.#requests
  }

  countReads(permit: Permit, keyCount: number, valueBytes: number): void {
    const counts = this.#countsOf(permit)
    counts.reads += keyCount
    counts.readBytes += valueBytes
  }

  /** Counts a read of these items. A listing without results counts as a read of one key. */
  countReadItems(permit: Permit, items: readonly (ItemOrMetadata | undefined)[]): void {
    let valueBytes = 0
    for (const item of items) valueBytes += item?.value?.length ?? 0
    this.countReads(permit, Math.max(1, items.length), valueBytes)
  }

  countWrites(permit: Permit, keyCount: number, valueBytes: number): void {
    const counts = this.#countsOf(permit)
    counts.writes += keyCount
    counts.writtenBytes += valueBytes
  }

  /**
   * Counts the reads and writes of a transaction. Each condition counts as a read, and only the operations of
   * the executed branch count. A refused transaction counts as its conditions and one write.
   */
  countTransaction(
    permit: Permit,
    command: Extract<Command, { type: 'transaction' }>,
    outcome: Outcome,
  ): void {
    const counts = this.#countsOf(permit)
    counts.reads += command.if.length
    if (outcome.type !== 'transaction') {
      counts.writes += 1
      return
    }
    for (const operation of outcome.succeeded ? command.then : command.else) {
      counts[accessOf(operation.type) === 'read' ? 'reads' : 'writes'] += 1
      if (operation.type === 'set') counts.writtenBytes += operation.value.length
    }
    for (const result of outcome.results)
      if (result.type === 'get') counts.readBytes += result.item?.value.length ?? 0
  }

  /**
   * Returns the load by token, summed over all members. Rejects with `access-denied` unless the token is an
   * admin or monitor token.
   */
  async gatherFromCluster(permit: Permit, limit: number = usageLimits.defaultTokens): Promise<ClusterUsage> {
    requireRole(permit.token, 'monitor')
    checkLimit(limit, usageLimits.tokens)
    this.#reportCounts()
    return this.#node.usage.gather(limit)
  }

  #countsOf({ token: { name } }: Permit): UsageCounts {
    let counts = this.#countsByToken.get(name)
    if (counts !== undefined) return counts
    if (this.#countsByToken.size >= usageLimits.tokens) this.#reportCounts()
    this.#scheduleReport()
    counts = noUsage()
    this.#countsByToken.set(name, counts)
    return counts
  }

  #scheduleReport(): void {
    if (this.#isReportScheduled) return
    this.#isReportScheduled = true
    this.#startTimer(reportDelayMs, () => {
      this.#isReportScheduled = false
      this.#reportCounts()
    })
  }

  #reportCounts(): void {
    this.#node.usage.add([...this.#countsByToken], this.#requests.counts)
    this.#requests = new RequestTally()
    this.#countsByToken.clear()
  }
}
