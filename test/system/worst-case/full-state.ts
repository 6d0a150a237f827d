// Builds the fullest possible state, in small sizes for CI or in real sizes, and measures a row of the
// worst-case table against it. Each row is the most expensive form of one request.

import type { Measured } from './probe.ts'
import type { ProbedNode } from './probed-node.ts'
import { Refusal } from './refusal.ts'

/**
 * The real sizes. Each is at or just below its limit, except for values and Redis requests, which have no
 * limit that low.
 */
export const realSizes = {
  /** The number of small keys in the store `small`. Each has earlier versions in the history. */
  keys: 100_000,
  /** The size of each value in the store `large`. */
  valueBytes: 1024 * 1024,
  /** The number of tokens that one service token has created. */
  tokens: 90_000,
  /**
   * The number of subjects of one login rule. It is below the limit, because a step handles at most 1,000 and
   * each subject needs a login.
   */
  subjects: 5000,
  /** The number of grants of the reader's token. */
  grants: 1000,
  leases: 48_000,
  leaseKeys: 10_000,
  stores: 9900,
  /** The number of watchers of keys that are never written. */
  idleWatchers: 5000,
  /** The number of watchers of a range that is deleted. */
  watchers: 300,
  /** The number of keys in one Redis read. */
  readKeys: 300_000,
  /** The number of keys in one script. */
  scriptKeys: 50_000,
  /** The number of operations in one batch or transaction, or of changes in one page of the history. */
  operations: 1000,
  pageKeys: 10_000,
  largeKeys: 100,
  /** The number of tokens of 60 KB. The token table must be full before this number is reached. */
  largeTokens: 4000,
}

export type Sizes = typeof realSizes

/**
 * The sizes for CI. All grow with `factor` except the last five, because work per operation and byte would
 * otherwise look quadratic.
 */
export function smallSizes(factor: number): Sizes {
  return {
    keys: 200 * factor,
    valueBytes: 8192 * factor,
    tokens: 60 * factor,
    subjects: 10 * factor,
    grants: 20 * factor,
    leases: 60 * factor,
    leaseKeys: 50 * factor,
    stores: 20 * factor,
    idleWatchers: 30 * factor,
    readKeys: 800 * factor,
    scriptKeys: 50 * factor,
    watchers: 5,
    operations: 40,
    pageKeys: 100,
    largeKeys: 30,
    largeTokens: 60,
  }
}

type Count = 'rows' | 'bytes' | 'visits'

export type Row = {
  /** The counts that may grow in proportion to the size. The others must not depend on it. */
  readonly grows?: readonly Count[]
  /** The counts that may double at the larger size, because large values do not fit into one read. */
  readonly doubles?: readonly Count[]
  /**
   * The bytes that the request may retain between two yields, in addition to the pages and buffers that every
   * row may retain.
   */
  readonly retains?: (sizes: Sizes) => number
  /**
   * If the request does all its work in one turn of the event loop, the reason why. The benchmark shows how
   * long that turn is.
   */
  readonly neverPauses?: string
  /** The part of the state that the request removes. */
  readonly consumes?: Part
  /**
   * Whether admission control lets the request's commands enter the log one at a time. Another write then
   * waits for only a few of them, however many are sent.
   */
  readonly waitsForAdmission?: true
  /** Whether the row must run without any other client writing. */
  readonly isAlone?: true
  /** Prepares the requests, and returns the function that sends them. Only that function is measured. */
  readonly prepare: (state: FullState) => Send | Promise<Send>
}

type Send = () => Promise<unknown>

/** The total size of all large values, for a row whose response contains them all. */
export function largeValues({ largeKeys, valueBytes }: Sizes): number {
  return largeKeys * valueBytes
}

export function times<Item>(length: number, make: (n: number) => Item): Item[] {
  return Array.from({ length }, (_, n) => make(n))
}

