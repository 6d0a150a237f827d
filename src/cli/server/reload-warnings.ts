// Names the changed settings of `cluster.yml` that a SIGHUP does not load.

import { isDeepStrictEqual } from 'node:util'
import type { ClusterConfig } from '../../node/config/config.ts'

/** Compares the configuration with which the node `id` has started with the current file. */
export function reloadWarnings(
  id: string,
  { started, current }: { readonly started: ClusterConfig; readonly current: ClusterConfig },
): string[] {
  return changedPaths(settingsReadAtStart(started, id), settingsReadAtStart(current, id)).map(
    (path) => `${path} has changed in ${current.path}, but SIGHUP does not load it: restart the node`,
  )
}

/** Leaves out what SIGHUP loads and what only a bootstrap reads, so that a new setting warns by default. */
function settingsReadAtStart(config: ClusterConfig, id: string): object {
  const {
    path,
    log,
    logins,
    newKeys,
    cluster,
    stores,
    tokens,
    listedTokens,
    foundingErrors,
    nodes,
    ...settings
  } = config
  const { http, p2p, peer, data, listen } = nodes.find((node) => node.id === id) ?? {}
  // An address is one setting in the file, so its host and port are compared together.
  const addresses = Object.entries(listen ?? {}).map(([name, address]) => [name, JSON.stringify(address)])
  return { ...settings, nodes: { [id]: { http, p2p, peer, data, listen: Object.fromEntries(addresses) } } }
}

/** The paths at which two trees of settings differ, such as `log.level`. A list counts as one setting. */
export function changedPaths(before: unknown, after: unknown, path: readonly string[] = []): string[] {
  if (!isSection(before) || !isSection(after)) return isDeepStrictEqual(before, after) ? [] : [path.join('.')]
  return Object.keys({ ...before, ...after }).flatMap((key) =>
    changedPaths(before[key], after[key], [...path, key]),
  )
}

function isSection(value: unknown): value is Readonly<Record<string, unknown>> {
  return typeof value === 'object' && value !== null && !Array.isArray(value)
}
