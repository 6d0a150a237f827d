// The keys that a connection has passed to `WATCH`. The next `EXEC` takes effect only if none of them has
// changed.

import { maxWatchRanges } from '../../protocol/rest.ts'
import { forEachYielding } from '../../runtime/yielding.ts'
import type { Permit } from '../../service/permit.ts'
import { fromLatin1, toLatin1 } from '../../service/scripts/key-view.ts'
import { mapEntryOverheadBytes } from '../client-memory.ts'
import type { Args } from '../resp/command-reader.ts'
import { RedisError } from '../resp/errors.ts'
import type { Login } from '../thread-state.ts'
import type { Client } from './client.ts'

export class WatchedKeys {
  /** The revision of each key at `WATCH`; 0 if it was missing. */
  readonly revisionsByKey = new Map<string, number>()
  readonly #client: Client
  /**
   * For each key that did not exist at `WATCH`: the node's revision at that moment. `mustFailExec` searches
   * the changes since then for a creation of the key. The oldest entry comes first.
   */
  readonly #watchRevisionByMissingKey = new Map<string, number>()
  #login: Login | undefined
  #retainedBytes = 0
  #hasWatchFailed = false

  constructor(client: Client) {
    this.#client = client
  }

  /** The login for the database that the watched keys are in. */
  get login(): Login | undefined {
    return this.#login
  }

  /** Watches more keys. A key that is already watched keeps its first revision. */
  async add(keys: Args): Promise<void> {
    const client = this.#client
    const { reads, status } = client.server.service
    try {
      const login = client.requireDatabase()
      this.#login ??= login
      if (this.#login.store !== login.store)
        throw new RedisError('UNSUPPORTED All watched keys must be in one database')
      const newKeyStrings = new Set<string>()
      const newKeys: Buffer[] = []
      let retainedBytes = this.#retainedBytes
      const addKey = (key: Buffer) => {
        const keyString = toLatin1(key)
        if (this.revisionsByKey.has(keyString) || newKeyStrings.add(keyString).size === newKeys.length) return
        newKeys.push(key)
        retainedBytes += mapEntryOverheadBytes + keyString.length
      }
      await forEachYielding(keys, addKey, client.waitOptions())
      client.memory.retain('watched keys', retainedBytes)
      this.#retainedBytes = retainedBytes
      const permit = await client.authorize('read')
      const { revision } = status
      const items = await reads.getMetadata(permit, newKeys)
      const recordRevision = (key: Buffer, at: number) => {
        const keyString = toLatin1(key)
        this.revisionsByKey.set(keyString, items[at]?.revision ?? 0)
        if (items[at] === undefined) this.#watchRevisionByMissingKey.set(keyString, revision)
      }
      await forEachYielding(newKeys, recordRevision, permit)
    } catch (error) {
      // `WATCH` has failed, so the next `EXEC` must fail too. A pipelining client may already have sent
      // `EXEC`, and expects these keys to be checked.
      this.#hasWatchFailed = true
      throw error
    }
  }

  /**
   * Whether `EXEC` must fail for a reason that comparing the keys' revisions cannot detect. One reason is a
   * failed `WATCH` command. The other is a key that was missing at `WATCH`, and may have been created and
   * deleted again since.
   */
  async mustFailExec(): Promise<boolean> {
    const [oldestRevision] = this.#watchRevisionByMissingKey.values()
    if (this.#hasWatchFailed || oldestRevision === undefined) return this.#hasWatchFailed
    const permit = await this.#client.authorize('read', this.#login)
    const { reads, status } = this.#client.server.service
    if (status.revision === oldestRevision) return false
    if (this.#watchRevisionByMissingKey.size <= maxWatchRanges)
      return this.#wasMissingKeyCreated(permit, oldestRevision, {
        prefixes: [],
        keys: [...this.#watchRevisionByMissingKey.keys()].map(fromLatin1),
      })
    for (const prefixes = reads.readablePrefixes(permit); prefixes.length > 0;)
      if (
        await this.#wasMissingKeyCreated(permit, oldestRevision, {
          prefixes: prefixes.splice(0, maxWatchRanges),
          keys: [],
        })
      )
        return true
    return false
  }

  /**
   * Whether a key that was missing at `WATCH` has been created since. The method searches the changes after
   * `revision`. To be safe, it also returns true if the node no longer has all these changes.
   */
  async #wasMissingKeyCreated(
    permit: Permit,
    revision: number,
    ranges: { readonly prefixes: Args; readonly keys: Args },
  ): Promise<boolean> {
    const query = { ...ranges, start: { type: 'after', position: { revision } }, values: false } as const
    const { reads, status } = this.#client.server.service
    const currentRevision = status.revision
    for await (const events of await reads.watch(permit, query)) {
      for (const event of events) {
        if (event.type === 'progress' && event.revision >= currentRevision) return false
        if (
          event.type === 'set' &&
          event.revision > (this.#watchRevisionByMissingKey.get(toLatin1(event.key)) ?? event.revision)
        )
          return true
      }
    }
    return true
  }
}
