// The REST server of a node. It sets up Fastify with the routes and the gate, and listens, drains and closes.

import https from 'node:https'
import type { Duplex } from 'node:stream'
import fastify, {
  type FastifyInstance,
  type FastifyRequest,
  type InjectOptions,
  type LightMyRequestResponse,
} from 'fastify'
import { TrivetError } from '../protocol/errors.ts'
import {
  certificateExpiryOf,
  type Logger,
  listenFailure,
  readTls,
  type TlsFiles,
  type TlsPair,
} from '../service/listening.ts'
import type { Service } from '../service/service.ts'
import { BatchHandler } from './batch-handler.ts'
import { parseQuery, urlForRouter } from './codec/url.ts'
import { Gate, permitOf, routeNotFoundError } from './gate.ts'
import { BodyReader, isWithoutBody } from './http/body.ts'
import { type AllowedOrigins, addPreflightHook } from './http/cors.ts'
import type { AnyResponse } from './http/fast-connection.ts'
import type { AnyRequest } from './http/fast-request.ts'
import { KeyStreams, type KeyStreamTimeLimits } from './http/key-streams.ts'
import { type ClientTimeouts, createListener, type Listener, maxHeaderBytes } from './http/listener.ts'
import { RequestLog } from './http/request-log.ts'
import { ResponseContext } from './http/response-context.ts'
import { addResponseHooks, createDirectResponse, hijackResponse } from './http/routed-response.ts'
import { WatchStreams } from './http/watch-streams.ts'
import { KeyHandler } from './key-handler.ts'
import {
  defaultMattermostSettings,
  MattermostApi,
  type MattermostSettings,
} from './mattermost/mattermost-api.ts'
import { Metrics, type ProcessMetrics, type ServerCounters } from './metrics/metrics.ts'
import { PageHandler } from './page-handler.ts'
import type { RouteContext } from './route.ts'
import { appRoutes } from './routes/apps.ts'
import { auditRoutes } from './routes/audit.ts'
import { backupRoutes } from './routes/backup.ts'
import { clusterRoutes } from './routes/cluster.ts'
import { dashboardRoutes } from './routes/dashboard.ts'
import { healthRoutes } from './routes/health.ts'
import { historyRoutes } from './routes/history.ts'
import { keyRoutes } from './routes/keys.ts'
import { leaseRoutes } from './routes/leases.ts'
import { addDocsPage, guardDocsPage, metricsRoute } from './routes/metrics.ts'
import { operationRoutes } from './routes/operations.ts'
import { rangeRoutes } from './routes/ranges.ts'
import { sessionRoute } from './routes/sessions.ts'
import { storeRoutes } from './routes/stores.ts'
import { tokenRoutes } from './routes/tokens.ts'
import { undoRoutes } from './routes/undo.ts'
import { watchRoute } from './routes/watch.ts'
import { addOpenapi } from './schemas/openapi.ts'
import { compileSerializer } from './schemas/serialization.ts'
import { compileValidator } from './schemas/validation.ts'

export type ApiOptions = {
  readonly service: Service
  /** The PEM files with which the server serves HTTPS. Without them it serves plain HTTP. */
  readonly tls?: TlsFiles | undefined
  /** Whether the log takes the client's address from `X-Forwarded-For`. Default: false. */
  readonly trustProxy?: boolean | undefined
  readonly logger: Logger
  /** The timeouts for clients. The defaults suit slow uploads over bad connections. */
  readonly clientTimeouts?: Partial<ClientTimeouts> | undefined
  /** How long `close` waits for unfinished responses, in milliseconds; 10 s by default. */
  readonly closeTimeoutMs?: number | undefined
  /** The origins whose pages may call this server from a browser; none by default. */
  readonly origins?: AllowedOrigins | undefined
  /** Whether clients on this machine get `/metrics` without a token. Default: false. */
  readonly openToLoopback?: boolean | undefined
  /** The time limits of streamed listings. Only tests change the defaults. */
  readonly keyStreamTimeLimits?: KeyStreamTimeLimits | undefined
  /** Gathers the counters of all servers of the node. A server on a client thread needs this function. */
  readonly gatherMetrics?: (() => Promise<ProcessMetrics>) | undefined
  /**
   * The settings of the API for Mattermost apps. By default the API behaves as Mattermost's documentation
   * says.
   */
  readonly mattermost?: MattermostSettings | undefined
}

