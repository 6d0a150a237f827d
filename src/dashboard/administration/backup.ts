// Downloads a backup as a file in the browser. The SDK has no method for this, because outside of browsers
// `trivet backup` is the better tool.

import { TrivetError } from '../../sdk/index.ts'
import { checkBackup } from '../../sdk/undo/backup-reader.ts'
import { baseUrl } from '../route.ts'
import { saveFile } from '../save-file.ts'
import type { Session } from '../session.ts'

/**
 * Downloads a backup and saves it. `onProgress` gets the number of bytes so far. Rejects if the node refuses
 * the request, or if the backup is not whole.
 */
export async function downloadBackup(
  { token, fetch }: Session,
  onProgress: (downloadedBytes: number) => void,
  signal: AbortSignal,
): Promise<void> {
  const response = await fetch(`${baseUrl}/v1/backup`, {
    headers: { Authorization: `Bearer ${token}` },
    cache: 'no-store',
    signal,
  })
  if (!response.ok || response.body === null) {
    const { detail } = Object(await response.json().catch(() => undefined)) as { readonly detail?: unknown }
    throw new Error(`The backup failed: ${String(detail ?? response.status)}`)
  }
  let downloadedBytes = 0
  const byteCounter = new TransformStream<Uint8Array<ArrayBuffer>, Uint8Array<ArrayBuffer>>({
    transform(chunk, controller) {
      downloadedBytes += chunk.length
      onProgress(downloadedBytes)
      controller.enqueue(chunk)
    },
  })
  let file: Blob
  try {
    // Collect the whole backup in a blob. That is safe even for a large backup, because browsers keep large
    // blobs on disk.
    file = await new Response(response.body.pipeThrough(byteCounter)).blob()
    // The end of the stream proves nothing, because a proxy may end a cut response like a complete one.
    await checkBackup(file, signal)
  } catch (cause) {
    signal.throwIfAborted()
    throw new TrivetError('deadline-exceeded', 'The download was interrupted and was not saved. Try again', {
      cause,
    })
  }
  saveFile(`trivet-${new Date().toISOString().slice(0, 16).replace(/[T:]/g, '-')}.backup`, file)
}
