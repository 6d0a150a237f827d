// Encodes the keys of a listing as JSON, or as frames (`protocol/row-frames.ts`) for a client that accepts them.

import type { KeyPage, ListedKey, StreamEnd } from '../../protocol/keys.ts'
import { ndjsonType } from '../../protocol/rest.ts'
import { encodeFrame, type RowSource, rowFramesType } from '../../protocol/row-frames.ts'
import { asBuffer } from '../../runtime/bytes.ts'
import { isPrefixItem } from '../../service/limits.ts'
import type { DelimiterOptions } from '../../store/model/delimiters.ts'
import { type ItemOrMetadata, valueSize } from '../../store/model/items.ts'
import { formatLogTime, type WallOffsets, wallTimeOf } from '../../store/model/times.ts'
import { base64Of, jsonWithBase64Value } from './base64-values.ts'
import { contentTypeByFormat } from './operation-bodies.ts'

type Listing = DelimiterOptions & { readonly values: boolean }
type PageEnd = { readonly cursor?: string | undefined; readonly revision: number }
type WithAccept = { readonly headers: { readonly accept?: string | undefined } }

type ListingForm = {
  readonly pageType: string
  readonly streamType: string
  encodePage(items: readonly ItemOrMetadata[], listing: Listing, offsets: WallOffsets, end: PageEnd): Buffer
  /** Only the last part of a stream has an `end`. */
  encodeStreamPart(
    items: readonly ItemOrMetadata[],
    listing: Listing,
    offsets: WallOffsets,
    end: StreamEnd | undefined,
  ): Buffer
}

const frameForm: ListingForm = {
  pageType: rowFramesType,
  streamType: rowFramesType,
  encodePage: rowFrameOf,
  encodeStreamPart: rowFrameOf,
}

const jsonForm: ListingForm = {
  pageType: contentTypeByFormat.json,
  streamType: ndjsonType,
  encodePage: (...page) => Buffer.from(JSON.stringify(keyPageOf(...page))),
  encodeStreamPart(items, listing, offsets, end) {
    const entryOf = (item: ItemOrMetadata) =>
      isPrefixItem(item, listing) ? { prefix: keyText(item) } : toListedKey(item, listing.values, offsets)
    const lines = items.reduce((text, item) => `${text}${jsonWithBase64Value(entryOf(item))}\n`, '')
    return Buffer.from(end === undefined ? lines : `${lines}${JSON.stringify(end)}\n`)
  },
}

export function listingFormOf(request: WithAccept): ListingForm {
  return acceptsRowFrames(request) ? frameForm : jsonForm
}

export function acceptsRowFrames({ headers: { accept = '' } }: WithAccept): boolean {
  return accept.toLowerCase().includes(rowFramesType)
}

export function rowFrameOf(
  items: readonly RowSource[],
  listing: Listing,
  offsets: WallOffsets,
  fields?: object,
): Buffer {
  const frame = encodeFrame(items, {
    values: listing.values,
    epochMsOf: (expires) => wallTimeOf(expires, offsets),
    isPrefix: listing.delimiters && ((item) => isPrefixItem(item, listing)),
    fields,
  })
  return asBuffer(frame)
}

export function keyPageOf(
  items: readonly ItemOrMetadata[],
  listing: Listing,
  offsets: WallOffsets,
  { cursor, revision }: PageEnd,
): KeyPage {
  const { keys = [], prefixes = [] } = Object.groupBy(items, (item) =>
    isPrefixItem(item, listing) ? 'prefixes' : 'keys',
  )
  return {
    keys: keys.map((item) => toListedKey(item, listing.values, offsets)),
    ...(listing.delimiters === undefined ? {} : { prefixes: prefixes.map(keyText) }),
    ...(cursor === undefined ? {} : { cursor }),
    revision,
  }
}

export function keyText({ key }: { readonly key: Uint8Array }): string {
  return asBuffer(key).toString()
}

function toListedKey(item: ItemOrMetadata, includesValues: boolean, offsets: WallOffsets): ListedKey {
  const { revision, value, contentType, expires } = item
  const listedKey: { -readonly [Field in keyof ListedKey]: ListedKey[Field] } = {
    key: keyText(item),
    revision,
    size: valueSize(item),
    contentType,
  }
  if (expires !== undefined) listedKey.expires = formatLogTime(expires, offsets)
  if (item.leased) listedKey.leased = true
  if (includesValues && value !== undefined) listedKey.value = base64Of(value)
  return listedKey
}
