// Limits how many watch streams all tabs of a web page keep open to one endpoint.
//
// A browser opens at most six HTTP/1.1 connections to a host, for all its tabs together. Each stream occupies
// one, so too many streams would block all other requests. The tabs count their streams with Web Locks, which
// the browser frees when a tab closes. The tabs share no data and no token.

import { isBrowser } from '../../support/runtime.ts'

/** Four streams leave two of the browser's six connections for calls, and for watches that poll. */
const maxStreamsPerEndpoint = 4

type LockManager = {
  request(name: string, options: { ifAvailable: true }, onLock: (lock: unknown) => unknown): Promise<unknown>
}

const noOpRelease = (): void => {}

/**
 * Reserves one of the streams that the browser's tabs may keep open to this endpoint. Resolves with the
 * function that frees the reservation, or with undefined if all streams are in use.
 */
export async function takeStreamSlot(endpoint: string): Promise<(() => void) | undefined> {
  // Pages that are neither on HTTPS nor on localhost have no Web Locks.
  const lockManager = isBrowser
    ? (globalThis as { navigator?: { locks?: LockManager } }).navigator?.locks
    : undefined
  if (lockManager === undefined) return noOpRelease
  for (let slotNumber = 0; slotNumber < maxStreamsPerEndpoint; slotNumber += 1) {
    const releaseStreamSlot = await tryLock(
      lockManager,
      `trivet stream ${slotNumber} ${new URL(endpoint).origin}`,
    )
    if (releaseStreamSlot !== undefined) return releaseStreamSlot
  }
  return undefined
}

function tryLock(lockManager: LockManager, name: string): Promise<(() => void) | undefined> {
  return new Promise((resolve) => {
    lockManager
      .request(name, { ifAvailable: true }, (lock) =>
        lock === null
          ? resolve(undefined)
          : new Promise<void>((releaseStreamSlot) => resolve(releaseStreamSlot)),
      )
      // In a sandboxed frame the browser refuses every Web Lock. Watches must still work there, so the stream
      // is allowed without being counted.
      .catch(() => resolve(noOpRelease))
  })
}
