// One level of the key tree: the keys directly below a prefix, and a folder for each longer prefix.

import type { KeyPage, ListedKey } from '../../protocol/keys.ts'

/**
 * The characters that separate folders in a key. The colon is included, because Redis clients use it by
 * convention.
 */
export const folderDelimiters = ['/', ':']

export type Folder = { readonly type: 'folder'; readonly name: string; readonly prefix: string }

export type FolderItem =
  Folder | { readonly type: 'key'; readonly name: string; readonly listedKey: ListedKey }

/** Converts a page of a listing into tree items: first the folders, then the keys. */
export function itemsOf({ prefixes = [], keys }: KeyPage, parentPrefix: string): readonly FolderItem[] {
  return [
    ...prefixes.map(
      (prefix) => ({ type: 'folder', name: prefix.slice(parentPrefix.length), prefix }) as const,
    ),
    ...keys.map(
      (listedKey) => ({ type: 'key', name: listedKey.key.slice(parentPrefix.length), listedKey }) as const,
    ),
  ]
}
