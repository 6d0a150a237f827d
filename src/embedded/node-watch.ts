// A watch on the node in this process. When a stream ends, the next one begins where it ended.

import type { WatchEvent as NodeEvent, WatchEnd, WatchStart, WatchStream } from '../node/node-api.ts'
import { TrivetError } from '../protocol/errors.ts'
import { withReaders } from '../sdk/entry.ts'
import { sleep } from '../sdk/transport/sleep.ts'
import type { WatchEvent, WatchOptions } from '../sdk/types.ts'
import { formatPosition, parsePosition, type WatchPosition } from '../sdk/watch/position.ts'
import type { Permit } from '../service/permit.ts'
import type { Service } from '../service/service.ts'
import { headOf, keyText } from './entries.ts'

/** The pause before the next try, after the node has stopped or had no leader. */
const pauseMs = 250

type WatchTask = {
  readonly store: string
  readonly options: WatchOptions
  /** The revision after which a watch without `from` begins; by default that of its first stream. */
  readonly now: number | undefined
  /** Resolves when the node's state has every acknowledged write. */
  readonly authorize: () => Promise<Permit>
}

/** See `Store.watch`. */
export async function* watchNode(
  { reads, status }: Service,
  { store, options, now, authorize }: WatchTask,
): AsyncGenerator<WatchEvent, void, undefined> {
  const { prefix = [], key = [], from, snapshot, signal } = options
  const encoder = new TextEncoder()
  const wanted = {
    prefixes: [prefix].flat().map((text) => encoder.encode(text)),
    keys: [key].flat().map((text) => encoder.encode(text)),
    values: true,
  }
  let start: WatchStart = snapshot === true ? { type: 'snapshot' } : { type: 'now' }
  if (from !== undefined) start = { type: 'after', position: parsePosition(String(from)) }
  else if (snapshot !== true && now !== undefined) start = { type: 'after', position: { revision: now } }
  let begun = false
  for (;;) {
    let stream: WatchStream
    let position: WatchPosition
    try {
      const permit = await authorize()
      // The position to resume from if the stream ends before its first event.
      position = { revision: status.revision }
      stream = await reads.watch(permit, { ...wanted, start })
    } catch (error) {
      if (!begun || !isTransient(error)) throw error
      await sleep(pauseMs, signal)
      continue
    }
    begun = true
    if (start.type === 'now') start = { type: 'after', position }
    let end: WatchEnd | undefined
    let halfway = start.type === 'snapshot'
    try {
      for await (const events of stream) {
        for (const event of events) {
          if (event.type === 'reserve') continue
          if (isEnd(event)) {
            end = event
            break
          }
          if (event.id !== undefined) {
            start = { type: 'after', position: event.id }
            halfway = false
          }
          yield eventOf(event)
        }
      }
    } finally {
      stream.close()
    }
    signal?.throwIfAborted()
    if (end?.type === 'revoked')
      throw new TrivetError('unauthenticated', 'The token of this watch has expired or was revoked')
    if (end?.type === 'store-dropped')
      throw new TrivetError('no-such-store', `The store ${store} was dropped`)
    if (end?.type === 'compacted') start = { type: 'snapshot' }
    if (end?.type === 'compacted' || halfway) yield { type: 'reset' }
    if (end === undefined || end.type === 'closing') await sleep(pauseMs, signal)
  }
}

/** Whether a watch can continue after this error, such as a time without a leader. It cannot when the node itself stops. */
function isTransient(error: unknown): boolean {
  return error instanceof TrivetError && error.retryable && error.code !== 'shutting-down'
}

function isEnd(event: NodeEvent): event is WatchEnd {
  return !(
    event.type === 'set' ||
    event.type === 'delete' ||
    event.type === 'expire' ||
    event.type === 'progress'
  )
}

function eventOf(event: Exclude<NodeEvent, WatchEnd | { type: 'reserve' }>): WatchEvent {
  if (event.type === 'progress')
    return { type: 'progress', revision: event.revision, id: formatPosition(event.id) }
  const { revision, time, by } = event
  const stamp = {
    ...(time === undefined ? {} : { time: new Date(time) }),
    ...(by === undefined ? {} : { by }),
  }
  const key = keyText(event.key)
  if (event.type !== 'set') return { type: event.type, key, revision, id: formatPosition(event.id), ...stamp }
  const { value, contentType, expires } = event.record
  if (value === undefined) throw new Error('a watch with values came without them')
  const head = headOf({ key: event.key, contentType, expires, revision })
  const id = event.id === undefined ? {} : { id: formatPosition(event.id) }
  return withReaders({ type: 'set', ...head, value: new Uint8Array(value), ...id, ...stamp })
}
