// `trivet watch`: prints the changes of keys, one line for each, until it is stopped.

import { type Command, Option } from 'commander'

import type { WatchEvent } from '../../sdk/model/types.ts'
import { withClientOf } from '../client/command.ts'
import type { ConnectionOptions } from '../client/connection.ts'
import { collectRepeatedFlag, helpExample } from '../flags.ts'
import { indentedValue } from '../history/change-text.ts'
import { writeLines } from '../history/report.ts'
import { warnOfIgnoredFlags } from '../ignored-flags.ts'
import { jsonLine, printable } from '../terminal-text.ts'
import { withStoreFlags } from './data.ts'

type WatchingOptions = ConnectionOptions & {
  readonly store: string
  readonly json?: true
  readonly prefix?: readonly string[]
  readonly key?: readonly string[]
  readonly from?: string
  readonly snapshot?: true
  readonly long?: true
  readonly values?: boolean
}

/** Adds the command `trivet watch`. */
export function addWatchCommand(program: Command): void {
  withStoreFlags(program.command('watch'))
    .option('--prefix <prefix>', 'only keys with this prefix; may be repeated', collectRepeatedFlag)
    .option('--key <key>', 'only this key; may be repeated', collectRepeatedFlag)
    .option('--from <id>', 'begin after this revision, or after the event with this id')
    .addOption(new Option('--snapshot', 'first print all existing keys').conflicts('from'))
    .option('--long', 'also print the time and the token of each change (default on a terminal)')
    .option('--values', 'also print each value, indented below its key (default on a terminal)')
    .option('--no-values', 'print no values')
    .summary('watch keys for changes')
    .description(
      'Prints the type, revision and key of each change. --values shortens long values; --json has time, token and the whole value in base64. Resumes ' +
        'at another node if the connection is lost. On a terminal, keys with invisible characters are quoted.',
    )
    .addHelpText('after', helpExample('watch --prefix cart/ --snapshot'))
    .hook('preAction', (command) => {
      if (command.getOptionValue('json') && command.getOptionValue('values') === false)
        warnOfIgnoredFlags(command, ['values'], '--json always has the values')
    })
    .action((options: WatchingOptions) =>
      withClientOf(options, async (client) => {
        const { prefix, key, from, snapshot } = options
        // The long format (with time and token) is the default only on a terminal. Shell scripts expect the
        // short format, in which the key is the rest of the line.
        const usesLongFormat = options.long ?? process.stdout.isTTY
        const showsValues = !options.json && (options.values ?? process.stdout.isTTY)
        for await (const event of client.store(options.store).watch({ prefix, key, from, snapshot })) {
          const line =
            options.json === true
              ? eventAsJsonLine(event)
              : usesLongFormat
                ? formatLongEvent(event)
                : formatEvent(event, showsValues ? printable : String)
          const valueLines = showsValues && event.type === 'set' ? indentedValue(event) : []
          if (line !== undefined) await writeLines([line, ...valueLines])
        }
      }),
    )
}

function eventAsJsonLine(event: WatchEvent): string {
  if (event.type !== 'set') return jsonLine(event)
  return jsonLine({ ...event, value: Buffer.from(event.value).toString('base64') })
}

/**
 * Formats an event with its time and token, if it has them. A snapshot's keys have neither, and an expiry has
 * no token.
 */
export function formatLongEvent(event: WatchEvent): string | undefined {
  const line = formatEvent(event, printable)
  if (!('key' in event) || event.time === undefined) return line
  return `${line}  at ${event.time.toISOString()}${event.by === undefined ? '' : ` by ${printable(event.by)}`}`
}

/** Formats an event as one line, or returns undefined for a progress event. `formatKey` formats the key. */
export function formatEvent(event: WatchEvent, formatKey: (key: string) => string): string | undefined {
  switch (event.type) {
    case 'set':
    case 'delete':
    case 'expire':
      return `${event.type} ${event.revision} ${formatKey(event.key)}`
    case 'reset':
      return 'reset'
    case 'progress':
      return undefined
    default:
      return event satisfies never
  }
}
