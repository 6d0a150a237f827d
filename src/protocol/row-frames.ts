// The binary form of keys with their metadata and values, for listings, pages and a watch's snapshot. Numbers are
// big-endian. Released clients read this format, so a change needs a new media type.
//
//   frame   size u32 | checksum u32 | fields size u32 | keys size u32 | fields | keys | row...
//   row     flags u8 | key size u16 | value size u32 | revision u48 | [expires f64] | [type size u8 | type] | [value]
//
// `size` counts the whole frame, and `checksum` covers all that follows it. `fields` is a JSON object or empty. The
// keys of all rows come in one piece, because a call of `TextDecoder` costs more than the rest of a row. A row
// without a content type has that of the row before it.

/** A client that adds this media type to `Accept` gets frames. Nodes up to 0.8.0 ignore it. */
export const rowFramesType = 'application/vnd.trivet.rows'

const frameHeaderBytes = 16
const checkedFrom = 8
const rowHeaderBytes = 13

const flags = { value: 1, contentType: 2, expires: 4, leased: 8, prefix: 16 } as const
const unknownFlags = 0xe0

/** A key as a node has it. `size` is that of the value, and is needed if `value` is absent. */
export type RowSource = {
  readonly key: Uint8Array
  readonly revision: number
  readonly contentType: string
  readonly value?: Uint8Array | undefined
  readonly size?: number
  readonly expires?: number | undefined
  readonly leased?: true | undefined
}

type EncodeOptions<Source> = {
  readonly values: boolean
  /** Converts the `expires` of a source to milliseconds since the epoch. */
  readonly epochMsOf: (expires: number) => number
  readonly isPrefix?: ((source: Source) => boolean) | undefined
  readonly fields?: object | undefined
}

export type Row = {
  readonly key: string
  /** Whether `key` is the common prefix of several keys. The other fields then mean nothing. */
  readonly isPrefix: boolean
  readonly revision: number
  readonly contentType: string
  /** The size of the value in bytes, even if `value` is absent. */
  readonly size: number
  /** A copy, which does not keep the frame in memory. */
  readonly value: Uint8Array<ArrayBuffer> | undefined
  /** In milliseconds since the epoch. */
  readonly expires: number | undefined
  readonly leased: boolean
}

export type Frame = {
  readonly rows: Row[]
  readonly fields: Readonly<Record<string, unknown>> | undefined
}

const utf8Encoder = new TextEncoder()
/** A key may begin with a byte order mark. */
const utf8Decoder = new TextDecoder('utf-8', { ignoreBOM: true })

export function encodeFrame<Source extends RowSource>(
  sources: readonly Source[],
  { values, epochMsOf, isPrefix, fields }: EncodeOptions<Source>,
): Uint8Array<ArrayBuffer> {
  const fieldBytes = fields === undefined ? new Uint8Array() : utf8Encoder.encode(JSON.stringify(fields))
  let keyBytes = 0
  let rowBytes = 0
  let lastType = ''
  for (const { key, contentType, value, expires } of sources) {
    keyBytes += key.length
    rowBytes += rowHeaderBytes + (expires === undefined ? 0 : 8) + (values ? (value?.length ?? 0) : 0)
    if (contentType !== lastType) rowBytes += 1 + contentType.length
    lastType = contentType
  }
  let keyAt = frameHeaderBytes + fieldBytes.length
  let at = keyAt + keyBytes
  const frame = new Uint8Array(at + rowBytes)
  const view = new DataView(frame.buffer)
  frame.set(fieldBytes, frameHeaderBytes)
  lastType = ''
  for (const source of sources) {
    const { key, revision, contentType, value, expires } = source
    const start = at
    let rowFlags = (source.leased ? flags.leased : 0) | (isPrefix?.(source) ? flags.prefix : 0)
    frame.set(key, keyAt)
    keyAt += key.length
    view.setUint16(at + 1, key.length)
    view.setUint32(at + 3, value?.length ?? source.size ?? 0)
    view.setUint16(at + 7, revision / 2 ** 32)
    view.setUint32(at + 9, revision)
    at += rowHeaderBytes
    if (expires !== undefined) {
      rowFlags |= flags.expires
      view.setFloat64(at, epochMsOf(expires))
      at += 8
    }
    if (contentType !== lastType) {
      rowFlags |= flags.contentType
      frame[at++] = contentType.length
      for (let n = 0; n < contentType.length; n++) frame[at++] = contentType.charCodeAt(n)
      lastType = contentType
    }
    if (values && value !== undefined) {
      rowFlags |= flags.value
      frame.set(value, at)
      at += value.length
    }
    frame[start] = rowFlags
  }
  view.setUint32(0, frame.length)
  view.setUint32(8, fieldBytes.length)
  view.setUint32(12, keyBytes)
  view.setUint32(4, checksumOf(view))
  return frame
}

