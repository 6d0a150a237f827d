// `trivet init`: creates the files for a cluster on several machines. `trivet deploy` or the operator
// copies them to the machines.

import { existsSync } from 'node:fs'
import { chmod, mkdir, mkdtemp, readdir, rename, rm } from 'node:fs/promises'
import { isIPv4, isIPv6 } from 'node:net'
import { basename, dirname, join, resolve } from 'node:path'
import { Document } from 'yaml'
import { loadPeerKey } from '../../node/libp2p/peer-key.ts'
import { markSuffix } from '../../node/members/bootstrap-mark.ts'
import { isLoopback, isReachableFrom, multiaddrHost } from '../../node/model/addresses.ts'
import { checkFileSystem } from '../../node/storage/file-system.ts'
import { withoutSecrets } from '../../protocol/secret.ts'
import { shellWord } from '../../protocol/shell-word.ts'
import { hasCode } from '../../store/disk/disk.ts'
import { isDisplayName, isName } from '../../store/model/names.ts'
import { isSshDestination, listInDeployFile } from '../deploy/deploy-file.ts'
import { adminTokenVariable, defaultHistory } from '../dev/plan.ts'
import { shortPath } from '../shell.ts'
import { newSecret, writeDurably } from './new-files.ts'

export type InitOptions = {
  /** The nodes, each in the form `n1=host1` or `n1=user@host1`. */
  readonly nodes: readonly string[]
  readonly directory: string
  readonly cluster: string
  readonly httpPort: number
  readonly p2pPort: number
  /** Whether the nodes serve HTTPS, with `tls.crt` and `tls.key` next to `cluster.yml`. */
  readonly tls: boolean
  readonly insecureBeyondLoopback: boolean
}

export type PlannedNode = {
  readonly id: string
  readonly host: string
  /** The destination of ssh. */
  readonly ssh: string
  readonly http: string
  readonly p2p: string
}

/**
 * Atomically creates a directory with `cluster.yml`, `deploy.yml`, `admin.token`, and a folder with each node's key.
 * Returns the next steps as text. Rejects with a message for the user. Never changes an existing file.
 */
export async function init(options: InitOptions): Promise<string> {
  if (!isDisplayName(options.cluster))
    throw new Error('--cluster must be 1 to 63 printable ASCII characters, without a space at either end.')
  const nodes = planNodes(options)
  const directory = resolve(options.directory)
  await refuseNonEmptyDirectory(directory, options.directory)
  await mkdir(dirname(directory), { recursive: true })
  const draftDirectory = await mkdtemp(join(dirname(directory), `.${basename(directory)}-`))
  try {
    await checkFileSystem(draftDirectory, '--directory')
    const peerIds: string[] = []
    for (const { id } of nodes) peerIds.push((await loadPeerKey(join(draftDirectory, id))).peer)
    await writeDurably(join(draftDirectory, 'admin.token'), `${newSecret()}\n`, 0o600)
    await writeDurably(join(draftDirectory, 'cluster.yml'), clusterFileText(nodes, peerIds, options), 0o644)
    await listInDeployFile(draftDirectory, nodes, { bootstrap: true })
    await keepSecretsOutOfGit(draftDirectory)
    await chmod(draftDirectory, 0o700)
    // The rename fails if the target directory is no longer empty, so no file is overwritten.
    await rename(draftDirectory, directory)
  } catch (error) {
    await rm(draftDirectory, { recursive: true, force: true })
    throw error
  }
  return nextStepsText(nodes, options)
}

/** Leaves an existing `.gitignore` alone. The folders have the nodes' keys, and in a rehearsal their data. */
export async function keepSecretsOutOfGit(directory: string): Promise<void> {
  const path = join(directory, '.gitignore')
  if (!existsSync(path)) await writeDurably(path, `*.token\n*.key\n*${markSuffix}\n/*/\n`, 0o644)
}

