// The reference model of the state, written from the contract: maps and strings, without disks, rows or batches.

import assert from 'node:assert/strict'
import { commandVersionOf, decodeCommand } from '../../../src/store/commands/commands.ts'
import type { LeaseAction, Leased } from '../../../src/store/model/leases.ts'
import { formatLimits, type Limits } from '../../../src/store/model/limits.ts'
import {
  type EffectsCommand,
  type Expectation,
  fingerprintOf,
  ListingDigest,
} from '../../../src/store/model/programs.ts'
import type {
  AdminCommand,
  Command,
  CommandBatch,
  Due,
  Founding,
  Item,
  KeyCommand,
  Operation,
  OperationResult,
  Outcome,
  Principal,
  RepeatableCommand,
  RequestId,
  StoreDefinition,
  Token,
  TransactionCondition,
  Ttl,
  Until,
} from '../../../src/store/model/types.ts'
import { founding } from '../fixtures.ts'
import { AuditModel } from './audit.ts'
import { HistoryModel } from './history.ts'
import {
  type Excess,
  excessOf,
  type Owned,
  ownedBy,
  type Refused,
  refuseKey,
  refuseLeased,
  refuseNewLease,
  refuseQuota,
  refuseSecret,
  refuseSession,
  refuseWrite,
  type Sender,
} from './limits.ts'

export const lifeMs = 10 * 60_000

/** Bytes as text, with one character for each byte. */
export function text(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString('latin1')
}

export type ModelRecord = {
  readonly value: string
  readonly contentType: string
  readonly revision: number
  readonly createdRevision: number
  readonly expires: number | undefined
  readonly lease?: string | undefined
}

type ModelStore = {
  readonly number: number
  definition: StoreDefinition
  readonly app?: string
  dropped: boolean
  excess?: Excess
  records: Map<string, ModelRecord>
}

type Founded = Pick<Founding, 'stores' | 'tokens' | 'valueBytes' | 'foundedAt' | 'commandVersion'>

type ModelSession = Owned & { used: number; floor: number; outcomes: Map<number, Outcome> }
type ModelKey = Owned & { readonly at: number; readonly digest: string; readonly outcome: Outcome }

export type ModelChange = {
  revision: number
  n: number
  type: string
  store: number
  key: string
  value?: string
}

const remembered = new Set([
  'condition-failed',
  'not-a-number',
  'overflow',
  'quota-exceeded',
  'token-exists',
  'store-exists',
  'store-protected',
])

const never = 2 ** 48 - 2

export class Model {
  revision = 0
  #time: number
  readonly leases = new Map<string, Owned & { readonly ttl: number; expires: number }>()
  /** From version 4 on, records expire at their moment. Before that, they expire when an `expire` deletes them. */
  version: number
  readonly changes: ModelChange[] = []
  readonly audit = new AuditModel()
  tokens: Token[]
  stores: ModelStore[]
  readonly #valueBytes: number
  readonly #limits: Limits
  #nextStore: number
  readonly #pasts = new Map<number, HistoryModel>()
  #author: string | undefined
  /** The least recently used first. An expired session stays until an entry forgets it. */
  readonly #sessions = new Map<string, ModelSession>()
  readonly #keys = new Map<string, ModelKey>()
  /**
   * The records that the current command has written. They exist until the command has ended, even if they have already
   * expired.
   */
  readonly #own = new Set<ModelRecord>()
  readonly #origins = new Map<string, { boot: number; floor: number; outcomes: Map<number, Outcome> }>()

  constructor(founded: Founded = founding, limits: Limits = formatLimits) {
    this.#limits = limits
    this.#time = founded.foundedAt
    this.version = founded.commandVersion
    this.tokens = [...founded.tokens]
    this.stores = founded.stores.map((definition, at) => ({
      number: at + 1,
      definition,
      dropped: false,
      records: new Map(),
    }))
    this.#nextStore = founded.stores.length + 1
    this.#valueBytes = founded.valueBytes
  }

  get time(): number {
    return this.#time
  }

