// Loads the roots of the key tree, which are the stores and prefixes that the token can access, and keeps
// their sizes current.

import { useRef } from 'preact/hooks'
import type { StoreDescription } from '../sdk/index.ts'
import { type Query, useQuery } from './query.ts'
import { type Session, useSession } from './session.ts'
import { hasUnsavedEdit } from './unsaved-edit.ts'

/** A root of the key tree: a store, or a prefix in a store, that the token can access. */
export type KeyTreeRoot = {
  readonly store: string
  readonly prefix: string
  readonly mayWrite: boolean
  /**
   * The store's number of keys. It is known only for admins, and for tokens that can access the whole store.
   */
  readonly storeKeyCount?: number
  readonly storeBytes?: number
  readonly maxValueBytes: number | undefined
  /** The oldest point of the store's history. Undefined if the store keeps no history. */
  readonly historyFrom: StoreDescription['historyFrom']
}

/**
 * Whether two roots have the same store and prefix. Sizes are ignored, because they change with every reload.
 */
export function isSameRoot(one: KeyTreeRoot, other: KeyTreeRoot): boolean {
  return one.store === other.store && one.prefix === other.prefix
}

/**
 * The root that covers a key or prefix, preferably a writable one. Without `name`, any root of the store will
 * do. If there is none, a page shows `noAccessText`, and never other keys instead.
 */
export function rootOf(
  roots: readonly KeyTreeRoot[],
  store: string | undefined,
  name: string | undefined,
): KeyTreeRoot | undefined {
  const coveringRoots = roots.filter(
    (root) => root.store === store && (name?.startsWith(root.prefix) ?? true),
  )
  return coveringRoots.find(({ mayWrite }) => mayWrite) ?? coveringRoots[0]
}

export const noAccessText = 'That store does not exist, or this token may not read those keys.'

/** A string that identifies a list of roots regardless of their sizes, for use as a hook dependency. */
export function identityOfRoots(roots: readonly KeyTreeRoot[]): string {
  return JSON.stringify(roots.map(({ store, prefix }) => [store, prefix]))
}

/**
 * The store or prefix that a page opens if its URL names no store: the largest one. The choice stays fixed
 * while the page is open, even if the sizes change.
 */
export function useDefaultRoot(roots: readonly KeyTreeRoot[]): KeyTreeRoot | undefined {
  const defaultRootRef = useRef<KeyTreeRoot>(undefined)
  const previousRoot = defaultRootRef.current
  defaultRootRef.current =
    roots.find((root) => previousRoot !== undefined && isSameRoot(root, previousRoot)) ??
    roots.toSorted((one, other) => (other.storeBytes ?? 0) - (one.storeBytes ?? 0))[0]
  return defaultRootRef.current
}

export function useRoots(): Query<readonly KeyTreeRoot[]> {
  const session = useSession()
  const query = useQuery<readonly KeyTreeRoot[]>(
    async (signal) => {
      const roots = await rootsOf(session, signal)
      // With stale reads, all stores are read-only, because the user should not edit or revert a value that
      // may be out of date.
      return session.usesStaleReads
        ? roots.map((root) => ({ ...root, mayWrite: false, historyFrom: undefined }))
        : roots
    },
    [session],
    { trigger: 'changes', pauseMs: 1000 },
  )
  // While an editor has unsaved text, the list of stores is not updated. Otherwise the editor would close, and
  // lose the text, if somebody dropped its store.
  const shownRoots = useRef(query.value)
  if (!hasUnsavedEdit() || shownRoots.current === undefined) shownRoots.current = query.value
  return { ...query, value: shownRoots.current }
}

async function rootsOf({ client, me }: Session, signal: AbortSignal): Promise<readonly KeyTreeRoot[]> {
  const stores = me.principal.type === 'monitor' ? [] : await client.stores({ signal })
  const storesByName = new Map(stores.map((store) => [store.name, store]))
  const sizesOf = (name: string) => {
    const { keys, bytes } = storesByName.get(name) ?? {}
    return {
      ...(keys === undefined ? {} : { storeKeyCount: keys }),
      ...(bytes === undefined ? {} : { storeBytes: bytes }),
    }
  }
  if (me.principal.type === 'admin') {
    return stores.map(({ name, historyFrom, maxValueBytes }) => ({
      store: name,
      historyFrom,
      maxValueBytes,
      prefix: '',
      mayWrite: true,
      ...sizesOf(name),
    }))
  }
  // A grant may name a store that does not exist.
  const grants = me.grants.filter(({ store }) => storesByName.has(store))
  return grants.map(({ store, prefix = '', access }) => ({
    store,
    prefix,
    historyFrom: storesByName.get(store)?.historyFrom,
    maxValueBytes: storesByName.get(store)?.maxValueBytes,
    mayWrite: access === 'read-write',
    ...(prefix === '' ? sizesOf(store) : {}),
  }))
}