/** Rejects when the directory exists and is not empty. */
async function refuseNonEmptyDirectory(directory: string, displayPath: string): Promise<void> {
  const existingFiles = await readdir(directory).catch((error: unknown) => {
    if (hasCode(error, 'ENOENT')) return []
    throw error
  })
  if (existingFiles.length > 0)
    throw new Error(
      `${displayPath} is not empty, and trivet init never overwrites files: choose another --directory.`,
    )
}

/**
 * Computes the nodes' addresses. Nodes on the same loopback address get consecutive ports. Throws if an
 * address cannot be used.
 */
export function planNodes(options: Omit<InitOptions, 'directory' | 'cluster'>): readonly PlannedNode[] {
  const { httpPort, p2pPort, tls, insecureBeyondLoopback } = options
  if (httpPort === p2pPort)
    throw new Error(`HTTP and libp2p cannot share port ${httpPort}: change --http-port or --p2p-port.`)
  const nodes: PlannedNode[] = []
  for (const text of options.nodes) {
    const { id, host } = planNode(text, options)
    if (nodes.some((one) => one.id === id))
      throw new Error(`${id} is given twice: each node needs a name of its own.`)
    const earlierNodesOnHost = nodes.filter((one) => one.host === host).length
    if (earlierNodesOnHost > 0 && !isLoopback(host))
      throw new Error(
        `${host} is given twice: each node needs a machine of its own, except in a rehearsal on 127.0.0.1.`,
      )
    if (
      earlierNodesOnHost >= Math.abs(httpPort - p2pPort) ||
      Math.max(httpPort, p2pPort) + earlierNodesOnHost > 65_535
    )
      throw new Error(
        `The nodes on ${host} take consecutive ports, and ${id} finds none: change --http-port or --p2p-port.`,
      )
    nodes.push(
      planNode(text, { tls, httpPort: httpPort + earlierNodesOnHost, p2pPort: p2pPort + earlierNodesOnHost }),
    )
  }
  for (const { id, host, http } of nodes) {
    const otherAddresses = nodes.filter((one) => one.id !== id).map((one) => one.http)
    if (!isReachableFrom(otherAddresses, http))
      throw new Error(`${host} is not reachable from other machines: give ${id} an address that is.`)
    if (tls || insecureBeyondLoopback || isLoopback(host)) continue
    throw new Error(
      `Clients of ${host} would send their tokens in the clear: give --tls for HTTPS, or --insecure-beyond-loopback where TLS ends at a ` +
        'proxy or mesh.',
    )
  }
  return nodes
}

type PortOptions = Pick<InitOptions, 'httpPort' | 'p2pPort' | 'tls'>

function planNode(text: string, { httpPort, p2pPort, tls }: PortOptions): PlannedNode {
  const equalsIndex = text.indexOf('=')
  const id = text.slice(0, Math.max(0, equalsIndex))
  const ssh = text.slice(equalsIndex + 1)
  const host = ssh.slice(ssh.lastIndexOf('@') + 1)
  if (!isName(id)) {
    throw new Error(
      `A node must be NAME=HOST, such as n1=host1, with only lower-case ASCII letters, digits, - and _ in its name; found ${JSON.stringify(text)}.`,
    )
  }
  const multiaddrProtocol = isIPv4(host) ? 'ip4' : isIPv6(host) ? 'ip6' : 'dns4'
  const p2p = `/${multiaddrProtocol}/${host}/tcp/${p2pPort}`
  if (multiaddrHost(p2p) === undefined) {
    throw new Error(
      `${JSON.stringify(withoutSecrets(host))} is neither a host name nor an IP address; ports are given with --http-port and --p2p-port.`,
    )
  }
  if (!isSshDestination(ssh))
    throw new Error(`${JSON.stringify(ssh)} is not an ssh destination: write it like ${id}=admin@${host}.`)
  const http = `${tls ? 'https' : 'http'}://${isIPv6(host) ? `[${host}]` : host}:${httpPort}`
  return { id, host, ssh, http, p2p }
}

/** The section `listen` of `cluster.yml`. */
export type Listen = { readonly http?: unknown; readonly p2p?: unknown }