  /** Begins an entry. */
  set time(time: number) {
    this.#time = time
    const ended = [...this.#sessions].filter(([, session]) => !this.#lives(session))
    for (const [id] of ended.slice(0, this.#limits.forgottenPerEntry)) this.#sessions.delete(id)
    const due = [...this.leases].filter(([, { expires }]) => expires <= time)
    due.sort(([a, left], [b, right]) => left.expires - right.expires || (a < b ? -1 : 1))
    for (const [id] of due) this.#endLease(id)
  }

  hear({ peer, boot, acked, commands }: CommandBatch) {
    let origin = this.#origins.get(peer)
    if (origin === undefined || origin.boot < boot) origin = { boot, floor: 0, outcomes: new Map() }
    this.#origins.set(peer, origin)
    if (boot < origin.boot) for (const { bytes } of commands) this.#follow(bytes)
    if (boot < origin.boot) return []
    origin.floor = Math.max(origin.floor, acked)
    const answers: { id: { peer: string; boot: number; number: number }; outcome: Outcome }[] = []
    for (const { number, bytes: encoded } of commands) {
      if (number <= origin.floor) {
        this.#follow(encoded)
        continue
      }
      const known = origin.outcomes.get(number)
      const tokens = [...this.tokens]
      const leases = new Map(this.leases)
      const outcome = known ?? this.#execute(decodeCommand(encoded))
      if (known === undefined) origin.outcomes.set(number, withoutItems(outcome))
      this.#follow(encoded)
      if (known === undefined && this.version >= 7)
        this.audit.note(decodeCommand(encoded), outcome, {
          tokens,
          leases,
          time: this.time,
          revision: this.revision,
        })
      answers.push({ id: { peer, boot, number }, outcome })
    }
    return answers
  }

  due(now: number, limit: number): Due {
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
      const [a, b] = [rank(left), rank(right)]
      return a[0] - b[0] || (a[1] < b[1] ? -1 : a[1] > b[1] ? 1 : 0)
    })
    const first = all.slice(0, limit)
    return {
      records: first.flatMap((one) => ('record' in one ? [one.record] : [])),
      tokens: first.flatMap((one) => ('token' in one ? [one.token] : [])),
    }
  }

  pastOf(store: number): HistoryModel {
    const past = this.#pasts.get(store) ?? new HistoryModel()
    this.#pasts.set(store, past)
    return past
  }

  dropped(): readonly number[] {
    return this.stores.filter(({ dropped }) => dropped).map(({ number }) => number)
  }

  /** Whether records count as expired from their expiry time on. */
  get hasExactExpiry(): boolean {
    return this.version >= 4
  }

  /** The keys of the first store that have expired but still have records. */
  over(): readonly string[] {
    return [...(this.stores[0]?.records ?? [])].flatMap(([key, record]) =>
      this.#isOver(record) ? [key] : [],
    )
  }

  /** The tokens whose time is not over. */
  live(): readonly Token[] {
    return this.tokens.filter((token) => !this.#isOver(token))
  }

  /** Every store that can be opened: the counts of all its records, and those whose time is not over. */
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
          .filter(([, record]) => !this.#isOver(record))
          .map(([key, record]): [string, ModelRecord] => [key, asRead(record)]),
      }
    })
  }

  // ── authorization and deduplication ──────────────────────────────────────────────────────────────────────────

  #execute(command: Command): Outcome {
    if (command.type === 'expire') return this.#expire(command)
    if (command.type === 'evaluate' || command.type === 'limitHistory') return { type: 'done' }
    if (command.type === 'trimHistory') {
      const store = this.stores.find(({ number }) => number === command.store)
      if (store !== undefined) this.pastOf(store.number).trim(store.definition, this.time, command.maxBytes)
      return { type: 'done' }
    }
    if (command.type === 'collect') return this.#collect(command.store)
    assert(
      command.type !== 'restore',
      'A restore is held against the backup it brings, not against this model',
    )
    const token = this.tokens.find(({ hash }) => hash === command.token)
    if (token === undefined || this.#isOver(token)) return { type: 'refused', code: 'unauthenticated' }
    this.#author = token.name
    if (command.type === 'purgeHistory') {
      if (token.principal.type !== 'admin') return { type: 'refused', code: 'access-denied' }
      const { owner } = command
      const store = owner === undefined ? this.#named(command.store) : this.#appStore(owner.app)
      if (store === undefined) return { type: 'refused', code: owner ? 'not-found' : 'no-such-store' }
      this.pastOf(store.number).purge(
        (owner ? holderOf({ type: 'app', ...owner }) : '') + text(command.purgedKey),
      )
      return { type: 'purged', revision: 0, purged: 0 }
    }
    if (command.type === 'openSession') {
      if (token.principal.type === 'monitor') return { type: 'refused', code: 'access-denied' }
      const { session } = command
      if (this.#sessions.has(session)) return { type: 'refused', code: 'invalid-request' }
      const full = refuseSession(this.#sender(token), this.#liveSessions())
      if (full !== undefined) return full
      this.#sessions.set(session, {
        ...ownedBy(token, this.version),
        used: this.time,
        floor: 0,
        outcomes: new Map(),
      })
      return { type: 'sessionOpened' }
    }
    if (command.type === 'audit')
      return this.audit.decide(command, token, (store, prefix) =>
        allowed(token.principal, store, 'read-write', text(prefix)),
      )
    if (command.type === 'effects') return this.#applyEffects(command, token)
    const { once } = command
    if (once === undefined) return this.#change(command, token)
    return once.type === 'session'
      ? this.#inSession(token, once, command)
      : this.#underKey(token, once, command)
  }

  #inSession(
    token: Token,
    once: Extract<RequestId, { type: 'session' }>,
    command: RepeatableCommand,
  ): Outcome {
    const { seq, acked } = once
    const session = this.#sessions.get(once.session)
    if (session === undefined || session.owner !== identityOf(token) || !this.#lives(session)) {
      return { type: 'refused', code: 'session-expired' }
    }
    session.used = this.time
    this.#sessions.delete(once.session)
    this.#sessions.set(once.session, session)
    session.floor = Math.max(session.floor, acked)
    for (const number of session.outcomes.keys()) if (number <= acked) session.outcomes.delete(number)
    if (seq <= session.floor) return { type: 'refused', code: 'invalid-request', field: 'trivet-session' }
    const limit = this.#limits.sessionWrites
    if (seq > session.floor + limit)
      return { type: 'refused', code: 'overloaded', limit, field: 'open writes of a session' }
    const known = session.outcomes.get(seq)
    if (known !== undefined) return { ...known, replayed: true }
    const full = refuseWrite(this.#sender(token), session, this.#liveSessions())
    if (full !== undefined) return full
    const outcome = this.#change(command, token)
    session.outcomes.set(seq, withoutItems(outcome))
    return outcome
  }

  #underKey(token: Token, once: Extract<RequestId, { type: 'key' }>, command: RepeatableCommand): Outcome {
    const id = `${identityOf(token)} ${once.key}`
    const digest = Buffer.from(once.digest).toString('hex')
    const lives = ({ at }: ModelKey) => at + this.#limits.idempotencyMs > this.time
    const known = this.#keys.get(id)
    if (known !== undefined && lives(known)) {
      if (known.digest !== digest) return { type: 'refused', code: 'idempotency-key-reused' }
      return { ...known.outcome, replayed: true }
    }
    // The program would first look for a refusal that is not remembered. Either refusal changes nothing.
    const full = refuseKey(this.#sender(token), [...this.#keys.values()].filter(lives))
    if (full !== undefined) return full
    const outcome = this.#change(command, token)
    if (outcome.type !== 'refused' || remembered.has(outcome.code)) {
      this.#keys.set(id, {
        ...ownedBy(token, this.version),
        at: this.time,
        digest,
        outcome: withoutItems(outcome),
      })
    }
    return outcome
  }

  #lives({ used }: ModelSession): boolean {
    return used + this.#limits.sessionMs > this.time
  }

  #liveSessions(): readonly ModelSession[] {
    return [...this.#sessions.values()].filter((session) => this.#lives(session))
  }

  #sender(token: Token): Sender {
    const hasShare = this.version >= 8 && token.principal.type !== 'admin'
    return { ...ownedBy(token, this.version), hasShare, limits: this.#limits }
  }

  // ── what is asked ────────────────────────────────────────────────────────────────────────────────────────────

  #change(command: RepeatableCommand, token: Token): Outcome {
    this.#own.clear()
    switch (command.type) {
      case 'set':
      case 'delete':
      case 'increment':
      case 'touch':
        return this.#changeKey(command, token)
      case 'deleteRange': {
        const { store: name, prefix } = command
        if (!allowed(token.principal, name, 'read-write', text(prefix))) {
          return { type: 'refused', code: 'access-denied' }
        }
        const found = this.#find(token, name)
        if (found === undefined) return { type: 'refused', code: 'no-such-store' }
        const tooLarge = this.#refuseRange(this.#keysIn(found, command))
        if (tooLarge !== undefined) return tooLarge
        const before = this.#copy()
        const deleted = this.#deleteRange(found, command)
        this.revision += 1
        this.#tell(before)
        return { type: 'rangeDeleted', deleted, revision: this.revision }
      }
      case 'transaction':
        return this.#transact(command, token)
      case 'grantLease':
      case 'renewLease':
      case 'revokeLease':
        return this.#lease(command, token)
      default:
        return this.#administer(command, token)
    }
  }

  #changeKey(command: KeyCommand, token: Token): Outcome {
    if (!allowed(token.principal, command.store, 'read-write', text(command.key))) {
      return { type: 'refused', code: 'access-denied' }
    }
    const found = this.#find(token, command.store)
    if (found === undefined) return { type: 'refused', code: 'no-such-store' }
    const limit = found.store.definition.maxValueBytes ?? this.#valueBytes
    if (command.type === 'set' && command.value.length > limit) {
      return { type: 'refused', code: 'value-too-large', limit }
    }
    const refusal = this.#refuseLease(leaseIn(command), token)
    if (refusal !== undefined) return refusal
    const present = this.#live(found.store, found.within + text(command.key))
    for (const one of command.conditions) {
      const wrong =
        one.type === 'absent'
          ? present !== undefined
          : present === undefined || (one.type === 'revision' && !one.revisions.includes(present.revision))
      if (wrong) return { type: 'refused', code: 'condition-failed', revision: present?.revision ?? 0 }
    }
    const before = this.#copy()
    const result = this.#operate(command, token, this.revision + 1)
    if (result.type === 'refused') return result
    const exceeded = this.#enforceQuotas(before)
    if (exceeded !== undefined) return exceeded
    if (result.type === 'touched' && result.revision === undefined) return result
    this.revision += 1
    this.#tell(before)
    return { ...result, revision: this.revision } as Outcome
  }

  #transact(command: Extract<Command, { type: 'transaction' }>, token: Token): Outcome {
    const { principal } = token
    const mayRead = command.if.every(({ store, key }) => allowed(principal, store, 'read', text(key)))
    const may = [...command.then, ...command.else].every((operation) => {
      const reads = ['get', 'head', 'exists'].includes(operation.type)
      const within = operation.type === 'deletePrefix' ? operation.prefix : operation.key
      return allowed(principal, operation.store, reads ? 'read' : 'read-write', text(within))
    })
    if (!mayRead || !may) return { type: 'refused', code: 'access-denied' }
    const limit = this.#limits.operations
    if ([command.if, command.then, command.else].some(({ length }) => length > limit))
      return { type: 'refused', code: 'invalid-request', limit }
    if (command.if.some(({ store }) => this.#find(token, store) === undefined)) {
      return { type: 'refused', code: 'no-such-store' }
    }
    const succeeded = command.if.every((condition) => this.#holds(condition, token))
    const branch = succeeded ? command.then : command.else
    const before = this.#copy()
    const results: OperationResult[] = []
    const unread = this.#unread(command, token)
    const ranges = branch.map((one) => {
      const found = this.#find(token, one.store)
      return found !== undefined && one.type === 'deletePrefix' ? this.#keysIn(found, one) : []
    })
    for (const [index, operation] of branch.entries()) {
      const result =
        this.#refuseRange(ranges.slice(0, index + 1).flat()) ??
        this.#refuseRead(operation, token, unread, results) ??
        this.#operate(operation, token, this.revision + 1)
      if (result.type === 'refused') {
        for (const [at, store] of this.stores.entries()) store.records = before[at] ?? new Map()
        return { ...result, index }
      }
      results.push(result)
    }
    const exceeded = this.#enforceQuotas(before)
    if (exceeded !== undefined) return exceeded
    const writes = branch.some(({ type }) => ['set', 'delete', 'increment', 'deletePrefix'].includes(type))
    if (writes || results.some((one) => one.type === 'touched' && one.revision !== undefined))
      this.revision += 1
    this.#tell(before)
    return { type: 'transaction', revision: this.revision, succeeded, results }
  }

  #refuseRange(keys: readonly string[]): Refused | undefined {
    const { rangeKeys: limit, rangeKeyBytes } = this.#limits
    const isTooLarge = keys.length > limit || (this.version >= 8 && keys.join('').length > rangeKeyBytes)
    return isTooLarge ? { type: 'refused', code: 'range-too-large', limit } : undefined
  }

  #recordAt(
    part: { readonly store: string; readonly key: Uint8Array },
    token: Token,
  ): ModelRecord | undefined {
    const found = this.#find(token, part.store)
    return found?.store.records.get(found.within + text(part.key))
  }

  /** The records that a transaction may not get or touch: beyond `readBytes` in each branch, and read for no other reason. */
  #unread(command: Extract<Command, { type: 'transaction' }>, token: Token): ReadonlySet<ModelRecord> {
    const [beyond, read] = [new Set<ModelRecord>(), new Set<ModelRecord>()]
    for (const parts of [command.if, command.then, command.else]) {
      const counted = new Set<ModelRecord>()
      let left = this.#limits.readBytes
      for (const part of parts) {
        const record = 'key' in part ? this.#recordAt(part, token) : undefined
        if (record === undefined) continue
        const size = record.value.length
        if (('value' in part && part.value.length === size) || (part.type === 'increment' && size <= 20))
          read.add(record)
        if ((part.type !== 'get' && part.type !== 'touch') || counted.has(record)) continue
        counted.add(record)
        left -= size
        ;(left < 0 ? beyond : read).add(record)
      }
    }
    return beyond.difference(read)
  }

  /** `earlier` has the results of the operations before this one. */
  #refuseRead(
    operation: Operation,
    token: Token,
    unread: ReadonlySet<ModelRecord>,
    earlier: readonly OperationResult[],
  ): Refused | undefined {
    if (operation.type !== 'get' && operation.type !== 'touch') return undefined
    const record = this.#recordAt(operation, token)
    if (record === undefined || (this.#isOver(record) && !this.#own.has(record))) return undefined
    const tooLarge = { type: 'refused', code: 'result-too-large' } as const
    if (operation.type === 'touch')
      return unread.has(record) ? (this.#refuseLease(leaseIn(operation), token) ?? tooLarge) : undefined
    const limit = this.#limits.readBytes
    const sizes = earlier.map((one) => (one.type === 'get' ? (one.item?.value.length ?? 0) : 0))
    const returned = sizes.reduce((sum, size) => sum + size, record.value.length)
    return unread.has(record) || returned > limit ? { ...tooLarge, limit } : undefined
  }

  #applyEffects({ store: name, reply, ...command }: EffectsCommand, token: Token): Outcome {
    const [expected, steps] = [[...command.expected], command.steps.map((step) => [...step])]
    this.#own.clear()
    const { principal } = token
    const opens =
      principal.type === 'component'
        ? principal.grants.some(({ store }) => store === name)
        : allowed(principal, name, 'read', '')
    const mayRead = expected.every(({ key }) => allowed(principal, name, 'read', text(key)))
    const mayWrite = steps.flat().every(({ key }) => allowed(principal, name, 'read-write', text(key)))
    if (!opens || !mayRead || !mayWrite) return { type: 'refused', code: 'access-denied' }
    const found = this.#find(token, name)
    if (found === undefined) return { type: 'refused', code: 'no-such-store' }
    const { store, within } = found
    let listable = this.#limits.listedKeys
    const failed = expected.find((one) => {
      const listed = one.type === 'listing' ? this.#keysIn(found, { prefix: one.key }) : []
      if (listed.length > listable) return true
      listable -= listed.filter((key) => this.#live(store, key)).length
      return !this.#isAsExpected(one, store, within)
    })
    if (failed !== undefined)
      return failed.type === 'listing' ? { type: 'conflict' } : { type: 'conflict', key: failed.key }
    if (steps.some((step) => new Set(step.map(({ key }) => text(key))).size < step.length))
      return { type: 'refused', code: 'invalid-request' }
    const limit = store.definition.maxValueBytes ?? this.#valueBytes
    if (steps.flat().some((one) => one.type === 'set' && one.value.length > limit))
      return { type: 'refused', code: 'value-too-large', limit }
    const read = expected
      .filter(({ type }) => type === 'revision' || type === 'content')
      .map(({ key }) => text(key))
    const keptLease = (key: string) =>
      read.includes(key) ? store.records.get(within + key)?.lease : undefined
    // A trial run, because only the sizes at the end count.
    const [original, { records }] = [this.#copy(), store]
    store.records = new Map(records)
    for (const one of steps.flat()) {
      if (one.type === 'delete') store.records.delete(within + text(one.key))
      else
        store.records.set(within + text(one.key), {
          ...one,
          value: text(one.value),
          revision: 0,
          createdRevision: 0,
          lease: one.expires === undefined ? keptLease(text(one.key)) : undefined,
        })
    }
    const exceeded = this.#enforceQuotas(original)
    store.records = records
    if (exceeded !== undefined) return exceeded
    const lasting = (key: string) => (keptLease(key) === undefined ? 'none' : 'keep')
    for (const step of steps) {
      const before = this.#copy()
      this.revision += 1
      for (const one of step) {
        if (one.type === 'delete') store.records.delete(within + text(one.key))
        else
          this.#operate(
            {
              ...one,
              store: name,
              ttl: one.expires === undefined ? lasting(text(one.key)) : { until: one.expires },
            },
            token,
            this.revision,
          )
      }
      this.#tell(before)
      this.#own.clear()
    }
    return { type: 'committed', revision: steps.length > 0 ? this.revision : 0, reply }
  }

  #isAsExpected(expected: Expectation, store: ModelStore, within: string): boolean {
    const name = within + text(expected.key)
    if (expected.type === 'listing') {
      const digest = new ListingDigest()
      for (const key of [...store.records.keys()].sort())
        if (key.startsWith(name) && this.#live(store, key))
          digest.add(Buffer.from(key.slice(within.length), 'latin1'))
      return digest.finish().equals(expected.digest)
    }
    const present = this.#live(store, name)
    if (expected.type === 'exists') return expected.exists === (present !== undefined)
    if (present === undefined || present.expires !== expected.expires) return false
    if (expected.type === 'revision') return present.revision === expected.revision
    const fingerprint = fingerprintOf(Buffer.from(present.value, 'latin1'))
    return (
      present.value.length === expected.size &&
      text(fingerprint) === text(expected.fingerprint) &&
      present.contentType === expected.contentType
    )
  }

  #holds(condition: TransactionCondition, token: Token): boolean {
    const found = this.#find(token, condition.store)
    const present = found && this.#live(found.store, found.within + text(condition.key))
    if (condition.type === 'revision') return (present?.revision ?? 0) === condition.revision
    if (condition.type === 'exists') return (present !== undefined) === condition.exists
    return present?.value === text(condition.value)
  }

  /** With the keys that have expired. */
  #keysIn(
    { store, within }: { readonly store: ModelStore; readonly within: string },
    {
      prefix,
      start,
      end,
    }: { readonly prefix: Uint8Array; readonly start?: Uint8Array; readonly end?: Uint8Array },
  ): string[] {
    return [...store.records.keys()].filter(
      (key) =>
        key.startsWith(within + text(prefix)) &&
        (start === undefined || key >= within + text(start)) &&
        (end === undefined || key < within + text(end)),
    )
  }

  #deleteRange(
    found: { readonly store: ModelStore; readonly within: string },
    range: { readonly prefix: Uint8Array },
  ): number {
    const { store } = found
    const gone = this.#keysIn(found, range).filter((key) => this.#live(store, key) !== undefined)
    for (const key of gone) store.records.delete(key)
    return gone.length
  }

  #operate(operation: Operation, token: Token, revision: number): OperationResult | Refused {
    const found = this.#find(token, operation.store)
    if (found === undefined) return { type: 'refused', code: 'no-such-store' }
    if (operation.type === 'deletePrefix') {
      return { type: 'rangeDeleted', deleted: this.#deleteRange(found, operation) }
    }
    const { store, within } = found
    const { records, definition } = store
    const key = within + text(operation.key)
    const present = this.#live(store, key)
    const limit = definition.maxValueBytes ?? this.#valueBytes
    if (operation.type === 'set' && operation.value.length > limit)
      return { type: 'refused', code: 'value-too-large', limit }
    const lease = leaseIn(operation)
    const refusal = this.#refuseLease(lease, token)
    if (refusal !== undefined) return refusal
    switch (operation.type) {
      case 'get':
        return { type: 'get', item: present && itemOf(operation.key, present) }
      case 'head': {
        if (present === undefined) return { type: 'head', item: undefined }
        const { value, ...rest } = itemOf(operation.key, present)
        return { type: 'head', item: { ...rest, size: value.length } }
      }
      case 'exists':
        return { type: 'exists', exists: present !== undefined }
      case 'set': {
        const { contentType } = operation
        const value = text(operation.value)
        const changed = present?.value !== value || present.contentType !== contentType
        const createdRevision = present?.createdRevision ?? revision
        const { ttl = definition.ttl } = operation
        const kept = present === undefined ? this.#expiry(definition.ttl) : present.expires
        const expires = ttl === 'keep' ? kept : this.#expiry(ttl)
        this.#put(records, key, {
          value,
          contentType,
          revision,
          createdRevision,
          expires,
          lease: ttl === 'keep' ? present?.lease : lease,
        })
        return { type: 'set', revision, created: present === undefined, changed }
      }
      case 'delete':
        return { type: 'deleted', deleted: present !== undefined && records.delete(key) }
      case 'increment': {
        const digits = present?.value ?? '0'
        if (!/^-?[0-9]{1,19}$/.test(digits) || !fits(BigInt(digits))) {
          return { type: 'refused', code: 'not-a-number' }
        }
        if (operation.strict && String(BigInt(digits)) !== digits)
          return { type: 'refused', code: 'not-a-number' }
        const value = BigInt(digits) + operation.delta
        if (!fits(value)) return { type: 'refused', code: 'overflow' }
        if (String(value).length > limit) return { type: 'refused', code: 'value-too-large', limit }
        const fresh = {
          contentType: 'text/plain',
          createdRevision: revision,
          expires: this.#expiry(operation.ttl ?? definition.ttl),
        }
        this.#put(records, key, {
          ...(present ?? fresh),
          ...(lease && { lease, expires: undefined }),
          value: String(value),
          revision,
        })
        return { type: 'incremented', value }
      }
      case 'touch': {
        if (present === undefined) return { type: 'refused', code: 'no-such-key' }
        const wanted = this.#expiry(operation.ttl)
        const expires = wanted && definition.history ? Math.max(wanted, this.time) : wanted
        const shortens = expires !== undefined && (present.expires === undefined || expires < present.expires)
        const attaches = lease !== undefined && lease !== present.lease
        const recorded = this.version >= 8 && definition.history && (shortens || attaches) ? { revision } : {}
        this.#put(records, key, { ...present, expires, lease, ...recorded })
        return { type: 'touched', ...(expires === undefined ? {} : { expires }), ...recorded }
      }
    }
  }

  /** Takes the changes back if a store or a count of leased keys has grown and is beyond its limit. */
  #enforceQuotas(before: readonly Map<string, ModelRecord>[]): Refused | undefined {
    const { lockKeys, lockBytes } = this.#limits
    let refusal: Refused | undefined
    for (const [at, { definition, records, excess }] of this.stores.entries()) {
      const allowance =
        this.version < 8
          ? { maxKeys: 0, maxBytes: 0 }
          : { maxKeys: lockKeys + (excess?.maxKeys ?? 0), maxBytes: lockBytes + (excess?.maxBytes ?? 0) }
      refusal ??= refuseQuota({ before: before[at] ?? new Map(), after: records }, definition, allowance)
    }
    if (this.leases.size > 0)
      refusal ??= refuseLeased(
        { before, after: this.stores.map(({ records }) => records) },
        this.leases,
        this.#limits,
      )
    if (refusal !== undefined)
      for (const [at, store] of this.stores.entries()) store.records = before[at] ?? new Map()
    return refusal
  }

  #lease(command: LeaseAction, token: Token): Outcome {
    const { principal } = token
    const lease = this.leases.get(command.lease)
    if (command.type === 'grantLease') {
      const onlyReads =
        principal.type === 'component' && principal.grants.every(({ access }) => access === 'read')
      if (onlyReads || principal.type === 'monitor') return { type: 'refused', code: 'access-denied' }
      if (lease !== undefined) return { type: 'refused', code: 'invalid-request' }
      const owned = ownedBy(token, this.version)
      const full = refuseNewLease(owned.team, [...this.leases.values()], this.#limits)
      if (full !== undefined) return full
      this.leases.set(command.lease, { ...owned, ttl: command.ttl, expires: this.time + command.ttl })
      return { type: 'leaseGranted', lease: Buffer.from(command.lease, 'hex') }
    }
    if (lease === undefined) return { type: 'refused', code: 'no-such-lease' }
    const refusal = this.#refuseLease(command.lease, token)
    if (command.type === 'renewLease') {
      if (refusal === undefined) lease.expires = this.time + lease.ttl
      return refusal ?? { type: 'leaseRenewed', expires: lease.expires }
    }
    if (refusal !== undefined && principal.type !== 'admin') return refusal
    return { type: 'leaseRevoked', deleted: this.#endLease(command.lease), revision: this.revision }
  }

  #refuseLease(id: string | undefined, token: Token): Refused | undefined {
    if (id === undefined || this.leases.get(id)?.owner === identityOf(token)) return undefined
    return this.leases.has(id)
      ? { type: 'refused', code: 'access-denied', field: 'lease' }
      : { type: 'refused', code: 'no-such-lease' }
  }

  #endLease(id: string): number {
    const before = this.#copy()
    let deleted = 0
    for (const { records, dropped } of this.stores) {
      for (const [key, { lease }] of records)
        if (lease === id && records.delete(key) && !dropped) deleted += 1
    }
    this.leases.delete(id)
    if (deleted > 0) this.revision += 1
    this.#tell(before, 'expire')
    return deleted
  }

  #administer(command: AdminCommand, token: Token): Outcome {
    const isAdmin = token.principal.type === 'admin'
    const refused = (code: Refused['code'], more = {}): Outcome => ({ type: 'refused', code, ...more })
    const done = (type: Outcome['type']) => {
      this.revision += 1
      return { type } as Outcome
    }
    const current = (name: string) =>
      this.tokens.find((one) => one.name === name && one.replaced === undefined)
    const isBelow = (name: string): boolean => {
      for (let one = current(name)?.mintedBy; one !== undefined; one = current(one)?.mintedBy) {
        if (one === token.name) return true
      }
      return false
    }
    const open = this.stores.filter(({ dropped }) => !dropped)
    const table = { tokens: this.tokens, limits: this.#limits, version: this.version }
    const mayMint = token.principal.type === 'component' && token.principal.mint === true
    switch (command.type) {
      case 'createStore': {
        const { definition } = command
        if (!isAdmin) return refused('access-denied')
        if (this.#named(definition.name) !== undefined) return refused('store-exists')
        const limit = this.#limits.stores
        if (open.filter(({ app }) => app === undefined).length >= limit)
          return refused('overloaded', { limit, field: 'stores' })
        this.#open(definition)
        return done('storeCreated')
      }
      case 'updateStore':
      case 'updateApp': {
        if (!isAdmin) return refused('access-denied')
        const store = 'app' in command ? this.#appStore(command.app) : this.#named(command.name)
        if (store === undefined) return refused('app' in command ? 'not-found' : 'no-such-store')
        if (store.definition.history === undefined)
          this.pastOf(store.number).begins.push({ revision: this.revision + 1, time: this.time })
        const fields = Object.entries({ ...store.definition, ...command.changes })
        store.definition = Object.fromEntries(fields.filter(([, value]) => value !== null)) as StoreDefinition
        store.excess = excessOf(store.records, store.definition)
        return done('storeUpdated')
      }
      case 'dropStore': {
        if (!isAdmin) return refused('access-denied')
        const store = this.#named(command.name)
        if (store === undefined) return refused('no-such-store')
        if (command.name === 'default') return refused('store-protected')
        this.#drop(store)
        return done('storeDropped')
      }
      case 'mintToken': {
        const { name, hash, principal, ttl } = command.minted
        const asked = ttl === undefined ? undefined : this.time + ttl
        const last = isAdmin ? undefined : (current(token.name) ?? token).expires
        if (!isAdmin) {
          if (!mayMint || principal.type !== 'component') return refused('access-denied')
          if (!principal.grants.every((grant) => covered(grant, token.principal)))
            return refused('access-denied')
          if (asked !== undefined && last !== undefined && asked > last) return refused('access-denied')
        }
        if (this.tokens.some((one) => one.name === name || one.hash === hash)) return refused('token-exists')
        const hasIdentity = this.version >= 8
        if (hasIdentity && this.tokens.some((one) => one.mintedBy === name)) return refused('token-exists')
        const expires = asked ?? last
        const added: Token = {
          name,
          hash,
          principal,
          ...(expires === undefined ? {} : { expires }),
          ...(isAdmin ? {} : { mintedBy: token.name }),
          ...(hasIdentity ? { identity: `${name}\n${this.revision + 1}` } : {}),
          ...(hasIdentity && !isAdmin ? { team: token.team ?? token.mintedBy ?? identityOf(token) } : {}),
        }
        const full = refuseSecret(added, principal.type === 'admin' ? 10 : 0, table)
        if (full !== undefined) return full
        if (principal.type === 'app' && this.#appStore(principal.app) === undefined) {
          const limit = this.#limits.apps
          if (open.filter(({ app }) => app !== undefined).length >= limit)
            return refused('overloaded', { limit, field: 'apps' })
          this.#open({ name: `app:${principal.app}` }, principal.app)
        }
        this.tokens.push(added)
        return done('tokenMinted')
      }
      case 'revokeToken': {
        const { name } = command
        if (!isAdmin && !(mayMint && isBelow(name))) return refused('access-denied')
        if (!this.tokens.some((one) => one.name === name)) return refused('not-found')
        const found = current(name)
        if (found?.principal.type === 'admin') {
          const others = this.tokens.filter(
            (one) => one.principal.type === 'admin' && one.replaced === undefined && one.name !== name,
          )
          const lasting = others.filter(({ expires }) => expires === undefined)
          if (others.length === 0 || (found.expires === undefined && lasting.length === 0)) {
            return refused('access-denied')
          }
        }
        const gone = new Set([name])
        for (let size = 0; size !== gone.size; ) {
          size = gone.size
          for (const one of this.tokens) if (gone.has(one.mintedBy ?? '')) gone.add(one.name)
        }
        this.tokens = this.tokens.filter((one) => !gone.has(one.name))
        return done('tokenRevoked')
      }
      case 'rotateToken': {
        const { name, hash, overlap } = command
        if (!isAdmin && !(mayMint && isBelow(name))) return refused('access-denied')
        const found = current(name)
        if (found === undefined) return refused('not-found')
        if (this.tokens.some((one) => one.hash === hash)) return refused('token-exists')
        const full =
          overlap > 0 || this.version < 8 ? refuseSecret(found, isAdmin ? 10 : 5, table) : undefined
        if (full !== undefined) return full
        const until = overlap === 0 ? undefined : Math.min(this.time + overlap, found.expires ?? never)
        this.tokens = this.tokens.filter((one) => one !== found)
        if (until !== undefined) this.tokens.push({ ...found, expires: until, replaced: true })
        this.tokens.push({ ...found, hash })
        this.revision += 1
        return { type: 'tokenRotated', ...(until === undefined ? {} : { expires: until }) }
      }
      case 'removeApp': {
        if (!isAdmin) return refused('access-denied')
        const store = this.#appStore(command.app)
        if (store === undefined) return refused('not-found')
        this.tokens = this.tokens.filter(
          ({ principal }) => principal.type !== 'app' || principal.app !== command.app,
        )
        this.#drop(store)
        return done('appRemoved')
      }
    }
  }

  // ── what the node asks itself ────────────────────────────────────────────────────────────────────────────────

  #expire({ records, tokens }: Extract<Command, { type: 'expire' }>): Outcome {
    const before = this.#copy()
    let isSeen = false
    for (const { store: number, key, revision } of records) {
      const store = this.stores.find((one) => one.number === number)
      const record = store?.records.get(text(key))
      if (store === undefined || record?.revision !== revision) continue
      if (record.expires === undefined || record.expires > this.time) continue
      store.records.delete(text(key))
      isSeen ||= !store.dropped
    }
    if (isSeen) this.revision += 1
    this.#tell(before, 'expire')
    this.tokens = this.tokens.filter(
      ({ hash, expires }) => !tokens.includes(hash) || expires === undefined || expires > this.time,
    )
    return { type: 'done' }
  }

  #collect(number: number): Outcome {
    const store = this.stores.find((one) => one.dropped && one.number === number)
    if (store === undefined) return { type: 'done' }
    let bytes = this.#limits.collectedBytes
    for (const key of [...store.records.keys()].sort().slice(0, this.#limits.collectedKeys)) {
      if (bytes <= 0) break
      bytes -= store.records.get(key)?.value.length ?? 0
      store.records.delete(key)
    }
    this.#drop(store)
    return { type: 'done' }
  }

  // ── stores ───────────────────────────────────────────────────────────────────────────────────────────────────

  #named(name: string): ModelStore | undefined {
    return this.stores.find((one) => !one.dropped && one.app === undefined && one.definition.name === name)
  }

  #appStore(app: string): ModelStore | undefined {
    return this.stores.find((one) => !one.dropped && one.app === app)
  }

  #find({ principal }: Token, name: string): { store: ModelStore; within: string } | undefined {
    const isOwn = principal.type === 'app' && name === 'self'
    const store = isOwn ? this.#appStore(principal.app) : this.#named(name)
    return store && { store, within: isOwn ? holderOf(principal) : '' }
  }

  #open(definition: StoreDefinition, app?: string): void {
    const number = this.#nextStore
    this.#nextStore += 1
    this.pastOf(number).begins.push({ revision: this.revision + 1, time: this.time })
    this.stores.push({
      number,
      definition,
      dropped: false,
      records: new Map(),
      ...(app === undefined ? {} : { app }),
    })
  }

  #drop(store: ModelStore): void {
    store.dropped = true
    if (store.records.size === 0) this.stores = this.stores.filter((one) => one !== store)
  }

  #copy(): Map<string, ModelRecord>[] {
    return this.stores.map(({ records }) => new Map(records))
  }

  /**
   * Records the changes that a watch sees, by comparing all records. Within a revision, watches may get the keys in any order.
   */
  #tell(before: readonly Map<string, ModelRecord>[], gone = 'delete'): void {
    const changes: Omit<ModelChange, 'n'>[] = []
    const { revision } = this
    for (const [at, { number, records, dropped }] of this.stores.entries()) {
      if (dropped) continue
      const old = before[at] ?? new Map<string, ModelRecord>()
      for (const key of new Set([...old.keys(), ...records.keys()])) {
        const record = records.get(key)
        if (record?.revision === old.get(key)?.revision) continue
        const change = { revision, store: number, key }
        const had = old.get(key)
        const isOver = had !== undefined && this.#isOver(had)
        const type = record !== undefined ? 'set' : isOver ? 'expire' : gone
        const by = type === 'expire' ? undefined : this.#author
        this.pastOf(number).changes.push({
          key,
          type,
          revision,
          time: this.time,
          by,
          before: had,
          after: record,
        })
        if (isOver) changes.push({ ...change, type: 'expire' })
        if (isOver && record === undefined) continue
        changes.push(
          record === undefined ? { ...change, type: gone } : { ...change, type: 'set', value: record.value },
        )
      }
    }
    this.changes.push(...changes.map((change, at) => ({ ...change, n: at + 1 })))
  }

  /** The rules of a command's version hold for what comes after it. */
  #follow(encoded: Uint8Array): void {
    this.version = Math.max(this.version, commandVersionOf(encoded) ?? 0)
  }

  #isOver({ expires }: { readonly expires?: number | undefined }): boolean {
    return this.hasExactExpiry && expires !== undefined && expires <= this.time
  }

  /** The record of a key, unless it has expired. */
  #live({ records }: ModelStore, key: string): ModelRecord | undefined {
    const record = records.get(key)
    return record !== undefined && (this.#own.has(record) || !this.#isOver(record)) ? record : undefined
  }

  #put(records: Map<string, ModelRecord>, key: string, record: ModelRecord): void {
    records.set(key, record)
    this.#own.add(record)
  }

  #expiry(ttl: Ttl | Until | Leased | undefined): number | undefined {
    if (typeof ttl === 'object') return 'until' in ttl ? ttl.until : undefined
    return typeof ttl === 'number' ? this.time + ttl : undefined
  }
}

