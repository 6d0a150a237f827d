// Reads the server-sent events of a watch, and checks their shape.

import { withReaders } from '../entry.ts'
import { expiryOf, fromBase64 } from '../results.ts'
import type { ServerSentEvent } from '../transport/byte-lines.ts'
import { date, type Fields, number, optional, string } from '../transport/responses.ts'
import { markLast, progressEvent, type StreamEvent } from './revision-ends.ts'

/**
 * Converts a server-sent event. Returns undefined for an unknown type, because newer servers may have more
 * types. Throws if the event is invalid.
 */
export function readWatchEvent({ event, data, id }: ServerSentEvent): StreamEvent | undefined {
  switch (event) {
    case 'set': {
      const body = fieldsOf(data)
      const change = withReaders({
        type: event,
        key: string(body, 'key'),
        value: fromBase64(string(body, 'value')),
        revision: number(body, 'revision'),
        contentType: string(body, 'contentType'),
        ...expiryOf(body),
        ...timeAndAuthorOf(body),
        ...(id === undefined ? {} : { id }),
      })
      return endsRevision(body, id) ? markLast(change) : change
    }
    case 'delete':
    case 'expire': {
      const body = fieldsOf(data)
      const change = {
        type: event,
        key: string(body, 'key'),
        revision: number(body, 'revision'),
        id: requireId(event, id),
        ...timeAndAuthorOf(body),
      }
      return endsRevision(body, id) ? markLast(change) : change
    }
    case 'progress':
      return progressEvent(Number.parseInt(requireId(event, id), 10))
    default:
      return undefined
  }
}

/**
 * Whether a change is the last one of its revision. If a revision has several changes, their ids are
 * `REVISION.N`, and the node flags the final one with `last`. The only change of a revision has no flag, and
 * its id has no `.N`.
 */
function endsRevision(body: Fields, id: string | undefined): boolean {
  return body['last'] === true || (id !== undefined && !id.includes('.'))
}

function timeAndAuthorOf(body: Fields): { readonly time?: Date; readonly by?: string } {
  return {
    ...optional(body, 'time', date),
    ...optional(body, 'by', string),
  }
}

function requireId(event: string, id: string | undefined): string {
  if (id === undefined) throw new Error(`a ${event} event has no id`)
  return id
}

function fieldsOf(data: string): Fields {
  const parsed: unknown = JSON.parse(data)
  if (typeof parsed !== 'object' || parsed === null) throw new Error('an event has no fields')
  return parsed as Fields
}