export type ApiAddress = { readonly host: string; readonly port: number; readonly url: string }

const defaultClientTimeouts: ClientTimeouts = {
  headersMs: 15_000,
  authenticationMs: 15_000,
  requestBodyMs: 120_000,
  idleBetweenRequestsMs: 72_000,
  stalledRequestMs: 120_000,
}
const defaultCloseTimeoutMs = 10_000

/** All routes, in the order in which the OpenAPI document lists them. */
const allRoutes = [
  keyRoutes,
  rangeRoutes,
  undoRoutes,
  operationRoutes,
  storeRoutes,
  watchRoute,
  historyRoutes,
  sessionRoute,
  leaseRoutes,
  clusterRoutes,
  backupRoutes,
  auditRoutes,
  healthRoutes,
  metricsRoute,
  tokenRoutes,
  appRoutes,
  dashboardRoutes,
].flat()

const httpMethods = ['GET', 'HEAD', 'PUT', 'POST', 'PATCH', 'DELETE'] as const

/**
 * Creates the REST server of one node.
 *
 *     const api = await createApi({ service, logger })
 *     await api.listen({ host: '127.0.0.1', port: 7001 })
 */
export async function createApi(options: ApiOptions): Promise<Api> {
  const api = new Api(options, options.tls === undefined ? undefined : await readTls(options.tls))
  await api.ready()
  return api
}

export class Api {
  readonly #options: ApiOptions
  readonly #app: FastifyInstance
  readonly #responseContext: ResponseContext
  readonly #listener: Listener
  readonly #watchStreams = new WatchStreams()
  #certificateExpiryEpochSeconds: number | undefined

  constructor(options: ApiOptions, tls: TlsPair | undefined) {
    this.#options = options
    const { service, logger, origins = [] } = options
    const { budget, status } = service
    const bodyReader = new BodyReader(budget.bodies)
    this.#certificateExpiryEpochSeconds = tls && certificateExpiryOf(tls)
    const getServerStats = () => ({
      connectionCount: this.connectionCount,
      certificateExpiryEpochSeconds: this.#certificateExpiryEpochSeconds,
      queues: budget.queueLevels,
    })
    const metrics = new Metrics(service, getServerStats, options.gatherMetrics)
    const requestLog = new RequestLog({ logger, trustProxy: options.trustProxy ?? false })
    const responseContext = new ResponseContext({ status, log: requestLog, origins, metrics })
    const tryHandle = (message: AnyRequest, response: AnyResponse) =>
      keyHandler.tryHandle(message, response) ||
      batchHandler.tryHandle(message, response) ||
      pageHandler.tryHandle(message, response)
    let listener: Listener | undefined
    const app = fastify({
      serverFactory: (handleWithFastify) => {
        listener = createListener({
          connectionLimiter: budget.connectionLimiter,
          responseContext,
          handleRequest: (message, response) => {
            if (tryHandle(message, response)) return
            if (!mattermost.tryHandle(message, response)) handleWithFastify(message, response)
          },
          tryHandleFastRequest: tryHandle,
          tls,
          clientTimeouts: { ...defaultClientTimeouts, ...options.clientTimeouts },
        })
        return listener.server
      },
      genReqId: () => responseContext.nextRequestId(),
      rewriteUrl: (message) => urlForRouter(message.method ?? 'GET', message.url ?? '/'),
      schemaController: {
        compilersFactory: { buildValidator: stubSchemaCompiler, buildSerializer: stubSchemaCompiler },
      },
      routerOptions: { maxParamLength: maxHeaderBytes, querystringParser: parseQuery },
      exposeHeadRoutes: false,
      // While the server closes, it still serves requests on open connections. Fastify would answer them with
      // 503 by default.
      return503OnClosing: false,
      clientErrorHandler: (error, socket) => listener?.connections.refuseMalformed(error, socket),
      frameworkErrors: (error, _request, reply) =>
        createDirectResponse(reply.hijack(), responseContext).sendError(error),
    })
    if (listener === undefined) throw new Error('Fastify made no server')
    this.#app = app
    this.#responseContext = responseContext
    this.#listener = listener
    const { connections } = listener
    const { openToLoopback = false, mattermost: mattermostSettings = defaultMattermostSettings } = options
    const gate = new Gate({ service, connections, openToLoopback })
    const handlerDependencies = {
      service,
      gate,
      bodyReader,
      responseContext,
      logger,
      watchStreams: this.#watchStreams,
    }
    const keyHandler = new KeyHandler(handlerDependencies)
    const batchHandler = new BatchHandler(handlerDependencies)
    const keyStreams = new KeyStreams(handlerDependencies, options.keyStreamTimeLimits)
    const pageHandler = new PageHandler(handlerDependencies, keyStreams)
    const mattermost = new MattermostApi({
      ...handlerDependencies,
      connections,
      settings: mattermostSettings,
    })
    addRoutes(app, { ...handlerDependencies, keyHandler, batchHandler, pageHandler, keyStreams }, origins)
  }

