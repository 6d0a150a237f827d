// The data behind the key tree: stores at the top, and folders of keys below them. A folder's contents are
// read when the user opens it.

import type { KeyPage, ListedKey } from '../../protocol/keys.ts'
import { countLimits } from '../../protocol/levels.ts'
import type { RemoteClient } from '../../sdk/client.ts'
import { errorMessage } from '../format.ts'
import { grantLabel } from '../key-label.ts'
import { isSameRoot, type KeyTreeRoot } from '../roots.ts'
import { type Folder, type FolderItem, folderDelimiters, itemsOf } from './level.ts'

/** The selected item of the tree: the folder `prefix`, or a single key if `key` is set. */
export type KeySelection = { readonly root: KeyTreeRoot; readonly prefix: string; readonly key?: string }

/** One visible row of the tree. */
export type TreeRow = { readonly id: string; readonly depth: number; readonly root: KeyTreeRoot } & (
  | {
      readonly type: 'folder'
      readonly folder: Folder
      readonly keyCount: number | undefined
      readonly isOpen: boolean
    }
  | { readonly type: 'key'; readonly name: string; readonly listedKey: ListedKey }
  /** A placeholder for the unread rest of a folder. The next page is read when this row becomes visible. */
  | { readonly type: 'more'; readonly prefix: string }
  | { readonly type: 'note'; readonly text: string }
)

/** The contents of a folder that have been read so far. */
type FolderListing = {
  readonly items: readonly FolderItem[]
  readonly pageCount: number
  /** The iterator for the remaining pages. Undefined after the last page. */
  readonly remainingPages: AsyncIterator<KeyPage, void> | undefined
}

type OpenFolder = {
  readonly root: KeyTreeRoot
  readonly prefix: string
  listing: FolderListing
  /** The number of keys in each subfolder, by prefix. */
  keyCountByPrefix?: ReadonlyMap<string, number>
  /**
   * The read in progress, if any. Only one read runs at a time, because two would overwrite each other's
   * pages.
   */
  pendingRead: Promise<void> | undefined
  readErrorText: string | undefined
}

/** Folders show their number of keys only in stores up to this size, because a count reads every key. */
const maxCountedKeys = 10_000

function idOf(root: KeyTreeRoot, prefix: string): string {
  return `${root.store}/${root.prefix}\0${prefix}`
}

async function withNextPage(
  { items, pageCount, remainingPages }: FolderListing,
  prefix: string,
): Promise<FolderListing> {
  const page = (await remainingPages?.next())?.value
  return {
    items: page === undefined ? items : [...items, ...itemsOf(page, prefix)],
    pageCount: pageCount + 1,
    remainingPages: page?.cursor === undefined ? undefined : remainingPages,
  }
}

export class KeyTree {
  readonly #client: RemoteClient
  #roots: readonly KeyTreeRoot[]
  readonly #onChange: () => void
  readonly #openFolders = new Map<string, OpenFolder>()
  #rows: readonly TreeRow[] | undefined
  #revealed: { readonly root: KeyTreeRoot; readonly keyOrPrefix: string } | undefined
  #revealedKey: ListedKey | undefined

  constructor(client: RemoteClient, roots: readonly KeyTreeRoot[], onChange: () => void) {
    this.#client = client
    this.#roots = roots
    this.#onChange = onChange
  }

