// What every route can use: the service, and the parts of the server.

import type { Logger } from '../service/listening.ts'
import type { Service } from '../service/service.ts'
import type { BatchHandler } from './batch-handler.ts'
import type { Gate } from './gate.ts'
import type { BodyReader } from './http/body.ts'
import type { KeyStreamBounds } from './http/key-streams.ts'
import type { Streams } from './http/streams.ts'
import type { KeyHandler } from './key-handler.ts'
import type { Metrics } from './metrics/metrics.ts'

/** What a route can use. */
export type RouteContext = {
  readonly service: Service
  readonly gate: Gate
  readonly bodies: BodyReader
  /** Answers reads and sets of one key. */
  readonly keyHandler: KeyHandler
  readonly batchHandler: BatchHandler
  readonly metrics: Metrics
  readonly logger: Logger
  readonly keyStreams: KeyStreamBounds | undefined
  readonly streams: Streams
  /** True as soon as the server begins to drain. */
  readonly draining: () => boolean
}
