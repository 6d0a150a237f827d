// Keeps the stores in memory: named stores, the stores of apps, and dropped stores whose records are still
// being removed.

import assert from 'node:assert/strict'
import type { Row } from '../engine/overlay.ts'
import type { Namespace } from '../model/namespaces.ts'
import { appOf, appStorePrefix } from '../model/namespaces.ts'
import { pickSettings, withChanges } from '../model/settings.ts'
import type { AppChanges, AppStatus, StoreChanges, StoreDefinition, StoreStatus } from '../model/stores.ts'
import { maxStoreNumber, storeKey } from '../rows/row-keys.ts'
import { encodeStore, type StoreRow } from '../rows/rows.ts'

/** A store with its current counts. `number` identifies the store in LevelDB. */
export type OpenStore = { -readonly [Name in keyof StoreRow]: StoreRow[Name] }

/** The definition of an app's store. */
export function appStore(app: string): StoreDefinition {
  return { name: appStorePrefix + app }
}

const maxTrackedChanges = 1024

export class StoreTable {
  readonly #byName = new Map<string, OpenStore>()
  readonly #byApp = new Map<string, OpenStore>()
  /**
   * The dropped stores whose records must still be removed, in the order in which they were dropped or
   * loaded.
   */
  readonly #droppedStores = new Map<number, OpenStore>()
  readonly #byNumber = new Map<number, OpenStore>()
  /** The stores whose row in LevelDB is out of date. */
  readonly #dirtyStores = new Set<OpenStore>()
  readonly #removedStoreNumbers = new Set<number>()
  /** The stores that were created, updated or dropped since the last `takeRedefinedStores`. */
  readonly #redefinedStores: OpenStore[] = []
  #nextNumber: number
  #bytes = 0
  /** A counter that grows whenever a store is created, updated or dropped. */
  changeCount = 0
  /**
   * A ring buffer with the store name of each recent change, indexed by `changeCount` modulo
   * `maxTrackedChanges`.
   */
  readonly #recentlyChangedStoreNames: string[] = []

  constructor(rows: readonly StoreRow[], nextNumber: number) {
    this.#nextNumber = nextNumber
    for (const row of rows) {
      const store: OpenStore = { ...row }
      this.#byNumber.set(store.number, store)
      if (store.hidden === true) continue
      if (store.dropped === true) this.#droppedStores.set(store.number, store)
      else this.#addToIndex(store)
    }
  }

  /** The number that the next store gets. */
  get nextNumber(): number {
    return this.#nextNumber
  }

  /** The size of all keys and values in the stores that clients can open, in bytes. */
  get bytes(): number {
    return this.#bytes
  }

