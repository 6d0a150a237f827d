// Remembers what a revert has decided about its groups of keys, so that its later pages need not search a group
// again. A thread that lacks a verdict searches the group itself, so losing one only costs time.

import type { KeyAction } from '../../protocol/undo.ts'

export type Verdict =
  /** No key of the group is written. `why` is reported for each key that would have been. */
  | { readonly type: 'skip'; readonly why: Pick<KeyAction, 'reason' | 'tie' | 'tiedTo'> }
  /** A dry run has counted the group's transaction on an earlier page. */
  | { readonly type: 'counted' }
  /** The group is too large for one transaction, so each page writes its own keys. */
  | { readonly type: 'inSteps' }

/** The verdict of each group, under each of the group's revisions. */
export type Verdicts = Map<number, Verdict>

/** The bounds of the cache, which then takes about 10 MB. The largest group fits. */
const maxRuns = 64
const maxRevisions = 250_000

export class VerdictCache {
  /** The most recently used run is last. */
  readonly #verdictsByRun = new Map<string, Verdicts>()

  /** Removes the verdicts of a run from the cache, and returns them. */
  take(run: string): Verdicts {
    const verdicts = this.#verdictsByRun.get(run) ?? new Map()
    this.#verdictsByRun.delete(run)
    return verdicts
  }

  /** Keeps the verdicts for the run's next page, and drops the oldest verdicts beyond the bounds. */
  keep(run: string, verdicts: Verdicts): void {
    if (verdicts.size > 0) this.#verdictsByRun.set(run, verdicts)
    let excess = [...this.#verdictsByRun.values()].reduce((sum, { size }) => sum + size, -maxRevisions)
    for (const [oldRun, oldVerdicts] of this.#verdictsByRun) {
      for (const revision of oldVerdicts.keys()) {
        if (excess <= 0) break
        oldVerdicts.delete(revision)
        excess -= 1
      }
      if (oldVerdicts.size === 0 || this.#verdictsByRun.size > maxRuns) this.#verdictsByRun.delete(oldRun)
    }
  }
}
