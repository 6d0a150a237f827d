// Random logs of all commands, with the model's results. They use few names and numbers, so that commands collide.

import * as fc from 'fast-check'
import type { Entry } from '../../../src/raft/types.ts'
import type {
  Command,
  CommandBatch,
  Condition,
  ExpectedExpiry,
  Operation,
  RequestId,
  TransactionCondition,
  Ttl,
} from '../../../src/store/model/commands.ts'
import { type Expectation, ListingDigest, type ScriptWrite } from '../../../src/store/model/scripts.ts'
import { asWallTime } from '../../../src/store/model/times.ts'
import type { Principal, TokenDefinition } from '../../../src/store/model/tokens.ts'
import {
  batch,
  bootstrapRecord,
  bytes,
  entry,
  inSession,
  openSession,
  tokens,
  underKey,
} from '../../support/state-fixtures.ts'
import { longTtlMs, Model } from '../reference/state.ts'
import { shownExpiry } from '../reference/transactions.ts'

const keys = ['a', 'b', 'é', 'cart/1', 'cart/2', '\uff5e', '\u{1f600}', '\u007f\u{10ffff}']
const store = fc.oneof(
  { weight: 12, arbitrary: fc.constant('default') },
  { weight: 4, arbitrary: fc.constant('sessions') },
  { weight: 2, arbitrary: fc.constant('new') },
  { weight: 1, arbitrary: fc.constantFrom('gone', 'self') },
)

/** A name's hash for its n-th secret. */
function hashOf(name: string, n: number): string {
  return `${name}-${n}`.padEnd(43, '_')
}

const names = ['m1', 'm2', 'm3']
const apps = ['one', 'two']

const condition: fc.Arbitrary<Condition> = fc.oneof(
  fc.constant({ type: 'exists' as const }),
  fc.constant({ type: 'absent' as const }),
  fc.record({ type: fc.constant('revision' as const), revisions: fc.array(fc.nat(12), { maxLength: 4 }) }),
)

/** A few sessions, numbers and keys, so that they meet again. */
const requestId: fc.Arbitrary<{ readonly requestId?: RequestId }> = fc.oneof(
  { weight: 16, arbitrary: fc.constant({}) },
  {
    weight: 3,
    arbitrary: fc
      .tuple(fc.integer({ min: 1, max: 3 }), fc.integer({ min: 1, max: 6 }), fc.nat(3))
      .map(([n, seq, acked]) => inSession(n, seq, Math.min(acked, seq - 1))),
  },
  {
    weight: 4,
    arbitrary: fc
      .tuple(fc.constantFrom('x', 'y', 'z'), fc.nat(1))
      .map(([key, request]) => underKey(key, request)),
  },
)

const token = fc.oneof(
  { weight: 24, arbitrary: fc.constant(tokens.admin.hash) },
  { weight: 2, arbitrary: fc.constantFrom(tokens.cart.hash, tokens.minter.hash) },
  {
    weight: 3,
    arbitrary: fc.tuple(fc.constantFrom(...names), fc.nat(1)).map(([name, n]) => hashOf(name, n)),
  },
  { weight: 1, arbitrary: fc.constantFrom(tokens.monitor.hash, 'unknown') },
)

const ttl: fc.Arbitrary<Ttl> = fc.constantFrom<Ttl>('none', 1, 50, 100, longTtlMs)
/** Rare, because its first occurrence begins the rules of the fifth version, and the earlier rules must be tested too. */
const rarely = <Common, Rare>(common: fc.Arbitrary<Common>, rare: fc.Arbitrary<Rare>) =>
  fc.oneof({ weight: 30, arbitrary: common }, { weight: 1, arbitrary: rare })
const expiry = rarely(
  ttl,
  fc
    .constantFrom(1, 50, longTtlMs)
    .map((ttlMs) => ({ until: asWallTime(bootstrapRecord.bootstrappedAt + ttlMs) })),
)
const maybeExpiry = fc.oneof(fc.constant({}), fc.record({ ttl: expiry }))
const delta = fc.constantFrom(1n, -1n, 41n, 2n ** 63n - 1n, -(2n ** 63n))
const value = fc.constantFrom('', '1', '-7', '9223372036854775807', 'x'.repeat(16), 'x'.repeat(17)).map(bytes)
const place = fc.record({
  store,
  key: rarely(fc.constantFrom(...keys), fc.constant('')).map(bytes),
})
const contentType = fc.constantFrom('text/plain', 'application/json')
const prefix = fc.constantFrom('', '', 'a', 'cart/', '\u007f', '\u00ef').map(bytes)

