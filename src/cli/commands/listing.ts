// `trivet keys`: lists or counts the keys of a range.

import { type Command, Option } from 'commander'
import type { KeyPage } from '../../protocol/keys.ts'
import { compileGlob, literalPrefix } from '../../redis/commands/glob.ts'
import type { RemoteStore } from '../../sdk/store.ts'
import { print } from '../client/command.ts'
import { collectRepeatedFlag, helpExample, wholeNumberParser } from '../flags.ts'
import { disjointPrefixes, distinctPrefixes, prefixOption } from '../prefixes.ts'
import { jsonLine, printable } from '../terminal-text.ts'
import {
  type ReadingOptions,
  readOptionsOf,
  withReadFlags,
  withStoreFlags,
  withStoreForReading,
} from './data.ts'

type ListingOptions = ReadingOptions & {
  readonly prefix?: readonly string[]
  readonly start?: string
  readonly end?: string
  readonly match?: string
  readonly limit?: number
  readonly reverse?: true
  readonly delimiter?: string[]
  readonly count?: true
  readonly null?: true
}

/** Adds the command `trivet keys`. */
export function addListingCommand(program: Command): void {
  withReadFlags(withStoreFlags(program.command('keys')))
    .addOption(prefixOption('only keys with this prefix'))
    .option(
      '--match <pattern>',
      'only keys that match as a whole: * is any text, ? one byte, [a-z] one of a set',
    )
    .option('--limit <number>', 'stop after this many keys', wholeNumberParser(1, Number.MAX_SAFE_INTEGER))
    .option('--start <key>', 'start at this key (inclusive)')
    .option('--end <key>', 'stop before this key')
    .option(
      '--delimiter <text>',
      'list one level, with deeper keys as their prefixes; may be repeated',
      collectRepeatedFlag,
    )
    .addOption(
      new Option('--count', 'print only the number of keys').conflicts([
        'delimiter',
        'reverse',
        'null',
        'limit',
      ]),
    )
    .option('--reverse', 'list in descending order')
    .addOption(new Option('--null', 'end each key with a null byte, for xargs -0').conflicts('json'))
    .summary('list keys')
    .description(
      'Prints keys in byte order, one per line, or with --json one page per line. On a terminal, keys with invisible characters ' +
        'are quoted. In scripts use --null or --json, because a key may contain a newline.',
    )
    .addHelpText('after', helpExample('keys --prefix cart/'))
    .action((options: ListingOptions) =>
      withStoreForReading(options, (store, resolvedOptions) =>
        (options.count ? countKeys : listKeys)(store, resolvedOptions),
      ),
    )
}

async function countKeys(store: RemoteStore, options: ListingOptions): Promise<void> {
  const { start, end, match } = options
  const totals = { count: 0, bytes: 0, revision: 0 }
  if (match === undefined) {
    for (const prefix of disjointPrefixes(options.prefix)) {
      const { count, bytes, revision } = await store.count({ prefix, start, end, ...readOptionsOf(options) })
      totals.count += count
      totals.bytes += bytes
      totals.revision = revision
    }
  } else {
    for await (const { keys, revision } of allPages(store, options)) {
      totals.count += keys.length
      for (const { key, size } of keys) totals.bytes += Buffer.byteLength(key) + size
      totals.revision = revision
    }
  }
  print(options, totals, String(totals.count))
}

async function listKeys(store: RemoteStore, options: ListingOptions): Promise<void> {
  let remainingCount = options.limit ?? Number.POSITIVE_INFINITY
  for await (const unfilteredPage of allPages(store, options)) {
    const pageNames = keysAndPrefixesOf(unfilteredPage, options)
    const names = pageNames.slice(0, remainingCount)
    const shownNames = new Set(names)
    // If `--limit` cuts a page short, omit the page's cursor. Continuing from that cursor would skip the keys
    // that were cut off.
    const page =
      names.length === pageNames.length
        ? unfilteredPage
        : { ...filterPage(unfilteredPage, (name) => shownNames.has(name)), cursor: undefined }
    process.stdout.write(
      options.json ? `${jsonLine(page)}\n` : names.map((name) => formatKeyLine(name, options)).join(''),
    )
    remainingCount -= names.length
    if (remainingCount === 0) return
  }
}

async function* allPages(store: RemoteStore, options: ListingOptions): AsyncGenerator<KeyPage> {
  // A listing without a delimiter includes all keys below its prefix, so the prefix `a/` makes `a/b/`
  // redundant. A listing with a delimiter includes only the direct children of its prefix, so both prefixes
  // are needed.
  const prefixes = (options.delimiter === undefined ? disjointPrefixes : distinctPrefixes)(options.prefix)
  for (const prefix of options.reverse ? prefixes.toReversed() : prefixes)
    yield* matchingPages(store, prefix, options)
}

/**
 * Yields the pages of keys that match `--match`. The cluster does not support patterns, so the command lists
 * all keys with the pattern's literal prefix and filters them.
 */
async function* matchingPages(
  store: RemoteStore,
  givenPrefix: string,
  options: ListingOptions,
): AsyncGenerator<KeyPage> {
  const { start, end, delimiter, reverse, match } = options
  const query = { prefix: givenPrefix, start, end, delimiter, reverse, ...readOptionsOf(options) }
  if (match === undefined) return yield* store.pages(query)
  const matchesPattern = compileGlob(Buffer.from(match))
  const patternPrefix = literalPrefix(Buffer.from(match)).toString()
  // List only the keys that begin with the pattern's literal prefix, its text before the first wildcard. With
  // a delimiter, keep the user's prefix instead, because that prefix selects the folder whose children are
  // listed.
  const prefix =
    delimiter === undefined && patternPrefix.startsWith(givenPrefix) ? patternPrefix : givenPrefix
  for await (const unfilteredPage of store.pages({ ...query, prefix })) {
    const page = filterPage(unfilteredPage, (name) => matchesPattern(Buffer.from(name).toString('latin1')))
    if (page.cursor === undefined || keysAndPrefixesOf(page, options).length > 0) yield page
  }
}

function filterPage(page: KeyPage, shouldKeep: (name: string) => boolean): KeyPage {
  const { keys, prefixes } = page
  return {
    ...page,
    keys: keys.filter(({ key }) => shouldKeep(key)),
    ...(prefixes && { prefixes: prefixes.filter(shouldKeep) }),
  }
}

/** The keys and prefixes of a page, in the order of the listing. */
function keysAndPrefixesOf({ keys, prefixes }: KeyPage, { reverse }: ListingOptions): string[] {
  const names = keys.map(({ key }) => key)
  if (prefixes === undefined) return names
  const sortedNames = [...names, ...prefixes]
    .map((name) => Buffer.from(name))
    .sort(Buffer.compare)
    .map(String)
  return reverse === true ? sortedNames.reverse() : sortedNames
}

/**
 * Formats one key for output. Control characters are escaped only on a terminal, because a program that reads
 * a pipe needs the exact key.
 */
function formatKeyLine(key: string, { null: isEndedByNull }: ListingOptions): string {
  if (isEndedByNull === true) return `${key}\0`
  return `${process.stdout.isTTY ? printable(key) : key}\n`
}
