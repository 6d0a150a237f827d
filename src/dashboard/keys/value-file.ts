// A value as a file: the name of its download, and the bytes of an upload.

import { formatNumber } from '../format.ts'

/** Characters that some file system forbids, such as `/` and `"`, and invisible ones, which can disguise a name. */
const unsafeCharacters = /[/\\:*?"<>|%\p{C}]/gu
/** Dots and spaces at either end, as in `..` or `.profile`. They would hide the file, or be dropped. */
const unsafeEnds = /^[.\s]+|[.\s]+$/g
/** File systems allow 255 bytes, and browsers add suffixes such as ` (1)`. */
const maxNameBytes = 200

/** The file name for a key: `img_logo.png` for `img/logo.png`. A long key keeps its end, which has the extension. */
export function fileNameOf(key: string): string {
  const characters = [...key.replace(unsafeCharacters, '_')].slice(-maxNameBytes)
  const encoder = new TextEncoder()
  while (encoder.encode(characters.join('')).length > maxNameBytes) characters.shift()
  return characters.join('').replace(unsafeEnds, '') || 'value'
}

/**
 * Reads the file that the user has chosen. It checks the store's limit first, if that is known, so that the
 * tab does not load and send gigabytes only for the node to refuse them.
 */
export async function readValueFile(file: Blob, maxValueBytes: number | undefined): Promise<Uint8Array> {
  if (maxValueBytes !== undefined && file.size > maxValueBytes) {
    throw new Error(
      `The file has ${formatNumber(file.size)} bytes, but this store allows at most ${formatNumber(maxValueBytes)}: choose a smaller file.`,
    )
  }
  return new Uint8Array(await file.arrayBuffer())
}
