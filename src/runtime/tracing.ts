// Creates OpenTelemetry spans if the application has set up OpenTelemetry. Otherwise this module loads
// nothing and does nothing.
//
// All copies of `@opentelemetry/api` 1.x share one registry object under a global symbol. This module uses
// that object directly, because our own copy of the API would ignore what an older copy has registered, and
// because browsers then need not load the API. The application's provider may throw. The error then goes to
// OpenTelemetry's diagnostic log, and the call or request continues without the span.

import type {
  Attributes,
  Context,
  ContextManager,
  DiagLogger,
  Span,
  SpanContext,
  TracerProvider,
} from '@opentelemetry/api'

type OpenTelemetryRegistry = {
  readonly trace?: TracerProvider
  readonly context?: ContextManager
  readonly diag?: DiagLogger
}

/**
 * The OpenTelemetry API registers a proxy provider. Its delegate is the real provider, which can flush spans.
 */
type FlushableProvider = TracerProvider & {
  readonly getDelegate?: () => FlushableProvider
  readonly forceFlush?: () => Promise<void>
}

const registryKey = Symbol.for('opentelemetry.js.api.1')

/** The key under which an OpenTelemetry context stores its active span. */
const activeSpanContextKey = Symbol.for('OpenTelemetry Context Key SPAN')

/** The key with which an OpenTelemetry context suppresses child spans. */
const suppressTracingContextKey = Symbol.for('OpenTelemetry SDK Context Key SUPPRESS_TRACING')

/** The numeric values of `SpanKind` in the OpenTelemetry API. */
export const spanKinds = { internal: 0, server: 1, client: 2 } as const
const errorStatusCode = 2

/**
 * The wall clock counts as unchanged if it has drifted from the monotonic clock by less than this. The
 * tolerance is needed because `Date.now()` has only whole milliseconds.
 */
const wallClockToleranceMs = 2

export type SpanStart = {
  readonly kind?: (typeof spanKinds)[keyof typeof spanKinds]
  readonly attributes?: Attributes
  /** The `traceparent` header that names the parent span in another process. */
  readonly callerTraceparent?: string | undefined
  /** The start time on the clock of `performance.now()`. Default: now. */
  readonly startedAt?: number
}

/** Parses a W3C `traceparent` header. Returns undefined if it is invalid. */
function readTraceparent(text: string): SpanContext | undefined {
  const [, traceId, spanId, flags] =
    /^(?!ff)[0-9a-f]{2}-([0-9a-f]{32})-([0-9a-f]{16})-([0-9a-f]{2})(?:-.*)?$/.exec(text) ?? []
  if (traceId === undefined || spanId === undefined || flags === undefined) return undefined
  return { traceId, spanId, traceFlags: Number.parseInt(flags, 16), isRemote: true }
}

export class Tracing {
  readonly #registry: OpenTelemetryRegistry
  readonly #provider: TracerProvider
  readonly #contextManager: ContextManager
  readonly #tracerName: string

  private constructor(
    registry: OpenTelemetryRegistry,
    trace: TracerProvider,
    contexts: ContextManager,
    scope: string,
  ) {
    this.#registry = registry
    this.#provider = trace
    this.#contextManager = contexts
    this.#tracerName = scope
  }

  /**
   * Returns tracing on the provider that the application has registered, or undefined if there is none yet.
   * `scope` is the name of the package that creates the spans.
   */
  static find(scope: string): Tracing | undefined {
    const registry = (globalThis as { readonly [registryKey]?: OpenTelemetryRegistry })[registryKey]
    if (registry?.trace === undefined || registry.context === undefined) return undefined
    return new Tracing(registry, registry.trace, registry.context, scope)
  }

  /** Starts a span as a child of the remote caller's span, or else of the active span. */
  begin(
    name: string,
    { callerTraceparent, startedAt = performance.now(), ...options }: SpanStart,
  ): TracedSpan | undefined {
    return this.runCatchingErrors(() => {
      const wallOffsetMs = wallClockOffsetMs()
      const context = this.#parentContext(
        callerTraceparent === undefined ? undefined : readTraceparent(callerTraceparent),
      )
      const startTime = wallOffsetMs + startedAt
      const span = this.#provider
        .getTracer(this.#tracerName)
        .startSpan(name, { ...options, startTime }, context)
      return new TracedSpan(this, span, wallOffsetMs)
    })
  }

