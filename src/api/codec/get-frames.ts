// Encodes the response to a transaction of gets as one frame (`protocol/row-frames.ts`), for a client that
// accepts frames. A row has no key, because the client knows it. The row of a missing key has no value.

import { encodeFrame, type RowSource } from '../../protocol/row-frames.ts'
import { asBuffer } from '../../runtime/bytes.ts'
import type { Response } from '../../service/operations.ts'

/** A frame is encoded in one step, and large values gain nothing by it. */
const maxValueBytes = 512 * 1024

const key = new Uint8Array()
const missingKeyRow: RowSource = { key, revision: 0, contentType: '' }

/** Returns undefined if a result is not that of a get, or if the values are too large. */
export function frameOfGets(results: readonly Response[], fields: object): Buffer | undefined {
  const rows: RowSource[] = []
  let valueBytes = 0
  for (const result of results) {
    if (!('found' in result)) return undefined
    if (!result.found) {
      rows.push(missingKeyRow)
      continue
    }
    const { revision, contentType, value, expires, leased } = result as FoundKey
    valueBytes += value?.length ?? Number.POSITIVE_INFINITY
    if (valueBytes > maxValueBytes) return undefined
    rows.push({
      key,
      revision,
      contentType,
      value,
      expires: expires === undefined ? undefined : Date.parse(expires),
      leased,
    })
  }
  return asBuffer(encodeFrame(rows, { values: true, epochMsOf: (epochMs) => epochMs, fields }))
}

type FoundKey = Omit<RowSource, 'key' | 'expires'> & { readonly expires?: string }
