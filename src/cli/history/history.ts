// `trivet history` shows who changed a key, when and how. `trivet purge` removes a key's earlier values from
// the history.

import { type Command, Option } from 'commander'
import { TrivetError } from '../../protocol/errors.ts'
import type { Client } from '../../sdk/client.ts'
import type { HistoryChange, Version } from '../../sdk/model/history-types.ts'
import type { AppKey } from '../../sdk/rest/administration.ts'
import type { Store } from '../../sdk/store.ts'
import { print, withClientOf, withConnectionFlags } from '../client/command.ts'
import type { ConnectionOptions } from '../client/connection.ts'
import { helpExample, wholeNumberParser } from '../flags.ts'
import { disjointPrefixes, prefixOption } from '../prefixes.ts'
import { jsonLine, printable } from '../terminal-text.ts'
import { historyPointHelp, parseHistoryPoint, resolveHistoryPoint } from './point.ts'
import { confirm, writeLines } from './report.ts'

type StoreFlags = ConnectionOptions & { readonly store: string; readonly json?: true }

type HistoryFlags = StoreFlags & {
  readonly prefix?: readonly string[]
  readonly from?: string | undefined
  readonly to?: string | undefined
  /** Whether `--from` was given as a duration, rather than as a revision or time. */
  readonly isFromDuration?: boolean
  readonly by?: string
  readonly includeMinted?: true
  readonly limit?: number
  readonly reverse?: true
  readonly deleted?: true
  readonly show: 'diff' | 'value' | 'none'
}

type PurgeFlags = StoreFlags & {
  readonly app?: string
  readonly user?: string
  readonly bot?: string
  readonly yes?: true
}

/** Adds `trivet history` and `trivet purge`. */
export function addHistoryCommands(program: Command): void {
  withConnectionFlags(program.command('history'), '60s')
    .argument('[key]')
    .option('--store <name>', 'store to use', 'default')
    .addOption(prefixOption('all keys with this prefix, instead of one key'))
    .option('--from <point>', `only changes after this point: ${historyPointHelp}`, parseHistoryPoint)
    .option('--to <point>', 'only changes up to this point', parseHistoryPoint)
    .option('--by <token>', 'only changes by this token, or RULE:SUBJECT')
    .option('--include-minted', 'with --by: also changes by the tokens that it has minted')
    .option(
      '--limit <number>',
      'print at most this many changes',
      wholeNumberParser(1, Number.MAX_SAFE_INTEGER),
    )
    .option('--reverse', 'print the oldest change first')
    .addOption(
      new Option('--deleted', 'only the last change of keys that no longer exist, in key order').conflicts([
        'to',
        'reverse',
      ]),
    )
    .addOption(
      new Option('--show <what>', 'what to print below each change')
        .choices(['diff', 'value', 'none'])
        .default('diff'),
    )
    .summary('show who changed keys, and how')
    .description(
      'Prints the revision, time, operation, token and key of each change, the newest first, with a diff or the value. Long values ' +
        'are shortened. With --json each change is one line, with whole values in base64.',
    )
    .addHelpText('after', helpExample('history --prefix config/ --from 30m'))
    .action((key: string | undefined, flags: HistoryFlags, command: Command) => {
      if (key !== undefined && flags.prefix !== undefined)
        command.error('error: a key and --prefix must not be used together', { exitCode: 2 })
      return withClientOf(flags, async (client) => {
        const [from, to] = await Promise.all([
          resolveHistoryPoint(flags.from, client),
          resolveHistoryPoint(flags.to, client),
        ])
        await printHistory(client.store(flags.store), key, {
          ...flags,
          from,
          to,
          isFromDuration: from !== flags.from,
        })
      })
    })

  withConnectionFlags(program.command('purge'), '60s')
    .argument('<key>')
    .option('--store <name>', 'store to use', 'default')
    .addOption(
      new Option('--app <id>', 'the key belongs to a user or bot of this Mattermost app').conflicts('store'),
    )
    .addOption(new Option('--user <id>', 'the user of --app').conflicts('bot'))
    .option('--bot <id>', 'the bot of --app')
    .option('--yes', 'do not ask')
    .summary('remove the earlier values of a key')
    .description(
      'Removes all earlier values of a key from the history, for a leaked secret. Needs an admin token. The current value stays, so ' +
        'replace or delete it first. Backups keep their copies, and so do log files until they are compacted.',
    )
    .addHelpText('after', helpExample('purge config/api-key'))
    .action((key: string, flags: PurgeFlags, command: Command) => {
      const { app, user, bot } = flags
      const userOrBot = user === undefined ? bot !== undefined && { bot } : { user }
      if (app !== undefined && !userOrBot)
        command.error('error: --app needs --user or --bot', { exitCode: 2 })
      if (app === undefined && userOrBot) command.error('error: --user and --bot need --app', { exitCode: 2 })
      return withClientOf(flags, (client) =>
        purgeHistory(
          client,
          key,
          app !== undefined && userOrBot ? { app, ...userOrBot, key } : undefined,
          flags,
        ),
      )
    })
}

