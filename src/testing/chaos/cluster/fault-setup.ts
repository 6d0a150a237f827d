// Configures the nodes of a cluster for fault injection: listeners behind proxies, an adjustable clock, and
// the disk hook. It also declares the stores and the token that the clients of a chaos run use.

import { extname } from 'node:path'
import { pathToFileURL } from 'node:url'
import { leasedStore, orderedStoreName, storeName } from '../clients/keys.ts'
import { host, type LocalNode } from './local-nodes.ts'

export type FaultOptions = {
  /** The seed for the jitter of the proxies. */
  readonly seed: number
  /** The path of the library that intercepts disk calls, if it could be built. */
  readonly diskHookPath?: string | undefined
}

/** Returns the `cluster.yml` syntax that refers to an environment variable. */
function variableReference(name: string): string {
  return `\${${name}}`
}

export const adminToken = { name: 'admin', admin: true, secret: variableReference('TRIVET_ADMIN_TOKEN') }

export const runTokenName = 'chaos'

/** The settings that a cluster with fault injection adds to its `cluster.yml`. */
export const faultSettings = {
  cluster: 'chaos',
  listen: {
    http: variableReference('CHAOS_HTTP'),
    p2p: variableReference('CHAOS_P2P'),
    redis: variableReference('CHAOS_REDIS'),
  },
  http: { shutdownDelay: '200ms' },
  stores: {
    default: {},
    [leasedStore.name]: { maxKeys: leasedStore.maxKeys },
    [orderedStoreName]: {},
    [storeName]: { history: '20s', historyBytes: 32 * 2 ** 20 },
  },
  tokens: [
    { ...adminToken, name: runTokenName },
    { name: 'aborting', stores: [storeName], secret: variableReference('CHAOS_ABORTING_TOKEN') },
  ],
}

/**
 * The environment variables of a node's process. The user's own Trivet variables are removed, because they
 * would override the settings of the run.
 */
export function faultEnvironment(
  node: LocalNode,
  {
    main,
    diskHookPath,
    abortingClientsToken,
  }: FaultOptions & { readonly main: string; readonly abortingClientsToken: string },
): NodeJS.ProcessEnv {
  const inheritedVariables = Object.entries(process.env).filter(
    ([name]) => !/^(TRIVET_|VITEST|NODE_OPTIONS)/.test(name),
  )
  const preloadUrl = new URL(`../testing/chaos/cluster/node-preload${extname(main)}`, pathToFileURL(main))
  return {
    ...Object.fromEntries(inheritedVariables),
    ...(diskHookPath !== undefined && { LD_PRELOAD: diskHookPath, CHAOS_DISK: node.disk.path }),
    NODE_OPTIONS: `--import=${preloadUrl}`,
    CHAOS_ID: node.id,
    CHAOS_CLOCK: node.clockOffsetFile,
    CHAOS_HTTP: `${host}:${node.httpPort}`,
    CHAOS_P2P: `/ip4/${host}/tcp/${node.p2pPort}`,
    CHAOS_REDIS: `${host}:${node.redisPort}`,
    CHAOS_ABORTING_TOKEN: abortingClientsToken,
  }
}
