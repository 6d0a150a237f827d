// Reads the section `nodes` of the configuration file: each node's name and key, the addresses at which
// others reach it, and the addresses on which it listens.

import { resolve } from 'node:path'
import { isName } from '../../store/model/names.ts'
import { firstSeed, isPeerId, peerOfSeed } from '../libp2p/peer-key.ts'
import {
  type HostAndPort,
  isHttpAddress,
  isLoopback,
  isPeerAddress,
  isReachableFrom,
  multiaddrTarget,
  parseAddress,
  parseHostAndPort,
} from '../model/addresses.ts'
import {
  type ConfigReader,
  type ConfigValue,
  pathOfEarlierDuplicate,
  type TextRule,
} from './config-reader.ts'
import type { ClusterSecret } from './config-stores.ts'

/** One node of the configuration file, with all defaults filled in. */
export type NodeConfig = {
  readonly id: string
  /** The address at which clients reach the node, without a path: `http://127.0.0.1:7001`. */
  readonly http: string
  /** The multiaddr at which peers reach the node. */
  readonly p2p: string
  /**
   * The node's libp2p peer id. If the file gives none, this is the id of a key that is derived from the
   * cluster's secret.
   */
  readonly peer: string
  /**
   * Returns the seed of the node's initial private key, which is derived from the cluster's secret. Undefined
   * if the file gives a peer id. The seed is wrapped in a function so that logging this object cannot reveal
   * it.
   */
  readonly firstSeed: (() => Uint8Array) | undefined
  /** The absolute path of the node's data directory. */
  readonly data: string
  /** The addresses on which the node listens. */
  readonly listen: {
    readonly http: HostAndPort
    readonly p2p: string
    /** The address for Redis clients. If it is undefined, the node does not serve the Redis protocol. */
    readonly redis: HostAndPort | undefined
  }
}

type NodesInput = {
  readonly nodes: ConfigValue
  readonly listen: ConfigValue
  readonly configDirectory: string
  readonly hasTls: boolean
  readonly insecureBeyondLoopback: boolean
  readonly cluster: string | undefined
  /** The cluster's secret, from which each node's initial private key is derived. */
  readonly secret: ClusterSecret
}

type ParsedNode = {
  readonly config: NodeConfig
  readonly fields: { readonly http: ConfigValue; readonly p2p: ConfigValue }
}

type ListenAddresses = {
  readonly http: { readonly field: ConfigValue; readonly address: HostAndPort } | undefined
  readonly redis: { readonly field: ConfigValue; readonly address: HostAndPort } | undefined
  readonly p2p: string | undefined
}

const maxNodes = 100

const multiaddrRule: TextRule = { expected: 'a multiaddr like /ip4/127.0.0.1/tcp/7101', test: isPeerAddress }

const urlRule: TextRule = {
  expected: 'an address like http://127.0.0.1:7001, without a path',
  test: isHttpAddress,
}

const peerRule: TextRule = { expected: 'a peer id like 12D3KooW..., of an Ed25519 key', test: isPeerId }

const dataRule: TextRule = { expected: 'the path of a directory', test: (text) => text !== '' }

/** Returns the valid nodes, and reports an error to `reader` for each invalid node. */
export function readNodes(reader: ConfigReader, input: NodesInput): readonly NodeConfig[] {
  const listen = readListen(reader, input.listen)
  const entries = reader.entries(input.nodes)
  if (entries === undefined) return []
  if (entries.length === 0 || entries.length > maxNodes) {
    reader.addError(input.nodes, `expected 1 to ${maxNodes} nodes, found ${entries.length}`)
  }
  const inputForEachNode = { ...input, parsedListen: listen, pathsByUniqueValue: new Map<string, string>() }
  const nodes: ParsedNode[] = []
  for (const [id, field] of entries) {
    if (!isName(id)) {
      reader.addError(
        field,
        `expected a node id of lower-case letters, digits, - and _, found ${JSON.stringify(id)}`,
      )
    }
    const node = readNode(reader, id, field, inputForEachNode)
    if (node !== undefined) nodes.push(node)
  }
  for (const node of nodes) checkReachable(reader, node, nodes)
  return nodes.map(({ config }) => config)
}

/**
 * Reports an error if a node advertises an address that the other nodes cannot reach. The error blocks the
 * bootstrap of a new cluster, but a node of an existing cluster still starts.
 */
function checkReachable(reader: ConfigReader, node: ParsedNode, nodes: readonly ParsedNode[]): void {
  for (const field of ['http', 'p2p'] as const) {
    const otherAddresses = nodes.filter((other) => other !== node).map((other) => other.config[field])
    const { id, [field]: address } = node.config
    if (isReachableFrom(otherAddresses, address)) continue
    const text = `expected an address where the other nodes reach ${id}, found ${address}; to listen there, set listen.${field}`
    reader.addBootstrapError(node.fields[field], text)
  }
}