function asRead({ lease, ...record }: ModelRecord) {
  return { ...record, ...(lease === undefined ? {} : { leased: true as const }) }
}

function leaseIn(operation: Operation): string | undefined {
  const ttl = 'ttl' in operation ? operation.ttl : undefined
  return typeof ttl === 'object' && 'lease' in ttl ? ttl.lease : undefined
}

function allowed(
  principal: Principal,
  store: string,
  access: 'read' | 'read-write',
  within: string,
): boolean {
  if (principal.type === 'admin') return true
  if (principal.type === 'app') return store === 'self'
  if (principal.type === 'monitor') return false
  return principal.grants.some(
    (grant) =>
      grant.store === store &&
      (access === 'read' || grant.access === 'read-write') &&
      within.startsWith(text(Buffer.from(grant.prefix ?? ''))),
  )
}

function covered(
  grant: { store: string; access: 'read' | 'read-write'; prefix?: string },
  by: Principal,
): boolean {
  return allowed(by, grant.store, grant.access, text(Buffer.from(grant.prefix ?? '')))
}

function holderOf({ holder }: Extract<Principal, { type: 'app' }>): string {
  return `${holder.type === 'user' ? 'u' : 'b'}\0${String.fromCharCode(holder.id.length)}${holder.id}`
}

function itemOf(key: Uint8Array, record: ModelRecord): Item {
  return { ...asRead(record), key: Buffer.from(key), value: Buffer.from(record.value, 'latin1') }
}

function fits(number: bigint): boolean {
  return number >= -(2n ** 63n) && number < 2n ** 63n
}

function withoutItems(outcome: Outcome): Outcome {
  if (outcome.type !== 'transaction') return outcome
  let isLess = false
  const results = outcome.results.map((result): OperationResult => {
    if (result.type !== 'get' && result.type !== 'head') return result
    isLess = true
    return { type: 'recalled', found: result.item !== undefined, revision: result.item?.revision ?? 0 }
  })
  return isLess ? { ...outcome, results, replayed: true } : outcome
}

function identityOf({ identity, name }: Token): string {
  return identity ?? name
}
