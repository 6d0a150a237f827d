// The commands for data. Each makes one call of the SDK and prints the result.

import { type Command, InvalidArgumentError, Option } from 'commander'
import { parseDuration } from '../../protocol/duration.ts'
import { TrivetError } from '../../protocol/errors.ts'
import type { KeyPage } from '../../protocol/rest.ts'
import type { RemoteStore } from '../../sdk/store.ts'
import { lifetime, print, withClientOf, withConnection } from '../client/command.ts'
import type { ConnectionOptions } from '../client/connection.ts'
import { collect, example } from '../flags.ts'
import { point, pointHelp, resolvePoint } from '../history/point.ts'
import { readBytes } from '../input.ts'
import { jsonLine, visible } from '../terminal-text.ts'

type DataOptions = ConnectionOptions & { readonly store: string; readonly json?: true }
type ReadingOptions = DataOptions & {
  readonly at?: string
  readonly consistency: 'linearizable' | 'stale'
  readonly maxStale?: number
}
type DeletingOptions = DataOptions & { readonly ifRevision?: number }
type SettingOptions = DeletingOptions & {
  readonly ifAbsent?: true
  readonly file?: string
  readonly contentType?: string
  readonly ttl?: string
  readonly lease?: string
}
type ListingOptions = ReadingOptions & {
  readonly prefix?: string
  readonly start?: string
  readonly end?: string
  readonly reverse?: true
  readonly delimiter?: string[]
  readonly count?: true
  readonly null?: true
}

/** Adds `get`, `set`, `delete` and `keys`. */
export function addDataCommands(program: Command): void {
  reading(withStore(program.command('get')))
    .argument('<key>')
    .summary('print the value of a key')
    .description('Writes the bytes of a value to standard output, with a newline only to a terminal.')
    .addHelpText('after', example('get greeting --store default'))
    .action((key: string, options: ReadingOptions) =>
      withReaderOf(options, (store, resolved) => get(store, key, resolved)),
    )

  hidingValues(conditional(withStore(program.command('set'))))
    .argument('<key>')
    .argument('[value]', 'the value, or - for standard input')
    .option('--file <path>', 'read the value from a file, or - for standard input')
    .option('--content-type <type>', 'media type of the value (default: text for an argument)')
    .option(
      '--ttl <duration>',
      "lifetime, such as 24h; none: no expiry; keep: the current lifetime (default: the store's)",
      (text: string) => (text === 'keep' ? text : lifetime(text)),
    )
    .option('--lease <id>', 'attach the key to this lease, instead of a lifetime')
    .option('--if-absent', 'only if the key does not exist')
    .summary('set a key')
    .description('Sets a key to an argument, or to the contents of a file or of standard input.')
    .addHelpText('after', example('set greeting hello'))
    .action((key: string, value: string | undefined, options: SettingOptions, command: Command) => {
      if ((value === undefined) === (options.file === undefined)) {
        command.error('error: give the value as an argument, as - for standard input, or with --file', {
          exitCode: 2,
        })
      }
      if (options.ifAbsent === true && options.ifRevision !== undefined) {
        command.error('error: --if-absent and --if-revision cannot be used together', { exitCode: 2 })
      }
      return withStoreOf(options, (store) => set(store, key, value, options))
    })

  conditional(withStore(program.command('delete')))
    .argument('<key>')
    .summary('delete a key')
    .description('Deletes a key. A missing key is not an error.')
    .addHelpText('after', example('delete greeting'))
    .action((key: string, options: DeletingOptions) =>
      withStoreOf(options, async (store) => {
        const deleted = await store.delete(key, { ifRevision: options.ifRevision })
        print(
          options,
          deleted,
          `${deleted.deleted ? 'deleted' : 'was missing'}, revision ${deleted.revision}`,
        )
      }),
    )

  reading(withStore(program.command('keys')))
    .option('--prefix <prefix>', 'only keys with this prefix')
    .option('--start <key>', 'start at this key (inclusive)')
    .option('--end <key>', 'stop before this key')
    .option(
      '--delimiter <text>',
      'list one level, with deeper keys as their prefixes; may be repeated',
      collect,
    )
    .addOption(
      new Option('--count', 'print only the number of keys').conflicts(['delimiter', 'reverse', 'null']),
    )
    .option('--reverse', 'list in descending order')
    .addOption(new Option('--null', 'end each key with a null byte, for xargs -0').conflicts('json'))
    .summary('list keys')
    .description(
      'Prints keys in byte order, one per line, or with --json one page per line. On a terminal, keys with invisible characters ' +
        'are quoted. In scripts use --null or --json, because a key may contain a newline.',
    )
    .addHelpText('after', example('keys --prefix cart/'))
    .action((options: ListingOptions) => withReaderOf(options, (store, resolved) => keys(store, resolved)))
}

/**
 * Commander takes a value that begins with a dash for a flag. Its error message would quote the value, which may be a
 * secret, so the message is replaced.
 */
function hidingValues(command: Command): Command {
  const { outputError } = command.configureOutput()
  return command.configureOutput({
    outputError: (text, write) => {
      if (!text.startsWith('error: unknown option')) return outputError?.(text, write)
      const meant = /\(Did you mean (--[\w-]+)\?\)\s*$/.exec(text)?.[1]
      const flag = meant === undefined ? '' : ` (did you mean ${meant}?)`
      outputError?.(
        `error: ${command.name()} has no such flag${flag}; put -- before a value that begins with a dash, or take it from a file with --file`,
        write,
      )
    },
  })
}