/**
 * Combines rows into one row that sends them concurrently. They may use up each other's keys or quota, so a
 * refusal is not a failure.
 */
export function together(rows: readonly Row[]): Row {
  const unlessRefused = (error: unknown): undefined => {
    if (!(error instanceof Refusal)) throw error
  }
  const [consumes] = rows.flatMap(({ consumes }) => consumes ?? [])
  return {
    ...(consumes && { consumes }),
    prepare: async (state) => {
      await state.fill(rows.flatMap(({ consumes }) => consumes ?? []))
      const sends: (Send | undefined)[] = []
      for (const { prepare } of rows) sends.push(await (async () => prepare(state))().catch(unlessRefused))
      for (const { consumes } of rows) state.afterRow(() => state.forget(consumes))
      return () => Promise.all(sends.map((send) => send?.().catch(unlessRefused)))
    },
  }
}

/** Calls a function `count` times, with up to `width` calls at a time. */
export async function each(
  count: number,
  width: number,
  call: (n: number) => Promise<unknown>,
): Promise<void> {
  let next = 0
  const work = async () => {
    while (next < count) await call(next++)
  }
  await Promise.all(times(width, work))
}

/** The n-th small key. Each has 300 bytes, and its own folder. */
export function smallKey(n: number): string {
  return `k/${String(n).padStart(6, '0')}/`.padEnd(300, 'k')
}

export function secretOf(name: string): string {
  return `secret-of-${name}`.padEnd(24, '-')
}

const history = '24h'

const parts = {
  small: async (state) => {
    await state.createStore('small')
    const set = (fill: string) =>
      state.setKeys(state.sizes.keys, (n) => ({ store: 'small', key: smallKey(n), text: fill.repeat(600) }))
    await set('a')
    state.past = await state.revision()
    await set('b')
  },
  large: async (state) => {
    await state.createStore('large')
    for (const fill of ['a', 'b']) {
      state.largePast = await state.revision()
      const body = Buffer.alloc(state.sizes.valueBytes, fill)
      await each(state.sizes.largeKeys, 4, (n) =>
        state.node.send(`PUT /v1/stores/large/keys/v/${n}`, { body }),
      )
    }
  },
  tokens: async (state) => {
    // Recreates the token, because an earlier row may have reduced its permissions.
    await state.node.open('DELETE /v1/tokens/minter').then((response) => response.toArray())
    const token = await state.mint('minter', { stores: ['small'], mint: true })
    await each(state.sizes.tokens, 64, (n) => state.mint(`minted-${n}`, { stores: ['small'] }, token))
  },
  leases: async (state) => {
    const tokens = await Promise.all(times(2, (n) => state.mint(`holder-${n}`, { stores: ['default'] })))
    await each(state.sizes.leases, 64, (n) => state.grantLease('24h', tokens[n % 2]))
  },
  stores: ({ node, sizes }) =>
    each(sizes.stores, 64, (n) =>
      node.send('POST /v1/stores', { body: { name: `s${n}`, history, maxKeys: 1 } }),
    ),
  /** A token with many grants, of which only the last ones cover the keys that it reads. */
  reader: async (state) => {
    const grant = (store: string, prefix: string) => ({ store, access: 'read', prefix })
    const others = times(state.sizes.grants - 2, (n) => grant('small', `${n}/`))
    await state.mint('reader', { stores: [...others, grant('small', 'k/'), grant('large', 'v/')] })
  },
  scratch: (state) => state.createStore('scratch'),
  /** The store of the bystander, the unrelated client whose writes must not be starved. */
  other: (state) => state.createStore('other'),
} satisfies Record<string, (state: FullState) => Promise<void>>

type Part = keyof typeof parts

export class FullState {
  readonly node: ProbedNode
  readonly sizes: Sizes
  /** The revisions at which all keys of the stores `small` and `large` had their earlier values. */
  past = 0
  largePast = 0
  readonly #filled = new Set<Part>()
  readonly #afterRow: (() => unknown)[] = []
  #names = 0

