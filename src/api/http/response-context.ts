// The state that all responses of one server share: request ids, common headers, the log and the metrics.

import { randomBytes } from 'node:crypto'
import type { TrivetError } from '../../protocol/errors.ts'
import { headers } from '../../protocol/rest.ts'
import type { Status } from '../../service/status.ts'
import type { Metrics } from '../metrics/metrics.ts'
import { type AllowedOrigins, corsHeaders } from './cors.ts'
import type { AnyRequest } from './fast-request.ts'
import { formatResponseHead } from './head-text.ts'
import { problemResponse } from './problem.ts'
import type { RequestLog } from './request-log.ts'
import { traceparentOf } from './request-span.ts'

export class ResponseContext {
  readonly #nodeStatus: Status
  #isDraining = false
  readonly #origins: AllowedOrigins
  readonly metrics: Metrics
  /** The random prefix of request ids, which distinguishes the ids of different processes. */
  readonly #idPrefix = randomBytes(5).toString('hex')
  #requestCount = 0
  readonly requestLog: RequestLog

  constructor(options: {
    readonly status: Status
    readonly log: RequestLog
    readonly origins: AllowedOrigins
    readonly metrics: Metrics
  }) {
    this.#nodeStatus = options.status
    this.requestLog = options.log
    this.#origins = options.origins
    this.metrics = options.metrics
  }

  nextRequestId(): string {
    return `${this.#idPrefix}-${(++this.#requestCount).toString(36)}`
  }

  /** The id of this node. */
  get nodeId(): string {
    return this.#nodeStatus.id
  }

  get revision(): number {
    return this.#nodeStatus.revision
  }

  get isDraining(): boolean {
    return this.#isDraining
  }

  /** Marks the node as shutting down. From now on every response tells its client to use another node. */
  drain(): void {
    this.#isDraining = true
  }

  /**
   * Formats an error as a complete HTTP/1.1 response that closes the connection. It is for bytes that were
   * not a valid request.
   */
  formatRefusal(error: TrivetError): string {
    this.metrics.countError(error)
    const { headerList, body } = problemResponse(error)
    const framingHeaders = ['Content-Length', String(body.length), 'Connection', 'close']
    return `${formatResponseHead(error.status, [...this.commonHeaders(this.nextRequestId()), ...headerList, ...framingHeaders])}\r\n${body}`
  }

  /**
   * Returns the headers that every response has, as alternating names and values. Each response adds its own
   * `Cache-Control`. `revision` is the revision at which the response was made, by default the node's current
   * revision.
   */
  commonHeaders(requestId: string, message?: AnyRequest, revision = this.#nodeStatus.revision): string[] {
    const { leader, isSlow } = this.#nodeStatus.condition
    const headerList = [
      headers.node,
      this.#nodeStatus.id,
      headers.request,
      requestId,
      headers.revision,
      String(revision),
    ]
    headerList.push(headers.index, String(this.#nodeStatus.lastAppliedIndex))
    if (leader !== undefined) headerList.push(headers.leader, leader)
    if (this.#origins.length > 0)
      headerList.push(...corsHeaders(this.#origins, message?.headers.origin).flat())
    const trace = message === undefined ? undefined : traceparentOf(message)
    if (trace !== undefined) headerList.push('traceparent', trace)
    if (this.#isDraining) headerList.push(headers.draining, 'true')
    if (isSlow) headerList.push(headers.slow, 'true')
    return headerList
  }
}
