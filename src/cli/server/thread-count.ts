// Chooses the default number of client threads.

import { availableParallelism } from 'node:os'

/**
 * Returns the default number of client threads per node, if `nodes` nodes share this machine. It is 0 if each
 * node has two cores or fewer, because threads would then only make calls slower. Outside Linux it is at most
 * 1, because only Linux lets several threads share a port.
 */
export function defaultThreadCount(nodes = 1): number {
  const coresPerNode = Math.floor(availableParallelism() / nodes)
  if (coresPerNode <= 2) return 0
  return process.platform === 'linux' ? Math.min(4, coresPerNode - 2) : 1
}
