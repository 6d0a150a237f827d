// Generates random commands of every type, with so few names that the commands collide. Some generators read
// the state, as the leader does for its own commands.

import type {
  Command,
  KeyWrite,
  Operation,
  RequestId,
  TransactionCondition,
} from '../../../src/store/model/commands.ts'
import { supports } from '../../../src/store/model/features.ts'
import { identityOf } from '../../../src/store/model/identity.ts'
import {
  type Expectation,
  fingerprintOf,
  ListingDigest,
  type ScriptWrite,
} from '../../../src/store/model/scripts.ts'
import { lazySessionId, sessionIdRandomBytes } from '../../../src/store/model/session-id.ts'
import { asWallTime, wallTimeOf } from '../../../src/store/model/times.ts'
import type { Principal, Token } from '../../../src/store/model/tokens.ts'
import type { StateMachine } from '../../../src/store/state-machine.ts'
import type { Random } from '../../../src/testing/simulator/random.ts'
import { transaction } from '../../store/random-logs/logs.ts'
import { bytes, inSession, openSession, sessionId, underKey } from '../../support/state-fixtures.ts'

const names = ['t1', 't2', 't3']
const leases = ['1', '2', '3'].map((digit) => digit.repeat(32))
export const folders = ['a/', 'b/', 'cart/']
const manyKeysOfFolder = 8
const apps = ['one', 'two']
const holder = { type: 'user', id: 'u' } as const

export const keysOfScenarios = folders.flatMap((folder) =>
  Array.from({ length: manyKeysOfFolder }, (_, n) => `${folder}${n}`),
)

export const appToken = {
  name: 'bot',
  hash: 'bot'.padEnd(43, '_'),
  principal: { type: 'app', app: 'one', holder },
} as const

/** The state, tokens and store that the generated commands refer to. */
export type CommandTarget = {
  readonly state: () => Pick<StateMachine, 'time' | 'clusterId' | 'commandVersion' | 'lastApplied'> & {
    readonly clocks: Pick<StateMachine['clocks'], 'offsets'>
    readonly reads: Pick<StateMachine['reads'], 'get' | 'list'>
    readonly catalog: Pick<StateMachine['catalog'], 'token' | 'tokens'>
    readonly garbage: Pick<StateMachine['garbage'], 'findExpiredItems' | 'droppedStoreNumbers'>
  }
  /** The hash of a token that is never revoked. */
  readonly admin: string
  /** Most keys are in this store. Some are in the store `other`, which may be dropped. */
  readonly store: string
  readonly without?: readonly Command['type'][]
  /** The hash of the token that writes most keys. Default: `admin`. */
  readonly writer?: string
  readonly hasManyKeys?: boolean
}

type CommandGenerator = () => Command | Promise<Command>

/** The probability of each kind of request. */
type Probabilities = Readonly<Record<'requestId' | 'leased' | 'admin' | 'otherStore' | 'lock', number>>

/** Combinations of command types and probabilities that only together reach a certain limit. */
const themes: readonly (readonly [readonly Command['type'][], Partial<Probabilities>])[] = [
  [['openSession', 'transaction'], { requestId: 0.8, admin: 0.2 }],
  [['grantLease', 'touch', 'revokeLease'], { leased: 0.8 }],
  [['mintToken', 'mintToken', 'rotateToken'], { admin: 0.8 }],
  [['updateStore'], { lock: 0.5, otherStore: 0 }],
  [['dropStore', 'createStore', 'collect', 'set', 'set'], { otherStore: 0.8, admin: 1 }],
  [['trimHistory', 'purgeHistory', 'deleteRange'], {}],
]

export class CommandSource {
  readonly #random: Random
  readonly #target: CommandTarget
  readonly #keysOfFolder: number
  readonly #ttls: readonly (number | 'none')[]
  readonly #probabilities: Probabilities
  readonly #weightedGenerators: readonly CommandGenerator[]
  /**
   * The last session and lease that each token has opened, so that most of a token's requests name a session
   * or lease that it owns.
   */
  readonly #sessions = new Map<string, { readonly id: string; seq: number }>()
  readonly #leases = new Map<string, string>()
  #lastGenerator: CommandGenerator | undefined

