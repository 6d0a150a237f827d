// Makes the events of a watch awaitable, so that a caller can wait until the watch has begun.

import { observableOf } from '../support/observable.ts'
import { asyncDispose } from '../support/runtime.ts'

/**
 * The events of a watch. Awaiting it waits until the watch has begun, and gives the same events. They then include
 * every later change, whoever makes it.
 */
export type Watch<Event> = AsyncIterable<Event> & PromiseLike<AsyncIterable<Event>>

/**
 * Every watch gets an event as soon as it has its position, if only `progress`, and misses nothing from then on. So
 * an `await` reads the first event, and keeps it for the loop. With `begun`, it waits for that instead.
 */
export function awaitableWatch<Event>(
  events: AsyncIterable<Event>,
  begun?: PromiseLike<unknown>,
): Watch<Event> {
  const source = events[Symbol.asyncIterator]()
  let firstRead: Promise<IteratorResult<Event>> | undefined
  let isFirstTaken = false
  const readFirst = () => (firstRead ??= source.next())
  const end = async (): Promise<IteratorResult<Event>> => {
    isFirstTaken = true
    await source.return?.()
    return { done: true, value: undefined }
  }
  // This object has no `then`, because a promise cannot resolve with one that has.
  const iterator = {
    next() {
      if (isFirstTaken) return source.next()
      isFirstTaken = true
      return readFirst()
    },
    return: end,
    throw: (error: unknown) => end().then(() => Promise.reject(error)),
    [asyncDispose]: end,
    [Symbol.asyncIterator]: (): AsyncIterator<Event> => iterator,
  }
  return {
    ...iterator,
    // RxJS would otherwise take the watch for a promise, and emit no events.
    ...observableOf(iterator),
    // biome-ignore lint/suspicious/noThenProperty: callers await a watch.
    then: (onBegun, onFailed) =>
      Promise.resolve(begun ?? readFirst())
        .then(() => iterator)
        .then(onBegun, onFailed),
  }
}
