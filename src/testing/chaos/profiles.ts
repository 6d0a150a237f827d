// The two sizes of a chaos run. Neither depends on the machine, so a command means the same run everywhere.

import { defaultThreads } from './cluster/local-nodes.ts'

export type Range = { readonly min: number; readonly max: number }

export type Profile = {
  /** The defaults of the flags with these names. */
  readonly flags: Readonly<Record<'nodes' | 'threads' | 'rate' | 'clients', number>>
  /** Multiplies the pauses of the clients that list, watch and hang up, whose calls move megabytes. */
  readonly pauseFactor: number
  /** Scales the 10 MiB of large keys, which every listing moves and every restarted node checks. */
  readonly largeKeyScale: number
  /** How often each node is asked for its role. */
  readonly rolePollMs: number
  /** The time between two faults. */
  readonly pauseMs: Range
  readonly faultMs: Range
  /**
   * The share of the run that follows the last fault. Leaks need that time to build up, because faults restart
   * nodes, and a restart releases the leaked resources.
   */
  readonly faultFreeShare: number
  /** The time limit of the linearizability check. A long run gets half of its own duration instead. */
  readonly checkMs: number
}

/** Fits two cores, with room for a node that starts. */
const light: Profile = {
  flags: { nodes: 3, threads: 0, rate: 60, clients: 8 },
  pauseFactor: 20,
  largeKeyScale: 0.1,
  rolePollMs: 500,
  pauseMs: { min: 200, max: 600 },
  faultMs: { min: 1000, max: 2500 },
  faultFreeShare: 0.05,
  checkMs: 30_000,
}

const heavy: Profile = {
  flags: { nodes: 5, threads: defaultThreads, rate: 150, clients: 16 },
  pauseFactor: 1,
  largeKeyScale: 1,
  rolePollMs: 250,
  pauseMs: { min: 400, max: 1500 },
  faultMs: { min: 1000, max: 6000 },
  faultFreeShare: 0.2,
  checkMs: 300_000,
}

export function profileOf(options: { readonly heavy?: boolean | undefined }): Profile {
  return options.heavy === true ? heavy : light
}
