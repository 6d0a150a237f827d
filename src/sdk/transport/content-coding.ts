// Handles response bodies that a proxy has compressed, although the request forbade compression. The SDK
// decodes or refuses such a body, and never returns the compressed bytes as a value.

import { isBrowser } from '../support/runtime.ts'
import type { BodyStream } from './byte-lines.ts'

type ResponseHeaders = Pick<Headers, 'get'>
type BufferedResponse = { readonly headers: ResponseHeaders; readonly body: Uint8Array<ArrayBuffer> }

/** The codings that every `fetch` decodes, with their names for `DecompressionStream`. */
const decompressionFormats = new Map([
  ['gzip', 'gzip'],
  ['x-gzip', 'gzip'],
  ['br', 'brotli'],
])

/** A response has a content coding that this runtime cannot decode. */
export class UnknownCodingError extends Error {}

/**
 * Throws `UnknownCodingError` if the response has a `Content-Encoding` that `fetch` may not have decoded.
 * Browsers need no check, because they choose `Accept-Encoding` themselves and decode every coding in it.
 */
export function checkDecodedByFetch(headers: ResponseHeaders): void {
  const coding = codingOf(headers)
  if (coding !== undefined && !isBrowser && !decompressionFormats.has(coding))
    throw new UnknownCodingError(coding)
}

/** Decodes a response that did not come through `fetch`. Returns a promise only if the body is encoded. */
export function decodedResponse<Buffered extends BufferedResponse>(
  response: Buffered,
): Buffered | Promise<Buffered> {
  // An empty body is not decoded, even with a `Content-Encoding` header. The response to a HEAD request has
  // that header without a body.
  if (response.body.length === 0 || codingOf(response.headers) === undefined) return response
  return decodeBuffered(response)
}

/** Decodes a streamed body that did not come through `fetch`. Throws `UnknownCodingError`. */
export function decodedStream(stream: BodyStream, headers: ResponseHeaders): BodyStream {
  const coding = codingOf(headers)
  return coding === undefined ? stream : stream.pipeThrough(decoderOf(coding))
}

async function decodeBuffered<Buffered extends BufferedResponse>(response: Buffered): Promise<Buffered> {
  const stream = decodedStream(new Blob([response.body]).stream(), response.headers)
  return { ...response, body: new Uint8Array(await new Response(stream).arrayBuffer()) }
}

function decoderOf(coding: string): DecompressionStream {
  try {
    return new DecompressionStream(decompressionFormats.get(coding) as 'gzip')
  } catch (cause) {
    // The `DecompressionStream` of earlier versions of Node lacks Brotli.
    throw new UnknownCodingError(coding, { cause })
  }
}

function codingOf(headers: ResponseHeaders): string | undefined {
  const coding = headers.get('Content-Encoding')?.trim().toLowerCase()
  return coding === '' || coding === 'identity' ? undefined : coding
}
