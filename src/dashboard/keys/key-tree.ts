// The tree of keys: stores at the top, then levels. A level is read when the user opens it.

import { countLimits } from '../../protocol/levels.ts'
import type { KeyPage, ListedKey } from '../../protocol/rest.ts'
import type { RemoteClient } from '../../sdk/client.ts'
import { errorMessage } from '../format.ts'
import { grantLabel } from '../key-label.ts'
import type { Root } from '../session.ts'
import { delimiter, type Folder, itemsOf, type LevelItem } from './level.ts'

/** The selection: a folder, or with `key` a single key. */
export type KeySelection = { readonly root: Root; readonly prefix: string; readonly key?: string }

/** One line of the tree. */
export type TreeRow = { readonly id: string; readonly depth: number; readonly root: Root } & (
  | {
      readonly type: 'folder'
      readonly folder: Folder
      readonly keys: number | undefined
      readonly isOpen: boolean
    }
  | { readonly type: 'key'; readonly name: string; readonly row: ListedKey }
  /** The unread rest of a level. It is read when this line becomes visible. */
  | { readonly type: 'more'; readonly prefix: string }
  | { readonly type: 'note'; readonly text: string }
)

type OpenFolder = {
  items: readonly LevelItem[]
  /** Undefined after the last page. */
  pages: AsyncIterator<KeyPage, void> | undefined
  /** The number of keys in each folder, by prefix. */
  counts?: ReadonlyMap<string, number>
  isReading: boolean
  failure: string | undefined
}

/** Folders show their number of keys only in stores up to this size, because a count reads every key. */
const maxCountedKeys = 10_000

function idOf(root: Root, prefix: string): string {
  return `${root.store}/${root.prefix}\0${prefix}`
}

export class KeyTree {
  readonly #client: RemoteClient
  #roots: readonly Root[]
  readonly #changed: () => void
  readonly #levels = new Map<string, OpenFolder>()
  readonly #open = new Set<string>()
  #rows: readonly TreeRow[] | undefined

  constructor(client: RemoteClient, roots: readonly Root[], changed: () => void) {
    this.#client = client
    this.#roots = roots
    this.#changed = changed
  }

  get rows(): readonly TreeRow[] {
    this.#rows ??= this.#roots.flatMap((root) => {
      const { store, prefix, keys } = root
      const name = grantLabel({ store, prefix })
      return this.#folderRows(root, { type: 'folder', name, prefix }, { depth: 0, keys })
    })
    return this.#rows
  }

  /** Takes over reloaded stores with their sizes. Open folders stay open. */
  setRoots(roots: readonly Root[]): void {
    this.#roots = roots
    this.#notify()
  }

  toggle(root: Root, prefix: string, isOpen?: boolean): void {
    const id = idOf(root, prefix)
    if (isOpen ?? !this.#open.has(id)) {
      this.#open.add(id)
      if (!this.#levels.has(id)) void this.more(root, prefix)
    } else {
      this.#open.delete(id)
    }
    this.#notify()
  }

  /** Opens the folders that contain a key. */
  reveal(root: Root, key: string): void {
    for (const { index } of key.matchAll(/[/:]/g)) {
      const prefix = key.slice(0, index + 1)
      if (prefix.length > root.prefix.length && !this.#open.has(idOf(root, prefix)))
        this.toggle(root, prefix, true)
    }
  }

  /** Reads the next part of a level. */
  async more(root: Root, prefix: string): Promise<void> {
    const id = idOf(root, prefix)
    const store = this.#client.store(root.store)
    const level: OpenFolder = this.#levels.get(id) ?? {
      items: [],
      pages: store.pages({ prefix, delimiter }),
      isReading: false,
      failure: undefined,
    }
    if (level.isReading || level.pages === undefined) return
    this.#levels.set(id, level)
    level.isReading = true
    this.#notify()
    try {
      const { value: page } = await level.pages.next()
      if (page !== undefined) level.items = [...level.items, ...itemsOf(page, prefix)]
      if (page?.cursor === undefined) level.pages = undefined
      const isSmall = root.keys !== undefined && root.keys <= maxCountedKeys
      if (isSmall && level.counts === undefined && page?.prefixes?.length) {
        this.#notify()
        const { prefixes = [] } = await store.count({ prefix, delimiter, limit: countLimits.prefixes })
        level.counts = new Map(prefixes.map((one) => [one.prefix, one.count]))
      }
    } catch (error) {
      level.failure = errorMessage(error)
    }
    level.isReading = false
    this.#notify()
  }

  /** Reads all open levels again, because something has changed. */
  refresh(): void {
    const opened = [...this.#open]
    this.#levels.clear()
    for (const root of this.#roots) {
      for (const id of opened) {
        const start = idOf(root, '')
        if (id.startsWith(start)) void this.more(root, id.slice(start.length))
      }
    }
    this.#notify()
  }

  #folderRows(
    root: Root,
    folder: Folder,
    { depth, keys }: { depth: number; keys: number | undefined },
  ): readonly TreeRow[] {
    const id = idOf(root, folder.prefix)
    const isOpen = this.#open.has(id)
    const own: TreeRow = { id, depth, root, type: 'folder', folder, keys, isOpen }
    return isOpen ? [own, ...this.#levelRows(root, folder.prefix, depth + 1)] : [own]
  }

  #levelRows(root: Root, prefix: string, depth: number): readonly TreeRow[] {
    const id = idOf(root, prefix)
    const shared = { depth, root }
    const level = this.#levels.get(id)
    if (level === undefined) return []
    const rows = level.items.flatMap((item): readonly TreeRow[] =>
      item.type === 'folder'
        ? this.#folderRows(root, item, { depth, keys: level.counts?.get(item.prefix) })
        : [{ ...shared, id: `${id}\0${item.row.key}`, type: 'key', name: item.name, row: item.row }],
    )
    if (level.failure !== undefined) {
      return [...rows, { ...shared, id: `${id}\0!`, type: 'note', text: level.failure }]
    }
    if (level.pages !== undefined) return [...rows, { ...shared, id: `${id}\0+`, type: 'more', prefix }]
    if (rows.length === 0) return [{ ...shared, id: `${id}\0-`, type: 'note', text: 'No keys yet.' }]
    return rows
  }

  #notify(): void {
    this.#rows = undefined
    this.#changed()
  }
}
