// The flags and table cells for the settings that stores and apps share.

import { type Command, InvalidArgumentError } from 'commander'
import type { SettingsDescription } from '../../protocol/settings.ts'
import { parseSize } from '../../protocol/size.ts'
import type { TokenQuota } from '../../sdk/rest/administration.ts'
import type { AppChanges, StoreChanges } from '../../sdk/rest/settings.ts'
import { settingNames } from '../../store/model/settings.ts'
import { durationArgument, formatTable } from '../client/command.ts'
import { bytesText } from '../progress-bar.ts'

/** Adds the flags for the settings of a store or app. With `isUpdate`, each flag also accepts `none`. */
export function withSettingFlags(command: Command, { isUpdate }: { readonly isUpdate: boolean }): Command {
  const flags = [
    ['--ttl <duration>', 'default TTL of its keys, such as 24h', durationArgument],
    ['--history <duration>', 'how long replaced and deleted values are kept, such as 7d', durationArgument],
    ['--history-bytes <size>', 'maximum size of the history, such as 2GiB', parseSizeFlag],
    ['--max-bytes <size>', 'quota for all keys and values, such as 500MiB', parseSizeFlag],
    ['--max-keys <count>', 'quota for the number of keys', parseCount],
  ] as const
  for (const [flag, help, parse] of flags) {
    command.option(flag, help, (text: string) => (isUpdate && text === 'none' ? text : parse(text)))
  }
  return isUpdate
    ? command.option('--yes', 'do not ask before the history is shortened or turned off')
    : command
}

/**
 * Returns the settings that the flags of an `update` command change. Ends the command with a usage error if
 * no such flag was given.
 */
export function settingChangesOf(command: Command): StoreChanges & AppChanges {
  const options = command.opts()
  const changedSettingNames = [...settingNames, 'maxValueBytes', 'userQuota'].filter(
    (name) => options[name] !== undefined,
  )
  if (changedSettingNames.length === 0)
    command.error('error: give at least one setting, such as --history 7d or --max-keys none', {
      exitCode: 2,
    })
  return Object.fromEntries(
    changedSettingNames.map((name) => [name, options[name] === 'none' ? null : options[name]]),
  )
}

/**
 * Formats a table of stores or apps. The columns for history and quotas appear only if a row has such a
 * setting. So the table keeps its earlier format for users without these settings, whose shell scripts may
 * parse it.
 */
export function tableWithSettings<Row extends SettingsDescription>(
  titles: readonly string[],
  rows: readonly Row[],
  cellsOf: (row: Row) => readonly TableCell[],
): string {
  if (rows.flatMap(settingCells).every((cell) => cell === undefined))
    return formatTable(titles, rows.map(cellsOf))
  return formatTable(
    [...titles, 'HISTORY', 'MAX KEYS', 'MAX SIZE'],
    rows.map((row) => [...cellsOf(row), ...settingCells(row)]),
  )
}

type TableCell = string | number | undefined

function settingCells({ history, maxKeys, maxBytes }: SettingsDescription): readonly TableCell[] {
  return [history, maxKeys, maxBytes === undefined ? undefined : bytesText(maxBytes)]
}

export function parseCount(text: string): number {
  const count = Number(text)
  if (/^\d+$/.test(text) && Number.isSafeInteger(count) && count > 0) return count
  throw new InvalidArgumentError('Must be a positive integer.')
}

export function quotaText({ maxKeys, maxBytes }: TokenQuota): string {
  return `${maxKeys} keys, ${bytesText(maxBytes)}`
}

export function parseQuotaOrNone(text: string): TokenQuota | 'none' {
  return text === 'none' ? text : parseQuota(text)
}

/** Parses the quota of a token or a user, such as `1000,1MiB`. */
export function parseQuota(text: string): TokenQuota {
  const [, keys, size] = /^(\d+),([^,]+)$/.exec(text) ?? []
  if (keys === undefined || size === undefined)
    throw new InvalidArgumentError('Must be a number of keys and a size, such as 1000,1MiB.')
  return { maxKeys: parseCount(keys), maxBytes: parseSizeFlag(size) }
}

function parseSizeFlag(text: string): number {
  const bytes = parseSize(text) ?? 0
  if (bytes > 0) return bytes
  throw new InvalidArgumentError('Must be bytes, or a whole number with KiB, MiB, GiB or TiB.')
}