const bounds = rarely(
  fc.constant({}),
  fc.record({
    start: fc.constantFrom('', 'a', 'b').map(bytes),
    end: fc.constantFrom('b', 'cart/', '~').map(bytes),
  }),
)

export function kind<Type extends string>(type: Type): fc.Arbitrary<{ readonly type: Type }> {
  return fc.constant({ type })
}

/** Combines both parts into one object. */
export function join<Left, Right>(
  left: fc.Arbitrary<Left>,
  right: fc.Arbitrary<Right>,
): fc.Arbitrary<Left & Right> {
  return fc.tuple(left, right).map(([one, other]) => ({ ...one, ...other }))
}

const setting = join(
  join(kind('set'), place),
  join(fc.record({ value, contentType }), rarely(maybeExpiry, fc.constant({ ttl: 'keep' as const }))),
)
const deleting = join(kind('delete'), place)
const incrementing = join(join(kind('increment'), place), join(fc.record({ delta }), maybeExpiry))
const touching = join(join(kind('touch'), place), fc.record({ ttl: expiry }))

const operation: fc.Arbitrary<Operation> = fc.oneof(
  join(
    fc.constantFrom({ type: 'get' as const }, { type: 'head' as const }, { type: 'exists' as const }),
    place,
  ),
  setting,
  setting,
  deleting,
  incrementing,
  touching,
  fc.record({ type: fc.constant('deletePrefix' as const), store, prefix }),
)
const branch = fc.array(operation, { maxLength: 6, size: 'max' })

const transactionCondition: fc.Arbitrary<TransactionCondition> = fc.oneof(
  join(join(kind('revision'), place), fc.record({ revision: fc.nat(12) })),
  join(join(kind('exists'), place), fc.record({ exists: fc.boolean() })),
  join(join(kind('value'), place), fc.record({ value })),
)

const scriptKey = fc.constantFrom('a', 'b', 'cart/1').map(bytes)
const expires = fc.constantFrom(
  undefined,
  undefined,
  bootstrapRecord.bootstrappedAt + 50,
  bootstrapRecord.bootstrappedAt + longTtlMs,
)
const digest = fc.subarray(['a', 'b', 'cart/1'], { maxLength: 1 }).map((listed) => {
  const listing = new ListingDigest()
  for (const key of listed) listing.add(bytes(key))
  return listing.finish()
})
const expectation: fc.Arbitrary<Expectation> = fc.oneof(
  join(kind('exists'), fc.record({ key: scriptKey, exists: fc.boolean() })),
  join(kind('revision'), fc.record({ key: scriptKey, revision: fc.nat(6), expires })),
  join(
    join(kind('content'), fc.record({ key: scriptKey, contentType, expires })),
    value.map((fingerprint) => ({ fingerprint, size: fingerprint.length })),
  ),
  join(kind('listing'), fc.record({ key: prefix, digest })),
)
const scriptWrite: fc.Arbitrary<ScriptWrite> = fc.oneof(
  join(kind('set'), fc.record({ key: scriptKey, value, contentType, expires })),
  join(kind('delete'), fc.record({ key: scriptKey })),
)
const step = fc.uniqueArray(scriptWrite, { minLength: 1, maxLength: 3, selector: ({ key }) => String(key) })
export const writeSet = join(
  kind('writeSet'),
  fc.record({
    token,
    store,
    expected: fc.array(expectation, { maxLength: 1 }),
    steps: fc.array(step, { maxLength: 3 }),
    reply: value,
  }),
)

const principal: fc.Arbitrary<Principal> = fc.oneof(
  fc.constant({ type: 'admin' as const }),
  fc.constantFrom<Principal>(
    { type: 'component', grants: [{ store: 'default', access: 'read-write', prefix: 'cart/' }] },
    { type: 'component', grants: [{ store: 'new', access: 'read-write' }], mint: true },
    { type: 'component', grants: [{ store: 'default', access: 'read-write', prefix: 'cart/' }], mint: true },
  ),
  fc.record({
    type: fc.constant('app' as const),
    app: fc.constantFrom(...apps),
    holder: fc.record({
      type: fc.constantFrom('user' as const, 'bot' as const),
      id: fc.constantFrom('u1', 'u'),
    }),
  }),
)
const minted: fc.Arbitrary<TokenDefinition> = join(
  fc
    .tuple(fc.constantFrom(...names), fc.nat(1), principal)
    .map(([name, n, who]) => ({ name, hash: hashOf(name, n), principal: who })),
  fc.oneof(fc.constant({}), fc.record({ ttl: fc.constantFrom(1, 100, longTtlMs) })),
)

