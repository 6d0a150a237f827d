// Tells an outage, in which the cluster does not respond, from a wrong response. Only an outage can be
// excused, by a machine that is too busy to run the cluster.
//
// A quorum is always up, so the run fails if an SDK call does not succeed within its 60 s. If the machine's
// load is above four per core, the run only reports that outage. A crash or a repair always fails the run,
// and so does a disruption that lasts over five minutes.

import { availableParallelism, loadavg } from 'node:os'
import { TrivetError } from '../../../src/sdk/index.ts'
import { eventually } from '../../../src/testing/eventually.ts'

/**
 * The time limit of a disruption. A cluster that is stuck for longer fails the run, however busy the machine
 * is.
 */
export const maxDisruptionSeconds = 300

export function isUnknownOutcome(error: unknown): boolean {
  return error instanceof TrivetError && error.outcome === 'unknown'
}

export function isOutage(error: unknown): boolean {
  if (error instanceof TrivetError) return error.retryable || error.outcome === 'unknown'
  return error instanceof Error && error.name === 'TimeoutError'
}

/** Retries a call that fails because of an outage. The call must not resolve with undefined or false. */
export function despiteOutages<Result>(what: string, call: () => Promise<Result>): Promise<Result> {
  const attempt = (): Promise<Result | undefined> =>
    call().catch((error: unknown) => (isOutage(error) ? undefined : Promise.reject(error)))
  return eventually<Result>(what, attempt, maxDisruptionSeconds)
}

/** Whether the load average of the last minute exceeds four per core. */
export function isMachineOverloaded(): boolean {
  return (loadavg()[0] ?? 0) > 4 * availableParallelism()
}