  /** Whether all stores that clients can open are empty. */
  get isEmpty(): boolean {
    return [...this.#byName.values(), ...this.#byApp.values()].every(({ keys }) => keys === 0)
  }

  /** The number of named stores, and the number of app stores. */
  get counts(): { readonly namedStores: number; readonly apps: number } {
    return { namedStores: this.#byName.size, apps: this.#byApp.size }
  }

  byNamespace(namespace: Namespace): OpenStore | undefined {
    return typeof namespace === 'string' ? this.#byName.get(namespace) : this.#byApp.get(namespace.app)
  }

  /** Returns the store with this internal number, even if it is dropped or hidden. */
  byNumber(number: number): OpenStore | undefined {
    return this.#byNumber.get(number)
  }

  hasApp(app: string): boolean {
    return this.#byApp.has(app)
  }

  /** Returns the status of each named store, sorted by internal number. */
  statuses(): readonly StoreStatus[] {
    return [...this.#byName.values()].map(statusOf).sort((left, right) => left.number - right.number)
  }

  apps(): readonly AppStatus[] {
    const appStatuses = [...this.#byApp].map(([id, { definition, keys, bytes }]) => ({
      id,
      keys,
      bytes,
      ...pickSettings(definition),
      ...(definition.userQuota && { userQuota: definition.userQuota }),
    }))
    return appStatuses.sort((left, right) => Buffer.compare(Buffer.from(left.id), Buffer.from(right.id)))
  }

  /** Returns the names of all stores that clients can open, including the stores of apps. */
  names(): readonly string[] {
    return [...this.#byName.values(), ...this.#byApp.values()].map(({ definition }) => definition.name)
  }

  droppedNumbers(): readonly number[] {
    return [...this.#droppedStores.keys()].sort((left, right) => left - right)
  }

  create(definition: StoreDefinition): void {
    this.#addToIndex(this.#newStore(definition))
  }

  update(store: OpenStore, changes: StoreChanges & AppChanges): void {
    this.#markRedefined(store)
    store.definition = withChanges(store.definition, changes)
    this.#dirtyStores.add(store)
  }

  /**
   * Records how far a store exceeds its quotas. Call this after a restore or a change of settings, because
   * both can leave a store above its quotas although no write exceeded them.
   */
  recordExcessOverQuota(store: OpenStore): void {
    const { maxKeys = store.keys, maxBytes = store.bytes } = store.definition
    const excess = { keys: Math.max(0, store.keys - maxKeys), bytes: Math.max(0, store.bytes - maxBytes) }
    store.excess = excess.keys + excess.bytes === 0 ? undefined : excess
    this.#dirtyStores.add(store)
  }

  /** Creates a store that clients cannot open until `makeVisible` is called. A restore fills such stores. */
  createHidden(definition: StoreDefinition): OpenStore {
    const store = this.#newStore(definition)
    store.hidden = true
    return store
  }

  /** Makes a hidden store visible under its name. An existing store with this name is dropped. */
  makeVisible(store: OpenStore): void {
    const { index, name } = this.#indexEntryOf(store)
    const existingStore = index.get(name)
    if (existingStore !== undefined) this.drop(existingStore)
    store.hidden = undefined
    this.#dirtyStores.add(store)
    this.#addToIndex(store)
  }

  /** Marks a store as dropped. Clients must already be unable to open it. Its records are removed later. */
  markDropped(store: OpenStore): void {
    store.hidden = undefined
    store.dropped = true
    this.#droppedStores.set(store.number, store)
    this.#dirtyStores.add(store)
    if (store.keys === 0) this.forget(store)
  }

  #newStore(definition: StoreDefinition): OpenStore {
    assert(this.#nextNumber <= maxStoreNumber, 'A store number must fit into 32 bits')
    const store: OpenStore = { number: this.#nextNumber, definition, keys: 0, bytes: 0 }
    this.#nextNumber += 1
    this.#byNumber.set(store.number, store)
    this.#dirtyStores.add(store)
    return store
  }

  createForApp(app: string): void {
    this.create(appStore(app))
  }

  /**
   * Drops a store, so that clients can no longer open it. Its records exist until `collect` commands remove
   * them.
   */
  drop(store: OpenStore): void {
    this.#markRedefined(store)
    const { index, name } = this.#indexEntryOf(store)
    index.delete(name)
    this.#bytes -= store.bytes
    this.markDropped(store)
  }

  /** Called when the last record of a dropped store has been removed. */
  forget({ number }: OpenStore): void {
    const store = this.#droppedStores.get(number)
    assert(store?.keys === 0 && store.bytes === 0, 'A dropped store must be empty before it is forgotten')
    this.#droppedStores.delete(number)
    this.#byNumber.delete(number)
    this.#dirtyStores.delete(store)
    this.#removedStoreNumbers.add(number)
  }

  /** Adds to the key count and byte count of a store. The amounts may be negative. */
  addToCounts(store: OpenStore, delta: { readonly keys: number; readonly bytes: number }): void {
    store.keys += delta.keys
    store.bytes += delta.bytes
    if (isOpen(store)) this.#bytes += delta.bytes
    this.#dirtyStores.add(store)
  }

  /**
   * Returns the names of the stores that have changed since `changeCount` had this value. Returns undefined
   * if there were too many changes to remember.
   */
  changedSince(earlierChangeCount: number): readonly string[] | undefined {
    const changeCount = this.changeCount - earlierChangeCount
    if (changeCount > maxTrackedChanges) return undefined
    return Array.from(
      { length: changeCount },
      (_, n) => this.#recentlyChangedStoreNames[(earlierChangeCount + n) % maxTrackedChanges] ?? '',
    )
  }

  #markRedefined(store: OpenStore): void {
    this.#recentlyChangedStoreNames[this.changeCount++ % maxTrackedChanges] = store.definition.name
    this.#redefinedStores.push(store)
  }

  takeRedefinedStores(): readonly OpenStore[] {
    return this.#redefinedStores.length === 0 ? this.#redefinedStores : this.#redefinedStores.splice(0)
  }

  /** Marks every row as changed, because a new state has no rows in LevelDB yet. */
  markAllChanged(): void {
    for (const store of this.#byNumber.values()) this.#dirtyStores.add(store)
  }

  /**
   * Yields the rows that have changed since the last call, and encodes each on demand. Consume them all
   * before the table changes again.
   */
  *takeDirtyRows(): Generator<Row, void> {
    for (const number of this.#removedStoreNumbers) yield { key: storeKey(number), value: undefined }
    for (const store of this.#dirtyStores) yield encodeStore(store)
    this.#removedStoreNumbers.clear()
    this.#dirtyStores.clear()
  }

  #addToIndex(store: OpenStore): void {
    this.#markRedefined(store)
    const { index, name } = this.#indexEntryOf(store)
    index.set(name, store)
    this.#bytes += store.bytes
  }

  #indexEntryOf({ definition: { name } }: OpenStore): {
    readonly index: Map<string, OpenStore>
    readonly name: string
  } {
    const app = appOf(name)
    return app === undefined ? { index: this.#byName, name } : { index: this.#byApp, name: app }
  }
}

/** Whether clients can open the store, because it is neither dropped nor hidden. */
export function isOpen({ dropped, hidden }: Pick<StoreRow, 'dropped' | 'hidden'>): boolean {
  return dropped !== true && hidden !== true
}

export function statusOf({ number, definition, keys, bytes }: OpenStore): StoreStatus {
  return { ...definition, number, keys, bytes }
}
