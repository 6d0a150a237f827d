// Writes the problems (findings) of the diagnosis to the log. A problem is logged once it has lasted for a
// while, again when the advice changes, and when it ends.

import type { Logger } from 'pino'
import { type Finding, findingLine, joinNames } from '../../protocol/diagnosis.ts'
import { logEvents } from '../model/log-events.ts'

/**
 * A problem that has existed since the monotonic time `firstSeenAt`. `loggedAdvice` identifies the advice
 * that was last logged for the problem.
 */
type ActiveFinding = {
  readonly firstSeenAt: number
  readonly finding: Finding
  readonly loggedAdvice: string | undefined
}

/**
 * A finding is logged after it has lasted this many milliseconds. Elections and restarts take less time, so
 * they log no finding.
 */
const defaultLogDelayMs = 5000

/**
 * How long a new pod waits before it logs a missing quorum, in milliseconds. A new pod may reach no other pod
 * until Kubernetes has set up its network and DNS.
 */
const newPodLogDelayMs = 30_000

/** The problems that are logged at once, because they never occur during an ordinary election or start. */
const problemsLoggedAtOnce: ReadonlySet<Finding['problem']> = new Set([
  'second-cluster',
  'left-behind',
  'older-copy',
  'quorum-lost',
  'no-quorum',
  'not-a-member',
  'removed',
  'wrong-version',
])

/** A log line lists at most this many steps, because more would not fit on a line. */
const maxLoggedSteps = 3

export class FindingLog {
  readonly #logger: Logger
  #activeFindings = new Map<string, ActiveFinding>()

  constructor(logger: Logger) {
    this.#logger = logger
  }

  /**
   * Logs the changes since the last call. Call this about every second. `now` is a monotonic time in
   * milliseconds. `isNewPod` is true if the node runs in a pod and has known no leader since its start.
   */
  update(findings: readonly Finding[], now: number, { isNewPod = false } = {}): void {
    const logger = this.#logger
    const previousFindings = this.#activeFindings
    this.#activeFindings = new Map()
    for (const finding of findings) {
      const { problem, steps } = finding
      const key = findingKeyOf(finding)
      if (this.#activeFindings.has(key)) continue
      const firstSeenAt = previousFindings.get(key)?.firstSeenAt ?? now
      let loggedAdvice = previousFindings.get(key)?.loggedAdvice
      const advice = steps.map((step) => `${step.action} ${step.members}`).join()
      if (advice !== loggedAdvice && now - firstSeenAt >= logDelayMs(problem, { isNewPod })) {
        const level = steps.every(({ action }) => action === 'wait') ? 'info' : 'warn'
        logger[level]({ event: logEvents.finding, problem }, logLine(finding))
        loggedAdvice = advice
      }
      this.#activeFindings.set(key, { firstSeenAt, finding, loggedAdvice })
    }
    for (const [key, { finding, loggedAdvice }] of previousFindings) {
      if (loggedAdvice === undefined || this.#activeFindings.has(key)) continue
      logger.info({ event: logEvents.findingEnded, problem: finding.problem }, `the finding ${key} has ended`)
    }
  }
}

/** How long a finding must last before it is logged, in milliseconds. */
function logDelayMs(problem: Finding['problem'], { isNewPod }: { readonly isNewPod: boolean }): number {
  if (isNewPod && problem === 'no-quorum') return newPodLogDelayMs
  return problemsLoggedAtOnce.has(problem) ? 0 : defaultLogDelayMs
}

/**
 * Formats a finding as a log line. The line points to `trivet status` instead of listing many steps. It also
 * does so instead of listing harmful steps, because those may be out of date when an operator reads the log.
 */
function logLine({ ifLost, ...finding }: Finding): string {
  // Only an empty node knows the command that lets it replace a member, and a pod shows that in its log.
  if (finding.problem === 'not-a-member' && ifLost !== undefined) return findingLine({ ...finding, ifLost })
  const { steps } = finding
  const statusHint = 'run trivet status with this node as an endpoint.'
  if (steps.length > maxLoggedSteps) {
    return `${findingLine({ ...finding, steps: [] })} For the current steps, ${statusHint}`
  }
  const line = findingLine(finding)
  return ifLost === undefined ? line : `${line} If that does not help, ${statusHint}`
}

/**
 * Returns a key by which later diagnoses recognize the same finding. The key of a missing quorum names no
 * members, so it stays the same when the set of unavailable members changes.
 */
function findingKeyOf({ problem, members }: Finding): string {
  const isClusterWide = problem === 'no-quorum' || problem === 'quorum-lost' || members.length === 0
  return isClusterWide ? problem : `${problem} of ${joinNames(members)}`
}
