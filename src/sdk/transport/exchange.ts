// One HTTP request and its response. `fetch` can do it everywhere. Node's `fetch` is a layer over a dispatcher, and that
// layer is most of the work of a short request. So in Node the dispatcher is asked directly.

/** The part of `fetch` that the client uses. */
export type Fetch = (url: string, init: RequestInit) => Promise<Response>

/** Like an `AbortSignal` with one listener. `signal` is created at its first use, because that is costly in Node. */
export type Cancellation = {
  readonly aborted: boolean
  readonly signal: AbortSignal
  onAbort(listener: () => void): void
}

export type ExchangeRequest = {
  readonly method: string
  readonly headers: Readonly<Record<string, string>>
  readonly body: Uint8Array<ArrayBuffer> | string | undefined
  readonly cancellation: Cancellation
  /** Called when the response begins. */
  readonly onHeaders: () => void
}

/** Sends a request and resolves with its whole response. Rejects as `fetch` does. */
export type Exchange = (url: string, request: ExchangeRequest) => Promise<ExchangeResponse>

export type ResponseHeaders = Pick<Headers, 'get'>

type ExchangeResponse = {
  readonly status: number
  readonly headers: ResponseHeaders
  readonly body: Uint8Array<ArrayBuffer>
}

/** Trivet never responds with a redirect, and a browser's cookies and cache must not affect a read. */
export const fetchDefaults = { redirect: 'manual', credentials: 'omit', cache: 'no-store' } as const

export function exchangeBy(fetch: Fetch): Exchange {
  return async (url, { method, headers, body, cancellation: { signal }, onHeaders }) => {
    const sent = body === undefined ? {} : { body }
    const response = await fetch(url, { ...fetchDefaults, method, headers, signal, ...sent })
    onHeaders()
    const bytes = new Uint8Array(await response.arrayBuffer())
    return { status: response.status, headers: response.headers, body: bytes }
  }
}

const byGlobalFetch = exchangeBy((url, init) => globalThis.fetch(url, init))

/** Sends a request as the global `fetch` would. */
export const exchangeGlobally: Exchange = (url, request) => {
  const dispatcher = dispatcherOfFetch()
  return dispatcher === undefined
    ? byGlobalFetch(url, request)
    : exchangeByDispatcher(dispatcher, url, request)
}

/**
 * The interface of undici's dispatchers that Node 18 and all later versions offer under this symbol. Programs set their
 * own dispatcher there, for a proxy, for tests, or for a CA. It serves `fetch` too.
 */
const globalDispatcher = Symbol.for('undici.globalDispatcher.1')

type DispatchHandler = {
  onConnect(abort: (reason?: unknown) => void): void
  /** `headers` has names and values by turns. Returns whether to read on. */
  onHeaders(status: number, headers: readonly Uint8Array[]): boolean
  onData(piece: Uint8Array): boolean
  onComplete(): void
  onError(error: unknown): void
}

type Dispatcher = {
  dispatch(
    request: Pick<ExchangeRequest, 'method' | 'headers' | 'body'> & {
      readonly origin: string
      readonly path: string
    },
    handler: DispatchHandler,
  ): boolean
}

let lastFetch: unknown
let isNodes = false

/** The dispatcher of Node's own `fetch`. Undefined on other platforms, before its first use, and when a program has replaced `fetch`. */
function dispatcherOfFetch(): Dispatcher | undefined {
  const { fetch, [globalDispatcher]: dispatcher } = globalThis as {
    readonly fetch?: unknown
    readonly [globalDispatcher]?: Dispatcher
  }
  if (fetch !== lastFetch) {
    lastFetch = fetch
    isNodes = typeof fetch === 'function' && Function.prototype.toString.call(fetch).includes('undici')
  }
  return isNodes ? dispatcher : undefined
}

