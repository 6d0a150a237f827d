// The interface for reading the replicated state: its queries, their results, and the readers.

import type {
  ChangedKeysPage,
  ChangedKeysQuery,
  ChangesPage,
  ChangesQuery,
  HistoryPoint,
  RevisionKeysPage,
  RevisionKeysQuery,
} from './history.ts'
import type { Item, ItemOrMetadata, ItemTypeForQuery, ValueBudget } from './items.ts'
import type { LeaseQuery, LeaseStatus } from './leases.ts'
import type { Namespace } from './namespaces.ts'
import type { AppStatus, StoreStatus } from './stores.ts'
import type { WallOffsets } from './times.ts'
import type { Token, TokenPage, TokenRow } from './tokens.ts'

/** A query for a list of keys. All bounds compare bytes. */
export type ListQuery = {
  readonly store: Namespace
  readonly prefix?: Uint8Array | undefined
  /** The lower bound of the keys, inclusive. */
  readonly start?: Uint8Array | undefined
  /** The upper bound of the keys, exclusive. */
  readonly end?: Uint8Array | undefined
  /** The last key of the previous page. The listing continues after it, in its own direction. */
  readonly after?: Uint8Array | undefined
  readonly reverse?: boolean | undefined
  /**
   * All keys with the same `commonPrefix` are listed as one item, whose key is that prefix and whose value is
   * empty.
   */
  readonly delimiters?: readonly Uint8Array[] | undefined
  /** The largest number of items. */
  readonly limit: number
  /** The page ends with the item that makes its keys and values exceed this many bytes. */
  readonly maxBytes: number
}

/** One page of a listing. All its items come from the state at `revision`. */
export type ListPage<Listed = Item> = {
  readonly items: readonly Listed[]
  readonly revision: number
  /** Whether more keys follow. */
  readonly more: boolean
}

export type KeyOfStore = { readonly store: Namespace; readonly key: Uint8Array }

export type ItemsAtRevision = { readonly items: (ItemOrMetadata | undefined)[]; readonly revision: number }

/** A read of a store's history. A `get` may return only the first items, if they are large. */
export type HistoryQuery = { readonly store: Namespace } & (
  | ({ readonly type: 'get'; readonly at: HistoryPoint; readonly keys: readonly Uint8Array[] } & ValueBudget)
  | ({ readonly type: 'list'; readonly at: HistoryPoint } & ListQuery)
  | ({ readonly type: 'changes' } & ChangesQuery)
  | ({ readonly type: 'changedKeys' } & ChangedKeysQuery)
  | ({ readonly type: 'revisionKeys' } & RevisionKeysQuery)
)

export type HistoryResults = {
  readonly get: { readonly items: readonly (ItemOrMetadata | undefined)[] }
  readonly list: ListPage<ItemOrMetadata>
  readonly changes: ChangesPage
  readonly changedKeys: ChangedKeysPage
  readonly revisionKeys: RevisionKeysPage
}

/** Keys of one store: all of them, or those within bounds, as in `ListQuery`. */
export type KeyRange = Pick<ListQuery, 'store' | 'prefix' | 'start' | 'end' | 'reverse' | 'delimiters'>

/** The limits of one page of a `ConsistentRead`. The fields mean the same as in `ListQuery`. */
export type PageSize = Pick<ListQuery, 'limit' | 'maxBytes'>

/**
 * A read of all keys in some ranges at one revision. The caller must close the read, because it may pin
 * memory and files.
 */
export type ConsistentRead<Listed = Item> = {
  readonly revision: number
  /** All items, if the first page had them. Such a short read pins nothing. `pages` yields this same list. */
  readonly allItems?: Listed[] | undefined
  /**
   * Yields the items in pages, one range after the other. The next page is read when the caller asks for it,
   * and the caller may modify a page. Call this only once.
   */
  pages(options?: { signal?: AbortSignal | undefined }): AsyncGenerator<Listed[], void>
  close(): Promise<void>
}

/** Returns a read whose items are all in memory. */
export function shortRead<Listed>(allItems: Listed[], revision: number): ConsistentRead<Listed> {
  return { revision, allItems, pages: () => singlePage(allItems), close: async () => {} }
}

async function* singlePage<Listed>(items: Listed[]): AsyncGenerator<Listed[], void> {
  if (items.length > 0) yield items
}