export const byToken = join(fc.record({ token }), requestId)
const conditional = join(byToken, fc.record({ conditions: fc.array(condition, { maxLength: 1 }) }))

/** The holders of one app. Only this generator mints their tokens. */
const holders = ([0, 1] as const).map((n) => ({
  name: `app-${n}`,
  hash: hashOf('app', n),
  principal: { type: 'app', app: 'one', holder: { type: 'user', id: ['u', 'u1'][n] ?? '' } } as const,
}))

const ofApp: fc.Arbitrary<Command> = fc.constantFrom(...holders).chain((one) => {
  const by = { token: one.hash, store: 'self' }
  return fc.oneof(
    {
      weight: 2,
      arbitrary: fc.constant({ type: 'mintToken' as const, token: tokens.admin.hash, minted: one }),
    },
    { weight: 1, arbitrary: writeSet.map((one) => ({ ...one, ...by })) },
    { weight: 3, arbitrary: setting.map((write) => ({ ...write, ...by, conditions: [] })) },
    { weight: 1, arbitrary: prefix.map((begin) => ({ type: 'deleteRange' as const, prefix: begin, ...by })) },
    {
      weight: 2,
      arbitrary: branch.map((operations) => ({
        ...transaction(
          [],
          operations.map((operation) => ({ ...operation, store: 'self' })),
        ),
        token: one.hash,
      })),
    },
  )
})

const command: fc.Arbitrary<Command> = fc.oneof(
  { weight: 5, arbitrary: ofApp },
  { weight: 2, arbitrary: writeSet },
  { weight: 8, arbitrary: join(setting, conditional) },
  { weight: 3, arbitrary: join(deleting, conditional) },
  { weight: 3, arbitrary: join(incrementing, conditional) },
  { weight: 4, arbitrary: join(touching, conditional) },
  {
    weight: 2,
    arbitrary: join(
      join(fc.record({ type: fc.constant('deleteRange' as const), store, prefix }), bounds),
      byToken,
    ),
  },
  {
    weight: 7,
    arbitrary: join(
      fc
        .tuple(fc.array(transactionCondition, { maxLength: 2 }), branch, branch)
        .map(([conditions, taken, other]) => transaction(conditions, taken, other)),
      byToken,
    ),
  },
  {
    weight: 2,
    arbitrary: join(
      fc.constantFrom(
        { type: 'createStore' as const, definition: { name: 'new', ttl: 100 } },
        { type: 'createStore' as const, definition: { name: 'gone' } },
        { type: 'dropStore' as const, name: 'new' },
        { type: 'dropStore' as const, name: 'sessions' },
        { type: 'dropStore' as const, name: 'default' },
      ),
      byToken,
    ),
  },
  {
    weight: 3,
    arbitrary: join(
      minted.map((one) => ({ type: 'mintToken' as const, minted: one })),
      byToken,
    ),
  },
  {
    weight: 1,
    arbitrary: join(
      fc.constantFrom(...names, 'admin', 'minter').map((name) => ({ type: 'revokeToken' as const, name })),
      byToken,
    ),
  },
  {
    weight: 1,
    arbitrary: join(
      fc
        .tuple(fc.constantFrom(...names), fc.nat(1), fc.constantFrom(0, 50, longTtlMs))
        .map(([name, n, overlap]) => ({
          type: 'rotateToken' as const,
          name,
          hash: hashOf(name, n),
          overlap,
        })),
      byToken,
    ),
  },
  {
    weight: 1,
    arbitrary: join(
      fc.constantFrom(...apps).map((app) => ({ type: 'removeApp' as const, app })),
      byToken,
    ),
  },
  {
    weight: 2,
    arbitrary: fc
      .tuple(fc.integer({ min: 1, max: 3 }), fc.constantFrom(tokens.admin.hash, tokens.cart.hash))
      .map(([n, by]) => openSession(n, by)),
  },
)

export function transaction(
  conditions: readonly TransactionCondition[],
  taken: readonly Operation[],
  other: readonly Operation[] = [],
) {
  // biome-ignore lint/suspicious/noThenProperty: the contract's name for it; no array can be called.
  return { type: 'transaction' as const, if: conditions, then: taken, else: other }
}

/**
 * Commands of the node itself, which name what existed when the node looked. `expire`: the keys that are due this long
 * after the previous entry, as found before this entry is applied. `collect`: the n-th dropped store, or any number.
 */
