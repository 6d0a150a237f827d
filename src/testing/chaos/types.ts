// The options, the progress and the outcome of a chaos run.

import type { HistoryEvent } from '../linearizability/history.ts'
import type { CpuWait } from './checks/cpu-wait.ts'
import type { RoleChange } from './checks/observer.ts'
import type { ReplicaContents } from './checks/replicas.ts'
import type { RunFindings, StepRecord, Violation } from './checks/verdict.ts'
import type { SkippedFaults } from './faults/selection.ts'
import type { CommandRecord } from './user-command.ts'

export type RunOptions = {
  readonly nodes: number
  readonly seconds: number
  readonly seed: number
  /** The names of the faults to inject. `all` selects every fault that is possible on this machine. */
  readonly faults: readonly string[] | 'all'
  /** Ends the faults before the time is up, once these steps satisfy it. */
  readonly isEnough?: (steps: readonly StepRecord[]) => boolean
  /** The total number of calls per second, over all clients. */
  readonly rate: number
  readonly clients: number
  /** The number of client threads of each node. */
  readonly threads: number
  /** Selects the heavy profile of `profiles.ts`. */
  readonly heavy?: boolean
  /** The main file of the `trivet` executable that the nodes run. Default: that of the running executable. */
  readonly main?: string
  /** Flags for the Node.js of each node. */
  readonly nodeFlags?: readonly string[]
  /**
   * The user's command and its arguments. The run lasts until the command exits, and `seconds` limits only
   * the faults.
   */
  readonly command?: readonly string[]
  /** Aborting this signal stops the faults and the user's command. The final checks get a few seconds. */
  readonly signal?: AbortSignal
}

/** Receives the progress of a run. */
export type RunListener = {
  /** Called with one line of text for each event, such as a fault. */
  readonly log: (line: string) => void
  /** Called when a phase before or after the faults begins. */
  readonly onPhase: (description: string) => void
  /** Called once the clients have started, with a live view of the run. */
  readonly onClientsStarted: (view: LiveRunView) => void
}

export type LiveRunView = {
  /** The address of a node, and the user's token for its dashboard. */
  readonly dashboard: { readonly url: string; readonly token: string; readonly tokenPath: string }
  /** Milliseconds since the run began. */
  readonly now: () => number
  /** When the clients are planned to stop. A slow recovery delays that. */
  readonly plannedEndMs: number
  readonly events: readonly HistoryEvent[]
  readonly roles: ReadonlyMap<string, RoleChange>
  readonly steps: readonly StepRecord[]
  /** Describes the fault that is active now, if any. */
  readonly describeCurrentFault: () => string | undefined
}

type Measurements = CpuWait & Pick<RunFindings, 'listingsAndWatches' | 'repairs' | 'peakMemoryBytes'>

export type ChaosOutcome = Measurements & {
  readonly options: RunOptions
  readonly faults: readonly string[]
  readonly skippedFaults?: readonly SkippedFaults[]
  readonly command?: CommandRecord | undefined
  readonly nodes: readonly string[]
  readonly startedAt: Date
  /** Milliseconds from the start of the run until the last client had its response. */
  readonly durationMs: number
  readonly events: readonly HistoryEvent[]
  readonly steps: readonly StepRecord[]
  readonly roleChanges: readonly RoleChange[]
  /** All checks that did not pass. `conclusionOf` says what they mean. */
  readonly violations: readonly Violation[]
  readonly replicas: readonly ReplicaContents[]
  /** The number of requests that clients abandoned on purpose. */
  readonly abandonedRequestCount: number
  /** The directory with the nodes' data and logs. Undefined if it was deleted because the run passed. */
  readonly keptDirectory: string | undefined
}
