// The interface of a chaos fault, and how a fault chooses its target nodes.

import { setTimeout as delay } from 'node:timers/promises'
import { Random } from '../../simulator/random.ts'
import type { ProcessCluster } from '../cluster/process-cluster.ts'

/**
 * A fault that is planned for one step of the schedule. It does not name its target nodes. The fault chooses
 * them when it begins, among the nodes that exist then.
 */
export type PlannedFault = {
  readonly fault: string
  /** The seed for the fault's own random choices. */
  readonly seed: number
  /** Whether the current leader is the fault's first target. */
  readonly targetsLeader: boolean
}

/**
 * Identifies the data that a fault has corrupted, so that the node's later repair does not count as a
 * violation. `fileName` has no directory.
 */
export type Corruption = {
  readonly node: string
  readonly dataPart: 'log' | 'state'
  readonly fileName: string
}

export type InjectedFault = {
  /** Describes what the fault did, for example `n1 n3 | n2` for a partition. */
  readonly description: string
  /** The nodes that the fault affects. */
  readonly nodes: readonly string[]
  readonly corruption?: Corruption | undefined
  /**
   * Resolves once the nodes have reacted to the fault as required, and rejects if they do not. The fault
   * lasts until then.
   */
  readonly waitForReaction?: () => Promise<unknown>
  /** Undoes the fault. It does not wait for the nodes to recover. */
  readonly heal: () => Promise<void>
}

export type Fault = {
  readonly name: string
  /** The description of the fault in one sentence. */
  readonly description: string
  /**
   * Whether the fault needs the library that intercepts disk calls (`disk-control.ts`), which cannot be built
   * on every system.
   */
  readonly needsDiskHook: boolean
  /** Whether the fault reads a node's open files from `/proc`. */
  readonly needsProcfs?: true
  /** Whether the fault replaces a node with a new node that has another address. */
  readonly changesEndpoints?: true
  /** Whether the fault is mild enough to be added to another fault in the same step. */
  readonly canRunInBackground: boolean
  /**
   * Whether no other fault may run at the same time, for example because this fault destroys data that a node
   * has acknowledged.
   */
  readonly mustRunAlone: boolean
  /** Whether a majority works normally during the fault, so that writes must succeed. */
  readonly staysAvailable: boolean
  /** Whether the affected nodes still count towards that majority while a second fault hits other nodes. */
  readonly leavesNodesWorking?: true
  readonly begin: (targets: FaultTargets) => Promise<InjectedFault>
}

/**
 * The context of a fault that begins: the cluster, a random source, and the order in which to target the
 * nodes.
 */
export class FaultTargets {
  readonly cluster: ProcessCluster
  readonly random: Random
  /** All nodes, in the order in which the fault targets them. */
  readonly nodeOrder: readonly string[]

  private constructor(cluster: ProcessCluster, random: Random, nodeOrder: readonly string[]) {
    this.cluster = cluster
    this.random = random
    this.nodeOrder = nodeOrder
  }

  static async choose(cluster: ProcessCluster, injection: PlannedFault): Promise<FaultTargets> {
    const random = new Random(injection.seed)
    const nodeOrder = shuffled(cluster.ids, random)
    const leader = injection.targetsLeader ? await cluster.knownLeader() : undefined
    return new FaultTargets(
      cluster,
      random,
      leader === undefined ? nodeOrder : [leader, ...nodeOrder.filter((id) => id !== leader)],
    )
  }

  /** The fault's first target. */
  get victim(): string {
    const [firstNode] = this.nodeOrder
    if (firstNode === undefined) throw new Error('there are no nodes')
    return firstNode
  }

  /** Picks one or more target nodes, few enough that the other nodes are a majority. */
  pickMinority(): readonly string[] {
    const maxMinoritySize = Math.max(1, Math.ceil(this.nodeOrder.length / 2) - 1)
    return this.nodeOrder.slice(0, 1 + this.random.below(maxMinoritySize))
  }

  /** Returns a random integer from `min` to `max`, inclusive. */
  randomBetween(min: number, max: number): number {
    return min + this.random.below(max - min + 1)
  }
}

/** The `heal` function of faults that have nothing to undo. */
export async function nothingToHeal(): Promise<void> {}

/**
 * Waits up to 30 s until the node serves clients. It does not reject after that time, because the run itself
 * checks after each fault that all nodes serve again.
 */
export async function waitUntilServing(cluster: ProcessCluster, id: string): Promise<void> {
  const deadline = performance.now() + 30_000
  while (!(await cluster.isServing(id)) && performance.now() < deadline) await delay(50)
}

export function shuffled<T>(items: readonly T[], random: Random): T[] {
  const remainingItems = [...items]
  const shuffledItems: T[] = []
  while (remainingItems.length > 0)
    shuffledItems.push(...remainingItems.splice(random.below(remainingItems.length), 1))
  return shuffledItems
}
