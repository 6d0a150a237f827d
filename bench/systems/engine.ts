// The interface of a measured system: how to start its nodes, and how to call them over HTTP.

import type { Command } from './processes.ts'

/** One HTTP request, without the node it goes to. */
export type Exchange = {
  readonly method: 'GET' | 'PUT' | 'POST' | 'DELETE'
  readonly path: string
  readonly headers: Readonly<Record<string, string>>
  readonly body?: Buffer
}

export type NodePlan = {
  readonly id: string
  /** The URL of the node's HTTP API. */
  readonly url: string
  readonly start: Command
}

/** The connection settings for a system's client library. `loads/client-worker.ts` reads them. */
export type ClientTarget =
  | {
      readonly type: 'trivet'
      readonly sdk: string
      /** The file of the `trivet` command. */
      readonly main: string
      readonly endpoints: readonly string[]
      readonly token: string
    }
  | { readonly type: 'etcd3' | 'nats'; readonly endpoints: readonly string[] }

/** A cluster that has been laid out in a directory and not yet started. */
export type ClusterLayout = {
  readonly nodes: readonly NodePlan[]
  /** Asks the node whether it is ready to serve. */
  isReady(url: string): Promise<boolean>
  /** The id of the node that leads, as this node sees it. */
  leader(url: string): Promise<string | undefined>
  client(urls: readonly string[]): ClientTarget
}

/** A cluster that also serves its keys over HTTP. */
export type Layout = ClusterLayout & {
  /** The number of snapshots that the node has installed since its process started. */
  snapshotsTaken(url: string): Promise<number>
  put(key: string, value: Buffer): Exchange
  get(key: string): Exchange
  /** The request that opens a watch stream for the key. */
  watch(key: string): Exchange
  /** Many puts in one request, at most 100, to fill a cluster fast. */
  putMany(pairs: readonly (readonly [key: string, value: Buffer])[]): Exchange
  /** The most keys per `putMany` with which a fill of 600,000 keys still outgrows the retained log. */
  readonly togetherBeyondLog: number
  /** Whether an answer of `putMany` with status 200 says that all were written. */
  tookAll(body: string): boolean
  /** The Redis address of each node, by node id. Absent if the system has no Redis protocol. */
  readonly redis?: ReadonlyMap<string, RedisTarget>
}

export type RedisTarget = { readonly port: number; readonly password: string }

export type Engine<L extends ClusterLayout = Layout> = {
  /** The system's name in the tables. */
  readonly name: string
  /** A program that takes the jobs of `loads/client-worker.ts`, for a system whose own client is written in Go. */
  readonly goClient?: string | undefined
  /** True for this checkout and for the baseline. */
  readonly isTrivet?: true
  readonly version: string
  /** Prepares the files of a cluster below the directory, with ports that are currently free. */
  layOut(directory: string, nodes: number, options?: LayoutOptions): Promise<L>
}

/** The other nodes dial `port`, and the node listens on `target`. */
export type RelayPorts = { readonly port: number; readonly target: number }

export type LayoutOptions = {
  /** Starts a relay in front of a node, for all traffic between nodes. Trivet and etcd support it. */
  readonly startRelay?: ((ports: RelayPorts) => Promise<void>) | undefined
  /** The number of Trivet's threads for clients, instead of its default. */
  readonly threads?: number | undefined
  /** Whether clients use TLS, with the certificate in `tls.ts`. Trivet and etcd support it. */
  readonly hasTls?: boolean | undefined
}
