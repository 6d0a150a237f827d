// `trivet usage`: shows which key prefixes take the most space, and which tokens cause the most load.

import { type Command, Option } from 'commander'

import { countLimits, type KeyCount, unlistedSizeOf } from '../../protocol/levels.ts'
import type { Me } from '../../protocol/tokens.ts'
import { type ClusterUsage, usageRows } from '../../protocol/usage.ts'
import type { RemoteClient } from '../../sdk/client.ts'
import { formatTable, print, withClientOf, withConnectionFlags } from '../client/command.ts'
import type { ConnectionOptions } from '../client/connection.ts'
import { collectRepeatedFlag, helpExample, wholeNumberParser } from '../flags.ts'
import { warn, warnOfIgnoredFlags } from '../ignored-flags.ts'
import { disjointPrefixes, distinctPrefixes, prefixOption } from '../prefixes.ts'
import { bytesText } from '../progress-bar.ts'
import { printable } from '../terminal-text.ts'

type UsageOptions = ConnectionOptions & {
  readonly store?: string
  readonly prefix?: readonly string[]
  readonly delimiter?: string[]
  readonly limit: number
  readonly only?: 'size' | 'load'
  readonly json?: true
}

type StorePrefix = { readonly store: string; readonly prefix: string }

export function addUsageCommand(program: Command): void {
  withConnectionFlags(program.command('usage'))
    .option('--store <name>', 'measure only this store (default: all that the token may read)')
    .addOption(prefixOption('measure the level below this prefix'))
    .option(
      '--delimiter <text>',
      'what ends a prefix; may be repeated (default: / and :)',
      collectRepeatedFlag,
    )
    .option(
      '--limit <number>',
      'maximum number of prefixes of each store, and of tokens',
      wholeNumberParser(1, countLimits.prefixes),
      20,
    )
    .addOption(new Option('--only <part>', 'show only one of the two tables').choices(['size', 'load']))
    .summary('show size by prefix and load by token')
    .description(
      'Shows the largest prefixes, for which it scans the keys. An admin or monitor token also gets the load of the last minute by token.',
    )
    .addHelpText('after', helpExample('usage --store default --prefix cart/'))
    .action((options: UsageOptions, command: Command) =>
      withClientOf(options, (client) => printUsage(client, options, command)),
    )
}

async function printUsage(client: RemoteClient, options: UsageOptions, command: Command): Promise<void> {
  const { only, limit, delimiter = ['/', ':'] } = options
  const ownToken = await client.me({ isStale: true })
  const { type } = ownToken.principal
  const showsLoad = only === undefined ? type === 'admin' || type === 'monitor' : only === 'load'
  const showsSize = only === undefined ? type !== 'monitor' : only === 'size'
  if (!showsSize)
    warnOfIgnoredFlags(command, ['store', 'prefix', 'delimiter'], 'only the load is shown, which is by token')
  // Fetch the load statistics before measuring the sizes. Measuring scans the keys, and these scans would
  // show up as load.
  const load = showsLoad ? await client.usage({ limit }) : undefined
  const sizes: (StorePrefix & KeyCount)[] = []
  for (const { store, prefix } of showsSize ? await prefixesToMeasure(client, ownToken, options) : [])
    sizes.push({ store, prefix, ...(await client.store(store).count({ prefix, delimiter, limit })) })
  const tables = [...(showsSize ? [sizeTable(sizes)] : []), ...(load === undefined ? [] : [loadTable(load)])]
  print(options, { sizes: showsSize ? sizes : undefined, load }, tables.join('\n\n'))
  const measuresAll = showsSize && type === 'admin' && (options.store ?? options.prefix) === undefined
  if (measuresAll && options.json !== true && (await client.apps()).length > 0)
    warn('The sizes leave out Mattermost apps: "trivet app list" shows theirs.')
}

/**
 * Returns the stores and prefixes to measure. Without `--prefix`, whole stores are measured. If the token may
 * read only some prefixes of a store, those prefixes are measured instead.
 */
async function prefixesToMeasure(
  client: RemoteClient,
  { grants }: Me,
  options: UsageOptions,
): Promise<StorePrefix[]> {
  const stores =
    options.store === undefined ? (await client.stores()).map(({ name }) => name) : [options.store]
  return stores.flatMap((store) => {
    const grantedPrefixes = grants.filter((grant) => grant.store === store).map(({ prefix = '' }) => prefix)
    const prefixes =
      options.prefix === undefined && grantedPrefixes.length > 0
        ? disjointPrefixes(grantedPrefixes)
        : distinctPrefixes(options.prefix)
    return prefixes.map((prefix) => ({ store, prefix }))
  })
}

function sizeTable(sizes: readonly (StorePrefix & KeyCount)[]): string {
  const rows = sizes.flatMap((size) => {
    const { store, prefixes = [] } = size
    const unlistedSize = unlistedSizeOf(size)
    const prefixSizes = [
      { ...size, prefix: size.prefix === '' ? '(all keys)' : printable(size.prefix) },
      ...prefixes.map((one) => ({ ...one, prefix: `  ${printable(one.prefix)}` })),
      ...(prefixes.length > 0 && unlistedSize.count > 0
        ? [{ ...unlistedSize, prefix: '  (other keys)' }]
        : []),
    ]
    return prefixSizes.map(({ prefix, count, bytes }) => [store, prefix, count, bytesText(bytes)])
  })
  return formatTable(['STORE', 'PREFIX', 'KEYS', 'SIZE'], rows)
}

function loadTable(load: ClusterUsage): string {
  const rows = usageRows(load).map(({ token, perSecond, total }) => [
    token,
    perSecond.reads.toFixed(1),
    perSecond.writes.toFixed(1),
    bytesText(Math.round(perSecond.readBytes)),
    bytesText(Math.round(perSecond.writtenBytes)),
    total.reads,
    total.writes,
  ])
  const text = formatTable(
    ['TOKEN', 'READS/S', 'WRITES/S', 'READ/S', 'WRITTEN/S', 'TOTAL READS', 'TOTAL WRITES'],
    rows,
  )
  return load.missing.length === 0
    ? text
    : `${text}\nWithout the load of ${load.missing.join(', ')}: down or not upgraded.`
}
