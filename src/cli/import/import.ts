// Runs an import. A regular file is read twice: first to check all of it, so that a malformed file changes
// nothing, and then to send it. A pipe and a Redis server are sent as they are read. A dry run reads any
// source only once.

import { existsSync } from 'node:fs'

import { operationLimits } from '../../protocol/rest.ts'
import type { ApiClient } from '../client/api-requests.ts'
import { type Input, openInput } from '../input.ts'
import { keysText, type ProgressBar } from '../progress-bar.ts'
import { fileSource, type SourceOptions } from './file-source.ts'
import { type ImportPosition, Journal } from './journal.ts'
import { type Clock, type Format, Losses, type Row, type Source } from './rows.ts'
import { Target, type TargetOptions } from './target.ts'

export type ImportOptions = SourceOptions & TargetOptions

export type ImportResult = Omit<ImportPosition, 'location'> & {
  readonly format: Format
  readonly stores: readonly string[]
  /** How many of the keys that this run has set existed before. */
  readonly overwritten: number
  readonly losses: Losses
}

type Context = { readonly api: ApiClient; readonly progress: ProgressBar; readonly options: ImportOptions }

/** The most bytes in one request, unless a single value is larger. */
const maxBatchBytes = 4 * 1024 * 1024

/** Imports from `name`, which is a path, `-` for standard input, or the URL of a Redis server. */
export async function runImport(name: string, context: Context): Promise<ImportResult> {
  const { api, options } = context
  const input = /^[a-z]+:\/\//i.test(name) ? name : await openInput(name)
  const target = new Target(api, options)
  const isResumableFile = typeof input !== 'string' && input.stats !== undefined && !options.dryRun
  const journal = isResumableFile ? await journalOf(input, context) : undefined
  const resumePosition = await journal?.read()
  if (resumePosition !== undefined) context.progress.note(`resuming after ${resumePosition.location}`)
  const now = await target.clock()
  const printedWarnings = new Set<string>()
  /**
   * Starts one pass over the source. Each warning is printed as soon as it is known, and only once for all
   * passes.
   */
  const openSourceForOnePass = async (losses: Losses): Promise<Source> => {
    const source = await openSource(input, losses, now, context)
    return { ...source, rows: withWarnings(source, losses, printedWarnings, context.progress) }
  }
  const totalRows = isResumableFile
    ? await checkSource(await openSourceForOnePass(new Losses()), target, context)
    : undefined
  const losses = new Losses()
  const source = await openSourceForOnePass(losses)
  const counts = await copyRows(
    source,
    { target, journal, start: resumePosition, total: totalRows ?? source.estimate },
    context,
  )
  await journal?.remove()
  return { ...counts, format: source.format, stores: target.stores, losses }
}

async function* withWarnings(
  source: Source,
  losses: Losses,
  printedWarnings: Set<string>,
  progress: ProgressBar,
): Source['rows'] {
  const printWarnings = () => {
    for (const warning of losses.warnings.splice(0)) {
      if (!printedWarnings.has(warning)) progress.note(warning)
      printedWarnings.add(warning)
    }
  }
  printWarnings()
  for await (const rows of source.rows) {
    printWarnings()
    yield rows
  }
  printWarnings()
}

async function openSource(
  input: Input | string,
  losses: Losses,
  now: Clock,
  { api, options }: Context,
): Promise<Source> {
  let source: Source
  if (typeof input !== 'string') {
    source = await fileSource(input, options, losses, now)
  } else if (!/^rediss?:/i.test(input)) {
    throw new Error(
      'A URL must begin with redis:// or rediss://; pipe other downloads into "trivet import -".',
    )
  } else if ((options.format ?? 'redis') !== 'redis') {
    throw new Error('The source is a Redis server, so --format must be redis.')
  } else {
    const { redisSource } = await import('./redis.ts')
    source = await redisSource(input, api.timeoutMs, losses, now)
  }
  if (options.fromStore !== undefined && source.format !== 'spin')
    throw new Error('With --from-store the source must be a Spin database.')
  if (options.ignoreColumn !== undefined && source.format !== 'csv')
    throw new Error('With --ignore-column the source must be CSV.')
  return source
}

async function journalOf(
  { path, stats }: Input,
  { api, options, progress }: Context,
): Promise<Journal | undefined> {
  // An SQLite database with a write-ahead log cannot be resumed. The journal recognizes an unchanged source
  // by the size and times of its file, but such a database can change while its main file stays the same.
  if (existsSync(`${path}-wal`)) return undefined
  const { id } = await api.request({ method: 'GET', path: '/v1/cluster', effect: 'none' })
  const { store, fromStore, format, ifAbsent } = options
  const identity = [id, store, fromStore, format, ifAbsent, stats?.size, stats?.mtimeMs, stats?.ctimeMs]
  return new Journal(path, identity, (message) => progress.note(message))
}

/** Checks every row of the source without writing, and returns the number of rows. */
async function checkSource(source: Source, target: Target, { progress }: Context): Promise<number> {
  let rowCount = 0
  for await (const rows of batches(source, 0)) {
    await target.check(await target.withoutExpired(rows))
    rowCount += rows.length
    if (rowCount > operationLimits.operations) progress.show(`checked ${keysText(rowCount)}`, undefined)
  }
  return rowCount
}

type CopyPlan = {
  readonly target: Target
  readonly journal: Journal | undefined
  readonly start: ImportPosition | undefined
  readonly total: number | undefined
}

async function copyRows(
  source: Source,
  { target, journal, start, total }: CopyPlan,
  { options, progress }: Context,
): Promise<Pick<ImportResult, 'keys' | 'expired' | 'kept' | 'overwritten'>> {
  let { keys, expired, kept } = start ?? { keys: 0, expired: 0, kept: 0 }
  let overwritten = 0
  try {
    for await (const batch of batches(source, keys + expired + kept)) {
      const unexpiredRows = await target.withoutExpired(batch)
      const existingCount = await target.send(unexpiredRows)
      expired += batch.length - unexpiredRows.length
      keys += unexpiredRows.length - (options.ifAbsent ? existingCount : 0)
      if (options.ifAbsent) kept += existingCount
      else overwritten += existingCount
      const handledRows = keys + expired + kept
      if (handledRows === total) continue
      await journal?.write({ keys, expired, kept, location: batch.at(-1)?.location ?? '' })
      progress.show(
        `${options.dryRun ? 'checked' : 'sent'} ${keysText(handledRows)}`,
        total ? handledRows / total : undefined,
      )
    }
  } catch (error) {
    if (keys > 0 && !options.dryRun)
      progress.note(`The import stopped after setting at least ${keysText(keys)}.`)
    throw error
  }
  return { keys, expired, kept, overwritten }
}

/** Skips the first `skip` rows, and yields the rest in groups that fit into one request. */
async function* batches(source: Source, skip: number): AsyncGenerator<readonly Row[]> {
  let batch: Row[] = []
  let bytes = 0
  let seenRows = 0
  for await (const rows of source.rows) {
    for (const row of rows) {
      seenRows += 1
      if (seenRows <= skip) continue
      const size = row.entry.key.length + row.entry.value.length
      if (batch.length === operationLimits.operations || (batch.length > 0 && bytes + size > maxBatchBytes)) {
        yield batch
        batch = []
        bytes = 0
      }
      batch.push(row)
      bytes += size
    }
  }
  if (batch.length > 0) yield batch
}
