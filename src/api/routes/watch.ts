// Watches keys: sends their changes as server-sent events.

import type { WatchEvent, WatchStart } from '../../node/node-api.ts'
import { TrivetError } from '../../protocol/errors.ts'
import { headers } from '../../protocol/rest.ts'
import { requireRanges } from '../../service/reads.ts'
import type { App } from '../app.ts'
import { queryValues } from '../codec/url.ts'
import { permitOf } from '../gate.ts'
import { reservationFor } from '../http/request-reservation.ts'
import { sendPieces, setRevision } from '../http/routed-response.ts'
import type { RouteContext } from '../route-context.ts'
import { StoreParams } from '../schemas/keys.ts'
import { documented } from '../schemas/openapi.ts'
import { positionPattern, WatchQuery } from '../schemas/watch.ts'

/** After how many milliseconds a client that has lost its stream connects again. */
const retry = 'retry: 1000\n\n'

export function addWatchRoute(app: App, { service, gate, streams }: RouteContext): void {
  app.route({
    ...gate.route({
      need: { access: 'read', over: 'store' },
      mode: 'read',
      mayRepeat: ['prefix', 'key'],
    }),
    method: 'GET',
    url: '/v1/stores/:store/watch',
    schema: {
      operationId: 'watchKeys',
      summary: 'Watch keys: every change from the start on, in order, as server-sent events',
      params: StoreParams,
      querystring: WatchQuery,
      ...documented({ headers: ['last-event-id', 'trivet-timeout'], returnsEvents: true }),
    },
    // Before the query is validated, because only an authorized client is told what is malformed.
    preValidation: async (request) => {
      const ranges = ['prefix', 'key'].flatMap((name) => queryValues(request.query, name))
      requireRanges(permitOf(request), bytesOf(ranges))
    },
    handler: async (request, reply) => {
      const permit = permitOf(request)
      const { prefix = [], key = [], snapshot = false, values = false, from } = request.query
      // A stream without a start begins here, even if the node's thread is further by the time it gets the request. A client
      // that is cut off before its first event can continue from the header.
      const { revision } = service.status
      setRevision(reply, revision)
      const storeId = `${service.status.clusterId}.${permit.storeNumber}`
      const lastEventId = request.headers['last-event-id']
      const start = startOf(lastEventId, from, snapshot) ?? { type: 'after', position: { revision } }
      const query = { prefixes: bytesOf(prefix), keys: bytesOf(key), start, values, isPaced: true }
      const stream = await service.reads.watch(
        permit,
        query,
        lastEventId === undefined ? 'from' : 'last-event-id',
      )
      const reservation = reservationFor(service.budget.answers, request.direct, permit)
      const { signal, valueBytes } = permit
      const pieces = streams.pieces(stream, { head: retry, write, reservation, signal, valueBytes })
      reply.type('text/event-stream').header(headers.storeId, storeId).header('x-accel-buffering', 'no')
      request.direct.isLast = true
      // Not counted, because its client decides how long a watch takes.
      request.direct.route = undefined
      await sendPieces(reply, pieces)
    },
  })
}

function bytesOf(texts: readonly string[]): Uint8Array[] {
  return texts.map((text) => Buffer.from(text))
}

/** The header has precedence, because a browser that reconnects sends it with the URL unchanged. */
function startOf(
  lastEventId: string | string[] | undefined,
  from: string | undefined,
  snapshot: boolean,
): WatchStart | undefined {
  if (typeof lastEventId === 'string' && lastEventId !== '') {
    return after('last-event-id', 'header', lastEventId)
  }
  if (snapshot && from !== undefined) {
    throw new TrivetError('invalid-request', 'snapshot and from must not be given together', {
      field: 'from',
    })
  }
  if (snapshot) return { type: 'snapshot' }
  return from === undefined ? undefined : after('from', 'query parameter', from)
}

function after(field: string, word: string, text: string): WatchStart {
  const [revision = Number.NaN, n] = new RegExp(positionPattern).test(text) ? text.split('.').map(Number) : []
  if (Number.isSafeInteger(revision) && (n === undefined || n <= 0xffff_ffff)) {
    return { type: 'after', position: { revision, n } }
  }
  throw new TrivetError('invalid-request', `The ${word} ${field} must be the id of an event: 17 or 17.2`, {
    field,
  })
}

function write(events: readonly WatchEvent[]): Buffer {
  const pieces = events.map(eventText)
  return pieces.length === 1 && pieces[0] !== undefined ? pieces[0] : Buffer.concat(pieces)
}

/** Caches the text of events, because several clients are sent the same ones. As bytes, which sockets share. */
const texts = new WeakMap<WatchEvent, Buffer>()

function eventText(event: WatchEvent): Buffer {
  let text = texts.get(event)
  if (text === undefined) {
    text = Buffer.from(writeEvent(event))
    texts.set(event, text)
  }
  return text
}

function writeEvent(event: WatchEvent): string {
  const id = 'id' in event && event.id !== undefined ? `id: ${idText(event.id)}\n` : ''
  return `${id}event: ${event.type}\ndata: ${JSON.stringify(dataOf(event))}\n\n`
}

function idText({ revision, n }: { readonly revision: number; readonly n?: number | undefined }): string {
  return n === undefined ? String(revision) : `${revision}.${n}`
}

function dataOf(event: WatchEvent): object {
  switch (event.type) {
    case 'set': {
      const { key, revision, record, last } = event
      const { value, contentType, expires } = record
      return {
        key: textOf(key),
        revision,
        ...(value === undefined ? {} : { value: bufferOf(value).toString('base64') }),
        contentType,
        ...(expires === undefined ? {} : { expires: new Date(expires).toISOString() }),
        ...(last ? { last } : {}),
        ...stampOf(event),
      }
    }
    case 'delete':
    case 'expire':
      return {
        key: textOf(event.key),
        revision: event.revision,
        ...(event.last ? { last: true } : {}),
        ...stampOf(event),
      }
    case 'progress':
      return { revision: event.revision }
    case 'compacted':
      return { oldest: event.oldest }
    case 'lagged':
    case 'revoked':
    case 'store-dropped':
    case 'closing':
      return {}
    case 'reserve':
      throw new Error('An announcement is not for the client')
    default:
      return event satisfies never
  }
}

function stampOf({ time, by }: Extract<WatchEvent, { readonly key: Uint8Array }>): object {
  return time === undefined ? {} : { time: new Date(time).toISOString(), by }
}

function textOf(key: Uint8Array): string {
  return bufferOf(key).toString()
}

function bufferOf(bytes: Uint8Array): Buffer {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength)
}
