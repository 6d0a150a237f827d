// Decodes text files as editors and shells save them: UTF-8 with or without a byte order mark, and UTF-16
// with a byte order mark, as PowerShell writes it.

import { isUtf8 } from 'node:buffer'

type Encoding = 'utf-8' | 'utf-16le' | 'utf-16be'

/** The encoding of a text that begins with these bytes, and the length of its byte order mark. */
function byteOrderMarkOf(firstBytes: Uint8Array): { readonly encoding: Encoding; readonly bytes: number } {
  const [first, second, third] = firstBytes
  if (first === 0xff && second === 0xfe) return { encoding: 'utf-16le', bytes: 2 }
  if (first === 0xfe && second === 0xff) return { encoding: 'utf-16be', bytes: 2 }
  if (first === 0xef && second === 0xbb && third === 0xbf) return { encoding: 'utf-8', bytes: 3 }
  return { encoding: 'utf-8', bytes: 0 }
}

/** The text of a file without its byte order mark. Undefined if the bytes are not valid text. */
export function decodeText(bytes: Buffer): string | undefined {
  const { encoding, bytes: byteOrderMarkBytes } = byteOrderMarkOf(bytes)
  const body = bytes.subarray(byteOrderMarkBytes)
  if (encoding === 'utf-8') return isUtf8(body) ? body.toString() : undefined
  if (body.length % 2 !== 0) return undefined
  const text = decodeUtf16(body, encoding)
  return text.isWellFormed() ? text : undefined
}

/** Decodes complete UTF-16 code units. An unpaired surrogate stays in the result. */
function decodeUtf16(bytes: Buffer, encoding: 'utf-16le' | 'utf-16be'): string {
  return (encoding === 'utf-16le' ? bytes : Buffer.from(bytes).swap16()).toString('utf16le')
}

/**
 * Converts a stream of text to UTF-8 from any encoding that `byteOrderMarkOf` knows. UTF-8 is passed on
 * unchecked, with its byte order mark.
 */
export async function* convertToUtf8(chunks: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
  let encoding: Encoding | undefined
  let pendingBytes = Buffer.alloc(0)
  let lineCount = 0
  for await (const chunk of chunks) {
    if (encoding === 'utf-8') {
      yield chunk
      continue
    }
    pendingBytes = Buffer.concat([pendingBytes, chunk])
    if (encoding === undefined) {
      if (pendingBytes.length < 3) continue
      const byteOrderMark = byteOrderMarkOf(pendingBytes)
      encoding = byteOrderMark.encoding
      if (encoding === 'utf-8') {
        yield pendingBytes
        continue
      }
      pendingBytes = pendingBytes.subarray(byteOrderMark.bytes)
    }
    const length = decodableLength(pendingBytes, encoding)
    const text = requireWellFormed(decodeUtf16(pendingBytes.subarray(0, length), encoding), lineCount)
    pendingBytes = pendingBytes.subarray(length)
    lineCount += text.split('\n').length - 1
    yield Buffer.from(text)
  }
  if (encoding === undefined) yield pendingBytes.subarray(byteOrderMarkOf(pendingBytes).bytes)
  else if (encoding !== 'utf-8' && pendingBytes.length > 0) throw incompleteCharacterError(lineCount + 1)
}

/** Returns how many bytes can be decoded now without splitting a UTF-16 code unit or a surrogate pair. */
function decodableLength(bytes: Buffer, encoding: 'utf-16le' | 'utf-16be'): number {
  const length = bytes.length - (bytes.length % 2)
  if (length === 0) return 0
  const lastHighByte = bytes[encoding === 'utf-16le' ? length - 1 : length - 2] ?? 0
  return lastHighByte >= 0xd8 && lastHighByte <= 0xdb ? length - 2 : length
}

function requireWellFormed(text: string, linesBefore: number): string {
  if (text.isWellFormed()) return text
  const lines = text.split('\n')
  throw incompleteCharacterError(linesBefore + lines.findIndex((line) => !line.isWellFormed()) + 1)
}

function incompleteCharacterError(line: number): Error {
  return new Error(`Line ${line} has an incomplete UTF-16 character. Save the file as UTF-8.`)
}
