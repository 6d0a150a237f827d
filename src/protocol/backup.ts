// Reads the frames and rows of a backup. This file uses no Node API, because the SDK also restores from
// backups.
//
// Integers are big-endian.
//
//   backup  opening | frame...           a header, any number of rows frames, an end, and nothing after it
//   frame   length u32 | CRC-32 u32 | type u8 | content, of that length; the CRC covers type and content
//   header  JSON, see BackupHeader in store/snapshots/backup-format.ts
//   rows    row...
//   row     store u32 | revision u48 | created revision u48 | expires u48, 0 for never |
//           key length u16 | type length u8 | value length u32 | key | content type | value
//   end     JSON, see BackupEnd
//
// Stores are numbered from 0, in the order of the header. Rows are sorted by store, and then by key bytes.

import { TrivetError } from './errors.ts'
import * as Type from './json-schema.ts'

export const backupMagic = 'trivet backup 1\n'
export const frameTypes = { header: 1, rows: 2, end: 3 } as const
export const frameHeaderSize = 9
export const rowHeaderSize = 4 + 6 + 6 + 6 + 2 + 1 + 4

/**
 * The size limit of a frame of rows, in bytes. One frame must hold the largest possible row, so this equals
 * the store's `maxRowBytes`.
 */
export const maxFrameBytes = (64 * 1024 + 64) * 1024

/**
 * The size limit of a backup's header. It is large because the header lists all tokens with their grants,
 * which can take about 450 MiB as JSON in the worst case.
 */
const maxHeaderBytes = 500 * 1024 * 1024

export type BackupEnd = { readonly rows: number; readonly digest: string }

export type BackupRow = {
  readonly store: number
  readonly key: Uint8Array
  readonly value: Uint8Array
  readonly contentType: string
  readonly revision: number
  readonly createdRevision: number
  readonly expires: number | undefined
}

/**
 * The parts of a backup, in this order: one header, any number of frames of rows, and one end. `bytes` is the
 * content of the part's frame.
 */
export type BackupPart =
  | { readonly type: 'header'; readonly bytes: Uint8Array }
  | { readonly type: 'rows'; readonly bytes: Uint8Array }
  | ({ readonly type: 'end' } & BackupEnd)

export function corruptBackupError(reason: string): TrivetError {
  return new TrivetError('invalid-request', `The backup is incomplete or corrupt: ${reason}`, {
    field: 'body',
  })
}

/**
 * Decodes a backup into its parts, and checks their checksums and their order. Throws `invalid-request` if
 * the bytes are not a complete backup. The caller must check the rows against the count and digest in the
 * last part.
 */
export async function* decodeFrames(
  chunks: AsyncIterable<Uint8Array>,
  crc32: (bytes: Uint8Array, previous?: number) => number,
): AsyncGenerator<BackupPart, void> {
  const reader = new ChunkReader(chunks)
  const openingBytes = await reader.read(backupMagic.length)
  if (openingBytes?.[0] === 0x1f && openingBytes[1] === 0x8b)
    throw corruptBackupError('it is compressed with gzip, and must be unpacked')
  if (openingBytes === undefined || decodeLatin1(openingBytes) !== backupMagic)
    throw corruptBackupError('it does not begin like a Trivet backup')
  for (let frameNumber = 0; ; frameNumber++) {
    const header = await reader.read(frameHeaderSize)
    if (header === undefined) throw corruptBackupError('its last frame is missing')
    const length = readUint(header, 0, 4)
    if (length > (frameNumber === 0 ? maxHeaderBytes : maxFrameBytes))
      throw corruptBackupError(`frame ${frameNumber} claims ${length} bytes`)
    let checksum = crc32(header.subarray(8))
    // The checksum is updated chunk by chunk as the bytes arrive, because computing it over a whole large
    // frame would block the event loop.
    const bytes = await reader.read(length, (part) => {
      checksum = crc32(part, checksum)
    })
    if (bytes === undefined) throw corruptBackupError(`it ends within frame ${frameNumber}`)
    if (checksum !== readUint(header, 4, 4))
      throw corruptBackupError(`frame ${frameNumber} fails its checksum`)
    const type = header[8]
    if ((type === frameTypes.header) !== (frameNumber === 0))
      throw corruptBackupError('its header is not the first frame')
    if (type === frameTypes.end) {
      const end = parseEndFrame(bytes)
      if ((await reader.read(1)) !== undefined) throw corruptBackupError('data follows its last frame')
      yield { type: 'end', ...end }
      return
    }
    if (type === frameTypes.header) yield { type: 'header', bytes }
    else if (type === frameTypes.rows) yield { type: 'rows', bytes }
    else throw corruptBackupError(`frame ${frameNumber} is of a type that this version does not know`)
  }
}

/**
 * Decodes the rows of a frame, and yields each row with its encoded bytes. Both are views of `chunk`. Throws
 * `invalid-request` if the bytes are not rows.
 */
