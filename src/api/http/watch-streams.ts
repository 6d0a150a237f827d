// Tracks the open watch streams, whose responses do not end by themselves, and ends them when the server is
// about to stop.

import { jsonCost } from '../../budget/costs.ts'
import type { Reservation } from '../../budget/reservation.ts'
import type { WatchEvent, WatchStream } from '../../node/watch-api.ts'
import type { ChunkSource } from './direct-response.ts'

type WatchStreamOptions = {
  /** The text that is sent at once, before the first event. */
  readonly initialText: string
  readonly encodeEvents: (events: readonly WatchEvent[]) => Uint8Array
  readonly reservation: Reservation
  /** Aborted when the client disconnects. */
  readonly signal: AbortSignal | undefined
  /** Returns the largest value that the store may contain now, in bytes. That limit can rise during a watch. */
  readonly maxValueBytes: () => number
}

/** A comment line of server-sent events, which clients ignore. */
const keepAliveComment = Buffer.from(':\n\n')
/**
 * The interval of keep-alive comments, in milliseconds. Clients are promised some bytes at least every 5 s,
 * and the interval leaves a margin for that.
 */
const keepAliveMs = 4000

export class WatchStreams {
  readonly #openStreams = new Set<WatchStream>()
  #isDraining = false

  /**
   * Ends all open watch streams with the event `closing`. Streams that open later end the same way at once.
   */
  drain(): void {
    this.#isDraining = true
    for (const stream of this.#openStreams) stream.close()
  }

  /**
   * Turns a watch stream into a response body. The stream produces no further events while its client does
   * not read, or while the memory budget has no space for them.
   */
  toChunkSource(
    stream: WatchStream,
    { initialText, encodeEvents, reservation, signal, maxValueBytes }: WatchStreamOptions,
  ): ChunkSource {
    signal?.throwIfAborted()
    if (this.#isDraining) stream.close()
    this.#openStreams.add(stream)
    const eventGroups = stream[Symbol.asyncIterator]()
    const nextEvents: ChunkSource['next'] = async (sendKeepAlive) => {
      let timer: NodeJS.Timeout | undefined
      try {
        for (
          let eventGroup = await eventGroups.next();
          eventGroup.done !== true;
          eventGroup = await eventGroups.next()
        ) {
          const [firstEvent] = eventGroup.value
          if (firstEvent?.type === 'keep-alive') {
            sendKeepAlive(keepAliveComment)
            continue
          }
          if (firstEvent?.type !== 'reserve') return encodeEvents(eventGroup.value)
          const reservedBytes =
            jsonCost(firstEvent.bytes) + (firstEvent.needsSpaceForValue ? maxValueBytes() : 0)
          if (reservation.tryResize(reservedBytes)) continue
          // The stream must wait for memory, and sends keep-alive comments meanwhile. A client that hears
          // nothing assumes a dead node and restarts its watch. Under load, a watch that begins with all
          // current keys would then never get past them. The first comment is sent at once, because the
          // stream may already have been silent for a while.
          sendKeepAlive(keepAliveComment)
          timer = setInterval(sendKeepAlive, keepAliveMs, keepAliveComment)
          await reservation.resize(reservedBytes, { deadline: Number.POSITIVE_INFINITY, signal })
          clearInterval(timer)
        }
        return undefined
      } finally {
        clearInterval(timer)
      }
    }
    const close = async (): Promise<void> => {
      this.#openStreams.delete(stream)
      await eventGroups.return?.()
    }
    const unsentInitialChunk = [Buffer.from(initialText)]
    return {
      next: async (sendKeepAlive) => unsentInitialChunk.pop() ?? nextEvents(sendKeepAlive),
      close,
      reservation,
    }
  }
}
