// Generates sequences of commands that random choice would hardly ever produce: a full range with commands
// that interfere with its removal, a restore, or a team of tokens.

import { decodeRows } from '../../../src/protocol/backup.ts'
import type { Command, Operation, RestoreStep } from '../../../src/store/model/commands.ts'
import { supports } from '../../../src/store/model/features.ts'
import type { Principal } from '../../../src/store/model/tokens.ts'
import { decodeBackup } from '../../../src/store/snapshots/backup-format.ts'
import type { StateMachine } from '../../../src/store/state-machine.ts'
import type { Random } from '../../../src/testing/simulator/random.ts'
import { transaction } from '../../store/random-logs/logs.ts'
import { bytes, inSession, openSession, set, tokens, underKey } from '../../support/state-fixtures.ts'
import { appToken, CommandSource, folders, keysOfScenarios } from './commands.ts'

/** Yields the commands of one entry at a time. Each entry is applied before the scenario continues. */
export type Scenario = AsyncGenerator<readonly Command[], void>

/** A store's name, and the token that accesses it. */
type StoreAccess = { readonly store: string; readonly token: string }

const admin = tokens.admin.hash
const lease = '1'.repeat(32)
const everything = { limit: 1000, maxBytes: 2 ** 20 }

/**
 * A worker token with a minter, to test that a history records the minters of the token that made a change.
 */
const writer = { type: 'component', grants: [{ store: 'default', access: 'read-write' }] } as const
const parentToken = {
  name: 'boss',
  hash: 'boss'.padEnd(43, '_'),
  principal: { ...writer, mint: true },
} as const
export const worker = { name: 'worker', hash: 'worker'.padEnd(43, '_'), principal: writer }

export const mintsOfWorker: readonly Command[] = [
  { type: 'mintToken', token: admin, minted: parentToken },
  { type: 'mintToken', token: parentToken.hash, minted: worker },
]

/** The command types that may interfere with the rows of a deleted range. */
const interferingTypes: readonly Command['type'][] = [
  ...([
    'set',
    'set',
    'set',
    'increment',
    'touch',
    'delete',
    'transaction',
    'transaction',
    'writeSet',
  ] as const),
  ...(['deleteRange', 'deleteRange', 'expire', 'expire', 'revokeLease', 'updateStore', 'dropStore'] as const),
  ...([
    'trimHistory',
    'trimHistory',
    'purgeHistory',
    'limitHistory',
    'collect',
    'removeApp',
    'collectRange',
    'collectRange',
  ] as const),
]

export class Scenarios {
  readonly #random: Random
  readonly #state: StateMachine
  #nameCounter = 0

  constructor(random: Random, state: StateMachine) {
    this.#random = random
    this.#state = state
  }

  /**
   * Yields random scenarios without end. In between it adds `collectRange` commands at a random rate, as the
   * leader would.
   */
  async *all(hasModel: boolean): Scenario {
    const kinds = [
      'range',
      'range',
      'series',
      'arbitrary',
      'team',
      'subjects',
      ...(hasModel ? (['range'] as const) : (['restore', 'quotas'] as const)),
    ] as const
    const random = this.#random
    const collectRate = random.pick([0.1, 0.4, 0.9])
    for (;;) {
      for await (const commands of this[random.pick(kinds)]()) {
        const steps =
          this.#state.garbage.tombstoneCount > 0 && random.happens(collectRate) ? 1 + random.below(4) : 0
        yield [...Array.from({ length: steps }, () => ({ type: 'collectRange' }) as const), ...commands]
      }
    }
  }

  async *arbitrary(): Scenario {
    const source = this.#commandSource({ store: 'default', token: admin })
    for (let left = 3; left > 0; left--) yield await this.#drawCommands(6, () => source.next())
  }

