// The state that one thread keeps for its Redis clients: Lua scripts, cursors, connections and counters.
// Clients expect a node to have only one such state, but the connections of one client may be served by
// different threads. So a thread also queries the state of the other threads.

import { type CommandCounts, Statistics } from './info/statistics.ts'
import { LuaScriptCache } from './lua/script.ts'
import type { WorkerPool } from './scripts/worker-pool.ts'

/** The most bytes that one thread adds to `CLIENT LIST`. */
export const maxClientListBytes = 1024 * 1024
/**
 * The size of one thread's cache of `SCAN` cursors, in bytes, for all tokens together. A cursor that was
 * evicted still works, but the node must then search the keys for its position.
 */
const maxCursorBytes = 8 * 1024 * 1024

/**
 * What a connection is logged in as: its token, its Redis user name, its selected database, and the store
 * behind that database. The user name is also the name of the store for database 0.
 */
export type Login = {
  readonly tokenHash: string
  readonly user: string
  readonly database: number
  readonly store: string
  /**
   * Whether the client is the Spin framework, which says so with the suffix `+spin` on its user name. Spin
   * expects some commands to behave differently than in Redis.
   */
  readonly isSpin: boolean
}

export type ListedClient = {
  readonly id: number
  readonly login: Login | undefined
  readonly isSubscribed: boolean
  /** Returns the client's line in `CLIENT LIST`. */
  clientListLine(): string
}

/** Selects clients for `CLIENT LIST`. A client must match every field that is set. */
export type ClientFilter = { tokenHash?: string; isSubscribed?: boolean; ids?: ReadonlySet<number> }

type TokenQuery = { readonly tokenHash: string }

/** The queries that one thread can send to the others. Each has a pair of types: its input and its result. */
type ThreadQueries = {
  script: [TokenQuery & { readonly sha: string }, Uint8Array | undefined]
  hasScripts: [TokenQuery & { readonly shas: readonly string[] }, readonly boolean[]]
  flushScripts: [TokenQuery, unknown]
  killScript: [TokenQuery, boolean]
  cursor: [string, string | undefined]
  /** The thread's lines for `CLIENT LIST`. The result is undefined if they exceed `maxClientListBytes`. */
  clients: [ClientFilter, string | undefined]
  statistics: [{ readonly user: string }, CommandCounts]
}

export type ThreadQuery<Type extends keyof ThreadQueries = keyof ThreadQueries> = {
  readonly type: Type
  readonly input: ThreadQueries[Type][0]
}

/** Calls `answerQuery` on every thread of the node that serves Redis, including this one. */
export type QueryThreads = (query: ThreadQuery) => Promise<readonly unknown[]>

export class ThreadState {
  readonly luaScripts = new LuaScriptCache()
  readonly statistics = new Statistics()
  readonly clients = new Set<ListedClient>()
  readonly #workers: WorkerPool
  readonly #queryThreads: QueryThreads | undefined
  /**
   * The position (a key prefix) at which each recent `SCAN` cursor continues, oldest first. The map's key
   * combines the token, the store and the cursor's number.
   */
  readonly #positionByCursor = new Map<string, string>()
  #cursorBytes = 0

  constructor(workers: WorkerPool, queryThreads: QueryThreads | undefined) {
    this.#workers = workers
    this.#queryThreads = queryThreads
  }

  /** Sends a query to all threads, and returns their results. */
  async queryAllThreads<Type extends keyof ThreadQueries>(
    type: Type,
    input: ThreadQueries[Type][0],
  ): Promise<readonly ThreadQueries[Type][1][]> {
    if (this.#queryThreads === undefined) return [this.answerQuery({ type, input })]
    return (await this.#queryThreads({ type, input })) as ThreadQueries[Type][1][]
  }

  /** Returns this thread's result for a query, or else the result of any other thread that has one. */
  async findOnAnyThread<Type extends 'script' | 'cursor'>(
    type: Type,
    input: ThreadQueries[Type][0],
  ): Promise<ThreadQueries[Type][1] | undefined> {
    return (
      this.answerQuery({ type, input }) ??
      (await this.queryAllThreads(type, input)).find((result) => result !== undefined)
    )
  }

  answerQuery<Type extends keyof ThreadQueries>({ type, input }: ThreadQuery<Type>): ThreadQueries[Type][1] {
    return this.#queryHandlers[type](input)
  }

  rememberCursor(name: string, position: string): void {
    this.#forgetCursor(name)
    this.#positionByCursor.set(name, position)
    this.#cursorBytes += cursorMemoryBytes(name, position)
    for (const oldestName of this.#positionByCursor.keys()) {
      if (this.#cursorBytes <= maxCursorBytes) break
      this.#forgetCursor(oldestName)
    }
  }

  #forgetCursor(name: string): void {
    const position = this.#positionByCursor.get(name)
    if (position !== undefined) this.#cursorBytes -= cursorMemoryBytes(name, position)
    this.#positionByCursor.delete(name)
  }

  readonly #queryHandlers: {
    readonly [Type in keyof ThreadQueries]: (input: ThreadQueries[Type][0]) => ThreadQueries[Type][1]
  } = {
    script: ({ tokenHash, sha }) => this.luaScripts.get(tokenHash, sha),
    hasScripts: ({ tokenHash, shas }) => shas.map((sha) => this.luaScripts.get(tokenHash, sha) !== undefined),
    flushScripts: ({ tokenHash }) => this.luaScripts.flush(tokenHash),
    killScript: ({ tokenHash }) => this.#workers.kill(tokenHash),
    cursor: (name) => this.#positionByCursor.get(name),
    statistics: ({ user }) => this.statistics.countsOf(user),
    clients: ({ tokenHash, isSubscribed, ids }) => {
      let clientLines = ''
      for (const client of this.clients) {
        if (tokenHash !== undefined && client.login?.tokenHash !== tokenHash) continue
        if (isSubscribed === !client.isSubscribed || ids?.has(client.id) === false) continue
        clientLines += client.clientListLine()
        if (clientLines.length > maxClientListBytes) return undefined
      }
      return clientLines
    },
  }
}

function cursorMemoryBytes(name: string, position: string): number {
  return 200 + name.length + position.length
}