async function purgeHistory(
  client: Client,
  key: string,
  appKey: AppKey | undefined,
  flags: PurgeFlags,
): Promise<void> {
  const store = client.store(flags.store)
  // Says in the output whether the key still has a current value, which a purge does not remove. For a key of
  // an app the wording is general, because an admin cannot read that key to find out.
  const currentValueNote =
    appKey === undefined ? (await store.exists(key)) && 'the current value stays' : 'a current value stays'
  const location =
    appKey === undefined
      ? `in ${store.name}`
      : printable(`of ${flags.user ?? flags.bot} in the app ${appKey.app}`)
  if (!flags.yes) await confirm(`Permanently remove all earlier values of ${printable(key)} ${location}?`)
  const result = await (appKey === undefined ? store.purgeHistory(key) : client.purgeAppHistory(appKey))
  const purgedText = result.purged === 1 ? '1 earlier value' : `${result.purged} earlier values`
  print(flags, result, `purged ${purgedText}${currentValueNote ? `; ${currentValueNote}` : ''}`)
}

async function printHistory(store: Store, key: string | undefined, flags: HistoryFlags): Promise<void> {
  // Load the module lazily, because it imports the diff library.
  const { changeLines } = await import('./change-text.ts')
  let hasNoChanges = true
  for await (const change of availableChanges(store, key, flags)) {
    hasNoChanges = false
    await writeLines(flags.json ? [changeAsJsonLine(change)] : changeLines(change, flags.show))
  }
  if (hasNoChanges && !flags.json) process.stderr.write('The history has no such changes.\n')
}

/**
 * Yields the changes that the flags select. If `--from` is a duration that reaches back before the start of
 * the store's history, the whole history is listed instead of an error.
 */
async function* availableChanges(
  store: Store,
  key: string | undefined,
  flags: HistoryFlags,
): AsyncGenerator<HistoryChange> {
  let hasYieldedChange = false
  try {
    for await (const change of mergedChanges(store, key, flags)) {
      hasYieldedChange = true
      yield change
    }
  } catch (error) {
    const isBeforeHistoryStart =
      error instanceof TrivetError && error.code === 'compacted' && error.field === 'from'
    if (!isBeforeHistoryStart || error.revision === undefined || hasYieldedChange || !flags.isFromDuration)
      throw error
    process.stderr.write(
      `The history of ${store.name} begins later than --from, at revision ${error.revision}. It has no earlier changes.\n`,
    )
    yield* mergedChanges(store, key, { ...flags, from: undefined })
  }
}

/** Merges the changes of all prefixes into one stream, in the same order as for a single prefix. */
async function* mergedChanges(
  store: Store,
  key: string | undefined,
  flags: HistoryFlags,
): AsyncGenerator<HistoryChange> {
  const { reverse, deleted, limit = Number.POSITIVE_INFINITY } = flags
  const selections =
    key === undefined ? disjointPrefixes(flags.prefix).map((prefix) => ({ prefix })) : [{ key }]
  const changeStreams = await Promise.all(
    selections.map(async (selection) => {
      const changes = changesOf(store, selection, flags)
      return { changes, next: await changes.next() }
    }),
  )
  // The change with the lowest priority number is printed next. With `--deleted` all changes have the same
  // number, so the prefixes are printed one after the other. That gives key order, because the prefixes are
  // sorted.
  const mergePriority = ({ revision }: HistoryChange) => (deleted ? 0 : reverse ? revision : -revision)
  for (let yieldedCount = 0; yieldedCount < limit; yieldedCount++) {
    const [nextToPrint] = changeStreams
      .flatMap((list) => (list.next.done ? [] : [{ list, change: list.next.value }]))
      .sort((one, other) => mergePriority(one.change) - mergePriority(other.change))
    if (nextToPrint === undefined) return
    yield nextToPrint.change
    nextToPrint.list.next = await nextToPrint.list.changes.next()
  }
}

async function* changesOf(
  store: Store,
  { key, prefix }: { readonly key?: string; readonly prefix?: string },
  flags: HistoryFlags,
): AsyncGenerator<HistoryChange> {
  const { from, to, by, includeMinted, limit, deleted } = flags
  const selection = { key, prefix, from, by, includeMinted, limit, values: flags.show !== 'none' }
  if (!deleted) return yield* store.history({ ...selection, to, order: flags.reverse ? 'oldest' : 'newest' })
  for await (const { last, ...keyAndVersions } of store.changedKeys({ ...selection, deleted }))
    yield { ...last, ...keyAndVersions }
}

function changeAsJsonLine({ before, after, ...change }: HistoryChange): string {
  const encodeVersion = (version: Version | undefined) =>
    version?.value === undefined
      ? version
      : { ...version, value: Buffer.from(version.value).toString('base64') }
  return jsonLine({ ...change, before: encodeVersion(before), after: encodeVersion(after) })
}
