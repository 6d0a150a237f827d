// Measures how long the clients and the nodes of a run wait for a processor.

import type { ProcessCluster } from '../cluster/process-cluster.ts'
import { readIfExists } from './vitals.ts'

export type CpuWait = {
  /** The share of the run in which the clients had work, but no processor. */
  readonly cpuWaitShare: number
  /** How many times as long as they ran the nodes' main threads waited for a processor. Only Linux says. */
  readonly nodeWaitRatio?: number | undefined
}

/** Unlike the load average, these times also show the CPU limit of a container. */
export class CpuWaitMeter implements Disposable {
  readonly #loopAtStart = performance.eventLoopUtilization()
  readonly #cpuAtStart = process.cpuUsage()
  /** The last sample of each process, because its times vanish when a fault kills it. */
  readonly #timesByPid = new Map<number, { readonly ran: number; readonly waited: number }>()
  readonly #timer: NodeJS.Timeout

  constructor(cluster: Pick<ProcessCluster, 'ids' | 'pid'>) {
    this.#timer = setInterval(() => {
      for (const pid of cluster.ids.flatMap((id) => cluster.pid(id) ?? [])) {
        const [ran, waited] = readIfExists(`/proc/${pid}/schedstat`)?.split(' ').map(Number) ?? []
        if (ran !== undefined && waited !== undefined) this.#timesByPid.set(pid, { ran, waited })
      }
    }, 250)
  }

  read(): CpuWait {
    const { active, idle } = performance.eventLoopUtilization(this.#loopAtStart)
    const { user, system } = process.cpuUsage(this.#cpuAtStart)
    const total = (name: 'ran' | 'waited') =>
      [...this.#timesByPid.values()].reduce((sum, times) => sum + times[name], 0)
    return {
      cpuWaitShare: Math.max(0, active - (user + system) / 1000) / Math.max(1, active + idle),
      nodeWaitRatio: total('ran') > 0 ? total('waited') / total('ran') : undefined,
    }
  }

  [Symbol.dispose](): void {
    clearInterval(this.#timer)
  }
}

export function describeCpuWait({ cpuWaitShare, nodeWaitRatio }: CpuWait): string {
  const nodes =
    nodeWaitRatio === undefined
      ? ''
      : `, and the nodes waited ${nodeWaitRatio.toFixed(1)} times as long as they ran`
  return `the clients waited for a processor ${Math.round(100 * cpuWaitShare)} % of the time${nodes}`
}
