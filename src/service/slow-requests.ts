// Writes a log line for a slow request, with the phase in which it waited. The lines have no keys or values.

import type { WriteTiming } from '../node/node-api.ts'
import { isName } from '../store/model/names.ts'
import type { Logger } from './listening.ts'

/** A larger request is not timed for the alert, because its duration depends on its size. */
export const maxTimedBytes = 64 * 1024

const windowMs = 10_000
const maxLinesPerWindow = 10
/** One token gets only some of the lines, so that a flood does not hide its victims. */
const maxLinesPerToken = 3

/** The milliseconds of a request's measured phases. `docs/troubleshooting.md` explains each. */
type MeasuredPhases = Partial<WriteTiming> & { readonly barrier?: number; readonly body?: number }

type Waits = {
  readonly ms: number
  readonly waitedFor: string
  readonly phases: Readonly<Record<string, number>>
}

type SlowRequest = Waits & {
  readonly operation: string
  /** The number of operations in a batch, transaction or pipeline. */
  readonly operations: number
  readonly store: string | undefined
  readonly token: string | undefined
  readonly bytes: number
  /** The id in the HTTP response. */
  readonly request?: string
}

/** Names the longest phase of a request. The time outside all measured phases is the phase `execute`. */
export function waitsOf(ms: number, measured: MeasuredPhases): Waits {
  // The sync runs in parallel with `quorum` and `apply`, and delays both.
  const { fsync = 0, ...consecutive } = measured
  const execute = ms - Object.values(consecutive).reduce((sum, phaseMs) => sum + phaseMs, 0)
  const [longest, longestMs] = Object.entries({ ...consecutive, execute }).reduce((one, other) =>
    other[1] > one[1] ? other : one,
  )
  const isDiskBound = (longest === 'quorum' || longest === 'apply') && fsync >= longestMs / 2
  const phases = Object.entries({ ...measured, execute })
    .filter(([, phaseMs]) => phaseMs >= 1)
    .map(([name, phaseMs]) => [name, Math.round(phaseMs)])
  return {
    ms: Math.round(ms),
    waitedFor: isDiskBound ? 'fsync' : longest,
    phases: Object.fromEntries(phases),
  }
}

export class SlowRequestLog {
  readonly #logger: Logger
  #windowEndsAt = 0
  /** The token of each line in this window. */
  #loggedTokens: (string | undefined)[] = []
  #skipped = 0

  constructor(logger: Logger) {
    this.#logger = logger
  }

  /** Logs a request unless the rate is exceeded. The next line says how many requests were skipped. */
  add(request: SlowRequest, now: number): void {
    if (now >= this.#windowEndsAt) {
      this.#windowEndsAt = now + windowMs
      this.#loggedTokens = []
    }
    const tokens = this.#loggedTokens
    if (
      tokens.length === maxLinesPerWindow ||
      tokens.filter((token) => token === request.token).length === maxLinesPerToken
    ) {
      this.#skipped += 1
      return
    }
    tokens.push(request.token)
    // The store of a batch is unchecked text from its body, of any length.
    const store = isName(request.store ?? '') ? request.store : undefined
    this.#logger.info(
      { ...request, store, ...(this.#skipped > 0 && { skipped: this.#skipped }) },
      'a request was slow',
    )
    this.#skipped = 0
  }
}