type Sweep =
  | { readonly type: 'sweep'; readonly ahead: number; readonly limit: number }
  | { readonly type: 'collectAny'; readonly n: number }

/** A condition with the revision that a key has before this entry, and by default with its expiry too. */
export type ExpiryCheck = {
  readonly type: 'checkExpiry'
  readonly key: string
  readonly expires: ExpectedExpiry | undefined
}

const sweep: fc.Arbitrary<Sweep> = fc.oneof(
  fc.record({
    type: fc.constant('sweep' as const),
    ahead: fc.constantFrom(0, 0, 100, 2 * longTtlMs),
    limit: fc.constantFrom(2, 1000),
  }),
  fc.record({ type: fc.constant('collectAny' as const), n: fc.nat(3) }),
)

/** After the founding. Some entries come long after those before, some with an earlier stamp. */
const timeOffset = fc.oneof(
  { weight: 8, arbitrary: fc.nat(200) },
  {
    weight: 1,
    arbitrary: fc.constantFrom(
      ...[1, 2, 3].flatMap((count) => [count * longTtlMs - 1, count * longTtlMs, count * longTtlMs + 1]),
    ),
  },
)

type PlannedBatch = {
  readonly commands: readonly (readonly [number, Command | Sweep | ExpiryCheck])[]
  readonly peer: string
  readonly incarnation: number
  readonly acked: number
  readonly understood: number
}

/** Numbers come in any order and more than once; boots go up and come back late; acknowledgements jump. */
const plannedBatch: fc.Arbitrary<PlannedBatch> = fc.record({
  commands: fc.array(
    fc.tuple(
      fc.integer({ min: 1, max: 300 }),
      fc.oneof({ weight: 6, arbitrary: command }, { weight: 1, arbitrary: sweep }),
    ),
    { minLength: 1, maxLength: 8, size: 'max' },
  ),
  peer: fc.constantFrom('peer-1', 'peer-2'),
  incarnation: fc.oneof(
    { weight: 12, arbitrary: fc.constant(1) },
    { weight: 1, arbitrary: fc.constantFrom(1, 2, 3) },
  ),
  acked: fc.oneof({ weight: 9, arbitrary: fc.constant(0) }, { weight: 1, arbitrary: fc.nat(100) }),
  understood: fc.constantFrom(3, 4),
})

type PlannedEntry =
  | { readonly type: 'commands'; readonly batches: readonly PlannedBatch[]; readonly timeOffset: number }
  | { readonly type: 'noop' }
  | { readonly type: 'configuration'; readonly without: number }

const plannedEntry: fc.Arbitrary<PlannedEntry> = fc.oneof(
  {
    weight: 8,
    arbitrary: fc.record({
      type: fc.constant('commands' as const),
      batches: fc.array(plannedBatch, { minLength: 1, maxLength: 3, size: 'max' }),
      timeOffset,
    }),
  },
  { weight: 1, arbitrary: fc.constant({ type: 'noop' as const }) },
  { weight: 1, arbitrary: fc.record({ type: fc.constant('configuration' as const), without: fc.nat(2) }) },
)

/** A log, the outcomes of all its entries, and the model after it. */
export type Written = {
  readonly entries: readonly Entry[]
  readonly answers: readonly ReturnType<Model['applyBatch']>[]
  readonly model: Model
}

/** `offsets` has the offset of the wall time for each entry. An entry without one has format 1. */
export function write(plan: readonly PlannedEntry[], offsets: readonly (number | undefined)[] = []): Written {
  const model = new Model()
  const answers: ReturnType<Model['applyBatch']>[] = []
  const entries = plan.map((planned, n): Entry => {
    const position = { index: n + 1, term: 1 + Math.floor(n / 5) }
    if (planned.type !== 'commands') answers.push([])
    if (planned.type === 'noop') return { type: 'noop', ...position }
    if (planned.type === 'configuration') {
      const members = bootstrapRecord.configuration.members.map((one, at) => ({
        ...one,
        voter: at !== planned.without,
      }))
      return { type: 'configuration', ...position, configuration: { members } }
    }
    const time = bootstrapRecord.bootstrappedAt + planned.timeOffset
    const batches = planned.batches.map((one): CommandBatch => {
      const { commands, ...rest } = one
      return batch(
        commands.map(([number, what]) => [number, swept(what, model, time)] as const),
        rest,
      )
    })
    model.time = Math.max(model.time, time)
    model.offset = offsets[n] ?? model.offset
    answers.push(batches.flatMap((one) => model.applyBatch(one)))
    return entry(n + 1, batches, time, { term: position.term, offset: offsets[n] })
  })
  return { entries, answers, model }
}

