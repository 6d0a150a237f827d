// The reference model of the replicated state. It is written from the documented contract, with maps and
// strings instead of disks, rows or batches. This file has the data and applies entries. The other files of
// this folder decide the commands.

import { commandVersionOf, decodeCommand } from '../../../src/store/commands/commands.ts'
import type { BootstrapRecord } from '../../../src/store/model/bootstrap-record.ts'
import type { CommandBatch, ExpiredItems } from '../../../src/store/model/commands.ts'
import { formatLimits, type Limits } from '../../../src/store/model/limits.ts'
import type { Outcome } from '../../../src/store/model/outcomes.ts'
import type { Token } from '../../../src/store/model/tokens.ts'
import { bootstrapRecord } from '../../support/state-fixtures.ts'
import { AuditModel } from './audit.ts'
import { HistoryModel } from './history.ts'
import { endLease } from './leases.ts'
import type { Ownership } from './limits.ts'
import { asReadersSee, isExpired, type ModelChange, type ModelRecord, type ModelStore } from './records.ts'
import { execute, isAlive, type ModelKey, type ModelSession, withoutItems } from './requests.ts'
import { withMinterQuota } from './token-quotas.ts'

export const longTtlMs = 10 * 60_000

type InitialState = Pick<
  BootstrapRecord,
  'stores' | 'tokens' | 'valueBytes' | 'bootstrappedAt' | 'commandVersion'
>

export class Model {
  revision = 0
  #time: number
  /** How far the wall time is ahead of `time`. Set it with each entry that has offsets. */
  offset = 0
  readonly leases = new Map<string, Ownership & { readonly ttl: number; expires: number }>()
  /**
   * The command version whose rules apply. From version 4 on, a record is absent as soon as its expiry is
   * reached. Before that, it exists until an `expire` deletes it.
   */
  version: number
  readonly changes: ModelChange[] = []
  readonly audit = new AuditModel()
  tokens: Token[]
  stores: ModelStore[]
  /** The names of the dropped stores on which a token has had a grant ever since the drop. */
  readonly droppedNames = new Set<string>()
  valueBytes: number
  readonly limits: Limits
  nextStore: number
  readonly #histories = new Map<number, HistoryModel>()
  author: string | undefined
  /** The sessions, least recently used first. An expired session stays until an entry removes it. */
  readonly sessions = new Map<string, ModelSession>()
  /** The index of the current entry, and the cluster's id. Only lazy sessions depend on them. */
  index = 0
  clusterId = bootstrapRecord.clusterId
  readonly keys = new Map<string, ModelKey>()
  /**
   * The records that the current command has written. They exist until the command has ended, even if they
   * have already expired.
   */
  readonly writtenByCommand = new Set<ModelRecord>()
  readonly #origins = new Map<
    string,
    { incarnation: number; acked: number; outcomes: Map<number, Outcome> }
  >()

  constructor(initial: InitialState = bootstrapRecord, limits: Limits = formatLimits) {
    this.limits = limits
    this.#time = initial.bootstrappedAt
    this.version = initial.commandVersion
    this.tokens = [...initial.tokens]
    this.stores = initial.stores.map((definition, at) => ({
      number: at + 1,
      definition,
      dropped: false,
      records: new Map(),
    }))
    this.nextStore = initial.stores.length + 1
    this.valueBytes = initial.valueBytes
  }

  get time(): number {
    return this.#time
  }

  /** Starts an entry at this log time, and removes the sessions and leases that have expired by then. */
  set time(time: number) {
    this.#time = time
    const ended = [...this.sessions].filter(([, session]) => !isAlive(this, session))
    const [kept] = ended.findLast(([, { isLazy }]) => isLazy) ?? []
    for (const [id] of ended.filter(([id]) => id !== kept).slice(0, this.limits.forgottenPerEntry))
      this.sessions.delete(id)
    const due = [...this.leases].filter(([, { expires }]) => expires <= time)
    due.sort(([a, left], [b, right]) => left.expires - right.expires || (a < b ? -1 : 1))
    for (const [id] of due) endLease(this, id)
  }

