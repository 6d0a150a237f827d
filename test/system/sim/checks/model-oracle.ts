// Applies the committed log to a simple reference model of the state. The model gives the expected revision
// at each index, and the keys that the log has expired.

import { isDeepStrictEqual } from 'node:util'
import type { AuditEntry } from '../../../../src/protocol/audit.ts'
import type { Entry } from '../../../../src/raft/types.ts'
import { decodeEntryData, EntryReader } from '../../../../src/store/commands/entry-data.ts'
import { commandVersion } from '../../../../src/store/model/features.ts'
import type { Item, ItemOrMetadata } from '../../../../src/store/model/items.ts'
import { formatLimits, type Limits } from '../../../../src/store/model/limits.ts'
import type { StoreDefinition } from '../../../../src/store/model/stores.ts'
import type { Token } from '../../../../src/store/model/tokens.ts'
import type { StateMachine } from '../../../../src/store/state-machine.ts'
import type { Operation, Result } from '../../../../src/testing/linearizability/key-value.ts'
import type { Call } from '../../../../src/testing/linearizability/model.ts'
import type { LogPoint } from '../../../store/reference/history.ts'
import { text } from '../../../store/reference/records.ts'
import { Model } from '../../../store/reference/state.ts'

export type ModelOracleOptions = {
  readonly stores: readonly StoreDefinition[]
  readonly tokens: readonly Token[]
  readonly valueBytes: number
  readonly limits: Limits
  /**
   * Returns the current position in the clients' history: after all past events, and before all future ones.
   */
  readonly historyTime: () => number
}

export class ModelOracle {
  readonly #model: Model
  readonly #historyTime: () => number
  /**
   * Whether the audit log can fill up and evict entries in this run. The model cannot predict that, because
   * it does not know row sizes.
   */
  readonly #evicts: boolean
  /**
   * For each `index/term`, the position in the history at which the entry first appeared in a log. The entry
   * can have no effect before that.
   */
  readonly #appended = new Map<string, number>()
  /** For each log index, the revision of a state that has applied the log up to that index. */
  readonly #revisions: number[] = []
  readonly #expiries: Call<Operation, Result>[] = []
  /** The keys that have expired by log time, but whose records are not deleted yet. */
  readonly #over = new Set<string>()

  constructor({ historyTime, limits, ...initial }: ModelOracleOptions) {
    // The bootstrap time can be 0, because every log time is at or after the real bootstrap time.
    this.#model = new Model({ ...initial, bootstrappedAt: 0, commandVersion }, limits)
    this.#historyTime = historyTime
    this.#evicts = Math.min(limits.auditPoolBytes, limits.auditAccountBytes) < formatLimits.auditAccountBytes
  }

  /**
   * Sets the model's cluster id and initial command version. A cluster that is upgraded during the run is
   * bootstrapped with an earlier version.
   */
  bootstrapped(record: { readonly commandVersion: number; readonly clusterId: string }): void {
    if (this.#revisions.length > 0) return
    this.#model.version = record.commandVersion
    this.#model.clusterId = record.clusterId
  }

  /** The expiries that the log has caused so far, as calls to add to the clients' history. */
  get expiries(): readonly Call<Operation, Result>[] {
    return this.#expiries
  }

  /**
   * The expected revision after applying the entry at `index`. Undefined if no node has committed that entry.
   */
  revisionAt(index: number): number | undefined {
    return this.#revisions[index]
  }

  /** Records that an entry has appeared in a log for the first time. */
  appended({ type, index, term }: Entry): void {
    if (type === 'commands') this.#appended.set(`${index}/${term}`, this.#historyTime())
  }

  /** Applies a committed entry to the model. It must be called for each entry, in order. */
  committed(entry: Entry): void {
    const model = this.#model
    const { time = 0, batches } = entry.type === 'commands' ? decodeEntryData(entry.data) : {}
    model.index = entry.index
    model.time = Math.max(model.time, time)
    if (entry.type === 'commands') model.offset = new EntryReader(entry.data).offsets?.offset ?? model.offset
    if (batches !== undefined) {
      for (const batch of batches) model.applyBatch(batch)
      const invoked = this.#appended.get(`${entry.index}/${entry.term}`) ?? 0
      for (const { type, store, key, revision } of model.changes.splice(0)) {
        // The clients' history has only keys of the first store.
        if (type !== 'expire' || store !== 1 || this.#over.delete(key)) continue
        // A write over an expired record has the same revision as its expiry.
        this.#expired(key, { revision: model.hasExactExpiry ? undefined : revision, invokedAt: invoked })
      }
      for (const key of model.expiredKeys()) {
        if (!this.#over.has(key)) this.#expired(key, { revision: undefined, invokedAt: invoked })
        this.#over.add(key)
      }
    }
    this.#revisions[entry.index] = model.revision
  }

  #expired(
    key: string,
    { revision, invokedAt: invoked }: { readonly revision: number | undefined; readonly invokedAt: number },
  ): void {
    this.#expiries.push({
      operation: { type: 'expire', key },
      result: { type: 'deleted', ...(revision === undefined ? {} : { version: revision }) },
      invokedAt: invoked,
      returnedAt: this.#historyTime(),
      originText: 'the log',
    })
  }

