// The interface through which a test cluster serves a protocol, and its implementation for REST. Both
// `simulate` and `startCluster` serve REST.

import type { Duplex } from 'node:stream'
import { AccessSeries } from '../../api/metrics/access-series.ts'
import { type Api, createApi } from '../../api/server.ts'
import type { Logger } from '../../service/listening.ts'
import type { Service } from '../../service/service.ts'

export type Server = { accept(socket: Duplex): void; close(): Promise<void> }

export type Protocol = {
  readonly serve: (options: { readonly service: Service; readonly logger: Logger }) => Promise<Server>
  /**
   * Creates a function that recognizes writes on one connection, for the fault `loseResponse`. The function
   * gets the client's bytes in order, and returns whether a write request begins in them.
   */
  readonly createWriteDetector: () => (bytes: Buffer) => boolean
}

export const restProtocol: Protocol = {
  async serve(options) {
    const accessSeries = new AccessSeries()
    // Omit the metrics of the Node.js process, because collecting them starts observers that would outlive
    // the test cluster.
    const gatherMetrics = async () => {
      const counters = await api.counters()
      const accessTotals = accessSeries.add(counters.newAccesses)
      return { countersOfServers: [counters], accessTotals, processMetricsText: '' }
    }
    const api: Api = await createApi({ ...options, gatherMetrics })
    return api
  },
  // Requests to `/v1/sessions` do not count as writes. The SDK opens a session before its first write, and
  // `loseResponse` must hit the write itself.
  createWriteDetector: () => (bytes) =>
    /^(PUT|POST|PATCH|DELETE) \/(?!v1\/sessions)/.test(bytes.toString('latin1', 0, 24)),
}