function readNode(
  reader: ConfigReader,
  id: string,
  field: ConfigValue,
  input: NodesInput & {
    readonly parsedListen: ListenAddresses
    readonly pathsByUniqueValue: Map<string, string>
  },
): ParsedNode | undefined {
  const fields = reader.fields(field, ['http', 'p2p', 'peer', 'data', 'listen'])
  if (fields === undefined) return undefined
  const parsedListen = reader.isPresent(fields.listen)
    ? readListen(reader, fields.listen)
    : input.parsedListen
  const url = reader.text(fields.http, urlRule)
  const p2p = reader.text(fields.p2p, multiaddrRule)
  const { peer, seed } = readPeer(reader, fields.peer, { ...input, id })
  const data = reader.text(fields.data, dataRule)
  const checkUnique = (field: ConfigValue, text: string | undefined, value = text) => {
    const earlierPath = pathOfEarlierDuplicate(input.pathsByUniqueValue, value, field)
    if (earlierPath !== undefined)
      reader.addError(field, `expected a unique value, found that of ${earlierPath}: ${JSON.stringify(text)}`)
  }
  checkUnique(fields.p2p, p2p, p2p === undefined ? undefined : multiaddrTarget(p2p))
  checkUnique(fields.peer, peer)
  const address = url === undefined ? undefined : parseAddress(url)
  if (address === undefined) return undefined
  checkUnique(fields.http, address.origin, `${address.host}:${address.port}`)
  checkScheme(reader, fields.http, { ...input, parsedListen, isHttps: address.isHttps })
  const http = parsedListen.http?.address ?? address
  checkTlsBeyondLoopback(reader, parsedListen.http?.field ?? fields.http, { ...input, host: http.host })
  const { redis } = parsedListen
  if (redis !== undefined) checkTlsBeyondLoopback(reader, redis.field, { ...input, host: redis.address.host })
  if (p2p === undefined || peer === undefined || data === undefined) return undefined
  const config = {
    id,
    http: address.origin,
    p2p,
    peer,
    firstSeed: seed && (() => seed),
    data: resolve(input.configDirectory, data),
    listen: {
      http: { host: http.host, port: http.port },
      p2p: parsedListen.p2p ?? p2p,
      redis: redis?.address,
    },
  }
  return { config, fields }
}

/**
 * Returns the peer id that the configuration file gives for the node. Without one, derives the peer id from
 * the cluster's secret. The file takes precedence, because a node that was replaced has a new, random key.
 */
function readPeer(
  reader: ConfigReader,
  field: ConfigValue,
  { id, cluster, secret }: Pick<NodesInput, 'cluster' | 'secret'> & { readonly id: string },
): { readonly peer: string | undefined; readonly seed?: Uint8Array } {
  if (reader.isPresent(field)) return { peer: reader.text(field, peerRule) }
  if (secret.type === 'absent')
    reader.addExpectedError(field, 'a peer id, or a secret of the cluster that gives each node its key')
  if (secret.type !== 'valid') return { peer: undefined }
  const seed = firstSeed(secret.text, { cluster: cluster ?? '', id })
  return { peer: peerOfSeed(seed), seed }
}

/**
 * Checks that the scheme of an address matches the setting `tls`. An https address without `tls` works only
 * with a proxy in front of the node.
 */
function checkScheme(
  reader: ConfigReader,
  field: ConfigValue,
  input: { readonly isHttps: boolean; readonly hasTls: boolean; readonly parsedListen: ListenAddresses },
): void {
  if (input.hasTls && !input.isHttps) {
    reader.addError(field, 'expected an https:// address because tls is set, found http://')
  }
  if (!input.hasTls && input.isHttps && input.parsedListen.http === undefined) {
    reader.addError(
      field,
      'expected tls, or listen.http for a proxy that ends it, because this address is https://; found neither',
    )
  }
}

function checkTlsBeyondLoopback(
  reader: ConfigReader,
  field: ConfigValue,
  input: { readonly host: string; readonly hasTls: boolean; readonly insecureBeyondLoopback: boolean },
): void {
  if (input.hasTls || input.insecureBeyondLoopback || isLoopback(input.host)) return
  const text = `${field.path}: expected tls, or http.insecureBeyondLoopback: true, to listen beyond loopback, found neither for ${input.host}`
  // The top-level `listen.http` applies to all nodes, so report its error only once.
  if (!reader.errors.some((error) => error.startsWith(text))) {
    reader.addError(field, text.slice(field.path.length + 2))
  }
}

function readListen(reader: ConfigReader, section: ConfigValue): ListenAddresses {
  const fields = reader.section(section, ['http', 'p2p', 'redis'])
  const readAddress = (field: ConfigValue) => {
    const hostAndPort = reader.optional(field, 'host and port, like 0.0.0.0:7001', parseHostAndPort)
    return hostAndPort === undefined ? undefined : { field, address: hostAndPort }
  }
  const p2p = reader.isPresent(fields.p2p) ? reader.text(fields.p2p, multiaddrRule) : undefined
  return { http: readAddress(fields.http), redis: readAddress(fields.redis), p2p }
}