export function* decodeRows(
  chunk: Uint8Array,
): Generator<{ readonly row: BackupRow; readonly bytes: Uint8Array }, void> {
  for (let offset = 0; offset < chunk.length;) {
    const keyOffset = offset + rowHeaderSize
    const contentTypeOffset = keyOffset + readUint(chunk, offset + 22, 2)
    const valueOffset = contentTypeOffset + readUint(chunk, offset + 24, 1)
    const end = valueOffset + readUint(chunk, offset + 25, 4)
    if (end > chunk.length) throw corruptBackupError('a row is cut short')
    const row: BackupRow = {
      store: readUint(chunk, offset, 4),
      revision: readUint(chunk, offset + 4, 6),
      createdRevision: readUint(chunk, offset + 10, 6),
      expires: readUint(chunk, offset + 16, 6) || undefined,
      key: chunk.subarray(keyOffset, contentTypeOffset),
      contentType: decodeLatin1(chunk.subarray(contentTypeOffset, valueOffset)),
      value: chunk.subarray(valueOffset, end),
    }
    yield { row, bytes: chunk.subarray(offset, end) }
    offset = end
  }
}

/** Parses the JSON of the header frame or the end frame. */
export function parseFrame(bytes: Uint8Array, frameName: string): Readonly<Record<string, unknown>> {
  let value: unknown
  try {
    value = JSON.parse(new TextDecoder('utf-8', { ignoreBOM: true }).decode(bytes))
  } catch {
    throw corruptBackupError(`its ${frameName} is not JSON`)
  }
  if (typeof value !== 'object' || value === null) throw corruptBackupError(`${frameName} is not an object`)
  return { ...value }
}

export function isCount(value: unknown): value is number {
  return typeof value === 'number' && Number.isSafeInteger(value) && value >= 0
}

function parseEndFrame(bytes: Uint8Array): BackupEnd {
  const { rows, digest } = parseFrame(bytes, 'end')
  if (!isCount(rows) || typeof digest !== 'string' || !/^[0-9a-f]{32}$/.test(digest))
    throw corruptBackupError('its last frame is invalid')
  return { rows, digest }
}

/** Reads a big-endian unsigned integer. Bytes beyond the end count as 0. */
function readUint(bytes: Uint8Array, start: number, size: number): number {
  let value = 0
  for (let offset = start; offset < start + size; offset++) value = value * 256 + (bytes[offset] ?? 0)
  return value
}

function decodeLatin1(bytes: Uint8Array): string {
  return Reflect.apply(String.fromCharCode, undefined, bytes)
}

/** Reads an exact number of bytes at a time from a stream of chunks. */
class ChunkReader {
  readonly #chunks: AsyncIterator<Uint8Array>
  #unreadBytes: Uint8Array = new Uint8Array(0)

  constructor(chunks: AsyncIterable<Uint8Array>) {
    this.#chunks = chunks[Symbol.asyncIterator]()
  }

  /** Returns exactly `length` bytes; undefined if the stream ends before. */
  async read(length: number, onPart?: (part: Uint8Array) => void): Promise<Uint8Array | undefined> {
    const result = new Uint8Array(length)
    for (let filledBytes = 0; filledBytes < length;) {
      if (this.#unreadBytes.length === 0) {
        const { value, done } = await this.#chunks.next()
        if (done === true) return undefined
        this.#unreadBytes = value
      }
      const part = this.#unreadBytes.subarray(0, length - filledBytes)
      result.set(part, filledBytes)
      if (part.length > 0) onPart?.(part)
      filledBytes += part.length
      this.#unreadBytes = this.#unreadBytes.subarray(part.length)
    }
    return result
  }
}

export const BackupRestored = Type.Object(
  {
    revision: Type.Integer({ minimum: 0 }),
    /** The digest of the backup: 32 hex digits. */
    digest: Type.String(),
    tokens: Type.Optional(
      Type.Array(Type.String(), {
        description:
          'The names of up to 1,000 tokens that work again. Repeat the revocations, rotations and updates since the backup',
      }),
    ),
    tokenCount: Type.Optional(Type.Integer({ minimum: 0, description: 'The number of all these tokens' })),
    leftOutTokens: Type.Optional(
      Type.Array(Type.String(), {
        description:
          "The names of up to 1,000 tokens that were not restored: the backup's admins, and the tokens that they have minted",
      }),
    ),
    leftOutTokenCount: Type.Optional(
      Type.Integer({ minimum: 0, description: 'The number of all these tokens' }),
    ),
  },
  { title: 'Restored' },
)

/** The error for a backup with `droppedStores`, in a cluster whose command version cannot remember such names. */
export function droppedStoresError(): TrivetError {
  return new TrivetError(
    'invalid-request',
    'The backup has grants on dropped stores, which this cluster would let open later stores of those names: upgrade every node, end --hold-upgrade, and restore again',
    { field: 'body' },
  )
}
