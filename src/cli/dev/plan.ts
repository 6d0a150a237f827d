// Describes the cluster that `trivet dev` runs. The first start derives this plan from the flags. Later
// starts read it from `cluster.yml`.

import { basename, join } from 'node:path'
import { Document, isMap, parse } from 'yaml'
import { tcpAddress } from '../server/ports.ts'

/** How long the store `default` keeps its history in a cluster that `trivet dev` or `trivet init` creates. */
export const defaultHistory = '24h'

export type DevOptions = {
  /** How long the store `default` of a new cluster keeps its history, such as `24h`. */
  readonly history?: string
  readonly nodes: number
  readonly data: string
  readonly httpPort: number
  readonly p2pPort: number
  /**
   * The first node serves the Redis protocol on this port, the second on the next one, and so on. By default
   * no node serves it.
   */
  readonly redisPort?: number
  readonly host: string
  /** The names of the flags that the user has typed, as opposed to flags that have their default. */
  readonly typedFlags: ReadonlySet<string>
}

export type DevNode = {
  readonly id: string
  /** The address that clients use. */
  readonly http: string
  readonly p2p: string
  readonly data: string
}

export type DevPlan = {
  readonly nodes: readonly DevNode[]
  /**
   * Whether the nodes listen on a different address from the one that clients use, such as `0.0.0.0`. Each
   * node then gets its listen address from an environment variable.
   */
  readonly hasSeparateListenAddress: boolean
}

/**
 * The environment variable with a node's HTTP listen address, if that differs from the address for clients.
 */
export const httpListenVariable = 'TRIVET_HTTP_LISTEN'

/**
 * The environment variable that passes the admin's secret to the nodes, so that no configuration file
 * contains it.
 */
export const adminTokenVariable = 'TRIVET_ADMIN_TOKEN'

export function isLoopback(host: string): boolean {
  return host === 'localhost' || host === '::1' || /^127(\.\d{1,3}){3}$/.test(host)
}

function isWildcard(host: string): boolean {
  return host === '0.0.0.0' || host === '::'
}

function hostInUrl(host: string): string {
  return host.includes(':') ? `[${host}]` : host
}

/** The plan for a first start. Throws for flags that contradict each other. */
export function planCluster(options: DevOptions): DevPlan {
  const { nodes: nodeCount, httpPort, p2pPort, host } = options
  const highestPort = Math.max(httpPort, p2pPort) + nodeCount - 1
  if (highestPort > 65_535) {
    throw new Error(
      `${nodeCount} nodes need ports up to ${highestPort}, but there are only 65535: lower --http-port or --p2p-port.`,
    )
  }
  if (Math.abs(httpPort - p2pPort) < nodeCount) {
    throw new Error(
      `--http-port ${httpPort} and --p2p-port ${p2pPort} overlap: ${nodeCount} nodes need ${nodeCount} consecutive ports for each.`,
    )
  }
  const clientHost = isWildcard(host) ? '127.0.0.1' : hostInUrl(host)
  const nodes = Array.from({ length: nodeCount }, (_, index) => ({
    id: `n${index + 1}`,
    http: `http://${clientHost}:${httpPort + index}`,
    // Peers listen on loopback only, because all nodes run on this machine.
    p2p: `/ip4/127.0.0.1/tcp/${p2pPort + index}`,
    data: join(options.data, `n${index + 1}`),
  }))
  return { nodes, hasSeparateListenAddress: isWildcard(host) }
}

/**
 * Returns the text of `cluster.yml` for a plan. Its paths are relative to the file, so that the directory can
 * be moved. `peerIds` has the nodes' peer ids, in the plan's order.
 */
export function clusterFile(plan: DevPlan, options: DevOptions, peerIds: readonly string[]): string {
  const nodes = plan.nodes.map(({ id, http, p2p, data }, index) => [
    id,
    { http, p2p, peer: peerIds[index], data: `./${basename(data)}` },
  ])
  const document = new Document({
    cluster: 'dev',
    nodes: Object.fromEntries(nodes),
    ...(plan.hasSeparateListenAddress ? { listen: { http: `\${${httpListenVariable}}` } } : {}),
    http: {
      ...(isLoopback(options.host) ? {} : { insecureBeyondLoopback: true }),
      openToLoopback: true,
    },
    stores: { default: { history: options.history } },
    tokens: [{ name: 'admin', admin: true, secret: `\${${adminTokenVariable}}` }],
  })
  document.commentBefore = ' Made by `trivet dev`, which uses it as it is when it is started again.'
  const nodesSection = document.get('nodes')
  if (isMap(nodesSection)) for (const { value } of nodesSection.items) if (isMap(value)) value.flow = true
  return document.toString({ lineWidth: 0 })
}

/**
 * Reads the plan from an existing `cluster.yml`. Throws when `trivet dev` cannot run it. Also throws when a
 * given flag contradicts the file, because flags cannot change a cluster that exists.
 */
