// Measures what a node's process costs until it serves.

import type { Cluster } from '../systems/cluster.ts'
import { cpuSeconds, reads, residentMegabytes } from '../systems/proc.ts'
import { output } from '../systems/processes.ts'

export type Costs = {
  readonly seconds: number
  readonly cpuSeconds: number
  readonly readBytes: number
  readonly readCalls: number
  /** The peak of the resident memory, with mapped files. */
  readonly megabytes: number
}

/** What both systems are measured for. */
export type StartAndJoin = Readonly<Record<'clean start' | 'start after a kill' | 'new member', Costs>>

/** Only guards against a hang. */
export const maxSeconds = 3600

/** Call it right after the process has been started. */
export async function costsUntilReady(cluster: Cluster, id: string): Promise<Costs> {
  const startedAt = performance.now()
  await cluster.ready([id], maxSeconds)
  const seconds = (performance.now() - startedAt) / 1000
  const pid = cluster.pid(id)
  const { bytes, calls } = await reads(pid)
  return {
    seconds,
    cpuSeconds: await cpuSeconds(pid),
    readBytes: bytes,
    readCalls: calls,
    megabytes: await residentMegabytes(pid, 'VmHWM'),
  }
}

/** Starts a stopped node whose files are not in the system's cache, as after a reboot. */
export async function coldStart(
  cluster: Cluster,
  { id, data }: { id: string; data: string },
): Promise<Costs> {
  const uncache = ['dd', 'of={}', 'oflag=nocache', 'conv=notrunc,fdatasync', 'count=0', 'status=none']
  await output({ command: 'find', args: [data, '-type', 'f', '-exec', ...uncache, ';'] })
  cluster.spawn(id)
  return costsUntilReady(cluster, id)
}
