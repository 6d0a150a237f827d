// The profiles of a chaos run: light or heavy, and with or without the user's command. None depends on the
// machine, so the same flags mean the same run everywhere.

import { defaultThreads } from './cluster/local-nodes.ts'

export type Range = { readonly min: number; readonly max: number }

const allClientGroups = ['leases', 'ordered-writes', 'readers', 'auditor', 'aborting'] as const

/** Clients that run in addition to the workload. Each group brings the checks of what it sees. */
export type ClientGroup = (typeof allClientGroups)[number]

export type Profile = {
  /** The defaults of the flags with these names. */
  readonly flags: Readonly<Record<'seconds' | 'nodes' | 'threads' | 'rate' | 'clients', number>>
  readonly clientGroups: readonly ClientGroup[]
  /** Whether `--faults all` leaves out the faults that change the nodes' addresses. */
  readonly keepsEndpoints: boolean
  /** Whether another program prints too. The run then uses standard error, a prefix and no status line. */
  readonly sharesOutput: boolean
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
  flags: { seconds: 60, nodes: 3, threads: 0, rate: 60, clients: 8 },
  clientGroups: allClientGroups,
  keepsEndpoints: false,
  sharesOutput: false,
  pauseFactor: 20,
  largeKeyScale: 0.1,
  rolePollMs: 500,
  pauseMs: { min: 200, max: 600 },
  faultMs: { min: 1000, max: 2500 },
  faultFreeShare: 0.05,
  checkMs: 30_000,
}

const heavy: Profile = {
  flags: { seconds: 60, nodes: 5, threads: defaultThreads, rate: 150, clients: 16 },
  clientGroups: allClientGroups,
  keepsEndpoints: false,
  sharesOutput: false,
  pauseFactor: 1,
  largeKeyScale: 1,
  rolePollMs: 250,
  pauseMs: { min: 400, max: 1500 },
  faultMs: { min: 1000, max: 6000 },
  faultFreeShare: 0.2,
  checkMs: 300_000,
}

/** Leaves most of the machine to the user's command, and injects faults until that command ends. */
function withCommand(size: Profile): Profile {
  return {
    ...size,
    flags: { ...size.flags, seconds: 86_400, nodes: 3, rate: 20, clients: 4 },
    // Some groups deliberately exhaust a node's memory budget, which would disturb the command.
    clientGroups: [],
    keepsEndpoints: true,
    sharesOutput: true,
    faultFreeShare: 0,
  }
}

export function profileOf(options: {
  readonly heavy?: boolean | undefined
  readonly command?: readonly string[]
}): Profile {
  const size = options.heavy === true ? heavy : light
  return options.command === undefined ? size : withCommand(size)
}