  applyBatch({ peer, incarnation, acked, commands }: CommandBatch) {
    let origin = this.#origins.get(peer)
    if (origin === undefined || origin.incarnation < incarnation)
      origin = { incarnation, acked: 0, outcomes: new Map() }
    this.#origins.set(peer, origin)
    if (incarnation < origin.incarnation) for (const { bytes } of commands) this.#raiseVersion(bytes)
    if (incarnation < origin.incarnation) return []
    origin.acked = Math.max(origin.acked, acked)
    const answers: { id: { peer: string; incarnation: number; number: number }; outcome: Outcome }[] = []
    for (const { number, bytes: encoded } of commands) {
      if (number <= origin.acked) {
        this.#raiseVersion(encoded)
        continue
      }
      const known = origin.outcomes.get(number)
      const tokens = [...this.tokens]
      const leases = new Map(this.leases)
      const outcome = known ?? execute(this, decodeCommand(encoded))
      if (known === undefined) origin.outcomes.set(number, withoutItems(outcome))
      for (const name of this.droppedNames) if (!this.hasGrantOn(name)) this.droppedNames.delete(name)
      this.#raiseVersion(encoded)
      if (known === undefined && this.version >= 7)
        this.audit.addEntries(decodeCommand(encoded), outcome, {
          tokens,
          leases,
          time: this.time,
          revision: this.revision,
          version: this.version,
        })
      answers.push({ id: { peer, incarnation, number }, outcome })
    }
    return answers
  }

  hasGrantOn(name: string): boolean {
    return this.tokens.some(
      ({ principal }) =>
        principal.type === 'component' && principal.grants.some(({ store }) => store === name),
    )
  }

  due(now: number, limit: number): ExpiredItems {
    const all = [
      ...this.tokens.map(({ hash, expires }) => ({ expires, token: hash, name: '' })),
      ...this.stores.flatMap(({ number, records }) =>
        [...records].map(([key, { expires, revision }]) => ({
          expires,
          record: { store: number, key: Buffer.from(key, 'latin1'), revision },
          name: `${String(number).padStart(9)}${key}`,
        })),
      ),
    ].filter(({ expires }) => expires !== undefined && expires <= now)
    const rank = ({ expires = 0, name }: { expires?: number | undefined; name: string }) =>
      [expires, name] as const
    all.sort((left, right) => {
      const a = rank(left)
      const b = rank(right)
      return a[0] - b[0] || (a[1] < b[1] ? -1 : a[1] > b[1] ? 1 : 0)
    })
    const first = all.slice(0, limit)
    return {
      records: first.flatMap((one) => ('record' in one ? [one.record] : [])),
      tokens: first.flatMap((one) => ('token' in one ? [one.token] : [])),
    }
  }

  historyOf(store: number): HistoryModel {
    const past = this.#histories.get(store) ?? new HistoryModel()
    this.#histories.set(store, past)
    return past
  }

  dropped(): readonly number[] {
    return this.stores.filter(({ dropped }) => dropped).map(({ number }) => number)
  }

  /** Whether records count as expired from their expiry time on. */
  get hasExactExpiry(): boolean {
    return this.version >= 4
  }

  /** Returns the keys of the first store that have expired but still have records. */
  expiredKeys(): readonly string[] {
    return [...(this.stores[0]?.records ?? [])].flatMap(([key, record]) =>
      isExpired(this, record) ? [key] : [],
    )
  }

  /** Returns the tokens that have not expired, as readers see them. */
  liveTokens(): readonly Token[] {
    return this.tokens.filter((token) => !isExpired(this, token)).map((token) => withMinterQuota(this, token))
  }

  /**
   * Returns each store that clients can open, with its unexpired records. The counts include expired records.
   */
  contents() {
    const open = this.stores.filter(({ dropped }) => !dropped)
    return open.map(({ number, app, definition, records }) => {
      const sorted = [...records].sort(([left], [right]) => (left < right ? -1 : 1))
      const bytes = sorted.reduce((sum, [key, { value }]) => sum + key.length + value.length, 0)
      return {
        number,
        app,
        name: definition.name,
        keys: sorted.length,
        bytes,
        records: sorted
          .filter(([, record]) => !isExpired(this, record))
          .map(([key, record]): [string, ModelRecord] => [key, asReadersSee(record)]),
      }
    })
  }

  /**
   * Raises the model's version to that of a command, because the rules of a version apply to all later
   * commands.
   */
  #raiseVersion(encoded: Uint8Array): void {
    this.version = Math.max(this.version, commandVersionOf(encoded) ?? 0)
  }
}
