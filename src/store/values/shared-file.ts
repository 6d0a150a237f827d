// Wraps a file so that it can safely be closed while reads are in progress.

import { TrivetError } from '../../protocol/errors.ts'
import type { DiskFile } from '../disk/disk.ts'

/** The error for a read of a closed file. It does not indicate corruption. */
export function closedError(): TrivetError {
  return new TrivetError('shutting-down', 'The state was closed during this read. Send the request again.')
}

/**
 * Wraps a file so that `close` waits for the calls in progress and refuses later calls. The system reuses the
 * number of a closed descriptor, so a late read could otherwise return the bytes of another file.
 */
export function sharedFile(file: DiskFile): DiskFile {
  const noCallsRunning = Promise.withResolvers<void>()
  let runningCallCount = 0
  let closePromise: Promise<void> | undefined
  const trackCall = async <T>(call: () => Promise<T>): Promise<T> => {
    if (closePromise !== undefined) throw closedError()
    runningCallCount += 1
    try {
      return await call()
    } finally {
      runningCallCount -= 1
      if (runningCallCount === 0 && closePromise !== undefined) noCallsRunning.resolve()
    }
  }
  return {
    size: () => trackCall(() => file.size()),
    read: (position, into) => trackCall(() => file.read(position, into)),
    write: (position, bytes) => trackCall(() => file.write(position, bytes)),
    sync: () => trackCall(() => file.sync()),
    readBlocking: (position, into) => {
      if (closePromise !== undefined) throw closedError()
      return file.readBlocking(position, into)
    },
    close: () => {
      closePromise ??= runningCallCount === 0 ? file.close() : noCallsRunning.promise.then(() => file.close())
      return closePromise
    },
  }
}
