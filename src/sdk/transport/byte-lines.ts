// Splits a body into lines as it arrives, and lines into server-sent events.

import { TrivetError } from '../../protocol/errors.ts'
import { withResolvers } from '../runtime.ts'

export type BodyStream = ReadableStream<Uint8Array<ArrayBuffer>>

export type StreamWait = {
  /**
   * How long the server may be silent between two chunks, in milliseconds. After that the stream counts as
   * broken.
   */
  readonly idleTimeoutMs: number
  readonly signal?: AbortSignal | undefined
}

/**
 * Yields the lines of UTF-8 text without their line ends. Drops an unfinished last line. Rejects as the
 * stream does, with the signal's reason, or with `deadline-exceeded` after a silence. Leaving the loop ends
 * the stream.
 */
export async function* linesOf(
  stream: BodyStream,
  wait: StreamWait,
): AsyncGenerator<string, void, undefined> {
  const reader = stream.getReader()
  const decoder = new TextDecoder()
  // The parts of a line whose end has not arrived yet. They are kept as a list, because appending to a string
  // would copy a long line once for each chunk.
  let partialLine: string[] = []
  try {
    for (;;) {
      const { value, done } = await readChunk(reader, wait)
      if (done) return
      const parts = decoder.decode(value, { stream: true }).split('\n')
      const unfinishedPart = parts.pop() ?? ''
      for (const part of parts) {
        const line = partialLine.length === 0 ? part : partialLine.join('') + part
        partialLine = []
        yield line.endsWith('\r') ? line.slice(0, -1) : line
      }
      if (unfinishedPart !== '') partialLine.push(unfinishedPart)
    }
  } finally {
    // `cancel` rejects if the stream has already failed. That rejection is ignored, because the loop above
    // has already thrown the stream's error.
    reader.cancel().catch(() => {})
  }
}

export type ServerSentEvent = {
  /** `message` when the server has not named the event. */
  readonly event: string
  readonly data: string
  /** Undefined when this event has no id of its own. */
  readonly id: string | undefined
}

/** Yields the events of a body of type `text/event-stream`. Ignores comments and `retry`. */
export async function* eventsOf(
  stream: BodyStream,
  wait: StreamWait,
): AsyncGenerator<ServerSentEvent, void, undefined> {
  let event = ''
  let id: string | undefined
  let data: string[] = []
  for await (const line of linesOf(stream, wait)) {
    if (line === '') {
      if (event !== '' || data.length > 0)
        yield { event: event === '' ? 'message' : event, data: data.join('\n'), id }
      event = ''
      id = undefined
      data = []
      continue
    }
    const colonIndex = line.indexOf(':')
    const name = colonIndex === -1 ? line : line.slice(0, colonIndex)
    const text = colonIndex === -1 ? '' : line.slice(colonIndex + 1).replace(/^ /, '')
    if (name === 'event') event = text
    else if (name === 'data') data.push(text)
    else if (name === 'id') id = text
  }
}

type StreamRead = Awaited<ReturnType<ReadableStreamDefaultReader<Uint8Array<ArrayBuffer>>['read']>>

type Reader = ReadableStreamDefaultReader<Uint8Array<ArrayBuffer>>

function readChunk(reader: Reader, { idleTimeoutMs, signal }: StreamWait): Promise<StreamRead> {
  signal?.throwIfAborted()
  const { promise, resolve, reject } = withResolvers<StreamRead>()
  const onAbort = (): void => reject(signal?.reason)
  const timer = setTimeout(
    () =>
      reject(
        new TrivetError('deadline-exceeded', `The response stalled: no data arrived for ${idleTimeoutMs} ms`),
      ),
    idleTimeoutMs,
  )
  signal?.addEventListener('abort', onAbort, { once: true })
  reader.read().then(resolve, reject)
  return promise.finally(() => {
    clearTimeout(timer)
    signal?.removeEventListener('abort', onAbort)
  })
}
