// What every scenario is given: the systems, the load generator, how long and how often, and where figures go.

import type { LoadTool } from './loads/http-load.ts'
import type { Sample } from './report/samples.ts'
import type { Cluster } from './systems/cluster.ts'
import type { Engine } from './systems/engine.ts'

export type Bench = {
  readonly systems: readonly Engine[]
  /** Whether the group `peers` also measures NATS. */
  readonly withNats: boolean
  /** This checkout and a release, set up alike, for the group `release`. Undefined if no release was named. */
  readonly releasePair: readonly Engine[] | undefined
  readonly tool: LoadTool
  readonly rounds: number
  /** How long each load lasts. */
  readonly seconds: number
  /** How long a new cluster is under load before anything counts. */
  readonly warmUpSeconds: number
  /** Only the heart of a group. */
  readonly quick: boolean
  /** Only the loads whose figures the README and docs/performance.md have. */
  readonly published: boolean
  /** The group `worst-case` runs only rows whose names contain one of these. */
  readonly rows?: readonly string[] | undefined
  readonly record: (sample: Sample) => void
  /** A sentence that belongs to the results. */
  readonly note: (text: string) => void
}

export type Group = {
  readonly name: string
  /** What its table shows, for the report. */
  readonly title: string
} & (
  | { readonly run: (bench: Bench) => Promise<void> }
  /** Uses the warm clusters of three nodes that such groups share, one of each system. */
  | { readonly runShared: (bench: Bench, clusters: readonly Cluster[]) => Promise<void> }
  /** The same, but the clusters begin empty, and these groups fill them up to a million keys. */
  | { readonly runLarge: (bench: Bench, clusters: readonly Cluster[]) => Promise<void> }
)
