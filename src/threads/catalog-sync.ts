// Keeps a client thread's copy of the tokens and stores (the catalog) up to date. This code runs on the
// node's thread. It remembers what it has sent to the client thread, and collects the changes to send next.

import type { LocalNode, ReadTarget } from '../node/node-api.ts'
import { TrivetError } from '../protocol/errors.ts'
import type { Namespace } from '../store/model/namespaces.ts'
import { appOf, namespaceOf, selfStoreName } from '../store/model/namespaces.ts'
import { settingNames } from '../store/model/settings.ts'
import type { StoreStatus } from '../store/model/stores.ts'
import type { Token } from '../store/model/tokens.ts'
import { isSameQuota } from '../store/model/user-quota.ts'
import { namespaceName, type ThreadMessage } from './thread-messages.ts'

/** The most tokens of which a client thread keeps a copy. */
const maxCachedTokens = 4096

/** The most stores that are sent to the client thread in one turn of the event loop. */
const maxStoresPerTurn = 500

export class CatalogSync {
  readonly #node: LocalNode
  readonly #onCatalogChange: () => void
  /**
   * The client thread's copy of the tokens and stores, as last sent. It has every store, but only the tokens
   * that were used on that thread.
   */
  readonly #sentTokens = new Map<string, Token>()
  readonly #sentStores = new Map<string, StoreStatus>()
  #seenCatalogChangeCount = Number.NaN
  #seenStoreChangeCount = Number.NaN
  /** The names of the changed stores that have not been sent to the client thread yet. */
  readonly #unsentStores = new Set<string>()
  /** The changed tokens and stores that the next message will carry. */
  #tokensToSend: [string, Token | undefined][] = []
  #storesToSend: [string, StoreStatus | undefined][] = []

  /** `onCatalogChange` is called before the client thread is told that tokens or stores have changed. */
  constructor(node: LocalNode, onCatalogChange: () => void) {
    this.#node = node
    this.#onCatalogChange = onCatalogChange
  }

  /**
   * Whether tokens or stores have changed since the last call of `collectChanges`. False while the node has
   * no state.
   */
  get hasChanged(): boolean {
    return (
      this.#node.state.catalogChanges !== this.#seenCatalogChangeCount &&
      clusterIdOf(this.#node) !== undefined
    )
  }

  get hasUnsentStores(): boolean {
    return this.#unsentStores.size > 0
  }

  /** Returns the token with this hash, as the client thread will know it after the next message. */
  sentToken(hash: string): Token | undefined {
    return this.#sentTokens.get(hash)
  }

  /** Returns and clears the list of changed tokens. The caller must send them. */
  takeChangedTokens(): ThreadMessage['changedTokens'] {
    const tokens = this.#tokensToSend
    this.#tokensToSend = []
    return tokens
  }

  /** Returns and clears the list of changed stores. The caller must send them. */
  takeChangedStores(): ThreadMessage['changedStores'] {
    const stores = this.#storesToSend
    this.#storesToSend = []
    return stores
  }

  /** Collects every token and store that has changed since the last call. */
  collectChanges(): void {
    const { state } = this.#node
    if (clusterIdOf(this.#node) === undefined) {
      // The node has lost its state, and the next message makes the client thread forget all tokens and
      // stores. Forget what was sent, too. Resetting the counters makes sure that everything is sent again
      // once the state is rebuilt.
      this.#seenCatalogChangeCount = Number.NaN
      this.#seenStoreChangeCount = Number.NaN
      this.#sentTokens.clear()
      this.#sentStores.clear()
      this.#unsentStores.clear()
      this.#tokensToSend = []
      this.#storesToSend = []
      return
    }
    if (state.catalogChanges === this.#seenCatalogChangeCount) return
    this.#seenCatalogChangeCount = state.catalogChanges
    this.#onCatalogChange()
    for (const hash of this.#sentTokens.keys()) this.#syncToken(hash)
    const changedStoreNames = Number.isNaN(this.#seenStoreChangeCount)
      ? undefined
      : state.changedStores(this.#seenStoreChangeCount)
    this.#seenStoreChangeCount = state.storeChanges
    for (const name of changedStoreNames ?? [...state.storeNames(), ...this.#sentStores.keys()])
      this.#unsentStores.add(name)
  }

  /** Adds up to `maxStoresPerTurn` of the changed stores to the next message. */
  syncSomeStores(): void {
    let remainingStoreCount = maxStoresPerTurn
    for (const name of this.#unsentStores) {
      if (remainingStoreCount-- === 0) return
      this.#unsentStores.delete(name)
      const app = appOf(name)
      this.#syncStore(app === undefined ? name : namespaceOfApp(app))
    }
  }

  /**
   * Adds a request's token and the status of its store to the next message, unless the client thread already
   * has their current versions.
   */
  syncTokenAndStore({ tokenHash, store }: ReadTarget): void {
    if (tokenHash === undefined || clusterIdOf(this.#node) === undefined) return
    const token = this.#syncToken(tokenHash)
    if (token === undefined) return
    if (token.principal.type === 'app') this.#syncStore(namespaceOf(token.principal, selfStoreName))
    else if (store !== undefined && store !== '') this.#syncStore(store)
  }

  #syncToken(hash: string): Token | undefined {
    const token = this.#node.state.token(hash)
    if (token === this.#sentTokens.get(hash)) return token
    this.#tokensToSend.push([hash, token])
    if (token === undefined) {
      this.#sentTokens.delete(hash)
      return undefined
    }
    this.#sentTokens.set(hash, token)
    if (this.#sentTokens.size > maxCachedTokens) {
      const [oldestTokenHash = ''] = this.#sentTokens.keys()
      this.#sentTokens.delete(oldestTokenHash)
      this.#tokensToSend.push([oldestTokenHash, undefined])
    }
    return token
  }

  #syncStore(namespace: Namespace): void {
    const name = namespaceName(namespace)
    const status = this.#node.state.store(namespace)
    const sentStatus = this.#sentStores.get(name)
    if (
      sentStatus === undefined || status === undefined
        ? sentStatus === status
        : isSameStatus(sentStatus, status)
    )
      return
    if (status === undefined) this.#sentStores.delete(name)
    else this.#sentStores.set(name, status)
    this.#storesToSend.push([name, status])
  }
}

/** Returns the cluster's id, or undefined while the node has no state. */
export function clusterIdOf({ state }: LocalNode): string | undefined {
  try {
    return state.clusterId
  } catch (error) {
    if (error instanceof TrivetError) return undefined
    throw error
  }
}

function namespaceOfApp(app: string): Namespace {
  return { app, prefix: new Uint8Array(0) }
}

function isSameStatus(one: StoreStatus, other: StoreStatus): boolean {
  return (
    one.number === other.number &&
    one.keys === other.keys &&
    one.bytes === other.bytes &&
    one.reach?.revision === other.reach?.revision &&
    one.reach?.bytes === other.reach?.bytes &&
    settingNames.every((name) => one[name] === other[name]) &&
    isSameQuota(one.userQuota, other.userQuota) &&
    one.maxValueBytes === other.maxValueBytes
  )
}