function swept(what: Command | Sweep | ExpiryCheck, model: Model, time: number): Command {
  if (what.type === 'checkExpiry') {
    const record = model.stores.find(({ definition }) => definition.name === 'default')?.records.get(what.key)
    const expected = { revision: record?.revision ?? 0, expires: what.expires ?? shownExpiry(model, record) }
    const condition = { type: 'revision', store: 'default', key: bytes(what.key), ...expected } as const
    return { ...transaction([condition], []), token: tokens.admin.hash }
  }
  if (what.type === 'sweep') return { type: 'expire', ...model.due(time + what.ahead, what.limit) }
  if (what.type === 'collectAny') return { type: 'collect', store: model.dropped()[what.n] ?? what.n }
  return what
}

export const log: fc.Arbitrary<Written> = fc
  .array(plannedEntry, { minLength: 1, maxLength: 14, size: 'max' })
  .map((plan) => write(plan))

/** The offsets of the wall time for a log's entries, which move in both directions from the third entry on. */
export const movingOffsets = fc
  .array(fc.constantFrom(0, 0, 15, -15, 50, longTtlMs, -longTtlMs), { minLength: 12, maxLength: 12 })
  .map((offsets) => [undefined, undefined, ...offsets])

const byAdmin = { token: tokens.admin.hash } as const
const historyChanges = fc.record({
  history: fc.constantFrom(null, 50, longTtlMs, 9 * longTtlMs),
  historyBytes: fc.constantFrom(null, null, 3000),
})
/** With zero bytes, which the rows of the history escape. */
const historyKey = fc.constantFrom('a', 'a\0', 'a\0b', 'cart/1').map(bytes)

const historyCommand: fc.Arbitrary<Command> = fc.oneof(
  {
    weight: 8,
    arbitrary: join(
      setting,
      fc.record({
        token,
        key: historyKey,
        value: fc.constantFrom(1, 300, 900).map((size) => Buffer.alloc(size, 'v')),
        conditions: fc.constant([]),
      }),
    ),
  },
  {
    weight: 3,
    arbitrary: join(
      kind('trimHistory'),
      fc.record({ store: fc.constantFrom(1, 1, 2, 3), maxBytes: fc.constantFrom(5000, 2 ** 40) }),
    ),
  },
  join(
    kind('audit'),
    fc.record({
      token,
      report: fc.record({
        action: fc.constantFrom('backup', 'member-add', 'revert'),
        range: fc.record({ store, prefix }),
        details: fc.constant({}),
      }),
    }),
  ),
  join(kind('purgeHistory'), fc.record({ token, store, purgedKey: historyKey, after: fc.constant(0) })),
  join(
    fc.constant({ type: 'purgeHistory', store: 'self', after: 0 } as const),
    fc.record({
      token,
      purgedKey: historyKey,
      owner: fc.constant({ app: 'one', holder: { type: 'user', id: 'u' } } as const),
    }),
  ),
  join(kind('updateStore'), fc.record({ token, name: store, changes: historyChanges })),
  join(kind('updateApp'), fc.record({ token, app: fc.constant('one'), changes: historyChanges })),
)

/** Logs in which stores get a history after their first entry. */
export const historyLog: fc.Arbitrary<Written> = fc
  .tuple(
    fc.array(fc.tuple(plannedEntry, fc.array(historyCommand, { maxLength: 4, size: 'max' })), {
      minLength: 4,
      maxLength: 10,
      size: 'max',
    }),
    movingOffsets,
  )
  .map(([plan, offsets]) => {
    const enable = bootstrapRecord.stores.map(
      ({ name }): Command => ({ type: 'updateStore', ...byAdmin, name, changes: { history: longTtlMs } }),
    )
    return write(
      plan.map(([planned, more], n): PlannedEntry => {
        const { batches, timeOffset } = planned.type === 'commands' ? planned : { batches: [], timeOffset: 0 }
        const commands = (n === 1 ? enable : more).map((command, at) => [10 * n + at + 1, command] as const)
        const own = { commands, peer: 'history', incarnation: 1, acked: 0, understood: 7 }
        return { type: 'commands', timeOffset: timeOffset + 20 * n, batches: batches.toSpliced(1, 0, own) }
      }),
      offsets,
    )
  })