  /** Resolves when all routes are registered. `createApi` already waits for this. */
  async ready(): Promise<void> {
    await this.#app.ready()
  }

  /**
   * Starts listening. Port 0 picks a free port. With `reusePort`, other sockets with the same option share
   * the port's connections. If the address is not available, it rejects with a one-sentence message for
   * operators.
   */
  async listen(address: Pick<ApiAddress, 'host' | 'port'> & { readonly reusePort?: boolean }): Promise<void> {
    try {
      await this.#app.listen({ ...address })
    } catch (cause) {
      throw listenFailure('HTTP', address, cause)
    }
  }

  /** Serves a connection that did not come from the listening socket. */
  accept(socket: Duplex): void {
    this.#listener.server.emit('connection', socket)
  }

  /** The address on which the server listens. Throws before `listen` and after `close`. */
  get address(): ApiAddress {
    const boundAddress = this.#listener.server.address()
    if (typeof boundAddress !== 'object' || boundAddress === null) throw new Error('The API does not listen')
    const host = boundAddress.family === 'IPv6' ? `[${boundAddress.address}]` : boundAddress.address
    const scheme = this.#options.tls === undefined ? 'http' : 'https'
    return {
      host: boundAddress.address,
      port: boundAddress.port,
      url: `${scheme}://${host}:${boundAddress.port}`,
    }
  }

  /** Returns this server's counters, so that a scrape of another server of the same node can include them. */
  counters(): Promise<ServerCounters> {
    return this.#responseContext.metrics.counters()
  }

  /** The counters in which this thread's Redis server records its commands, so that `/metrics` shows them. */
  get redisMetrics(): Metrics['redisRecorder'] {
    return this.#responseContext.metrics.redisRecorder
  }

  /** The number of connected clients. */
  get connectionCount(): number {
    return this.#listener.connections.size
  }

  /**
   * Prepares for shutdown. From now on the node counts as not ready, and every response tells its client to
   * use another node. Requests are still served, but watch streams end.
   */
  drain(): void {
    this.#responseContext.drain()
    this.#watchStreams.drain()
  }

  /**
   * Stops listening, waits up to `closeTimeoutMs` for unfinished responses, and then closes the remaining
   * connections.
   */
  async close(): Promise<void> {
    this.drain()
    const { connections } = this.#listener
    const timer = setTimeout(
      () => connections.destroyAll(),
      this.#options.closeTimeoutMs ?? defaultCloseTimeoutMs,
    )
    try {
      const appClosed = this.#app.close()
      connections.closeIdle()
      await appClosed
    } finally {
      clearTimeout(timer)
    }
  }

  /** Serves a request without a socket, through Fastify's `inject`. */
  inject(request: InjectOptions): Promise<LightMyRequestResponse> {
    return this.#app.inject(request)
  }

  /**
   * Reads the TLS files again, for new connections. If the files cannot be used, it rejects with a
   * one-sentence message, and keeps the old certificate.
   */
  async reloadTls(): Promise<void> {
    const { server } = this.#listener
    const { tls } = this.#options
    if (tls === undefined || !(server instanceof https.Server)) throw new Error('The API serves no TLS')
    const tlsPair = await readTls(tls)
    server.setSecureContext({ ...tlsPair, minVersion: 'TLSv1.2' })
    this.#certificateExpiryEpochSeconds = certificateExpiryOf(tlsPair)
  }
}

/**
 * A stub that keeps Fastify from loading its own schema compilers, which need ajv. `configureApp` sets the
 * real compilers.
 */