  async *range(): Scenario {
    const random = this.#random
    const access = yield* this.#pickStore()
    const source = this.#commandSource(access)
    yield* this.#fill(access)
    if (random.happens(0.5)) yield [this.#tightLimit(access)]
    const types = interferingTypes.filter((type) => type !== 'writeSet' || access.store === 'default')
    const favoured = [random.pick(types), random.pick(types), 'deleteRange', 'set'] as const
    const drawInterference = () => source.of(random.pick(random.happens(0.6) ? favoured : types))
    const deleted = random.happens(0.6) ? await source.of('deleteRange') : this.#prefixTransaction(access)
    yield [deleted, ...(random.happens(0.4) ? await this.#drawCommands(3, drawInterference) : [])]
    for (let left = 1 + random.below(4); left > 0; left--) yield await this.#drawCommands(4, drawInterference)
  }

  /**
   * Deletes overlapping or adjacent ranges soon after each other, mixed with writes into the ranges and
   * changes of their store. Some deletes must fit into a small history.
   */
  async *series(): Scenario {
    const random = this.#random
    const access = yield* this.#pickStore()
    yield* this.#fill(access)
    const mayKeepHistory = supports(this.#state.commandVersion, 'guardedRangeDeletes')
    const step = (): Command[] => {
      const at = random.below(keysOfScenarios.length)
      const start = keysOfScenarios[at] ?? ''
      const end = keysOfScenarios[at + 2 + random.below(8)] ?? 'z'
      const key = keysOfScenarios[at + random.below(2)] ?? start
      const purge: Command = {
        type: 'purgeHistory',
        token: admin,
        store: access.store,
        purgedKey: bytes(key),
        after: 0,
      }
      const inside = [
        [],
        [set(key, 'again', access)],
        [set(key, 'again', access)],
        [purge],
        [this.#tightLimit(access)],
      ]
      const range: Command = {
        type: 'deleteRange',
        ...access,
        prefix: bytes(''),
        start: bytes(start),
        end: bytes(end),
        ...(mayKeepHistory && random.happens(0.4) && { keepsHistory: true }),
      }
      return [random.happens(0.8) ? range : this.#prefixTransaction(access), ...random.pick(inside)]
    }
    const changes = { historyBytes: random.pick([null, 500, 2000]) }
    yield [
      { type: 'updateStore', token: admin, name: access.store, changes },
      { type: 'limitHistory', budgetBytes: random.happens(0.3) ? undefined : random.pick([5000, 2 ** 30]) },
      ...step(),
    ]
    for (let left = 2; left > 0; left--) yield [...step(), ...step()]
  }

  /** Lets a minter and its minted token use the limits that they share as a team. */
  async *team(): Scenario {
    const random = this.#random
    const principal: Principal = {
      type: 'component',
      grants: [{ store: 'default', access: 'read-write', prefix: 'cart/' }],
    }
    const minted = { name: 'mate', hash: 'mate'.padEnd(43, '_'), principal }
    yield [{ type: 'mintToken', token: tokens.minter.hash, minted }]
    for (let left = 4; left > 0; left--) {
      const token = random.pick([minted.hash, minted.hash, tokens.minter.hash])
      const n = 10 + this.#nameCounter++
      const requestId = random.happens(0.7) ? inSession(n, 1) : underKey(`k${n}`)
      const granted: Command = { type: 'grantLease', token, lease: `${n}`.padEnd(32, 'a'), ttl: 150 }
      yield [openSession(n, token), set('cart/0', 'v', { token, ...requestId }), granted]
    }
  }

  /**
   * Lets two subjects of a login rule use their team's limits, while their shares change and their tokens
   * expire.
   */
  async *subjects(): Scenario {
    const random = this.#random
    const minter = tokens.minter.hash
    const grants = [{ store: 'default', access: 'read-write', prefix: 'cart/' }] as const
    const names = ['ann', 'bob']
    for (let left = 4; left > 0; left--) {
      const n = 10 + this.#nameCounter++
      const token = `login-${n}`.padEnd(43, '_')
      const lease = `${n}`.padEnd(32, 'b')
      const share = random.pick([{}, { share: 1 }, { share: 500 }, { share: 500 }])
      const write = (more: object) =>
        ({
          ...set(`cart/${random.below(4)}`, 'v'.repeat(random.pick([1, 100])), { token }),
          ...more,
        }) as Command
      yield [
        {
          type: 'logIn',
          token: minter,
          name: random.pick(['ann', ...names]),
          hash: token,
          grants,
          ttl: 100,
          ...share,
        },
        openSession(n, token),
        { type: 'grantLease', token, lease, ttl: 300 },
        write({ ttl: { lease }, ...inSession(n, 1) }),
        write({ ttl: { lease }, ...underKey(`k${n}`) }),
        write({ ttl: 'keep' }),
      ]
      if (random.happens(0.3))
        yield [{ type: 'expireLogins', token: minter, names, forget: random.pick([1, 50]) }]
    }
  }

  /**
   * Lets users write while their quotas and prefixes change, and while other commands add and remove their
   * keys. A refusal names the usage, so it shows a member whose cached count is wrong.
   */
  async *quotas(): Scenario {
    const random = this.#random
    const access = yield* this.#pickStore()
    const { store } = access
    const grants = ['default', 'other'].map((store) => ({ store, access: 'read-write' }) as const)
    const principal = { type: 'component', grants, mint: true } as const
    const rule = { name: 'rule', hash: 'rule'.padEnd(43, '_'), principal }
    yield [{ type: 'mintToken', token: admin, minted: rule }]
    yield* this.#fill(access)
    const others = this.#commandSource(access)
    const types = interferingTypes.filter((type) => type !== 'writeSet' || store === 'default')
    for (let left = 3; left > 0; left--) {
      const quota = { maxKeys: random.pick([1, 6, 30, 30]), maxBytes: random.pick([1, 1, 3000]) }
      const prefixes = random.shuffled(['', 'a/1', ...folders]).slice(0, 3)
      const token = store === 'self' ? access.token : `user-${this.#nameCounter++}`.padEnd(43, '_')
      const login = { name: 'user', hash: token, ttl: 1000, quota }
      const ownGrants = prefixes.map((prefix) => ({ store, access: 'read-write', prefix }) as const)
      const probes = prefixes.map((prefix) => set(`${prefix}+`, 'v'.repeat(1000), { store, token }))
      const user = this.#commandSource({ store, token })
      const draw = async (): Promise<Command> => {
        const command = await random.pick([user, others]).of(random.pick(types))
        return command.type === 'writeSet' ? { ...command, token } : command
      }
      const ruleQuota = random.pick([null, { maxKeys: random.pick([6, 60]), maxBytes: 5000 }])
      yield [
        { type: 'updateToken', token: admin, name: rule.name, quota: ruleQuota },
        store === 'self'
          ? { type: 'updateApp', token: admin, app: appToken.principal.app, changes: { userQuota: quota } }
          : { type: 'logIn', token: rule.hash, grants: ownGrants, ...login },
        ...probes,
        ...(random.happens(0.2) ? [this.#prefixTransaction(access)] : []),
      ]
      yield [...(await this.#drawCommands(8, draw)), ...probes]
    }
  }

  /**
   * Takes a backup, empties the stores, and restores the backup in several steps. Sometimes a repeated step
   * or another write interferes.
   */
  async *restore(): Scenario {
    const random = this.#random
    yield* this.#fill({ store: 'default', token: admin })
    const steps = await this.#stepsOfBackup()
    yield* this.#emptyStores()
    const restore = `r${this.#nameCounter++}`
    for (const step of steps) {
      const command: Command = { type: 'restore', token: admin, restore, step }
      yield [command, ...(random.happens(0.1) ? [random.pick([command, command, set('a/0', 'v')])] : [])]
    }
  }

  async #stepsOfBackup(): Promise<RestoreStep[]> {
    const steps: RestoreStep[] = []
    for await (const part of decodeBackup(this.#state.copies.backup())) {
      if (part.type === 'header') steps.push({ type: 'begin', header: part.bytes })
      else if (part.type === 'end') steps.push({ type: 'link', rows: part.rows, digest: part.digest })
      else {
        const rows = Array.from(decodeRows(part.bytes), ({ bytes }) => bytes)
        const size = Math.ceil(rows.length / 3)
        while (rows.length > 0)
          steps.push({ type: 'rows', number: steps.length, rows: Buffer.concat(rows.splice(0, size)) })
      }
    }
    return steps
  }

  async *#emptyStores(): Scenario {
    const state = this.#state
    yield [
      { type: 'deleteRange', token: admin, store: 'default', prefix: bytes('') },
      ...state.catalog.stores().map(({ name }): Command => ({ type: 'dropStore', token: admin, name })),
      ...state.catalog.apps().map(({ id }): Command => ({ type: 'removeApp', token: admin, app: id })),
    ]
    if (state.catalog.store('default')?.keys === 0) return
    // Keys remain if the range was too large, or if the delete skipped keys that had expired.
    const { items } = await state.reads.list({ store: 'default', ...everything })
    yield [
      ...items.map(
        ({ key }): Command => ({ type: 'delete', token: admin, store: 'default', key, conditions: [] }),
      ),
      { type: 'expire', ...(await state.garbage.findExpiredItems(state.time, 1000)) },
    ]
  }

  /** Picks a store and a token for a scenario, and creates them if they are missing. */
  async *#pickStore(): AsyncGenerator<readonly Command[], StoreAccess> {
    const store = this.#random.pick(['default', 'default', 'default', 'other', 'self'])
    const history = this.#random.happens(0.7) ? { history: 60_000 } : {}
    if (store === 'other' && this.#state.catalog.store(store) === undefined)
      yield [{ type: 'createStore', token: admin, definition: { name: store, ...history } }]
    if (store === 'default' && this.#random.happens(0.25)) {
      yield mintsOfWorker
      return { store, token: worker.hash }
    }
    if (store !== 'self') return { store, token: admin }
    yield [
      { type: 'mintToken', token: admin, minted: appToken },
      { type: 'updateApp', token: admin, app: appToken.principal.app, changes: history },
    ]
    return { store, token: appToken.hash }
  }

  async *#fill(access: StoreAccess): Scenario {
    const random = this.#random
    const ttls = random.pick([
      ['none'],
      ['none', 'none', 15, 60, 500],
      ['none', 'none', { lease }, 60],
    ] as const)
    const sizes = random.pick([
      [0, 1, 30],
      [1, 30, 600, 1000],
      [1, 600],
    ])
    const share = random.pick([0.4, 0.9])
    const sets = keysOfScenarios
      .filter(() => random.happens(share))
      .map((key) => ({
        ...set(key, '7'.repeat(random.pick(sizes)), access),
        ttl: random.pick<unknown>(ttls),
      }))
    yield [
      { type: 'grantLease', token: access.token, lease, ttl: random.pick([80, 1000]) },
      ...(sets as Command[]),
    ]
  }

  /**
   * Returns a command that sets a quota near the store's current size, or a small history budget, so that the
   * limit affects the following commands.
   */
  #tightLimit({ store: name }: StoreAccess): Command {
    const random = this.#random
    const { keys = 0, bytes = 0 } = this.#state.catalog.store(name) ?? {}
    if (random.happens(0.35)) return { type: 'limitHistory', budgetBytes: random.pick([1000, 5000, 20_000]) }
    const changes = random.happens(0.7)
      ? { maxBytes: Math.max(1, bytes + random.pick([-50, 0, 1, 50, 500])) }
      : { maxKeys: keys + 1 }
    return { type: 'updateStore', token: admin, name, changes }
  }

  /** Returns a transaction that mixes prefix deletes with writes and reads of their keys. */
  #prefixTransaction({ store, token }: StoreAccess): Command {
    const random = this.#random
    const prefix = (store: string): Operation => ({
      type: 'deletePrefix',
      store,
      prefix: bytes(random.pick(['', ...folders])),
    })
    const other = (): Operation => {
      const key = bytes(random.pick(keysOfScenarios))
      return random.pick<Operation>([
        { type: 'set', store, key, value: bytes('own'), contentType: 'text/plain' },
        { type: 'increment', store, key, delta: 1n },
        { type: 'get', store, key },
        prefix(store === 'default' && random.happens(0.5) ? 'other' : store),
      ])
    }
    return {
      ...transaction([], random.shuffled([prefix(store), other(), other(), other()])),
      token,
    } as Command
  }

  #commandSource({ store, token }: StoreAccess): CommandSource {
    const state = () => this.#state
    return new CommandSource(this.#random, { state, admin, store, writer: token, hasManyKeys: true })
  }

  async #drawCommands(max: number, draw: () => Command | Promise<Command>): Promise<Command[]> {
    const commands: Command[] = []
    for (let left = 1 + this.#random.below(max); left > 0; left--) commands.push(await draw())
    return commands
  }
}