/**
 * A node that is given by name must listen on 0.0.0.0. Many systems resolve their own name to a loopback
 * address, where other machines cannot reach the node.
 */
function isHostName(host: string): boolean {
  return !isIPv4(host) && !isIPv6(host) && !isLoopback(host)
}

function wildcardAddresses({ http, p2p }: PlannedNode): Listen {
  return { http: `0.0.0.0:${http.split(':').at(-1)}`, p2p: `/ip4/0.0.0.0/tcp/${p2p.split('/').at(-1)}` }
}

/**
 * Returns a node's entry in `cluster.yml`. It has a `listen` of its own if the `shared` one does not fit: a
 * name needs 0.0.0.0, and that accepts no IPv6 connections. It then repeats the rest of `shared`, which it hides.
 */
export function nodeEntry(node: PlannedNode, peer: string | undefined, shared: Listen | undefined): object {
  const { id, host, http, p2p } = node
  const entry = { http, p2p, peer, data: `./${id}` }
  if (isHostName(host) && (shared?.http === undefined || shared.p2p === undefined))
    return { ...entry, listen: { ...wildcardAddresses(node), ...shared } }
  if (isIPv6(host) && String(shared?.p2p).startsWith('/ip4/0.0.0.0/'))
    return { ...entry, listen: { ...shared, http: http.replace(/^https?:\/\//, ''), p2p } }
  return entry
}

function clusterFileText(
  nodes: readonly PlannedNode[],
  peerIds: readonly string[],
  options: InitOptions,
): string {
  const { cluster, tls, insecureBeyondLoopback } = options
  const namedNode = nodes.find(({ host }) => isHostName(host))
  const listen = namedNode && wildcardAddresses(namedNode)
  const nodeEntries = nodes.map((node, index) => [node.id, nodeEntry(node, peerIds[index], listen)])
  const document = new Document({
    cluster,
    nodes: Object.fromEntries(nodeEntries),
    ...(listen && { listen }),
    ...(tls ? { tls: { cert: './tls.crt', key: './tls.key' } } : {}),
    ...(insecureBeyondLoopback ? { http: { insecureBeyondLoopback } } : {}),
    stores: { default: { history: defaultHistory } },
    tokens: [{ name: 'admin', admin: true, secret: `\${${adminTokenVariable}}` }],
  })
  document.commentBefore =
    ' Made by `trivet init`: the same file on every machine, with paths relative to it. The package has a cluster.yml with every setting.'
  return document.toString({ lineWidth: 0 })
}

function nextStepsText(nodes: readonly PlannedNode[], options: InitOptions): string {
  return [
    `${shortPath(options.directory)} has cluster.yml, admin.token and a folder with its key for each node.`,
    "Keep admin.token, because it is the only copy of the admin's secret.",
    '',
    ...startLines(nodes, { ...options, variables: `${adminTokenVariable}="$(cat admin.token)" ` }),
  ].join('\n')
}

/** Says how to start new nodes: with `trivet deploy`, or in a rehearsal by hand. `variables` precedes each command. */
export function startLines(
  nodes: readonly PlannedNode[],
  {
    directory,
    tls,
    variables = '',
  }: Pick<InitOptions, 'directory' | 'tls'> & { readonly variables?: string },
): readonly string[] {
  const flag =
    resolve(directory) === resolve('cluster') ? '' : ` --directory ${shellWord(shortPath(directory))}`
  if (nodes.some(({ host }) => !isLoopback(host)))
    return [
      `Next, install and start the ${nodes.length > 1 ? 'nodes' : 'node'} over ssh:`,
      `  trivet deploy${flag}`,
    ]
  return [
    ...(tls ? ["Put each node's certificate and key beside its cluster.yml, as tls.crt and tls.key."] : []),
    `Start each node in ${shortPath(directory)}:`,
    ...nodes.map(({ id, host }) => `  ${host}: ${variables}trivet start --config cluster.yml --node ${id}`),
  ]
}
