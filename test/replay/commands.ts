// Generates commands of every type, on so few names that they collide. Some look at the state, as the leader does for
// its own commands.

import {
  type Effect,
  type Expectation,
  fingerprintOf,
  ListingDigest,
} from '../../src/store/model/programs.ts'
import type {
  Command,
  KeyWrite,
  Operation,
  Principal,
  TransactionCondition,
} from '../../src/store/model/types.ts'
import type { StateMachine } from '../../src/store/state-machine.ts'
import type { Random } from '../../src/testing/simulator/random.ts'
import { bytes, inSession, openSession, tokens, underKey } from '../store/fixtures.ts'
import { transaction } from '../store/logs.ts'

const admin = tokens.admin.hash
const names = ['t1', 't2', 't3']
const leases = ['1', '2', '3'].map((digit) => digit.repeat(32))
const folders = ['a/', 'b/', 'cart/']
const holder = { type: 'user', id: 'u' } as const

const principals: readonly Principal[] = [
  { type: 'admin' },
  { type: 'component', mint: true, grants: [{ store: 'default', access: 'read-write', prefix: 'cart/' }] },
  { type: 'component', grants: [{ store: 'default', access: 'read-write', prefix: 'cart/' }] },
  { type: 'app', app: 'one', holder },
]

type Draw = () => Command | Promise<Command>

export class CommandSource {
  readonly #random: Random
  readonly #state: StateMachine
  readonly #keysOfFolder: number
  readonly #ttls: readonly (number | 'none')[]
  readonly #draws: readonly Draw[]
  #last: Draw | undefined

  constructor(random: Random, state: StateMachine) {
    this.#random = random
    this.#state = state
    this.#keysOfFolder = random.pick([2, 2, 3])
    this.#ttls = random.pick([['none'], ['none', 1], ['none', 'none', 1, 30], [5, 30, 200]])
    // Each log leaves out many types and favours others, so that rare commands come close together. Some have only sets and one or two more.
    const table = this.#table()
    const all = Object.values(table).flatMap(([weight, draw]) =>
      Array.from({ length: weight * random.pick(weight >= 10 ? [1, 2] : [0, 1, 1, 4]) }, () => draw),
    )
    const [, set] = table.set
    const others = all.filter((draw) => draw !== set)
    const few = Array.from({ length: 1 + random.below(2) }, () => random.pick(others))
    this.#draws = random.happens(0.5) ? all : [set, set, ...few]
  }