/**
 * Reads the replicated state as far as this node has applied the log. A `store` argument is a store's name,
 * or a result of `namespaceOf`. The methods throw `not-ready` while the node has no state that is known to be
 * complete.
 */
export interface StateReader {
  /** The revision of the last write that this node has applied. */
  readonly revision: number
  readonly lastApplied: number
  /** The command version whose rules are in force. The cluster may already accept a higher version. */
  readonly versionInForce: number
  /** Converts between log times and wall times. While the state is lost, these are its last offsets. */
  readonly offsets: WallOffsets
  readonly clusterId: string
  /** The cluster's limit on a value, in bytes. It never falls, but is infinite while there is no state. */
  readonly maxValueBytes: number
  /** The token with this hash (base64url SHA-256). */
  token(hash: string): Token | undefined
  store(store: Namespace): StoreStatus | undefined
  leases(query: LeaseQuery): Promise<readonly LeaseStatus[]>
  /** Returns a key's item, or undefined if the key or the store does not exist. */
  get(store: Namespace, key: Uint8Array): Promise<Item | undefined>
  /** Returns the items of these keys in order, all from the same revision. */
  getAll(
    store: Namespace,
    keys: readonly Uint8Array[],
    budget?: ValueBudget,
  ): Promise<(ItemOrMetadata | undefined)[]>
  /**
   * Like `getAll`, for keys of several stores, and tells their revision. Throws `no-such-store`.
   */
  getAcrossStores(keys: readonly KeyOfStore[], budget: ValueBudget): Promise<ItemsAtRevision>
  /** Returns one page of a listing. Throws `no-such-store`. */
  list<Query extends ListQuery>(
    query: Query,
    options?: { signal?: AbortSignal | undefined },
  ): Promise<ListPage<ItemTypeForQuery<Query>>>
  /** Opens a read of these ranges at the current revision. Throws `no-such-store`. */
  openRead<Size extends PageSize>(
    ranges: readonly KeyRange[],
    size: Size,
  ): Promise<ConsistentRead<ItemTypeForQuery<Size>>>
  /**
   * Reads a store's history. Throws `no-such-store`, `compacted`, or `invalid-request` for a point in the
   * future.
   */
  readHistory<Query extends HistoryQuery>(
    query: Query,
    options?: { signal?: AbortSignal | undefined },
  ): Promise<HistoryResults[Query['type']]>
}

/**
 * The reads that are available on the thread that applies the log. Other threads get the lists of tokens,
 * stores and apps through `NodeApi.report`.
 */
export interface LocalState extends StateReader {
  getAll(store: Namespace, keys: KeyList, budget?: ValueBudget): Promise<(ItemOrMetadata | undefined)[]>
  /** A counter that changes whenever a token or a store is added, removed or changed. */
  readonly catalogChanges: number
  /** Like `catalogChanges`, for stores alone. */
  readonly storeChanges: number
  /**
   * Returns the names of the stores (`app:<id>` for an app) that have changed since `storeChanges` had this
   * value. Returns undefined if any store may have changed.
   */
  changedStores(since: number): readonly string[] | undefined
  /** Returns the names of all stores, with `app:<id>` for an app's store. */
  storeNames(): readonly string[]
  /** Returns the hash of the current secret of the token with this name, even if the token has expired. */
  hashOfToken(name: string): string | undefined
  /** Returns the tokens that logins have created under this minter, in any order. Some may have expired. */
  loginsOf(minter: string): readonly TokenRow[]
  /**
   * Lists the tokens by name. Each token is followed by its replaced secrets that are still valid. The
   * secrets of logins are not listed.
   */
  tokens(page?: TokenPage): readonly Token[]
  /** Lists the stores by internal number, without the stores of apps. */
  stores(): readonly StoreStatus[]
  /** Lists the apps by id. */
  apps(): readonly AppStatus[]
  readonly listBytes: ListBytes
}

/** The estimated memory that `LocalState.tokens` and `LocalState.stores` need for their results, in bytes. */
export type ListBytes = { readonly tokens: number; readonly stores: number }

/**
 * The keys of a read, as an array or as an object that decodes them on demand. So `at` may return a new view
 * on each call.
 */
export type KeyList = { readonly length: number; at(position: number): Uint8Array | undefined }

/** Reads keys, either in the current state or at a point in the past. */
export type KeyReader = Pick<StateReader, 'get' | 'getAll' | 'list' | 'openRead'>