  /**
   * Describes how a listing of the past differs from the model, or returns undefined. Purged values may still
   * be listed, because the node may not have applied the purge yet.
   */
  differenceAt(at: LogPoint, items: readonly ItemOrMetadata[]): string | undefined {
    const past = this.#model.historyOf(1)
    const found = new Map(
      items.map(({ key, revision, value }) => [text(key), `${value && text(value)} of ${revision}`]),
    )
    for (const [key, record] of past.at(at, this.#model.stores[0]?.records ?? new Map())) {
      const expected = `${record.value} of ${record.revision}`
      if (!found.has(key) && past.isPurged(key, record)) continue
      if (found.get(key) !== expected) return `${key} = ${found.get(key)} instead of ${expected}`
      found.delete(key)
    }
    return found.size === 0 ? undefined : `${[...found.keys()]} did not exist`
  }

  /** Like `difference`, for the newest page of the audit log. */
  auditDifference(entries: readonly AuditEntry<number>[]): string | undefined {
    const found = entries.map(({ details, store, ...entry }) => entry)
    const ids = new Set(entries.map(({ id }) => id))
    const kept = this.#model.audit.entries.filter(({ id }, at) => !this.#evicts || at === 0 || ids.has(id))
    const expected = kept.slice(0, 100)
    return isDeepStrictEqual(found, expected)
      ? undefined
      : `${JSON.stringify(found)} instead of ${JSON.stringify(expected)}`
  }

  /** Like `difference`, for the sizes of all stores, the tokens and the number of leases. */
  tableDifference(state: StateMachine): string | undefined {
    const model = this.#model
    const summary = (
      stores: readonly { readonly name: string; readonly keys: number; readonly bytes: number }[],
      tokens: readonly Token[],
      leases: number,
    ) =>
      [
        ...stores.map(({ name, keys, bytes }) => `${name} with ${keys} keys of ${bytes} bytes`),
        ...tokens.map(({ hash }) => hash).sort(),
        `${leases} leases`,
      ].join(', ')
    const found = summary(state.catalog.stores(), state.catalog.tokens(), state.catalog.leaseUsage.leases)
    const named = model.contents().filter(({ app }) => app === undefined)
    const expected = summary(named, model.liveTokens(), model.leases.size)
    return found === expected ? undefined : `${found} instead of ${expected}`
  }

  /** Describes how a fully caught-up state differs from the model, or returns undefined if they are equal. */
  difference(items: readonly Item[]): string | undefined {
    const [store] = this.#model.contents()
    const found = items.map(({ key, ...item }) => describe(text(key), { ...item, value: text(item.value) }))
    const expected = (store?.records ?? []).map(([key, record]) => describe(key, record))
    const at = Array.from({ length: Math.max(found.length, expected.length) }).findIndex(
      (_, index) => found[index] !== expected[index],
    )
    return at < 0 ? undefined : `${found[at] ?? 'nothing more'} instead of ${expected[at] ?? 'nothing more'}`
  }
}

function describe(
  key: string,
  item: { readonly value: string; readonly revision: number; readonly createdRevision: number } & {
    readonly expires: number | undefined
  },
): string {
  const { value, revision, createdRevision, expires } = item
  return `${key} = ${JSON.stringify(value)} of ${revision}, created in ${createdRevision}, until ${expires ?? 'ever'}`
}