  get rows(): readonly TreeRow[] {
    this.#rows ??= this.#roots.flatMap((root) => {
      const { store, prefix, storeKeyCount: keyCount } = root
      const name = grantLabel({ store, prefix })
      return this.#folderRows(root, { type: 'folder', name, prefix }, { depth: 0, keyCount })
    })
    return this.#rows
  }

  /**
   * Replaces the stores at the top of the tree with a reloaded list, which has new sizes. Open folders stay
   * open.
   */
  setRoots(roots: readonly KeyTreeRoot[]): void {
    this.#roots = roots
    for (const [id, { root }] of this.#openFolders)
      if (!roots.some((candidateRoot) => isSameRoot(candidateRoot, root))) this.#openFolders.delete(id)
    this.#notify()
  }

  /** Opens or closes a folder. Closing a folder also closes its subfolders. */
  setFolderOpen(root: KeyTreeRoot, prefix: string, isOpen: boolean): void {
    const id = idOf(root, prefix)
    if (!isOpen) {
      for (const otherFolderId of this.#openFolders.keys())
        if (otherFolderId.startsWith(id)) this.#openFolders.delete(otherFolderId)
    } else if (!this.#openFolders.has(id)) {
      const listing = this.#emptyListing(root, prefix)
      this.#openFolders.set(id, { root, prefix, listing, pendingRead: undefined, readErrorText: undefined })
      this.loadNextPage(root, prefix)
    }
    this.#notify()
  }

  /** Opens the folders that contain a key or prefix. */
  reveal(root: KeyTreeRoot, keyOrPrefix: string): void {
    this.#revealed = { root, keyOrPrefix }
    this.setFolderOpen(root, root.prefix, true)
    for (const { index } of keyOrPrefix.matchAll(/[/:]/g))
      if (index >= root.prefix.length) this.setFolderOpen(root, keyOrPrefix.slice(0, index + 1), true)
  }

  /** Takes the metadata of the revealed key, which the pages read so far may lack. Undefined if there is no such key. */
  setRevealedKey(listedKey: ListedKey | undefined): void {
    this.#revealedKey = listedKey
    this.#notify()
  }

  /** Reads the next page of an open folder. */
  loadNextPage(root: KeyTreeRoot, prefix: string): void {
    const openFolder = this.#openFolders.get(idOf(root, prefix))
    if (
      openFolder === undefined ||
      openFolder.pendingRead !== undefined ||
      openFolder.readErrorText !== undefined
    )
      return
    const read = async (): Promise<void> => {
      await this.#read(openFolder, () => withNextPage(openFolder.listing, prefix))
      if (openFolder.keyCountByPrefix === undefined) await this.#countKeys(openFolder)
    }
    read().catch((error: unknown) => {
      openFolder.readErrorText = errorMessage(error)
      this.#notify()
    })
  }

  /**
   * Reloads the pages that each open folder has read so far. The old rows stay visible in the meantime.
   * Resolves with the number of rows.
   */
  async refresh(signal: AbortSignal): Promise<number> {
    for (const openFolder of [...this.#openFolders.values()]) {
      // Waits for a read in progress. Its error is ignored, because the caller that started it reports the
      // error.
      while (openFolder.pendingRead !== undefined) await Promise.allSettled([openFolder.pendingRead])
      await this.#read(openFolder, async () => {
        let listing = this.#emptyListing(openFolder.root, openFolder.prefix)
        do {
          signal.throwIfAborted()
          listing = await withNextPage(listing, openFolder.prefix)
        } while (listing.remainingPages !== undefined && listing.pageCount < openFolder.listing.pageCount)
        return listing
      })
    }
    return this.rows.length
  }

  /**
   * Counts the keys of the open folders again. Resolves with the number of keys that the node had to read.
   */
  async recount(signal: AbortSignal): Promise<number> {
    let keyCount = 0
    for (const openFolder of [...this.#openFolders.values()])
      keyCount += await this.#countKeys(openFolder, signal)
    return keyCount
  }

  async #countKeys(openFolder: OpenFolder, signal?: AbortSignal): Promise<number> {
    const { root, prefix } = openFolder
    const keyCount = this.#roots.find((candidateRoot) => isSameRoot(candidateRoot, root))?.storeKeyCount
    if (keyCount === undefined || keyCount > maxCountedKeys) {
      openFolder.keyCountByPrefix = new Map()
      return 0
    }
    const query = { prefix, delimiter: folderDelimiters, limit: countLimits.prefixes, signal }
    const { count, prefixes = [] } = await this.#client.store(root.store).count(query)
    openFolder.keyCountByPrefix = new Map(
      prefixes.map((prefixCount) => [prefixCount.prefix, prefixCount.count]),
    )
    this.#notify()
    return count
  }

  #read(openFolder: OpenFolder, read: () => Promise<FolderListing>): Promise<void> {
    const run = async (): Promise<void> => {
      openFolder.listing = await read()
      openFolder.readErrorText = undefined
    }
    openFolder.pendingRead = run().finally(() => {
      openFolder.pendingRead = undefined
      this.#notify()
    })
    return openFolder.pendingRead
  }

  #emptyListing({ store }: KeyTreeRoot, prefix: string): FolderListing {
    return {
      items: [],
      pageCount: 0,
      remainingPages: this.#client.store(store).pages({ prefix, delimiter: folderDelimiters }),
    }
  }

  #folderRows(
    root: KeyTreeRoot,
    folder: Folder,
    { depth, keyCount }: { depth: number; keyCount: number | undefined },
  ): readonly TreeRow[] {
    const id = idOf(root, folder.prefix)
    const isOpen = this.#openFolders.has(id)
    const folderRow: TreeRow = { id, depth, root, type: 'folder', folder, keyCount, isOpen }
    return isOpen ? [folderRow, ...this.#childRows(root, folder.prefix, depth + 1)] : [folderRow]
  }

  #childRows(root: KeyTreeRoot, prefix: string, depth: number): readonly TreeRow[] {
    const id = idOf(root, prefix)
    const commonRowFields = { depth, root }
    const openFolder = this.#openFolders.get(id)
    if (openFolder === undefined) return []
    const items = [...this.#unreadRevealedItems(openFolder), ...openFolder.listing.items]
    const rows = items.flatMap((item): readonly TreeRow[] =>
      item.type === 'folder'
        ? this.#folderRows(root, item, { depth, keyCount: openFolder.keyCountByPrefix?.get(item.prefix) })
        : [
            {
              ...commonRowFields,
              id: `${id}\0${item.listedKey.key}`,
              type: 'key',
              name: item.name,
              listedKey: item.listedKey,
            },
          ],
    )
    if (openFolder.readErrorText !== undefined) {
      return [...rows, { ...commonRowFields, id: `${id}\0!`, type: 'note', text: openFolder.readErrorText }]
    }
    if (openFolder.listing.remainingPages !== undefined)
      return [...rows, { ...commonRowFields, id: `${id}\0+`, type: 'more', prefix }]
    if (rows.length === 0) return [{ ...commonRowFields, id: `${id}\0-`, type: 'note', text: 'No keys yet.' }]
    return rows
  }

  /**
   * The item that leads to the revealed key or prefix, if the folder's pages have not reached it. The folder shows it
   * first, because reading every page up to it could take thousands of requests.
   */
  #unreadRevealedItems({ root, prefix, listing }: OpenFolder): readonly FolderItem[] {
    const revealed = this.#revealed
    const hasUnreadPages = listing.pageCount > 0 && listing.remainingPages !== undefined
    if (!hasUnreadPages || revealed === undefined || !isSameRoot(revealed.root, root)) return []
    if (!revealed.keyOrPrefix.startsWith(prefix)) return []
    const rest = revealed.keyOrPrefix.slice(prefix.length)
    const folderName = rest.slice(0, rest.search(/[/:]/) + 1)
    if (listing.items.some(({ name }) => name === (folderName || rest))) return []
    if (folderName !== '') return [{ type: 'folder', name: folderName, prefix: prefix + folderName }]
    const listedKey = this.#revealedKey
    return listedKey?.key === revealed.keyOrPrefix ? [{ type: 'key', name: rest, listedKey }] : []
  }

  #notify(): void {
    this.#rows = undefined
    this.#onChange()
  }
}
