// Reads the server-sent events of a watch, and checks their shape.

import { decodeFrame } from '../../../protocol/row-frames.ts'
import type { ArrivedEvent } from '../../model/backend.ts'
import { withValueReaders } from '../../model/entry.ts'
import { type ResponseFields, readDate, readInteger, readOptional, readString } from '../../model/fields.ts'
import { fromBase64, readExpiryField } from '../../model/results.ts'
import { markAsLastOfRevision, progressEvent, type StreamEvent } from '../../model/revision-ends.ts'
import type { ServerSentEvent } from '../../transport/byte-lines.ts'

/**
 * Converts a server-sent event. Returns undefined for an unknown type, because newer servers may have more
 * types. Throws if the event is invalid.
 */
export function readWatchEvent({ event, data, id }: ServerSentEvent): StreamEvent | undefined {
  switch (event) {
    case 'set': {
      const body = parseEventData(data)
      const change = withValueReaders({
        type: event,
        key: readString(body, 'key'),
        value: fromBase64(readString(body, 'value')),
        revision: readInteger(body, 'revision'),
        contentType: readString(body, 'contentType'),
        ...readExpiryField(body),
        ...timeAndAuthorOf(body),
        ...(id === undefined ? {} : { id }),
      })
      return endsRevision(body, id) ? markAsLastOfRevision(change) : change
    }
    case 'delete':
    case 'expire': {
      const body = parseEventData(data)
      const change = {
        type: event,
        key: readString(body, 'key'),
        revision: readInteger(body, 'revision'),
        id: requireId(event, id),
        ...timeAndAuthorOf(body),
      }
      return endsRevision(body, id) ? markAsLastOfRevision(change) : change
    }
    case 'progress':
      return progressEvent(Number.parseInt(requireId(event, id), 10))
    default:
      return undefined
  }
}

/** A key of a snapshot. */
export type SnapshotKey = Extract<ArrivedEvent, { readonly type: 'set' }>

/** Converts an event `rows`, which has keys of a snapshot. Throws if the event is invalid. */
export function readSnapshotKeys({ data }: ServerSentEvent): SnapshotKey[] {
  return decodeFrame(fromBase64(data)).rows.map(({ key, value, revision, contentType, expires }) => {
    if (value === undefined) throw new Error('a key of the snapshot has no value')
    const event = { type: 'set', key, value, revision, contentType } as const
    return expires === undefined ? event : { ...event, expires: new Date(expires) }
  })
}

/**
 * Whether a change is the last one of its revision. If a revision has several changes, their ids are
 * `REVISION.N`, and the node flags the final one with `last`. The only change of a revision has no flag, and
 * its id has no `.N`.
 */
function endsRevision(body: ResponseFields, id: string | undefined): boolean {
  return body['last'] === true || (id !== undefined && !id.includes('.'))
}

function timeAndAuthorOf(body: ResponseFields): { readonly time?: Date; readonly by?: string } {
  return {
    ...readOptional(body, 'time', readDate),
    ...readOptional(body, 'by', readString),
  }
}

function requireId(event: string, id: string | undefined): string {
  if (id === undefined) throw new Error(`a ${event} event has no id`)
  return id
}

function parseEventData(data: string): ResponseFields {
  const parsed: unknown = JSON.parse(data)
  if (typeof parsed !== 'object' || parsed === null) throw new Error('an event has no fields')
  return parsed as ResponseFields
}