/** Throws unless the bytes are exactly one intact frame. */
export function decodeFrame(bytes: Uint8Array): Frame {
  // The `slice` of a Buffer would not copy.
  const frame = new Uint8Array(bytes.buffer, bytes.byteOffset, bytes.length)
  const view = new DataView(bytes.buffer, bytes.byteOffset, bytes.length)
  if (frame.length < frameHeaderBytes || view.getUint32(0) !== frame.length)
    throw new Error('a frame of rows has the wrong size')
  if (view.getUint32(4) !== checksumOf(view)) throw new Error('a frame of rows fails its checksum')
  const keysStart = frameHeaderBytes + view.getUint32(8)
  const keysEnd = keysStart + view.getUint32(12)
  const keys = utf8Decoder.decode(frame.subarray(keysStart, keysEnd))
  const areKeysAscii = keys.length === keysEnd - keysStart
  const rows: Row[] = []
  let contentType = ''
  let keyAt = 0
  let at = keysEnd
  while (at + rowHeaderBytes <= frame.length) {
    const rowFlags = view.getUint8(at)
    const keyEnd = keyAt + view.getUint16(at + 1)
    const size = view.getUint32(at + 3)
    const revision = view.getUint16(at + 7) * 2 ** 32 + view.getUint32(at + 9)
    at += rowHeaderBytes
    const hasExpiry = (rowFlags & flags.expires) !== 0
    if ((rowFlags & unknownFlags) !== 0 || (hasExpiry && at + 8 > frame.length)) throw malformedError()
    const expires = hasExpiry ? view.getFloat64(at) : undefined
    if (hasExpiry) at += 8
    if ((rowFlags & flags.contentType) !== 0) {
      const typeStart = at + 1
      at = typeStart + (frame[at] ?? 0)
      contentType = utf8Decoder.decode(frame.subarray(typeStart, at))
    }
    const value = (rowFlags & flags.value) === 0 ? undefined : frame.slice(at, at + size)
    if (value !== undefined) at += size
    rows.push({
      key: areKeysAscii
        ? keys.slice(keyAt, keyEnd)
        : utf8Decoder.decode(frame.subarray(keysStart + keyAt, keysStart + keyEnd)),
      isPrefix: (rowFlags & flags.prefix) !== 0,
      revision,
      contentType,
      size,
      value,
      expires,
      leased: (rowFlags & flags.leased) !== 0,
    })
    keyAt = keyEnd
  }
  if (at !== frame.length || keysStart + keyAt !== keysEnd) throw malformedError()
  const fieldBytes = frame.subarray(frameHeaderBytes, keysStart)
  return {
    rows,
    fields: fieldBytes.length === 0 ? undefined : Object(JSON.parse(utf8Decoder.decode(fieldBytes))),
  }
}

/** Finds the frames in a body that arrives in chunks. */
export class FrameSplitter {
  /** Nothing is allocated for a frame before it has arrived, because its size may be corrupt. */
  #chunks: Uint8Array[] = []
  #bytes = 0
  #neededBytes = frameHeaderBytes;

  /** Yields the bytes of each frame that this chunk completes. */
  *push(chunk: Uint8Array): Generator<Uint8Array, void, undefined> {
    this.#chunks.push(chunk)
    this.#bytes += chunk.length
    while (this.#bytes >= this.#neededBytes) {
      const bytes = this.#join()
      const size = new DataView(bytes.buffer, bytes.byteOffset, 4).getUint32(0)
      if (size < frameHeaderBytes) throw malformedError()
      this.#neededBytes = size > bytes.length ? size : frameHeaderBytes
      if (size > bytes.length) return
      this.#bytes -= size
      this.#chunks = this.#bytes === 0 ? [] : [bytes.subarray(size)]
      yield bytes.subarray(0, size)
    }
  }

  #join(): Uint8Array {
    const [first] = this.#chunks
    if (first?.length === this.#bytes) return first
    const bytes = new Uint8Array(this.#bytes)
    let at = 0
    for (const chunk of this.#chunks) {
      bytes.set(chunk, at)
      at += chunk.length
    }
    this.#chunks = [bytes]
    return bytes
  }
}

function malformedError(): Error {
  return new Error('a frame of rows is malformed')
}

/** MurmurHash3 of 32 bits, with the seed 0. Browsers have no CRC, and one in JavaScript takes several times as long. */
function checksumOf(view: DataView): number {
  const end = view.byteLength
  let hash = 0
  let at = checkedFrom
  for (; at + 4 <= end; at += 4) {
    hash ^= scramble(view.getInt32(at, true))
    hash = (Math.imul((hash << 13) | (hash >>> 19), 5) + (0xe6546b64 | 0)) | 0
  }
  let tail = 0
  for (let shift = 0; at < end; shift += 8) tail |= view.getUint8(at++) << shift
  hash ^= scramble(tail) ^ (end - checkedFrom)
  hash = Math.imul(hash ^ (hash >>> 16), 0x85ebca6b)
  hash = Math.imul(hash ^ (hash >>> 13), 0xc2b2ae35)
  return (hash ^ (hash >>> 16)) >>> 0
}

function scramble(word: number): number {
  const product = Math.imul(word, 0xcc9e2d51)
  return Math.imul((product << 15) | (product >>> 17), 0x1b873593)
}
