// The public types of `trivet/testing`.

import type { Client, ConnectOptions } from '../sdk/client.ts'
import type { NewStore, NewToken } from '../sdk/rest/administration.ts'
import type { Duration } from '../sdk/support/duration.ts'

/** Each kind is named after the method of `Cluster` that injects it. */
export type FaultKind = 'kill' | 'pause' | 'partition' | 'isolate' | 'delay' | 'loseResponse' | 'fillDisk'

export type ClusterOptions = {
  /** The number of voting nodes, from 1 to 9. Default 3. */
  readonly nodes?: number | undefined
  /**
   * The number of additional nodes that never vote, from 0 to 9. They are named `r1`, `r2` and so on. Default
   * 0.
   */
  readonly readReplicas?: number | undefined
  /**
   * Stores to create, as for `client.createStore`. The store `default` always exists; an entry with that name
   * changes its settings, as `updateStore` does.
   */
  readonly stores?: readonly (string | NewStore)[] | undefined
  /** Tokens to create, as for `client.mintToken`. Their secrets are in `cluster.tokens`. */
  readonly tokens?: readonly NewToken[] | undefined
  /**
   * Injects random faults, one after another, until `cluster.heal()`. A list restricts the faults to these
   * kinds.
   */
  readonly faults?: boolean | readonly FaultKind[] | undefined
  /** The seed of the random faults. In a simulation it also decides all other randomness. Default 1. */
  readonly seed?: number | undefined
}

export type SimulateOptions = ClusterOptions & {
  /** The number of runs. They use consecutive seeds, starting at `seed`. Default 1. */
  readonly seeds?: number | undefined
  /**
   * Injects only the random faults with these numbers, to replay a failure. The error of a failed run prints
   * the list.
   */
  readonly only?: readonly number[] | undefined
  /**
   * A run fails if it takes more virtual time than this. Clock jumps and the longest `advance` do not count.
   * Default 5 minutes.
   */
  readonly timeout?: Duration | undefined
  /** Aborting this signal stops the simulation before its next run. */
  readonly signal?: AbortSignal | undefined
}

export type SimulationResult<Value> = {
  readonly seed: number
  /** The value that the test function returned. */
  readonly value: Value
  /** A hash of the run's events, requests and node logs. A replay of the run has the same hash. */
  readonly fingerprint: string
  readonly story: readonly StoryEntry[]
}

/**
 * An injected fault or a change of leader. `time` is in milliseconds since the cluster became ready, not
 * counting clock jumps.
 */
export type StoryEntry = { readonly time: number; readonly text: string }

export type ClientOptions = Pick<ConnectOptions, 'token' | 'timeout'>

/** A cluster under test. Nodes are named `n1`, `n2` and so on. The default client is named `client`. */
export interface Cluster {
  readonly seed: number
  readonly nodes: readonly string[]
  /** The REST URL of each node, for the default client. */
  readonly endpoints: readonly string[]
  /** The secret of an admin token. */
  readonly token: string
  /** The secrets of the tokens that the option `tokens` has created, by token name. */
  readonly tokens: Readonly<Record<string, string>>

  /**
   * Creates an SDK client, by default with the admin token. A fault that targets a name affects all clients
   * with that name.
   */
  client(name?: string, options?: ClientOptions): Client
  /** Waits for a leader that can reach a majority, and returns its name. Rejects after 30 s. */
  leader(): Promise<string>
  /**
   * Waits until every node that can reach the leader is ready for clients and has caught up. Rejects after 30
   * s.
   */
  ready(): Promise<void>

  /** Kills a node, as SIGKILL does. The data on its disk is kept. */
  kill(node: string): Promise<void>
  /**
   * Kills a node if it is running, and starts it again. Waits until the node is ready, unless a fault
   * prevents that.
   */
  restart(node: string): Promise<void>
  /** Freezes a node as SIGSTOP does. Its connections stay open. */
  pause(node: string): void
  resume(node: string): void
  /**
   * Cuts the links between groups of nodes and clients. Nodes and clients in no group keep all their links.
   * If there is only one group, it is cut off from everything else.
   *
   * ```ts
   * cluster.partition(['n1', 'a'], ['n2', 'n3'])
   * ```
   */
  partition(...groups: readonly (readonly string[])[]): void
  /** Cuts all links of a node or client. */
  isolate(name: string): void
  /** Delays everything that a node or client sends or receives. A later call replaces the delay. */
  delay(name: string, duration: Duration): void
  /**
   * Drops the response to the next write of the named client, or through the named node. The write takes
   * effect, but the connection closes instead of responding. The SDK retries such a write safely. Without a
   * name, the next write of any client is affected. With `for`, all writes lose their responses for that
   * duration, so a duration above the client's timeout causes `outcome-unknown`.
   */
  loseResponse(name?: string, options?: { readonly for?: Duration | undefined }): void
  /**
   * Makes a node's disk report no free space, and waits until the other nodes know. If a majority of the
   * disks is full, writes fail with `storage-full`.
   */
  fillDisk(node: string): Promise<void>
  /**
   * Undoes all faults, restarts killed nodes, and stops the random faults. Call `ready` to wait for the
   * recovery.
   */
  heal(): void

  /** Lets time pass. Every heartbeat, timer and lock renewal in that time runs. */
  advance(duration: Duration): Promise<void>
  /** Skips time, as if all machines had been suspended. Keys, locks and tokens expire. */
  jump(duration: Duration): Promise<void>
  /** The time of the cluster, in milliseconds since 1970. */
  now(): number
  /** Returns a random number from 0 up to but not including 1. The sequence depends only on the seed. */
  random(): number
  /** Returns the injected faults and the changes of leader so far. */
  story(): readonly StoryEntry[]
}

export type Addresses = {
  /** The REST URL of each node. */
  readonly endpoints: readonly string[]
  /** A Redis URL that connects to any running node, with the admin token and the store `default`. */
  readonly redisUrl: string
  /** The Redis URL of each node, with the same token and store as `redisUrl`. */
  readonly redisUrls: readonly string[]
}

/** A cluster in real time, on ports of 127.0.0.1. */
export interface RunningCluster extends Cluster, Addresses, AsyncDisposable {
  /**
   * Returns separate ports for a named client, so that a fault can target one application, written in any
   * language.
   */
  addresses(client: string): Addresses
  /** Closes the nodes, the ports and the clients of `client()`. Closing twice is harmless. */
  close(): Promise<void>
}
