// Reads a body as it arrives, and splits it into lines and server-sent events.

import { TrivetError } from '../../protocol/errors.ts'
import { withResolvers } from '../support/runtime.ts'
import { Timeouts } from '../support/timeouts.ts'

export type BodyStream = ReadableStream<Uint8Array<ArrayBuffer>>

export type StreamReadOptions = {
  /**
   * How long the server may be silent between two chunks, in milliseconds. After that the stream counts as
   * broken.
   */
  readonly idleTimeoutMs: number
  readonly signal?: AbortSignal | undefined
}

/**
 * Yields the chunks of a body. Rejects as the stream does, with the signal's reason, or with `deadline-exceeded`
 * after a silence. Leaving the loop ends the stream.
 */
export async function* chunksOf(
  stream: BodyStream,
  options: StreamReadOptions,
): AsyncGenerator<Uint8Array, void, undefined> {
  const reader = stream.getReader()
  try {
    for (;;) {
      const { value, done } = await readChunk(reader, options)
      if (done) return
      yield value
    }
  } finally {
    // `cancel` rejects if the stream has already failed. That rejection is ignored, because the loop above
    // has already thrown the stream's error.
    reader.cancel().catch(() => {})
  }
}

export class LineSplitter {
  readonly #decoder = new TextDecoder()
  /**
   * The parts of a line whose end has not arrived yet. They are kept as a list, because appending to a string
   * would copy a long line once for each chunk.
   */
  readonly #partialLine: string[] = []

  /** Returns the lines of UTF-8 text that this chunk completes, without their line ends. */
  push(chunk: Uint8Array): string[] {
    const lines = this.#decoder.decode(chunk, { stream: true }).split('\n')
    const unfinishedPart = lines.pop() ?? ''
    if (lines.length > 0) lines[0] = this.#partialLine.splice(0).join('') + lines[0]
    if (unfinishedPart !== '') this.#partialLine.push(unfinishedPart)
    return lines.map((line) => (line.endsWith('\r') ? line.slice(0, -1) : line))
  }
}

export type ServerSentEvent = {
  /** `message` when the server has not named the event. */
  readonly event: string
  readonly data: string
  /** Undefined when this event has no id of its own. */
  readonly id: string | undefined
}

/** Yields the events of a `text/event-stream`, in one list for each chunk. Ignores comments and `retry`. */
export async function* eventsOf(
  stream: BodyStream,
  options: StreamReadOptions,
): AsyncGenerator<ServerSentEvent[], void, undefined> {
  let eventName = ''
  let id: string | undefined
  let dataLines: string[] = []
  const lines = new LineSplitter()
  for await (const chunk of chunksOf(stream, options)) {
    const events: ServerSentEvent[] = []
    for (const line of lines.push(chunk)) {
      if (line === '') {
        if (eventName !== '' || dataLines.length > 0)
          events.push({ event: eventName === '' ? 'message' : eventName, data: dataLines.join('\n'), id })
        eventName = ''
        id = undefined
        dataLines = []
        continue
      }
      const colonIndex = line.indexOf(':')
      const fieldName = colonIndex === -1 ? line : line.slice(0, colonIndex)
      const fieldValue =
        colonIndex === -1 ? '' : line.slice(colonIndex + (line[colonIndex + 1] === ' ' ? 2 : 1))
      if (fieldName === 'event') eventName = fieldValue
      else if (fieldName === 'data') dataLines.push(fieldValue)
      else if (fieldName === 'id') id = fieldValue
    }
    yield events
  }
}

type StreamRead = Awaited<ReturnType<ReadableStreamDefaultReader<Uint8Array<ArrayBuffer>>['read']>>

type Reader = ReadableStreamDefaultReader<Uint8Array<ArrayBuffer>>

function readChunk(reader: Reader, { idleTimeoutMs, signal }: StreamReadOptions): Promise<StreamRead> {
  signal?.throwIfAborted()
  const { promise, resolve, reject } = withResolvers<StreamRead>()
  const onAbort = (): void => reject(signal?.reason)
  const onTimeout = () =>
    reject(
      new TrivetError('deadline-exceeded', `The response stalled: no data arrived for ${idleTimeoutMs} ms`),
    )
  // Not a plain timer, which would blame the node for a pause of this program.
  const timeouts = new Timeouts()
  const handler = { timerIndex: -1, onTimeout }
  const now = performance.now()
  timeouts.set(handler, now + idleTimeoutMs, now)
  signal?.addEventListener('abort', onAbort, { once: true })
  reader.read().then(resolve, reject)
  return promise.finally(() => {
    timeouts.clear(handler)
    signal?.removeEventListener('abort', onAbort)
  })
}
