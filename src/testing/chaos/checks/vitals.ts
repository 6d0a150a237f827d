// Samples two things that clients cannot observe: each node's peak memory and its repairs.

import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Repair } from '../../../node/storage/repairs.ts'
import { hasCode } from '../../../store/disk/disk.ts'
import type { ProcessCluster } from '../cluster/process-cluster.ts'

/**
 * A repair that a node has recorded. `time` is when the run first noticed it, in milliseconds since the run
 * began.
 */
export type ObservedRepair = Pick<Repair, 'what' | 'why'> & { readonly node: string; readonly time: number }

export class MemoryAndRepairMonitor {
  /** The peak resident set size of each node over all its processes, in bytes. */
  readonly peakMemoryBytes = new Map<string, number>()
  readonly #repairs = new Map<string, ObservedRepair>()
  readonly #cluster: ProcessCluster
  readonly #now: () => number

  constructor(cluster: ProcessCluster, now: () => number) {
    this.#cluster = cluster
    this.#now = now
  }

  get repairs(): readonly ObservedRepair[] {
    return [...this.#repairs.values()]
  }

  /**
   * Records a false alarm: a node suspected corruption, but a second read found none. The run treats it like
   * a repair, which is a violation unless an injected fault explains it.
   */
  recordFalseAlarm(node: string, why: string): void {
    this.#repairs.set(`${node} ${why}`, { node, what: 'state', why, time: this.#now() })
  }

  /**
   * Reads the peak memory and the repairs of all nodes. Call it periodically. Also call it before killing a
   * node or deleting its `repairs.json`, because that destroys the information.
   */
  sample(): void {
    for (const node of this.#cluster.ids) {
      const pid = this.#cluster.pid(node)
      // The kernel tracks the peak (`VmHWM`), so a peak between two samples counts too.
      const procStatus = pid === undefined ? undefined : readIfExists(`/proc/${pid}/status`)
      const peakBytes = 1024 * Number(/^VmHWM:\s*(\d+) kB/m.exec(procStatus ?? '')?.[1] ?? 0)
      if (peakBytes > (this.peakMemoryBytes.get(node) ?? 0)) this.peakMemoryBytes.set(node, peakBytes)
      // Read the node's repairs from `repairs.json` instead of its metrics, because the file survives a
      // restart of the node.
      const repairsJson = readIfExists(join(this.#cluster.node(node).data, 'repairs.json'))
      if (repairsJson === undefined) continue
      for (const { at, what, why } of (JSON.parse(repairsJson) as { repairs: readonly Repair[] }).repairs) {
        const repairId = `${node} ${at} ${what}`
        if (!this.#repairs.has(repairId)) this.#repairs.set(repairId, { node, what, why, time: this.#now() })
      }
    }
  }
}

/** Undefined if the file, or the process that a file of `/proc` describes, is gone. */
export function readIfExists(path: string): string | undefined {
  try {
    return readFileSync(path, 'utf8')
  } catch (error) {
    if (hasCode(error, 'ENOENT') || hasCode(error, 'ESRCH')) return undefined
    throw error
  }
}