  /** Records a finished span as a child of `parent`. Times are in milliseconds since the epoch. */
  recordChildSpan(
    name: string,
    parent: Span,
    { from, to }: { readonly from: number; readonly to: number },
  ): void {
    const context = this.#contextManager.active().setValue(activeSpanContextKey, parent)
    this.#provider.getTracer(this.#tracerName).startSpan(name, { startTime: from }, context).end(to)
  }

  /**
   * Runs a function with tracing suppressed. Otherwise an instrumented `fetch` would create its own span, and
   * send that span as the request's parent.
   */
  withoutChildSpans<Result>(run: () => Result): Result {
    const context: Context = this.#contextManager.active().setValue(suppressTracingContextKey, true)
    return this.#contextManager.with(context, run)
  }

  /** Exports the spans that have ended, if the registered provider supports that. Never rejects. */
  async flush(): Promise<void> {
    const registeredProvider: FlushableProvider = this.#provider
    try {
      await (registeredProvider.getDelegate?.() ?? registeredProvider).forceFlush?.()
    } catch (error) {
      this.#registry.diag?.error(`${this.#tracerName}: the last spans were lost`, error)
    }
  }

  /**
   * Returns the result of `run`. If `run` throws, logs the error and returns undefined, so that tracing
   * cannot fail a request.
   */
  runCatchingErrors<Result>(run: () => Result): Result | undefined {
    try {
      return run()
    } catch (error) {
      this.#registry.diag?.error(`${this.#tracerName}: a span was lost`, error)
      return undefined
    }
  }

  #parentContext(caller: SpanContext | undefined): Context {
    const activeContext = this.#contextManager.active()
    if (caller === undefined) return activeContext
    const span = activeContext.getValue(activeSpanContextKey) as Span | undefined
    // If an instrumented server has already continued the caller's trace, its span is the parent.
    if (span?.spanContext().traceId === caller.traceId) return activeContext
    return activeContext.setValue(activeSpanContextKey, { spanContext: () => caller })
  }
}

/** A span in progress. Its methods never throw. */
export class TracedSpan {
  readonly #tracing: Tracing
  readonly #span: Span
  /**
   * The offset from `performance.now()` to the wall clock. It is fixed for the whole span, so that child
   * spans line up with it.
   */
  readonly #wallOffsetMs: number
  /** The W3C trace context, by which an HTTP request names its parent span. */
  readonly traceparent: string

  constructor(tracing: Tracing, span: Span, wallOffsetMs: number) {
    this.#tracing = tracing
    this.#span = span
    this.#wallOffsetMs = wallOffsetMs
    const { traceId, spanId, traceFlags } = span.spanContext()
    this.traceparent = `00-${traceId}-${spanId}-${traceFlags.toString(16).padStart(2, '0')}`
  }

  /** Whether the span is sampled for recording. */
  get isRecorded(): boolean {
    return this.#tracing.runCatchingErrors(() => this.#span.isRecording()) === true
  }

  set(attributes: Attributes): void {
    this.#tracing.runCatchingErrors(() => this.#span.setAttributes(attributes))
  }

  linkTo(other: TracedSpan): void {
    // `addLink` is missing before version 1.9 of the OpenTelemetry API.
    this.#tracing.runCatchingErrors(() => this.#span.addLink?.({ context: other.#span.spanContext() }))
  }

  /** Records a finished child span. `from` and `to` are times of `performance.now()`. */
  addChild(name: string, from: number, to: number): void {
    const start = this.#wallOffsetMs + from
    const end = this.#wallOffsetMs + to
    this.#tracing.runCatchingErrors(() =>
      this.#tracing.recordChildSpan(name, this.#span, { from: start, to: end }),
    )
  }

  end(): void {
    this.#tracing.runCatchingErrors(() => this.#span.end(this.#wallOffsetMs + performance.now()))
  }

  /** Ends the span with an error. `type`: a low-cardinality label to group by. */
  fail(type: string, message: string): void {
    this.#tracing.runCatchingErrors(() => {
      this.#span.setAttribute('error.type', type)
      this.#span.setStatus({ code: errorStatusCode, message })
    })
    this.end()
  }
}

/**
 * Returns the offset from `performance.now()` to the wall clock, which may have been set since the process
 * started.
 */
function wallClockOffsetMs(): number {
  const wallOffsetMs = Date.now() - performance.now()
  const { timeOrigin } = performance
  return Math.abs(wallOffsetMs - timeOrigin) < wallClockToleranceMs ? timeOrigin : wallOffsetMs
}
