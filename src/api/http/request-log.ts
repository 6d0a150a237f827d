// The lines about requests in the node's log. The level `debug` has all requests, the default level only those that
// failed on our side. Each line has the id that the response carries.

import type { TrivetError } from '../../protocol/errors.ts'
import type { Logger } from '../../service/listening.ts'
import { LoginRefusal } from '../../service/login/logins.ts'
import type { AnyRequest } from './fast-request.ts'
import { traceOf } from './request-span.ts'

/** What a log line says of a request. */
export type LoggedRequest = {
  readonly id: string
  /** The request target as it was sent, unless it may contain a secret. */
  readonly url: string
  readonly message: AnyRequest
  /** The name of the request's token, once it was authorized. */
  readonly token: string | undefined
}

/** The most lines a second about failures, because a cluster without a leader refuses thousands of requests for one reason. */
const maxFailuresPerSecond = 10

export class RequestLog {
  readonly #logger: Logger
  readonly #trustProxy: boolean
  /** The failures of the current second: with a line, and without one. */
  #logged = 0
  #suppressed = 0
  #second: ReturnType<typeof setTimeout> | undefined

  constructor({ logger, trustProxy }: { readonly logger: Logger; readonly trustProxy: boolean }) {
    this.#logger = logger
    this.#trustProxy = trustProxy
  }

  /** Whether `responded` writes anything. Callers ask first, because collecting the fields costs time. */
  get logsAll(): boolean {
    return this.#logger.isLevelEnabled?.('debug') === true
  }

  responded(logged: LoggedRequest, status: number): void {
    if (this.logsAll) this.#logger.debug({ ...this.#fields(logged), status }, 'answered')
  }

  clientGone(logged: LoggedRequest): void {
    if (this.logsAll) this.#logger.debug(this.#fields(logged), 'the client disconnected')
  }

  /**
   * Logs a failure on our side, an unexpected error with its stack. A client's own mistake has no line: the response says enough.
   * That of a refused login does not.
   */
  failed(logged: LoggedRequest, error: TrivetError): void {
    const { code, status, detail } = error
    const reason = error instanceof LoginRefusal ? error.reason : undefined
    if (status < 500 && reason === undefined) return
    if (code === 'internal') {
      this.#logger.error({ ...this.#fields(logged), err: error.cause ?? error }, 'a request failed')
      return
    }
    this.#second ??= this.#afterSecond()
    if (this.#logged === maxFailuresPerSecond) {
      this.#suppressed += 1
      return
    }
    this.#logged += 1
    const message = reason === undefined ? 'a request failed' : 'a login was refused'
    this.#logger.warn({ ...this.#fields(logged), status, code, detail: reason ?? detail }, message)
  }

  #afterSecond(): ReturnType<typeof setTimeout> {
    const timer = setTimeout(() => {
      if (this.#suppressed > 0) {
        this.#logger.warn({ requests: this.#suppressed }, 'more requests failed in the same second')
      }
      this.#second = undefined
      this.#logged = 0
      this.#suppressed = 0
    }, 1000)
    return timer.unref()
  }

  #fields({ id, url, message, token }: LoggedRequest): object {
    const { method } = message
    const traceparent = traceOf(message)
    return { request: id, method, url, token, client: this.#clientOf(message), traceparent }
  }

  /** The first address in `X-Forwarded-For` when proxies are trusted, else the address of the connection. */
  #clientOf({ headers, socket }: AnyRequest): string | undefined {
    const forwarded = this.#trustProxy ? headers['x-forwarded-for'] : undefined
    const first = String(forwarded ?? '')
      .split(',')[0]
      ?.trim()
    return first === undefined || first === '' ? socket.remoteAddress : first
  }
}
