// Writes web sessions in the order of the calls, and replaces a stored session only while it exists. So a slow
// request cannot bring back a session after a logout.

import { type ContentOptions, check, op, type Store, TrivetError } from '../sdk/index.ts'
import type { SetOperation } from '../sdk/model/operations.ts'
import { backendByStoreHandle } from '../sdk/transactions/same-cluster.ts'

/** Where a session object was loaded from, or last saved to. */
export type StoredSession = { readonly key: string; revision: number }

export class SessionWriter {
  readonly #store: Store
  /**
   * For each key with a replacement that may need a second attempt, the writes that were called after it. They
   * wait, because the second attempt would otherwise come after them.
   */
  readonly #laterWritesByKey = new Map<string, (() => void)[]>()

  constructor(store: Store) {
    this.#store = store
  }

  /** Calls `write` as soon as it cannot overtake an earlier write of the key. */
  inOrder<Result>(key: string, write: () => Promise<Result>): Promise<Result> {
    const laterWrites = this.#laterWritesByKey.get(key)
    if (laterWrites === undefined) return write()
    return new Promise((resolve) => laterWrites.push(() => resolve(write())))
  }

  /**
   * Replaces a stored session. If the session has ended, this writes nothing and succeeds, as if it had come just
   * before the end.
   *
   * The first attempt expects the known revision, because that costs a node about half as much as a transaction.
   */
  async replace(stored: StoredSession, session: object, expiry: ContentOptions): Promise<void> {
    const { key } = stored
    const operation = op.setJson(this.#store.name, key, session, expiry)
    const replaceAnyRevision = async () => {
      stored.revision = (await this.#setIfExists(operation, expiry)) ?? stored.revision
    }
    if (this.#laterWritesByKey.has(key)) return this.inOrder(key, replaceAnyRevision)
    const laterWrites: (() => void)[] = []
    this.#laterWritesByKey.set(key, laterWrites)
    try {
      const options = { ...expiry, contentType: operation.contentType, ifRevision: stored.revision }
      stored.revision = (await this.#store.set(key, operation.value, options)).revision
    } catch (error) {
      if (!(error instanceof TrivetError) || error.code !== 'condition-failed') throw error
      // Without `await`, so that the later writes follow at once. The client keeps their order.
      return replaceAnyRevision()
    } finally {
      this.#laterWritesByKey.delete(key)
      for (const write of laterWrites) write()
    }
  }

  /** Returns the key's new revision, or undefined if the key is missing. */
  async #setIfExists(operation: SetOperation, expiry: ContentOptions): Promise<number | undefined> {
    const { store, key, value } = operation
    const backend = backendByStoreHandle.get(this.#store)
    // An application's own wrapper of a store has no transactions.
    if (backend === undefined)
      return (await this.#store.update(key, (entry) => entry && value, expiry))?.revision
    const transaction = { conditions: [check.exists(store, key)], onSuccess: [operation], onFailure: [] }
    const { succeeded, revision } = await backend.transact(transaction, {})
    return succeeded ? revision : undefined
  }
}