function exchangeByDispatcher(
  dispatcher: Dispatcher,
  url: string,
  { method, headers, body, cancellation, onHeaders }: ExchangeRequest,
): Promise<ExchangeResponse> {
  const pathAt = url.indexOf('/', url.indexOf('://') + 3)
  return new Promise((resolve, reject) => {
    const response = new DispatchedResponse({ cancellation, onHeaders, resolve, reject })
    dispatcher.dispatch(
      { origin: url.slice(0, pathAt), path: url.slice(pathAt), method, headers, body },
      response,
    )
  })
}

type ResponseDependencies = Pick<ExchangeRequest, 'cancellation' | 'onHeaders'> & {
  readonly resolve: (response: ExchangeResponse) => void
  readonly reject: (error: unknown) => void
}

class DispatchedResponse implements DispatchHandler {
  readonly #deps: ResponseDependencies
  #abort: ((reason?: unknown) => void) | undefined
  #status = 0
  #headers: readonly Uint8Array[] = []
  readonly #pieces: Uint8Array[] = []

  constructor(deps: ResponseDependencies) {
    this.#deps = deps
    deps.cancellation.onAbort(() => this.#onAbort())
  }

  onConnect(abort: (reason?: unknown) => void): void {
    this.#abort = abort
    if (this.#deps.cancellation.aborted) this.#onAbort()
  }

  onHeaders(status: number, headers: readonly Uint8Array[]): boolean {
    // An interim response, such as 103, comes before the real one.
    if (status < 200) return true
    this.#status = status
    this.#headers = headers
    this.#deps.onHeaders()
    return true
  }

  onData(piece: Uint8Array): boolean {
    this.#pieces.push(piece)
    return true
  }

  onComplete(): void {
    this.#abort = undefined
    const headers = new RawHeaders(this.#headers)
    this.#deps.resolve({ status: this.#status, headers, body: concatenated(this.#pieces) })
  }

  onError(error: unknown): void {
    const { cancellation, reject } = this.#deps
    this.#abort = undefined
    reject(
      cancellation.aborted ? cancellation.signal.reason : new TypeError('fetch failed', { cause: error }),
    )
  }

  #onAbort(): void {
    const { reason } = this.#deps.cancellation.signal
    this.#deps.reject(reason)
    this.#abort?.(reason)
  }
}

/** Headers as they came. Only those that are read are decoded. */
export class RawHeaders implements ResponseHeaders {
  readonly #raw: readonly (Uint8Array | string)[]

  constructor(raw: readonly (Uint8Array | string)[]) {
    this.#raw = raw
  }

  get(name: string): string | null {
    let found: string | null = null
    for (let at = 0; at + 1 < this.#raw.length; at += 2) {
      const field = this.#raw[at]
      if (field?.length !== name.length || !isNamed(field, name)) continue
      const value = text(this.#raw[at + 1] ?? '')
      found = found === null ? value : `${found}, ${value}`
    }
    return found
  }
}

/** Compares names of equal length, ignoring case. */
function isNamed(field: Uint8Array | string, name: string): boolean {
  if (typeof field === 'string') return field.toLowerCase() === name.toLowerCase()
  // From the end, because most names begin with `Trivet-`.
  for (let at = name.length - 1; at >= 0; at--)
    if (((field[at] ?? 0) | 0x20) !== (name.charCodeAt(at) | 0x20)) return false
  return true
}

/** Bytes of a header as text, one character a byte, as `fetch` does it. */
function text(field: Uint8Array | string): string {
  return typeof field === 'string' ? field : Reflect.apply(String.fromCharCode, undefined, field)
}

/** A copy, because the pieces are views of the much larger buffers of the socket. */
export function concatenated(pieces: readonly Uint8Array[]): Uint8Array<ArrayBuffer> {
  const bytes = new Uint8Array(pieces.reduce((length, piece) => length + piece.length, 0))
  let at = 0
  for (const piece of pieces) {
    bytes.set(piece, at)
    at += piece.length
  }
  return bytes
}
