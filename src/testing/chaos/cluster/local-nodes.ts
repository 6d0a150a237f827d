// Shared by all clusters of local node processes: free ports, defaults, timeouts, and the type of the
// `/v1/cluster` response.

import { once } from 'node:events'
import { existsSync } from 'node:fs'
import { createServer } from 'node:net'
import type { ReceivedAlarm } from '../../../protocol/alarms.ts'
import { hasCode } from '../../../store/disk/disk.ts'
import type { DiskControl } from './disk-control.ts'

export type ClusterStatusResponse = {
  readonly id: string
  readonly leader?: string
  readonly term: number
  readonly revision: number
  readonly members: readonly {
    readonly id: string
    readonly role: string
    readonly voter: boolean
    readonly readOnly?: boolean
    readonly term?: number
    readonly peer: string
    readonly lastApplied?: number
    readonly alarms: readonly string[]
    readonly alarmDetails?: readonly ReceivedAlarm[]
    readonly digest?: { readonly index: number; readonly digest: string }
    readonly self: boolean
  }[]
}

/** The addresses and files of a node. They stay the same when the node's process restarts. */
export type LocalNode = {
  readonly id: string
  /** The address for clients. */
  readonly http: string
  /** The address that other nodes dial. If the cluster has proxies, it is the address of the node's proxy. */
  readonly p2p: string
  readonly httpPort: number
  /** The port on which the node listens for peers. */
  readonly p2pPort: number
  /**
   * A free port for the Redis protocol. Without the option `faults`, the node listens on it only if a flag
   * enables Redis.
   */
  readonly redisPort: number
  readonly data: string
  readonly clockOffsetFile: string
  readonly disk: DiskControl
  peer: string
}

export const host = '127.0.0.1'

/** Client threads per node. Only Linux lets several threads share a port. */
export const defaultThreads = process.platform === 'linux' ? 2 : 1

/** Whether `/proc` exists, so that the memory and the descriptors of other processes can be read. */
export const hasProcfs = existsSync('/proc/self/fd')

/**
 * The polling interval for nodes that are starting or electing a leader, in milliseconds. It is long, because
 * each request costs such a node milliseconds of CPU time.
 */
export const nodePollIntervalMs = 100

/** The timeout of a small request to a node that may be paused, in milliseconds. */
export const smallRequestTimeoutMs = 3000

/** How long a graceful shutdown may take during a chaos run, in seconds. */
export const stopTimeoutSeconds = 20

/**
 * Finds `count` consecutive ports that are free now, and returns the first. `proposeFirstPort` proposes a
 * candidate for the first port.
 */
export async function findPorts(count: number, proposeFirstPort: () => number): Promise<number> {
  for (;;) {
    const firstPort = proposeFirstPort()
    const servers = []
    try {
      for (let index = 0; index < count; index++) {
        const server = createServer().listen({ host, port: firstPort + index, exclusive: true })
        await once(server, 'listening')
        servers.push(server)
      }
      return firstPort
    } catch (error) {
      if (!hasCode(error, 'EADDRINUSE')) throw error
    } finally {
      for (const server of servers) {
        server.close()
        await once(server, 'close')
      }
    }
  }
}
