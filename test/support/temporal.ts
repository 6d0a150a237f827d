// Node's `Temporal`, whose types the repository leaves out, because the SDK must compile without them.

import type { TemporalDuration, TemporalInstant } from '../../src/sdk/index.ts'

const { Temporal } = Object(globalThis)

/** Takes ISO 8601, such as `PT1H`. */
export function temporalDuration(text: string): TemporalDuration {
  return Temporal.Duration.from(text)
}

/** The instant has a further nanosecond, as one from `Temporal.Now` may have. */
export function temporalInstant(epochMs: number): TemporalInstant {
  return Temporal.Instant.fromEpochMilliseconds(epochMs).add({ nanoseconds: 1 })
}