export function readPlan(text: string, path: string, options: DevOptions): DevPlan {
  const fileContent: unknown = parse(text)
  const nodeEntries = Object.entries(fieldOf(fileContent, 'nodes') ?? {})
  const nodes = nodeEntries.map(([id, node]) => {
    const http = fieldOf(node, 'http')
    const p2p = fieldOf(node, 'p2p')
    if (typeof http !== 'string' || typeof p2p !== 'string') {
      throw new Error(`${path} names no http and p2p address for the node ${id}: trivet dev cannot run it.`)
    }
    return { id, http, p2p, data: join(options.data, id) }
  })
  const hasSeparateListenAddress =
    fieldOf(fieldOf(fileContent, 'listen'), 'http') === `\${${httpListenVariable}}`
  if (nodes.length === 0) throw new Error(`${path} names no nodes: trivet dev cannot run it.`)
  refuseConflictingFlags(nodes, hasSeparateListenAddress, path, options)
  return { nodes, hasSeparateListenAddress }
}

function refuseConflictingFlags(
  nodes: readonly DevNode[],
  hasSeparateListenAddress: boolean,
  path: string,
  options: DevOptions,
): void {
  const mismatchError = (flag: string, existingSettingText: string): Error =>
    new Error(
      `${path} was made ${existingSettingText}, so --${flag} cannot change it: leave the flag out, or choose another --data.`,
    )
  const { typedFlags } = options
  const [firstNode] = nodes
  if (typedFlags.has('nodes') && options.nodes !== nodes.length)
    throw mismatchError('nodes', `for ${nodes.length} nodes`)
  const { port: httpPort, hostname } = URL.parse(firstNode?.http ?? '') ?? { port: '', hostname: '' }
  if (typedFlags.has('httpPort') && Number(httpPort) !== options.httpPort) {
    throw mismatchError('http-port', `with HTTP ports from ${httpPort} on`)
  }
  const p2pPort = tcpAddress(firstNode?.p2p ?? '')?.port ?? 0
  if (typedFlags.has('p2pPort') && p2pPort !== options.p2pPort)
    throw mismatchError('p2p-port', `with libp2p ports from ${p2pPort} on`)
  const isSameHost = hostname === hostInUrl(options.host)
  const canListenOnGivenHost =
    hasSeparateListenAddress && (isWildcard(options.host) || isLoopback(options.host))
  if (typedFlags.has('host') && !isSameHost && !canListenOnGivenHost)
    throw mismatchError('host', `for the host ${hostname}`)
}

/**
 * Lists the ports that a plan needs. Each entry has the listener's name, its host, and the flag that changes
 * the port.
 */
export function portsOf(
  plan: DevPlan,
  host: string,
): readonly {
  readonly listenerName: string
  readonly host: string
  readonly port: number
  readonly portFlag: string
}[] {
  return plan.nodes.flatMap((node) => {
    const url = URL.parse(node.http)
    const p2p = tcpAddress(node.p2p)
    const listenHost = plan.hasSeparateListenAddress ? host : (url?.hostname ?? '').replace(/^\[|\]$/g, '')
    return [
      {
        listenerName: `HTTP of ${node.id}`,
        host: listenHost,
        port: Number(url?.port),
        portFlag: '--http-port',
      },
      ...(p2p === undefined
        ? []
        : [{ listenerName: `libp2p of ${node.id}`, ...p2p, portFlag: '--p2p-port' }]),
    ]
  })
}

/**
 * Throws if a Redis port is also an HTTP or libp2p port of the plan. Otherwise the node would fail at its
 * start, and wrongly report that another process uses the port.
 */
export function checkRedisPorts(plan: DevPlan, { redisPort, host }: DevOptions): void {
  if (redisPort === undefined) return
  for (const usedPort of portsOf(plan, host)) {
    const node = plan.nodes[usedPort.port - redisPort]
    if (node === undefined || (usedPort.host !== host && !isWildcard(host))) continue
    throw new Error(
      `--redis-port ${redisPort} gives ${node.id} the port ${usedPort.port}, but the ${usedPort.listenerName} needs it: choose another.`,
    )
  }
}

/** The environment variables for a node, in addition to those of this process. */
export function environmentOf(
  plan: DevPlan,
  node: DevNode,
  host: string,
  secret: string,
): Readonly<Record<string, string>> {
  const port = URL.parse(node.http)?.port ?? ''
  return {
    [adminTokenVariable]: secret,
    ...(plan.hasSeparateListenAddress ? { [httpListenVariable]: `${hostInUrl(host)}:${port}` } : {}),
  }
}

function fieldOf(container: unknown, name: string): unknown {
  return typeof container === 'object' && container !== null ? Reflect.get(container, name) : undefined
}