/** Adds the flags of every command on the keys of one store. */
export function withStore(command: Command): Command {
  return withConnection(command).option('--store <name>', 'store to use', 'default')
}

function reading(command: Command): Command {
  return command
    .option('--at <point>', `read an earlier state: ${pointHelp}`, point)
    .addOption(
      new Option('--consistency <level>', 'stale reads the local state of a node, which may be out of date')
        .choices(['linearizable', 'stale'])
        .default('linearizable'),
    )
    .addOption(
      new Option('--max-stale <duration>', 'the read may miss writes that are newer than this, such as 100ms')
        .argParser(parseMaxStale)
        .conflicts('consistency'),
    )
}

function parseMaxStale(text: string): number {
  const ms = parseDuration(text)
  if (ms === undefined) throw new InvalidArgumentError('Must be a duration such as 100ms or 5s.')
  return ms
}

/** Like `withStoreOf`, with a duration in `--at` turned into a time. */
function withReaderOf<Options extends ReadingOptions>(
  options: Options,
  use: (store: RemoteStore, options: Options) => Promise<void>,
): Promise<void> {
  return withClientOf(options, async (client) =>
    use(client.store(options.store), { ...options, at: await resolvePoint(options.at, client) }),
  )
}

function readOptionsOf({ consistency, maxStale, at }: ReadingOptions) {
  return maxStale === undefined ? { consistency, at } : { maxStale, at }
}

export function conditional(command: Command): Command {
  return command.option('--if-revision <number>', 'only if the key is at this revision', parseRevision)
}

/** Runs `use` with the store that the flags name. */
export function withStoreOf(options: DataOptions, use: (store: RemoteStore) => Promise<void>): Promise<void> {
  return withClientOf(options, (client) => use(client.store(options.store)))
}

async function get(store: RemoteStore, key: string, options: ReadingOptions): Promise<void> {
  const entry = await store.getEntry(key, readOptionsOf(options))
  if (entry === undefined) throw missingKey(key, store.name)
  if (options.json === true) {
    // `value` is the body of REST's response. The other fields come from its headers, and have the same shape as in a
    // listing with values.
    const value = Buffer.from(entry.value).toString('base64')
    process.stdout.write(`${jsonLine({ ...entry, size: entry.value.length, value })}\n`)
    return
  }
  process.stdout.write(entry.value)
  if (process.stdout.isTTY) process.stdout.write('\n')
}

/** The error of a command that needs an existing key. The shell sees it by the exit status. */
export function missingKey(key: string, store: string): TrivetError {
  return new TrivetError('no-such-key', `${JSON.stringify(key)} is not in ${store}`)
}

async function set(
  store: RemoteStore,
  key: string,
  value: string | undefined,
  options: SettingOptions,
): Promise<void> {
  const { ifRevision, ifAbsent, contentType, ttl, lease } = options
  const bytes = await fileOf(value === '-' ? value : options.file)
  const written = await store.set(key, bytes ?? value ?? '', {
    ifRevision,
    ifAbsent,
    contentType,
    ttl,
    lease,
  })
  const what = written.created ? 'created' : written.changed ? 'changed' : 'unchanged'
  print(options, written, `${what}, revision ${written.revision}`)
}

async function fileOf(path: string | undefined): Promise<Buffer | undefined> {
  if (path === undefined) return undefined
  try {
    return await readBytes(path)
  } catch (error) {
    throw new Error(
      `The file ${path} cannot be read: ${error instanceof Error ? error.message : String(error)}`,
    )
  }
}

async function keys(store: RemoteStore, options: ListingOptions): Promise<void> {
  const { prefix, start, end, delimiter, reverse } = options
  if (options.count === true) {
    const counted = await store.count({ prefix, start, end, ...readOptionsOf(options) })
    return print(options, counted, String(counted.count))
  }
  for await (const page of store.pages({
    prefix,
    start,
    end,
    delimiter,
    reverse,
    ...readOptionsOf(options),
  })) {
    if (options.json === true) process.stdout.write(`${jsonLine(page)}\n`)
    else for (const key of namesOf(page, options)) process.stdout.write(lineOf(key, options))
  }
}

/** The keys and prefixes of a page, in the order of the listing. */
function namesOf({ keys, prefixes }: KeyPage, { reverse }: ListingOptions): string[] {
  const names = keys.map(({ key }) => key)
  if (prefixes === undefined) return names
  const sorted = [...names, ...prefixes]
    .map((name) => Buffer.from(name))
    .sort(Buffer.compare)
    .map(String)
  return reverse === true ? sorted.reverse() : sorted
}

/** Writes the key unchanged when standard output is not a terminal, because another program reads it. */
function lineOf(key: string, { null: isEndedByNull }: ListingOptions): string {
  if (isEndedByNull === true) return `${key}\0`
  return `${process.stdout.isTTY ? visible(key) : key}\n`
}

function parseRevision(text: string): number {
  const revision = Number(text)
  if (!/^\d+$/.test(text) || !Number.isSafeInteger(revision) || revision < 1) {
    throw new InvalidArgumentError('A revision must be a positive integer.')
  }
  return revision
}
