// Bodies that a proxy has compressed although the request forbade it. They are decoded or refused, and never taken for a value.

import { isBrowser } from '../runtime.ts'
import type { BodyStream } from './byte-lines.ts'

type ResponseHeaders = Pick<Headers, 'get'>
type WholeResponse = { readonly headers: ResponseHeaders; readonly body: Uint8Array<ArrayBuffer> }

/** The codings that every `fetch` decodes, with their names for `DecompressionStream`. */
const formats = new Map([
  ['gzip', 'gzip'],
  ['x-gzip', 'gzip'],
  ['br', 'brotli'],
])

/** A response has a content coding that cannot be decoded here. */
export class UnknownCoding extends Error {}

/** Throws `UnknownCoding` if `fetch` may have left the body encoded. A browser decodes all that it has asked for. */
export function checkDecodedByFetch(headers: ResponseHeaders): void {
  const coding = codingOf(headers)
  if (coding !== undefined && !isBrowser && !formats.has(coding)) throw new UnknownCoding(coding)
}

/** For a response that did not come through `fetch`. A promise only if there is something to decode. */
export function decodedResponse<Whole extends WholeResponse>(response: Whole): Whole | Promise<Whole> {
  // The response to a HEAD names the coding that a GET would have.
  if (response.body.length === 0 || codingOf(response.headers) === undefined) return response
  return decodeWhole(response)
}

/** For a body that did not come through `fetch`. Throws `UnknownCoding`. */
export function decodedStream(stream: BodyStream, headers: ResponseHeaders): BodyStream {
  const coding = codingOf(headers)
  return coding === undefined ? stream : stream.pipeThrough(decoderOf(coding))
}

async function decodeWhole<Whole extends WholeResponse>(response: Whole): Promise<Whole> {
  const stream = decodedStream(new Blob([response.body]).stream(), response.headers)
  return { ...response, body: new Uint8Array(await new Response(stream).arrayBuffer()) }
}

function decoderOf(coding: string): DecompressionStream {
  try {
    return new DecompressionStream(formats.get(coding) as 'gzip')
  } catch (cause) {
    // Earlier versions of Node lack Brotli here.
    throw new UnknownCoding(coding, { cause })
  }
}

function codingOf(headers: ResponseHeaders): string | undefined {
  const coding = headers.get('Content-Encoding')?.trim().toLowerCase()
  return coding === '' || coding === 'identity' ? undefined : coding
}