  constructor(node: ProbedNode, sizes: Sizes) {
    this.node = node
    this.sizes = sizes
  }

  async fill(names = Object.keys(parts) as Part[]): Promise<void> {
    for (const name of names) {
      if (!this.#filled.has(name)) await parts[name](this)
      this.#filled.add(name)
    }
  }

  /**
   * Measures a row, including the LevelDB batch that writes its changes. `around` wraps the measured part.
   */
  async measure(row: Row, around = (send: Send) => send()): Promise<Measured> {
    if (row.consumes !== undefined) await this.fill([row.consumes])
    const send = await row.prepare(this)
    // Sends a no-op write first. Each batch rewrites the outcomes of earlier commands until a later command
    // acknowledges them.
    await this.node.send('DELETE /v1/stores/default/keys/none')
    await this.revision()
    await this.node.work()
    await around(async () => {
      await send()
      if (row.consumes !== undefined) await this.node.untilCollected()
      await this.revision()
    })
    this.forget(row.consumes)
    const measured = await this.node.work()
    for (const run of this.#afterRow.splice(0)) await run()
    return measured
  }

  /** Marks a part of the state as removed, so that the next `fill` recreates it. */
  forget(part: Part | undefined): void {
    if (part !== undefined) this.#filled.delete(part)
  }

  afterRow(run: () => unknown): void {
    this.#afterRow.push(run)
  }

  /** Opens watches, which read their events until the row has ended. */
  watch(count: number, query: (n: number) => string): Promise<void> {
    return each(count, 32, async (n) => {
      const response = await this.node.open(`GET /v1/stores/${query(n)}`)
      this.afterRow(() => response.destroy())
      response.resume()
      if (response.statusCode !== 200) throw new Refusal(`A watch was answered with ${response.statusCode}`)
    })
  }

  /** Reads the revision with a read of a history, which also waits until all changes are in LevelDB. */
  async revision(): Promise<number> {
    await this.fill(['other'])
    const response = await this.node.open('GET /v1/stores/other/history?key=none')
    if (response.statusCode !== 200) throw new Error(`The history answers ${response.statusCode}`)
    await response.toArray()
    return Number(response.headers['trivet-revision'])
  }

  newName(): string {
    return `new${this.#names++}`
  }

  /** Creates a store, unless it exists. */
  async createStore(name: string): Promise<void> {
    const found = (await this.node.open(`HEAD /v1/stores/${name}`)).resume()
    if (found.statusCode === 404)
      await this.node.send('POST /v1/stores', { body: { name, history, keepGrants: true } })
  }

  /** Creates a token, and returns its secret. */
  async mint(name: string, fields: object, token?: string): Promise<string> {
    await this.node.send('POST /v1/tokens', { token, body: { name, secret: secretOf(name), ...fields } })
    return secretOf(name)
  }

  async grantLease(ttl: string, token?: string): Promise<string> {
    return (await this.node.json<{ lease: string }>('POST /v1/leases', { token, body: { ttl } })).lease
  }

  setKeys(count: number, fields: (n: number) => object, token?: string): Promise<void> {
    const size = 500
    return each(Math.ceil(count / size), 2, (page) => {
      const sets = times(Math.min(size, count - page * size), (n) => ({
        op: 'set',
        ...fields(page * size + n),
      }))
      return this.node.send('POST /v1/transactions', { token, body: transaction({ onSuccess: sets }) })
    })
  }
}

type Branches = Partial<Record<'conditions' | 'onSuccess' | 'onFailure', readonly object[]>>

/** Builds the request body of a transaction. */
export function transaction({ conditions = [], onSuccess = [], onFailure = [] }: Branches): object {
  return Object.fromEntries([
    ['if', conditions],
    ['then', onSuccess],
    ['else', onFailure],
  ])
}
