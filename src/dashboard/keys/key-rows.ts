// Reads one page of the keys under a prefix, with previews of their values. The cost does not depend on the
// size of the store.

import type { ListedKey } from '../../protocol/keys.ts'
import type { RemoteStore } from '../../sdk/store.ts'
import { textOf } from './content.ts'

export type KeyRow = ListedKey & {
  /** The beginning of the value. Undefined if the value is too large or is not text. */
  readonly preview: string | undefined
  /** Whether the key was written since the page was first read. */
  readonly hasChangedSinceFirstRead: boolean
}

export type KeyRows = {
  readonly rows: readonly KeyRow[]
  /** The first key of the next page; undefined on the last page. */
  readonly nextPageStart: string | undefined
}

export const rowsPerPage = 50
/** Values above this size are not fetched, and get no preview. */
export const maxPreviewBytes = 8 * 1024
const previewLength = 300

/** Reads one page of rows. It fetches only the values that have changed since `previous`. */
export async function readKeyRows(
  store: RemoteStore,
  range: { readonly prefix: string; readonly start: string | undefined; readonly signal: AbortSignal },
  previous: KeyRows | undefined,
): Promise<KeyRows> {
  const { value: page } = await store.pages({ ...range, limit: rowsPerPage + 1 }).next()
  const keys = page?.keys ?? []
  const previousRowsByKey = new Map(previous?.rows.map((row) => [row.key, row]))
  const addPreview = async (listedKey: ListedKey): Promise<KeyRow> => {
    const previousRow = previousRowsByKey.get(listedKey.key)
    if (previousRow?.revision === listedKey.revision)
      return {
        ...listedKey,
        preview: previousRow.preview,
        hasChangedSinceFirstRead: previousRow.hasChangedSinceFirstRead,
      }
    const value =
      listedKey.size > maxPreviewBytes ? undefined : await store.get(listedKey.key, { signal: range.signal })
    const text = value && textOf(value)
    const preview =
      text !== undefined && text.length > previewLength ? `${text.slice(0, previewLength)}…` : text
    return { ...listedKey, preview, hasChangedSinceFirstRead: previous !== undefined }
  }
  return {
    rows: await Promise.all(keys.slice(0, rowsPerPage).map(addPreview)),
    nextPageStart: keys[rowsPerPage]?.key,
  }
}
