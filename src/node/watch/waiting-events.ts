// Counts the memory of the events that wait to be sent to this node's watchers. Watchers share event objects,
// so each event counts once.

import type { WatchEvent } from '../watch-api.ts'

/** The approximate memory of an event besides its key and its value, in bytes. */
const eventOverheadBytes = 200
/** The memory that an event takes for each further watcher that has it queued, in bytes. */
const referenceBytes = 8

export function eventBytes(event: WatchEvent): number {
  if (!('key' in event)) return eventOverheadBytes
  return (
    eventOverheadBytes + event.key.length + (event.type === 'set' ? (event.record.value?.length ?? 0) : 0)
  )
}

export class WaitingEvents {
  /**
   * For each queued event, its size and the number of watchers that have queued it. An event with a large
   * value is keyed by the value's buffer instead. So the value counts only once, even if watchers get
   * separate event objects for it.
   */
  readonly #usageByEvent = new Map<object, { watcherCount: number; readonly bytes: number }>()
  #bytes = 0

  get bytes(): number {
    return this.#bytes
  }

  retain(event: WatchEvent): void {
    const usage = this.#usageByEvent.get(memoryIdentityOf(event)) ?? {
      watcherCount: 0,
      bytes: eventBytes(event),
    }
    if (usage.watcherCount === 0) this.#usageByEvent.set(memoryIdentityOf(event), usage)
    this.#bytes += usage.watcherCount === 0 ? usage.bytes : referenceBytes
    usage.watcherCount += 1
  }

  release(event: WatchEvent): void {
    const usage = this.#usageByEvent.get(memoryIdentityOf(event))
    if (usage === undefined) throw new Error('An event was released more often than it was retained')
    usage.watcherCount -= 1
    this.#bytes -= usage.watcherCount === 0 ? usage.bytes : referenceBytes
    if (usage.watcherCount === 0) this.#usageByEvent.delete(memoryIdentityOf(event))
  }
}

function memoryIdentityOf(event: WatchEvent): object {
  const value = event.type === 'set' ? event.record.value : undefined
  return value !== undefined && value.length > eventOverheadBytes ? value : event
}
