// The files of `trivet dev`, which the first start creates and later starts reuse. This module also checks
// that the ports are free.

import { appendFile, mkdir, readFile, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { parseDocument } from 'yaml'

import { loadConfig } from '../../node/config/config.ts'
import { loadPeerKey } from '../../node/libp2p/peer-key.ts'
import { markSuffix } from '../../node/members/bootstrap-mark.ts'
import { parseToken } from '../client/connection.ts'
import { readIfExists } from '../input.ts'
import { newSecret, writeDurably } from '../server/new-files.ts'
import { checkCanListen } from '../server/ports.ts'
import { controlFileName } from './fault-channel.ts'
import {
  adminTokenVariable,
  checkRedisPorts,
  clusterFile,
  type DevOptions,
  type DevPlan,
  httpListenVariable,
  planCluster,
  portsOf,
  readPlan,
} from './plan.ts'

export type DevFiles = {
  readonly configPath: string
  readonly tokenPath: string
  /** The file with the process id of the `trivet dev` that uses this directory. */
  readonly pidPath: string
}

export function devFilesIn(data: string): DevFiles {
  return {
    configPath: join(data, 'cluster.yml'),
    tokenPath: join(data, 'admin.token'),
    pidPath: join(data, 'dev.pid'),
  }
}

/**
 * `cluster.yml` refers to environment variables that only the nodes' processes get. These placeholder values
 * let this process validate the file.
 */
const placeholderEnvironment = { [adminTokenVariable]: '-'.repeat(43), [httpListenVariable]: '127.0.0.1:1' }

/**
 * Returns the plan of the cluster to run, and whether its files exist already. Changes nothing. Rejects with
 * a message for the user.
 */
export async function findPlan(
  options: DevOptions,
): Promise<{ readonly plan: DevPlan; readonly hasClusterFile: boolean }> {
  const { configPath } = devFilesIn(options.data)
  const text = await readIfExists(configPath)
  if (text === undefined) return { plan: planCluster(options), hasClusterFile: false }
  // Validate the file now, because the user may have edited it, and otherwise every node would report the
  // same mistake.
  loadConfig(configPath, { ...process.env, ...placeholderEnvironment })
  return { plan: readPlan(text, configPath, options), hasClusterFile: true }
}

/** Rejects when one of the plan's ports is not available. Changes nothing. */
export async function checkPorts(plan: DevPlan, hasClusterFile: boolean, options: DevOptions): Promise<void> {
  const { configPath } = devFilesIn(options.data)
  checkRedisPorts(plan, options)
  const changeHint = `change it in ${configPath}`
  for (const { listenerName, host, port, portFlag } of portsOf(plan, options.host)) {
    const hints = hasClusterFile
      ? { portHint: changeHint, hostHint: changeHint }
      : { portHint: `choose others with ${portFlag}`, hostHint: 'choose another with --host' }
    await checkCanListen({ host, port }, listenerName, hints)
  }
  const { host, redisPort } = options
  if (redisPort === undefined) return
  const hints = { portHint: 'choose others with --redis-port', hostHint: 'choose another with --host' }
  for (const [index, { id }] of plan.nodes.entries())
    await checkCanListen({ host, port: redisPort + index }, `Redis protocol of ${id}`, hints)
}

/**
 * Keeps the cluster's secrets and data out of git. It names them one by one, because the directory may hold
 * the project's own files too. `cluster.yml` is among them, because it is useless without the secrets.
 */
export async function hideFromGit(plan: DevPlan, data: string): Promise<void> {
  const files = [
    '*.token',
    'admin.token.new',
    'cluster.yml',
    `cluster.yml${markSuffix}`,
    'dev.pid',
    controlFileName,
    'lock/',
  ]
  const path = join(data, '.gitignore')
  const text = await readIfExists(path)
  const missingLines = [
    ...(text === undefined ? ['.gitignore'] : []),
    ...files,
    ...plan.nodes.map(({ id }) => `${id}/`),
  ]
    .map((name) => `/${name}`)
    .filter((line) => !text?.split(/\r?\n/).includes(line))
  if (missingLines.length > 0)
    await appendFile(
      path,
      `${text ? '\n' : ''}# The secrets and data of trivet dev.\n${missingLines.join('\n')}\n`,
    )
}

/**
 * Creates the missing files: the admin token, the nodes' peer keys, and `cluster.yml`. Returns the admin's
 * secret.
 *
 * `cluster.yml` is written last, and atomically. If the first start is interrupted, that file is missing, so
 * the next start completes the other files.
 */
export async function createMissingFiles(
  plan: DevPlan,
  hasClusterFile: boolean,
  options: DevOptions,
): Promise<string> {
  const { configPath, tokenPath } = devFilesIn(options.data)
  await mkdir(options.data, { recursive: true, mode: 0o700 })
  const text = (await readIfExists(tokenPath))?.trim() ?? ''
  const existingSecret = text === '' ? undefined : parseToken(text, `The token file ${tokenPath}`)
  if (hasClusterFile) {
    if (existingSecret !== undefined) return existingSecret
    throw new Error(
      `${tokenPath} is missing, and with it the only copy of the admin's secret of this cluster: put it back, or choose another --data. Without a token, "trivet backup FILE --data ${plan.nodes[0]?.data}" can still save the keys of that node.`,
    )
  }
  const secret = existingSecret ?? newSecret()
  if (existingSecret === undefined) await writeDurably(tokenPath, `${secret}\n`, 0o600)
  const peerIds: string[] = []
  for (const node of plan.nodes) peerIds.push((await loadPeerKey(node.data)).peer)
  // Whoever has deleted `cluster.yml` wants a new cluster. Nodes that still have data leave the mark again.
  await rm(configPath + markSuffix, { force: true })
  await writeDurably(configPath, clusterFile(plan, options, peerIds), 0o644)
  return secret
}

/** Adds origins to `http.cors.origins` of the file, and keeps its comments. */
export async function allowOrigins(configPath: string, origins: readonly string[]): Promise<void> {
  const document = parseDocument(await readFile(configPath, 'utf8'))
  const allowedOrigins: readonly string[] = document.toJS().http?.cors?.origins ?? []
  if (origins.every((origin) => allowedOrigins.includes(origin))) return
  // An empty `http:` is null in YAML, and no key can be added to null.
  if (!document.get('http')) document.delete('http')
  document.setIn(['http', 'cors'], { origins: [...new Set([...allowedOrigins, ...origins])] })
  await writeDurably(configPath, document.toString({ lineWidth: 0 }), 0o644)
}
