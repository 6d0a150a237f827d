// The public types of `trivet/testing`.

import type { NewStore, NewToken } from '../sdk/administration.ts'
import type { Client, ConnectOptions } from '../sdk/client.ts'
import type { Duration } from '../sdk/duration.ts'

/** Each kind is named after the method of `Cluster` that injects it. */
export type FaultKind = 'kill' | 'pause' | 'partition' | 'isolate' | 'delay' | 'loseResponse' | 'fillDisk'

export type ClusterOptions = {
  /** From 1 to 9. Default 3. */
  readonly nodes?: number | undefined
  /** Further nodes that never vote, named `r1`, `r2` and so on. From 0 to 9. Default 0. */
  readonly readReplicas?: number | undefined
  /** Stores to create, as for `client.createStore`. The store `default` always exists, and takes the settings of `updateStore`. */
  readonly stores?: readonly (string | NewStore)[] | undefined
  /** Tokens to create, as for `client.mintToken`. Their secrets are in `cluster.tokens`. */
  readonly tokens?: readonly NewToken[] | undefined
  /** Injects random faults, one after another, until `cluster.heal()`. A list limits their kinds. */
  readonly faults?: boolean | readonly FaultKind[] | undefined
  /** Decides the random faults, and in a simulation everything else too. Default 1. */
  readonly seed?: number | undefined
}

export type SimulateOptions = ClusterOptions & {
  /** The number of runs, with consecutive seeds from `seed` on. Default 1. */
  readonly seeds?: number | undefined
  /** Injects only the random faults with these numbers. A failure prints the list. */
  readonly only?: readonly number[] | undefined
  /** The virtual time after which a run fails. Jumps and the longest `advance` do not count. Default 5 minutes. */
  readonly timeout?: Duration | undefined
  /** Stops before the next run. */
  readonly signal?: AbortSignal | undefined
}

export type SimulationResult<Value> = {
  readonly seed: number
  /** What the test function returned. */
  readonly value: Value
  /** A hash of the run's events, requests and node logs. A replay has the same one. */
  readonly fingerprint: string
  readonly story: readonly StoryEntry[]
}

/** `time` is in milliseconds since the cluster was ready, without jumps. */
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
  /** The secrets of the option `tokens`, by name. */
  readonly tokens: Readonly<Record<string, string>>

  /** A new client of the SDK, by default with the admin token. Faults hit all clients of one name alike. */
  client(name?: string, options?: ClientOptions): Client
  /** Waits for a leader that reaches a majority. Rejects after 30 s. */
  leader(): Promise<string>
  /** Waits until every node that reaches the leader serves and has caught up. Rejects after 30 s. */
  ready(): Promise<void>

  /** Ends a node as SIGKILL does. Its disk stays. */
  kill(node: string): Promise<void>
  /** Kills a node if it runs, and starts it. Waits until it serves, unless a fault prevents that. */
  restart(node: string): Promise<void>
  /** Freezes a node as SIGSTOP does. Its connections stay open. */
  pause(node: string): void
  resume(node: string): void
  /**
   * Cuts the links between groups of nodes and clients. Those in no group keep all links. A single group is cut off from all others.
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
   * Lets the next write of a client, or through a node, take effect, and closes its connection instead of responding. Without a
   * name it is the next write of any client. The SDK retries such a write safely. With `for`, all writes lose their responses for that
   * long, so a time above the client's timeout causes `outcome-unknown`.
   */
  loseResponse(name?: string, options?: { readonly for?: Duration | undefined }): void
  /** Makes a node's disk report no free space, and waits until the cluster knows. A majority of full disks causes `storage-full`. */
  fillDisk(node: string): Promise<void>
  /** Undoes all faults, starts killed nodes, and ends the random faults. `ready` waits for the recovery. */
  heal(): void

  /** Lets time pass, with every heartbeat, timer and lock renewal. */
  advance(duration: Duration): Promise<void>
  /** Skips time, as if all machines had been suspended. Keys, locks and tokens expire. */
  jump(duration: Duration): Promise<void>
  /** The time of the cluster, in milliseconds since 1970. */
  now(): number
  /** A number from 0 up to but not including 1. The sequence depends only on the seed. */
  random(): number
  /** The faults and changes of leader so far. */
  story(): readonly StoryEntry[]
}

export type Addresses = {
  /** The REST URL of each node. */
  readonly endpoints: readonly string[]
  /** Leads to a running node, with the admin token and the store `default`. */
  readonly redisUrl: string
  /** The same for each node. */
  readonly redisUrls: readonly string[]
}

/** A cluster in real time, on ports of 127.0.0.1. */
export interface RunningCluster extends Cluster, Addresses, AsyncDisposable {
  /** The ports of a named client, so that faults can hit one program in any language. */
  addresses(client: string): Addresses
  /** Closes the nodes, the ports and the clients of `client()`. Closing twice is harmless. */
  close(): Promise<void>
}
