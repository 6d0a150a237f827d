// The events of a watch as a typed store yields them: with decoded values, and keys without the prefix of the
// view.

import { markAsLastOfRevision, progressEvent } from '../model/revision-ends.ts'
import type { Entry, WatchEvent } from '../model/types.ts'
import { awaitableWatch, type Watch } from '../model/watch.ts'

type SetEvent = Extract<WatchEvent, { readonly type: 'set' }>

export type TypedWatchEvent<T> =
  (Omit<SetEvent, 'value' | 'text' | 'json'> & { readonly value: T }) | Exclude<WatchEvent, SetEvent>

/**
 * How a typed store converts events. `decode` resolves with undefined for a value that the watch leaves out.
 */
type TypedView<T> = {
  readonly prefix: string
  hidesKey(key: string): boolean
  decode(entry: Entry): Promise<{ readonly value: T } | undefined>
}

export function typedWatch<T>(events: Watch<WatchEvent>, view: TypedView<T>): Watch<TypedWatchEvent<T>> {
  const typedEvents = convertEvents(events, view)
  // Starts the generator, and discards the dummy event that it yields first. A generator that has not started
  // skips its `finally` block, so leaving the loop before the first event would not end the watch.
  void typedEvents.next()
  return awaitableWatch(typedEvents, events)
}

async function* convertEvents<T>(
  events: AsyncIterable<WatchEvent>,
  { prefix, hidesKey, decode }: TypedView<T>,
): AsyncGenerator<TypedWatchEvent<T>, void, undefined> {
  try {
    yield { type: 'reset' }
    for await (const event of events) {
      if (event.type === 'reset' || event.type === 'progress') {
        yield event
        continue
      }
      const key = event.key.slice(prefix.length)
      let typedEvent: TypedWatchEvent<T> | undefined
      if (hidesKey(event.key)) typedEvent = undefined
      else if (event.type === 'set') {
        const decodedEntry = await decode(event)
        typedEvent = decodedEntry && { ...event, key, value: decodedEntry.value }
      } else typedEvent = { ...event, key }
      if (typedEvent !== undefined) yield event.last === true ? markAsLastOfRevision(typedEvent) : typedEvent
      else if (event.last === true) yield progressEvent(event.revision)
    }
  } finally {
    await events[Symbol.asyncIterator]().return?.()
  }
}
