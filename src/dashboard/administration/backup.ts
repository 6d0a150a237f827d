// Downloads a backup as a file. The SDK has no method for that, because outside of browsers `trivet backup` is better.

import { TrivetError } from '../../sdk/index.ts'
import { baseUrl } from '../route.ts'

/** Rejects when the node refuses, or when the stream breaks off. */
export async function downloadBackup(
  token: string,
  notify: (bytes: number) => void,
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
  let bytes = 0
  const counting = new TransformStream<Uint8Array<ArrayBuffer>, Uint8Array<ArrayBuffer>>({
    transform(chunk, out) {
      bytes += chunk.length
      notify(bytes)
      out.enqueue(chunk)
    },
  })
  let file: Blob
  try {
    // Browsers keep a large blob on the disk.
    file = await new Response(response.body.pipeThrough(counting)).blob()
  } catch (cause) {
    throw new TrivetError('deadline-exceeded', 'The download was interrupted and was not saved. Try again', {
      cause,
    })
  }
  const url = URL.createObjectURL(file)
  const link = document.createElement('a')
  link.href = url
  link.download = `trivet-${new Date().toISOString().slice(0, 16).replace(/[T:]/g, '-')}.backup`
  link.click()
  // Not revoked at once, because the browser reads the URL only after this turn.
  setTimeout(() => URL.revokeObjectURL(url), 60_000)
}