  constructor(random: Random, target: CommandTarget) {
    this.#random = random
    this.#target = target
    this.#keysOfFolder = target.hasManyKeys ? manyKeysOfFolder : random.pick([2, 2, 3])
    this.#ttls = random.pick([['none'], ['none', 1], ['none', 'none', 1, 30], [5, 30, 200]])
    // Each log omits many command types and favours others, so that rare commands occur close together. Some
    // logs have only sets and a few other types.
    const table = this.#generators()
    const allowed = (types: readonly Command['type'][]) =>
      types.filter((type) => !target.without?.includes(type)).map((type) => table[type])
    const all = allowed(Object.keys(table) as Command['type'][]).flatMap(([weight, draw]) =>
      Array.from({ length: weight * random.pick(weight >= 10 ? [1, 2] : [0, 1, 1, 4]) }, () => draw),
    )
    const [, set] = table.set
    const others = all.filter((draw) => draw !== set)
    const smallCounts = Array.from({ length: 1 + random.below(2) }, () => random.pick(others))
    const [types, shares] = random.pick(themes)
    const themed = [set, set, ...allowed(types).map(([, draw]) => draw)]
    this.#weightedGenerators = random.pick([all, [set, set, ...smallCounts], themed])
    const usual = { requestId: 0.15, leased: 0.2, admin: 0.8, otherStore: 0.15, lock: 0 }
    this.#probabilities = this.#weightedGenerators === themed ? { ...usual, ...shares } : usual
  }