function stubSchemaCompiler(): never {
  throw new Error('the compilers of schemas are set before the first route')
}

function addRoutes(app: FastifyInstance, context: RouteContext, origins: AllowedOrigins): void {
  guardDocsPage(app, context.gate)
  configureApp(app, context)
  addPreflightHook(app, origins)
  addOpenapi(app, context.service.status.version)
  addDocsPage(app)
  // The routes must be added after the OpenAPI generator has begun to listen for them.
  app.after(() => {
    for (const addRoute of allRoutes) addRoute(app, context)
  })
}

/**
 * Sets up what all routes need: validation, body parsing, headers, errors, and the responses to requests that
 * match no route.
 */
function configureApp(app: FastifyInstance, { responseContext, bodyReader }: RouteContext): void {
  app.setValidatorCompiler(compileValidator)
  app.setSerializerCompiler(compileSerializer)
  addResponseHooks(app, responseContext)
  // Every route must have a rule, because a route without a rule would be open to everybody by mistake.
  app.addHook('onRoute', ({ config, method, url }) => {
    if (config?.rule === undefined) throw new Error(`the route ${String(method)} ${url} has no rule`)
  })
  app.setNotFoundHandler((request, reply) => {
    const allowedMethods = allowedMethodsOf(app, request.originalUrl)
    const allowHeader = allowedMethods.join(', ')
    // The response is 405 if the path has routes only for other methods, and otherwise 404. This handler can
    // run even though a route matches both path and method: the route for the files of `/docs` calls it for a
    // missing file.
    if (allowHeader === '' || allowedMethods.includes(request.method))
      hijackResponse(reply).sendError(routeNotFoundError())
    else
      hijackResponse(reply).sendError(
        new TrivetError('method-not-allowed', `The method must be one of ${allowHeader}`),
        ['Allow', allowHeader],
      )
  })
  // `hasBody: false` keeps Fastify from reading the body of a PUT or DELETE. The handlers read a value
  // themselves, after every other check.
  app.addHttpMethod('PUT', { hasBody: false, overrideExisting: true })
  app.addHttpMethod('DELETE', { hasBody: false, overrideExisting: true })
  app.removeAllContentTypeParsers()
  app.addContentTypeParser('*', (request, _payload, done) => {
    // An empty body is accepted with any Content-Type, because `curl -d ''` sends an empty body with the type
    // of a form.
    const shouldSkipParsing =
      request.routeOptions.config.handlerReadsBody === true || isWithoutBody(request.raw)
    if (request.is404 || request.direct.permit === undefined || shouldSkipParsing) {
      done(null)
      return
    }
    const type = request.headers['content-type']
    if (type !== undefined && !/^application\/json *(;|$)/i.test(type)) {
      done(
        new TrivetError('unsupported-media-type', 'Content-Type must be application/json', {
          field: 'content-type',
        }),
      )
      return
    }
    readJson(bodyReader, request).then(
      (body) => done(null, body),
      (error: Error) => done(error),
    )
  })
}

async function readJson(bodyReader: BodyReader, request: FastifyRequest): Promise<unknown> {
  const body = await bodyReader.read(request.direct, permitOf(request), {
    errorCode: 'request-too-large',
    maxBytes: request.routeOptions.bodyLimit,
    memoryPerBodyByte: 8,
  })
  if (body.length === 0) return undefined
  try {
    const parsedBody: unknown = JSON.parse(new TextDecoder('utf-8', { fatal: true }).decode(body))
    // The JSON body `null` is refused here, because Fastify also uses `null` for a missing body. No route
    // accepts `null` anyway.
    if (parsedBody === null) throw new Error('null is no object')
    return parsedBody
  } catch (cause) {
    throw new TrivetError('invalid-request', 'The body is not well-formed JSON', { field: 'body', cause })
  }
}

/** Returns the methods for which a route matches the request target. */
function allowedMethodsOf(app: FastifyInstance, target: string): readonly string[] {
  return httpMethods.filter((method) => {
    const [url = ''] = urlForRouter(method, target).split('?')
    // A path with a trailing slash counts as matching no route. Fastify's router would match `/v1/stores/` to
    // `/v1/stores/:store`, with an empty store name.
    return !url.endsWith('/') && app.findRoute({ method, url }) !== null
  })
}