  next(): Command | Promise<Command> {
    // Commands of one type often come in runs, so that one meets the background work of the other.
    if (this.#last === undefined || this.#random.happens(0.6)) this.#last = this.#random.pick(this.#draws)
    return this.#last()
  }

  /** A new type of command does not compile without its row. */
  #table(): Record<Command['type'], readonly [weight: number, Draw]> {
    const random = this.#random
    const state = this.#state
    const single = (type: KeyWrite['type']) => (): Command => {
      const { store, ...by } = this.#client()
      const conditions = random.happens(0.15) ? [{ type: random.pick(['exists', 'absent'] as const) }] : []
      return { ...this.#write(type, store), ...by, conditions }
    }
    const byAdmin = () => ({ token: admin, ...this.#once() })
    const byAnyone = () => ({ token: this.#client().token, ...this.#once() })
    const hash = () => `${random.pick(names)}-${random.below(2)}`.padEnd(43, '_')
    const changes = () => ({
      history: random.pick([null, 40, 60_000, 60_000]),
      historyBytes: random.pick([null, 3000]),
      maxKeys: random.pick([null, null, 6]),
      maxBytes: random.pick([null, null, 100, 2000]),
    })
    return {
      set: [20, single('set')],
      delete: [2, single('delete')],
      increment: [2, single('increment')],
      touch: [3, single('touch')],
      deleteRange: [8, () => this.#deleteRange()],
      transaction: [10, () => this.#transaction()],
      effects: [4, () => this.#effects()],
      evaluate: [
        1,
        () => ({
          type: 'evaluate',
          token: admin,
          store: 'default',
          keys: [],
          holdMs: 1,
          isExclusive: false,
          request: bytes(''),
        }),
      ],
      createStore: [
        1,
        () => ({ type: 'createStore', ...byAdmin(), definition: { name: random.pick(['other', 'third']) } }),
      ],
      updateStore: [
        2,
        () => ({ type: 'updateStore', ...byAdmin(), name: this.#store(), changes: changes() }),
      ],
      updateApp: [1, () => ({ type: 'updateApp', ...byAdmin(), app: 'one', changes: changes() })],
      dropStore: [1, () => ({ type: 'dropStore', ...byAdmin(), name: 'other' })],
      mintToken: [
        3,
        () => {
          const lifetime = random.happens(0.3) ? { ttl: 50 } : {}
          const minted = {
            name: random.pick(names),
            hash: hash(),
            principal: random.pick(principals),
            ...lifetime,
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
      removeApp: [1, () => ({ type: 'removeApp', ...byAdmin(), app: 'one' })],
      openSession: [1, () => openSession(random.below(2), this.#client().token)],
      grantLease: [
        3,
        () => ({
          type: 'grantLease',
          ...byAnyone(),
          lease: random.pick(leases),
          ttl: random.pick([20, 150]),
        }),
      ],
      renewLease: [1, () => ({ type: 'renewLease', ...byAnyone(), lease: random.pick(leases) })],
      revokeLease: [1, () => ({ type: 'revokeLease', ...byAnyone(), lease: random.pick(leases) })],
      expire: [
        1,
        async () => ({
          type: 'expire',
          ...(await state.due(state.time + random.pick([0, 30]), 1 + random.below(4))),
        }),
      ],
      collect: [1, () => ({ type: 'collect', store: state.dropped()[0] ?? 2 })],
      trimHistory: [
        2,
        () => ({ type: 'trimHistory', store: 1 + random.below(2), maxBytes: random.pick([2000, 2 ** 40]) }),
      ],
      limitHistory: [
        2,
        () => ({
          type: 'limitHistory',
          room: random.happens(0.2) ? undefined : random.pick([0, 1000, 5000, 2 ** 30]),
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
        () => ({ type: 'audit', token: this.#client().token, report: { action: 'backup', details: {} } }),
      ],
      restore: [1, () => ({ type: 'restore', token: admin, restore: 'late', step: { type: 'drop' } })],
    }
  }

  #store(): string {
    return this.#random.happens(0.85) ? 'default' : 'other'
  }

  #key(): Buffer {
    return bytes(`${this.#random.pick(folders)}${this.#random.below(this.#keysOfFolder)}`)
  }

  /** Around the sizes at which a row moves: into the history of watchers, out of the timeline, into a value file. */
  #value(): Buffer {
    return Buffer.alloc(this.#random.pick([0, 1, 1, 30, 300, 600, 1000]), this.#random.pick(['1', '2']))
  }

  #once() {
    const random = this.#random
    if (random.happens(0.85)) return {}
    const seq = 1 + random.below(6)
    return random.happens(0.5)
      ? underKey(`k${random.below(3)}`)
      : inSession(random.below(2), seq, random.below(seq))
  }

  #client() {
    const random = this.#random
    const token = random.happens(0.8) ? tokens.admin : random.pick(this.#state.tokens())
    return {
      token: token.hash,
      store: token.principal.type === 'app' ? 'self' : this.#store(),
      ...this.#once(),
    }
  }

  #write(type: KeyWrite['type'], store: string): KeyWrite {
    const random = this.#random
    const place = { store, key: this.#key() }
    const isLeased = this.#state.leaseUsage.leases > 0 && random.happens(0.2)
    const ttl = isLeased ? { lease: random.pick(leases) } : random.pick(this.#ttls)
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

  #deleteRange(): Command {
    const [start, end] = [this.#key(), this.#key()].sort(Buffer.compare)
    const bounds =
      start && end && this.#random.happens(0.3)
        ? { prefix: bytes(''), start, end }
        : { prefix: this.#prefix() }
    return { type: 'deleteRange', ...this.#client(), ...bounds }
  }

  #some<One>(max: number, draw: () => One): One[] {
    return Array.from({ length: this.#random.below(max + 1) }, draw)
  }

  #transaction(): Command {
    const random = this.#random
    const { store, ...by } = this.#client()
    // Deletes would otherwise keep the stores too empty to reach a limit.
    if (random.happens(0.4))
      return {
        ...transaction(
          [],
          Array.from({ length: 4 }, () => this.#write('set', store)),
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
        : this.#write(type, store)
    }
    return {
      ...transaction(this.#some(1, condition), this.#some(5, operation), this.#some(3, operation)),
      ...by,
    }
  }

  /** It expects what the state had before this entry, so it often holds and sometimes not. */
  async #effects(): Promise<Command> {
    const random = this.#random
    const state = this.#state
    const store = 'default'
    const expectation = async (): Promise<Expectation> => {
      if (random.happens(0.3)) {
        const prefix = this.#prefix()
        const digest = new ListingDigest()
        for (const { key } of (await state.list({ store, prefix, limit: 100, maxBytes: 2 ** 20 })).items)
          digest.add(key)
        return { type: 'listing', key: prefix, digest: digest.finish() }
      }
      const key = this.#key()
      const item = await state.get(store, key)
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
    const effect = (): Effect =>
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
    const steps = this.#some(3, () => [effect(), ...this.#some(1, effect)])
    return { type: 'effects', token: admin, store, expected, steps, reply: bytes('ok') }
  }
}
