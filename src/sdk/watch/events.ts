// Reads the server-sent events of a watch, and checks their shape.

import { withReaders } from '../entry.ts'
import { expiryOf, fromBase64 } from '../results.ts'
import type { ServerSentEvent } from '../transport/byte-lines.ts'
import { type Fields, number, optional, string } from '../transport/responses.ts'
import type { WatchEvent } from '../types.ts'

/** Undefined for an unknown type of event, because newer servers may have more types. Throws when the event cannot be read. */
export function readWatchEvent({ event, data, id }: ServerSentEvent): WatchEvent | undefined {
  switch (event) {
    case 'set': {
      const body = fieldsOf(data)
      return withReaders({
        type: event,
        key: string(body, 'key'),
        value: fromBase64(string(body, 'value')),
        revision: number(body, 'revision'),
        contentType: string(body, 'contentType'),
        ...expiryOf(body),
        ...stampOf(body),
        ...(id === undefined ? {} : { id }),
      })
    }
    case 'delete':
    case 'expire': {
      const body = fieldsOf(data)
      return {
        type: event,
        key: string(body, 'key'),
        revision: number(body, 'revision'),
        id: requireId(event, id),
        ...stampOf(body),
      }
    }
    case 'progress': {
      const position = requireId(event, id)
      return { type: event, revision: Number.parseInt(position, 10), id: position }
    }
    default:
      return undefined
  }
}

function stampOf(body: Fields) {
  return {
    ...optional(body, 'time', (from, name) => new Date(string(from, name))),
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
  return { ...parsed }
}
