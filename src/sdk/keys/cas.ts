// Compare-and-swap of one key. It compares revisions, so a value that was changed and changed back counts as
// changed.

import { TrivetError } from '../../protocol/errors.ts'
import { checkOptions } from '../model/options.ts'
import type { CallOptions, ContentOptions, Entry, KeyValueStore, Value } from '../model/types.ts'

export type SwapOptions = CallOptions & ContentOptions

export type Swapped =
  | { readonly swapped: true; readonly revision: number }
  /** Another write came first. Use `cas` to read the key again and retry. */
  | { readonly swapped: false; readonly cas: Cas }

/** One attempt at a read-modify-write of a key. `Store.update` retries for you. */
export interface Cas {
  /** Reads the key, and resolves with undefined if it is missing. Later calls return the same entry. */
  current(options?: CallOptions): Promise<Entry | undefined>
  /**
   * Sets the key if nobody has written it since `current`, and calls `current` first if you have not. If
   * `current` found no key, `swap` succeeds only while the key is still missing.
   *
   * Like `set`, `swap` replaces the TTL, lease and content type of the key. `Store.update` keeps them.
   */
  swap(value: Value, options?: SwapOptions): Promise<Swapped>
}

export class KeyCas implements Cas {
  readonly #store: KeyValueStore
  readonly #key: string
  #firstRead: { readonly entry: Entry | undefined } | undefined

  constructor(store: KeyValueStore, key: string) {
    this.#store = store
    this.#key = key
  }

  async current(options: CallOptions = {}): Promise<Entry | undefined> {
    checkOptions('this call', options)
    if (this.#firstRead === undefined) {
      // The read must be linearizable, whatever the store's default `maxStale` is. A stale read could return
      // an old revision, and the swap would then fail.
      const entry = await this.#store.getEntry(this.#key, { signal: options.signal, maxStale: 0 })
      // A concurrent call of `current` may have finished during the read. Its result is kept, because all
      // calls must return the same entry.
      this.#firstRead ??= { entry }
    }
    return this.#firstRead.entry
  }

  async swap(value: Value, options: SwapOptions = {}): Promise<Swapped> {
    checkOptions('swap', options)
    const entry = await this.current({ signal: options.signal })
    const condition = entry === undefined ? { ifAbsent: true } : { ifRevision: entry.revision }
    try {
      const { revision } = await this.#store.set(this.#key, value, { ...options, ...condition })
      return { swapped: true, revision }
    } catch (error) {
      if (!(error instanceof TrivetError) || error.code !== 'condition-failed') throw error
      return { swapped: false, cas: new KeyCas(this.#store, this.#key) }
    }
  }
}