  next(): Command | Promise<Command> {
    // A command type is often repeated, so that one command runs into the background work of the previous
    // command.
    if (this.#lastGenerator === undefined || this.#random.happens(0.6))
      this.#lastGenerator = this.#random.pick(this.#weightedGenerators)
    return this.#lastGenerator()
  }

  of(type: Command['type']): Command | Promise<Command> {
    return this.#generators()[type][1]()
  }

  /**
   * The weight and generator of each command type. A new command type does not compile until it has an item
   * here.
   */
  #generators(): Record<Command['type'], readonly [weight: number, CommandGenerator]> {
    const random = this.#random
    const { admin, state } = this.#target
    const single = (type: KeyWrite['type']) => (): Command => {
      const { store, ...by } = this.#client()
      const conditions = random.happens(0.15) ? [{ type: random.pick(['exists', 'absent'] as const) }] : []
      return { ...this.#write(type, store, by.token), ...by, conditions }
    }
    const byAdmin = () => this.#senderFields(admin)
    const byAnyone = () => this.#senderFields(this.#token().hash)
    const hash = () => `${random.pick(names)}-${random.below(2)}`.padEnd(43, '_')
    // A field of a later version would end the old rules, which the log is meant to test.
    const sometimesWith = (feature: Parameters<typeof supports>[1]) =>
      supports(state().commandVersion, feature) && random.happens(0.3)
    const changes = () => ({
      history: random.pick([null, 40, 60_000, 60_000]),
      historyBytes: random.pick([null, 3000]),
      maxKeys: random.pick([null, null, 2, 6]),
      maxBytes: random.pick([null, null, 100, 2000]),
    })
    return {
      set: [20, single('set')],
      delete: [2, single('delete')],
      increment: [2, single('increment')],
      touch: [3, single('touch')],
      deleteRange: [8, () => this.#deleteRange()],
      collectRange: [0, () => ({ type: 'collectRange' })],
      transaction: [10, () => this.#transaction()],
      writeSet: [4, () => this.#writeSet()],
      evaluate: [
        1,
        () => ({
          type: 'evaluate',
          token: admin,
          store: this.#target.store,
          keys: [],
          holdMs: 1,
          isExclusive: false,
          request: bytes(''),
        }),
      ],
      createStore: [
        1,
        () => ({
          type: 'createStore',
          ...byAdmin(),
          definition: {
            name: random.pick(['other', 'third']),
            ...(random.happens(0.2) && { maxValueBytes: 300 }),
          },
          ...(sometimesWith('droppedStoreNames') && { keepGrants: true }),
        }),
      ],
      updateStore: [
        2,
        () => ({
          type: 'updateStore',
          ...byAdmin(),
          name: this.#store(),
          changes: {
            ...changes(),
            ...(sometimesWith('raisedValueLimit') && { maxValueBytes: random.pick([null, 600, 1500]) }),
          },
        }),
      ],
      raiseValueLimit: [
        1,
        () =>
          supports(state().commandVersion, 'raisedValueLimit')
            ? { type: 'raiseValueLimit', valueBytes: random.pick([600, 1500, 2 ** 26]) }
            : { type: 'collect', store: 2 },
      ],
      updateApp: [1, () => ({ type: 'updateApp', ...byAdmin(), app: random.pick(apps), changes: changes() })],
      dropStore: [1, () => ({ type: 'dropStore', ...byAdmin(), name: 'other' })],
      mintToken: [
        3,
        () => {
          const expiry = random.happens(0.3) ? { ttl: 50 } : {}
          const minted = {
            name: random.pick(names),
            hash: hash(),
            principal: this.#principal(),
            ...expiry,
          }
          return { type: 'mintToken', ...byAnyone(), minted }
        },
      ],
      revokeToken: [1, () => ({ type: 'revokeToken', ...byAnyone(), name: random.pick(names) })],
      rotateToken: [
        1,
        () => ({
          type: 'rotateToken',
          ...byAnyone(),
          name: random.pick(names),
          hash: hash(),
          overlap: random.pick([0, 50]),
        }),
      ],
      updateToken: [
        1,
        () => ({
          type: 'updateToken',
          ...byAnyone(),
          name: random.pick(names),
          ...random.pick([
            { principal: this.#principal() },
            { ttl: 50 },
            { addStores: [{ store: 'other', access: 'read' } as const], mint: true },
            { removeStores: [{ store: 'other' }] },
            { quota: random.pick([null, { maxKeys: 5, maxBytes: 3000 }]) },
          ]),
        }),
      ],
      logIn: [
        1,
        () => ({
          type: 'logIn',
          ...byAnyone(),
          name: random.pick(names),
          hash: hash(),
          grants: [{ store: this.#target.store, access: 'read-write' }],
          ttl: 50,
          ...random.pick([{}, { forget: 100 }]),
          ...random.pick([{}, { share: 1 }, { share: 500 }]),
        }),
      ],
      expireLogins: [
        1,
        () => ({
          type: 'expireLogins',
          ...byAnyone(),
          names: [...names, 'ann'],
          forget: random.pick([20, 100]),
        }),
      ],
      removeApp: [1, () => ({ type: 'removeApp', ...byAdmin(), app: random.pick(apps) })],
      openSession: [
        1,
        () => {
          const { hash: token } = this.#token()
          const n = random.below(4)
          if (!this.#sessions.has(token) || random.happens(0.3))
            this.#sessions.set(token, { id: this.#sessionId(n, token), seq: 0 })
          return openSession(n, token)
        },
      ],
      grantLease: [
        3,
        () => {
          const by = byAnyone()
          const lease = random.pick(leases)
          if (!this.#leases.has(by.token) || random.happens(0.3)) this.#leases.set(by.token, lease)
          return { type: 'grantLease', ...by, lease, ttl: random.pick([20, 150, 1000]) }
        },
      ],
      renewLease: [1, () => ({ type: 'renewLease', ...byAnyone(), lease: random.pick(leases) })],
      revokeLease: [1, () => ({ type: 'revokeLease', ...byAnyone(), lease: random.pick(leases) })],
      expire: [
        1,
        async () => ({
          type: 'expire',
          ...(await state().garbage.findExpiredItems(
            state().time + random.pick([0, 30]),
            1 + random.below(4),
          )),
        }),
      ],
      collect: [1, () => ({ type: 'collect', store: state().garbage.droppedStoreNumbers()[0] ?? 2 })],
      trimHistory: [
        2,
        () => ({
          type: 'trimHistory',
          store: 1 + random.below(this.#target.hasManyKeys ? 4 : 2),
          maxBytes: random.pick(this.#target.hasManyKeys ? [1, 2000, 2 ** 40] : [2000, 2 ** 40]),
        }),
      ],
      limitHistory: [
        2,
        () => ({
          type: 'limitHistory',
          budgetBytes: random.happens(0.2) ? undefined : random.pick([0, 1000, 5000, 2 ** 30]),
        }),
      ],
      purgeHistory: [
        1,
        () => ({
          type: 'purgeHistory',
          token: admin,
          store: this.#store(),
          purgedKey: this.#key(),
          after: 0,
        }),
      ],
      audit: [
        1,
        () => ({ type: 'audit', token: this.#token().hash, report: { action: 'backup', details: {} } }),
      ],
      restore: [1, () => ({ type: 'restore', token: admin, restore: 'late', step: { type: 'drop' } })],
    }
  }

  #store(): string {
    return this.#random.happens(this.#probabilities.otherStore) ? 'other' : this.#target.store
  }

  #principal(): Principal {
    const grant = { store: this.#target.store, access: 'read-write' } as const
    return this.#random.pick<Principal>([
      { type: 'admin' },
      { type: 'component', mint: true, grants: [grant, { ...grant, store: 'other' }] },
      { type: 'component', grants: [grant] },
      { type: 'component', grants: [{ ...grant, prefix: 'cart/' }] },
      { type: 'app', app: this.#random.pick(apps), holder },
    ])
  }

  #key(): Buffer {
    return bytes(`${this.#random.pick(folders)}${this.#random.below(this.#keysOfFolder)}`)
  }

  /**
   * Draws a value near the sizes at which a row's storage changes: in the watch log, in the history's
   * timeline, or in a value file.
   */
  #value(): Buffer {
    return Buffer.alloc(this.#random.pick([0, 1, 1, 30, 300, 600, 1000]), this.#random.pick(['1', '2']))
  }

  #senderFields(token: string): { readonly token: string; readonly requestId?: RequestId } {
    const random = this.#random
    if (!random.happens(this.#probabilities.requestId)) return { token }
    const session = this.#sessions.get(token)
    if (random.happens(session === undefined ? 0.9 : 0.3))
      return { token, ...underKey(`k${random.below(6)}`) }
    if (session === undefined) return { token, ...inSession(random.below(4), 1) }
    if (session.seq === 0 || random.happens(0.8)) session.seq += 1
    const acked = random.happens(0.3) ? random.below(session.seq) : 0
    return { token, requestId: { type: 'session', session: session.id, seq: session.seq, acked } }
  }

  /** Half of the sessions are lazy, so that they share their limits with sessions that a command opens. */
  #sessionId(n: number, hash: string): string {
    const { catalog, clusterId, commandVersion, lastApplied } = this.#target.state()
    const token = catalog.token(hash)
    if (n % 2 === 0 || token === undefined || !supports(commandVersion, 'lazySessions')) return sessionId(n)
    return lazySessionId(
      { clusterId, identity: identityOf(token) },
      lastApplied,
      Buffer.alloc(sessionIdRandomBytes, n),
    )
  }

  #token(): Pick<Token, 'hash' | 'principal'> {
    const { admin, writer = admin, state } = this.#target
    return this.#random.happens(this.#probabilities.admin)
      ? { hash: writer, principal: { type: 'admin' } }
      : this.#random.pick(state().catalog.tokens())
  }

  #client() {
    const { hash, principal } = this.#token()
    return { ...this.#senderFields(hash), store: principal.type === 'app' ? 'self' : this.#store() }
  }

  #write(type: KeyWrite['type'], store: string, token: string): KeyWrite {
    const random = this.#random
    const isLock = type === 'set' && random.happens(this.#probabilities.lock)
    const place = { store, key: isLock ? bytes(`a/.lock/${random.below(3)}`) : this.#key() }
    const lease = random.happens(0.02) ? random.pick(leases) : this.#leases.get(token)
    const isLeased = lease !== undefined && random.happens(this.#probabilities.leased)
    const ttl = isLock ? 200 : isLeased ? { lease } : random.pick(this.#ttls)
    switch (type) {
      case 'set':
        return {
          type,
          ...place,
          value: this.#value(),
          contentType: 'text/plain',
          ttl: random.happens(0.1) ? 'keep' : ttl,
        }
      case 'increment':
        return { type, ...place, delta: 1n, ttl }
      case 'touch':
        return { type, ...place, ttl }
      case 'delete':
        return { type, ...place }
    }
  }

  #prefix(): Buffer {
    return bytes(this.#random.pick(['', '', ...folders]))
  }

  #bounds(): { readonly prefix: Buffer; readonly start?: Buffer; readonly end?: Buffer } {
    const [start, end] = [this.#key(), this.#key()].sort(Buffer.compare)
    return start && end && this.#random.happens(0.3)
      ? { prefix: bytes(''), start, end }
      : { prefix: this.#prefix() }
  }

  #deleteRange(): Command {
    const bounds = this.#bounds()
    return { type: 'deleteRange', ...this.#client(), ...bounds, ...this.#rangeLimit() }
  }

  #rangeLimit(): { readonly maxKeys?: number } {
    const isKnown = supports(this.#target.state().commandVersion, 'guardedRangeDeletes')
    return isKnown && this.#random.happens(0.2) ? { maxKeys: this.#random.below(4) } : {}
  }

  #drawList<One>(max: number, draw: () => One): One[] {
    return Array.from({ length: this.#random.below(max + 1) }, draw)
  }

  /** Draws a condition from a listing before this entry, so that it is often met, but sometimes fails. */
  async #rangeCondition(store: string): Promise<TransactionCondition> {
    const random = this.#random
    const bounds = this.#bounds()
    const query = { ...bounds, store: this.#target.store, limit: 100, maxBytes: 2 ** 20 }
    const { items } = await this.#target.state().reads.list(query)
    const newest = Math.max(0, ...items.map(({ revision }) => revision))
    const count = Math.max(0, items.length + random.pick([0, 0, 0, 0, 1, -1]))
    return {
      type: 'range',
      store,
      ...bounds,
      count,
      maxRevision: Math.max(0, newest + random.pick([0, 0, 0, 2, -1])),
    }
  }

  /** Draws a condition with the key's revision before this entry, and usually with its expiry. */
  async #expiryCondition(store: string): Promise<TransactionCondition> {
    const key = this.#key()
    const { reads, clocks } = this.#target.state()
    const item = await reads.get(this.#target.store, key)
    const time = item?.expires === undefined ? 'none' : wallTimeOf(item.expires, clocks.offsets)
    const shown = item?.leased ? 'lease' : time
    const expires = this.#random.pick([shown, shown, shown, time, 'none', 'lease', asWallTime(1)] as const)
    return { type: 'revision', store, key, revision: item?.revision ?? 0, expires }
  }

  async #transaction(): Promise<Command> {
    const random = this.#random
    const { store, ...by } = this.#client()
    // Deletes would otherwise keep the stores too empty to reach a limit.
    if (random.happens(0.4))
      return {
        ...transaction(
          [],
          Array.from({ length: 4 }, () => this.#write('set', store, by.token)),
        ),
        ...by,
      }
    const condition = (): TransactionCondition => ({
      store,
      key: this.#key(),
      ...random.pick([
        { type: 'exists', exists: random.happens(0.5) },
        { type: 'revision', revision: 0 },
        { type: 'value', value: this.#value() },
      ] as const),
    })
    const operation = (): Operation => {
      const type = random.pick([
        'set',
        'set',
        'set',
        'set',
        'get',
        'get',
        'head',
        'exists',
        'delete',
        'touch',
        'increment',
        'deletePrefix',
      ] as const)
      if (type === 'deletePrefix') return { type, store, prefix: this.#prefix() }
      return type === 'get' || type === 'head' || type === 'exists'
        ? { type, store, key: this.#key() }
        : this.#write(type, store, by.token)
    }
    const conditions = this.#drawList(1, condition)
    // These conditions come from a read of the state, which knows no store `self`.
    const mayDraw = (feature: 'expiryConditions' | 'rangeConditions') =>
      this.#target.store !== 'self' && supports(this.#target.state().commandVersion, feature)
    if (mayDraw('expiryConditions') && random.happens(0.4))
      conditions.push(await this.#expiryCondition(store))
    if (mayDraw('rangeConditions'))
      while (conditions.length < 3 && random.happens(0.4)) conditions.push(await this.#rangeCondition(store))
    return {
      ...transaction(conditions, this.#drawList(5, operation), this.#drawList(3, operation)),
      ...this.#rangeLimit(),
      ...by,
    }
  }

  /**
   * Draws a write set. Its expectations come from the state before this entry, so they are often met, but
   * sometimes fail.
   */
  async #writeSet(): Promise<Command> {
    const random = this.#random
    const { admin, store } = this.#target
    const state = this.#target.state()
    const expectation = async (): Promise<Expectation> => {
      if (random.happens(0.3)) {
        const prefix = this.#prefix()
        const digest = new ListingDigest()
        for (const { key } of (await state.reads.list({ store, prefix, limit: 100, maxBytes: 2 ** 20 }))
          .items)
          digest.add(key)
        return { type: 'listing', key: prefix, digest: digest.finish() }
      }
      const key = this.#key()
      const item = await state.reads.get(store, key)
      if (item === undefined) return { type: 'exists', key, exists: false }
      const { revision, expires, contentType, value } = item
      return random.happens(0.5)
        ? { type: 'revision', key, revision, expires }
        : {
            type: 'content',
            key,
            size: value.length,
            fingerprint: fingerprintOf(value),
            contentType,
            expires,
          }
    }
    const scriptWrite = (): ScriptWrite =>
      random.happens(0.3)
        ? { type: 'delete', key: this.#key() }
        : {
            type: 'set',
            key: this.#key(),
            value: this.#value(),
            contentType: 'text/plain',
            expires: random.happens(0.5) ? undefined : state.time + 20,
          }
    const expected: Expectation[] = []
    for (let left = random.below(3); left > 0; left--) expected.push(await expectation())
    const steps = this.#drawList(3, () => [scriptWrite(), ...this.#drawList(1, scriptWrite)])
    return { type: 'writeSet', token: admin, store, expected, steps, reply: bytes('ok') }
  }
}
