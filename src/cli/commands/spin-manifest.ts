// Reads the manifest of a Spin application (`spin.toml`) to find the stores that its components may open,
// and formats their Redis URLs.

import { parse, TomlError } from 'smol-toml'

import { isName } from '../../store/model/names.ts'
import type { ClusterAccess } from '../client/connection.ts'
import { readIfExists } from '../input.ts'

/** A table of the manifest whose fields are not checked yet. */
type TomlTable = Readonly<Record<string, unknown>>

export type ManifestStores = {
  readonly stores: readonly string[]
  /** The components that use a store too, but were not asked for. */
  readonly otherComponents: readonly string[]
}

/**
 * Returns the `key_value_stores` of a whole Spin application, or of one component. Rejects if there is no
 * store.
 */
export async function storesOfManifest(path: string, component?: string): Promise<ManifestStores> {
  const text = await readIfExists(path)
  if (text === undefined)
    throw new Error(`${path} does not exist: --manifest must name the spin.toml of an application.`)
  const components = componentsOf(parseManifest(text, path), path)
  if (component !== undefined && !components.has(component)) {
    const names = [...components.keys()].join(', ') || 'none'
    throw new Error(`${path} has no component ${JSON.stringify(component)}; its components: ${names}.`)
  }
  const stores = new Set<string>()
  const otherComponents: string[] = []
  for (const [name, { key_value_stores: labels = [] }] of components) {
    if (component === undefined || name === component)
      for (const store of parseLabels(labels, `the component ${name} in ${path}`)) stores.add(store)
    else if (Array.isArray(labels) && labels.length > 0) otherComponents.push(name)
  }
  if (stores.size === 0) {
    const subject = component === undefined ? 'application' : `component ${component}`
    throw new Error(`The ${subject} in ${path} uses no store: add key_value_stores = ["default"].`)
  }
  return { stores: [...stores], otherComponents }
}

function parseLabels(labels: unknown, owner: string): readonly string[] {
  if (!Array.isArray(labels) || !labels.every((label) => typeof label === 'string'))
    throw new Error(`key_value_stores of ${owner} must be a list of names.`)
  const invalidLabel = labels.find((label) => !isName(label))
  if (invalidLabel === undefined) return labels
  throw new Error(
    `The label ${JSON.stringify(invalidLabel)} of ${owner} is not a valid store name: grant the stores with --store, and name another store in that label's URL.`,
  )
}

/**
 * Formats the entries for these stores in Spin's `runtime-config.toml`. The Redis URLs have a placeholder for
 * the secret, because the text goes to standard error, which is often logged. They have a placeholder for the
 * address too, because Trivet does not know the address of the user's load balancer. They use TLS if the
 * command's endpoints do, because a node serves either both protocols with TLS or neither.
 */
export function spinUrlsText(
  { stores, otherComponents }: ManifestStores,
  { endpoints }: Pick<ClusterAccess, 'endpoints'>,
): string {
  const hasTls = endpoints.some((endpoint) => /^https:/i.test(endpoint))
  const lines = stores.flatMap((store) => [
    `[key_value_store.${store}]`,
    'type = "redis"',
    `url = "${hasTls ? 'rediss' : 'redis'}://${store}+spin:TOKEN@HOST:PORT"`,
  ])
  const heading = "# For Spin's runtime-config.toml. TOKEN is the secret, and HOST:PORT is the Redis address."
  const tlsAdvice = hasTls ? ['# If the cluster has its own CA, start Spin with SSL_CERT_FILE=ca.crt.'] : []
  // The warning is a comment, so that the text stays valid TOML.
  const warning =
    otherComponents.length === 0
      ? []
      : [
          `# Warning: other components use stores too: ${otherComponents.join(', ')}.`,
          '# Spin needs exactly one table for each store, and without one it keeps "default" in its local file.',
          '# For "spin up", create one token for the whole application: give it a name, and leave out --component.',
        ]
  return `${[heading, ...tlsAdvice, ...lines, ...warning].join('\n')}\n`
}

function parseManifest(text: string, path: string): TomlTable {
  try {
    return parse(text)
  } catch (error) {
    if (!(error instanceof TomlError)) throw error
    throw new Error(`${path} is not valid TOML: see line ${error.line}, column ${error.column}.`, {
      cause: error,
    })
  }
}

/**
 * Returns a manifest's components by name. Manifest version 2 has one table per component, and version 1 has
 * a list of tables with an `id`.
 */
function componentsOf(manifest: TomlTable, path: string): ReadonlyMap<string, TomlTable> {
  const version = manifest['spin_manifest_version'] ?? manifest['spin_version']
  const components = manifest['component'] ?? {}
  if (version === 2 && isTable(components)) {
    return new Map(
      [...Object.entries(components), ...inlineComponentsOf(manifest)].filter(
        (entry): entry is [string, TomlTable] => isTable(entry[1]),
      ),
    )
  }
  if (version === '1' && Array.isArray(components)) {
    return new Map(components.filter(isTable).map((component) => [String(component['id']), component]))
  }
  throw new Error(`${path} is not a Spin manifest, which must have spin_manifest_version = 2, or "1".`)
}

/** A trigger may define its component in place. Such a component is named after its trigger here. */
function inlineComponentsOf({ trigger }: TomlTable): [string, unknown][] {
  return Object.entries(isTable(trigger) ? trigger : {}).flatMap(([type, triggers]) =>
    [triggers]
      .flat()
      .filter(isTable)
      .map(({ component }, at): [string, unknown] => [`trigger.${type}[${at}]`, component]),
  )
}

function isTable(value: unknown): value is TomlTable {
  return typeof value === 'object' && value !== null && !Array.isArray(value)
}
