// Fetches the rows that a command needs before it is applied, because applying uses memory only.

import { permits, permitsOperation } from '../grants.ts'
import type { KeptRecord } from '../history/history.ts'
import { namespaceOf } from '../namespaces.ts'
import { definitionOf } from '../operations.ts'
import type { Past } from '../past/past.ts'
import type { EffectsCommand } from '../programs.ts'
import type { StateLevel } from '../rows/level.ts'
import type { Overlay } from '../rows/overlay.ts'
import { type RowLocation, rowName } from '../rows/overlay.ts'
import { checkRecord, readRecord } from '../rows/record.ts'
import { narrowed, type RecordRange } from '../rows/record-range.ts'
import { hashRow } from '../rows/row-hash.ts'
import { isRecord, recordKey, recordsWith } from '../rows/rows.ts'
import { type StateTime, TimeSlice } from '../rows/time.ts'
import type { Command, Operation } from '../types.ts'
import type { PreviousRecord } from './changes.ts'
import { type PlannedEdit, planTrim } from './past-edits.ts'
import { planPurge } from './past-purge.ts'
import { expiredWithin, keysWithin, recordsWithin } from './ranges.ts'
import type { RangeKeys } from './removal.ts'
import { isAlone, keyIn, locate, type ReadContext, rowLocation, type Step } from './steps.ts'
import type { StoredValues } from './stored-values.ts'

/** The records of a range, in the order of their keys. */
type RangeRows = {
  readonly locations: readonly RowLocation[]
  /** False if the bound was reached before the end of the range. */
  readonly whole: boolean
}

/** The rows that the commands of a group need. `rows` is kept up to date while the commands are applied. */
export type FetchedRows = {
  /** Rows by name; undefined if there is no such row. The checksums of records have been checked. */
  readonly rows: Map<string, Uint8Array | undefined>
  /** For a command that has a group of its own: the records that it names or that lie in its ranges, by row name. */
  readonly records: ReadonlyMap<string, PreviousRecord>
  /** For a command that has a group of its own: the records in its range, or in the range of each operation. */
  readonly ranges: ReadonlyMap<object, RangeRows>
  /** For a `deleteRange`, and for each listing that effects expect: its keys. */
  readonly removals: ReadonlyMap<object, RangeKeys>
  /** For a trim or a purge: what it changes. */
  readonly pastEdit?: PlannedEdit | undefined
}

export type FetchOptions = {
  readonly level: StateLevel
  readonly overlay: Pick<Overlay, 'get' | 'within' | 'withinAll' | 'covered'>
  readonly known: ReadContext
  /** Whether the history takes over the row of this record when the record is removed. Then the row is kept if it fits. */
  readonly keepsRow: (record: KeptRecord) => boolean
  readonly values: StoredValues
  readonly past: Past
  readonly time: StateTime
}

/** How many records one read of LevelDB may name. */
export function keysPerRead({ valueBytes, thresholds: { readKeys, readBytes } }: ReadContext): number {
  return Math.max(1, Math.min(readKeys, Math.floor(readBytes / valueBytes)))
}

/** Fetches everything that the commands of a group need. No command may be applied meanwhile. */
export async function fetchFor(steps: readonly Step[], options: FetchOptions): Promise<FetchedRows> {
  const rows = await fetchRows(steps, options)
  const [step] = steps
  const command = step?.type === 'command' && isAlone(step.command) ? step.command : undefined
  if (command === undefined) return { rows, records: new Map(), ranges: new Map(), removals: new Map() }
  const fetch = new RecordFetch(options)
  await gather(command, fetch, options.known)
  const { records, ranges, removals } = fetch
  return { rows, records, ranges, removals, pastEdit: await planEdit(command, options) }
}

async function planEdit(command: Command, options: FetchOptions): Promise<PlannedEdit | undefined> {
  if (command.type === 'trimHistory') return planTrim(command, options)
  if (command.type !== 'purgeHistory') return undefined
  const { owner, purgedKey, after } = command
  const namespace =
    owner === undefined ? command.store : namespaceOf({ type: 'app', ...owner }, command.store)
  const store = options.known.stores.at(namespace)
  const key = typeof namespace === 'string' ? purgedKey : Buffer.concat([namespace.prefix, purgedKey])
  return store && planPurge({ store: store.number, key, after }, options)
}

async function fetchRows(
  steps: readonly Step[],
  options: FetchOptions,
): Promise<Map<string, Uint8Array | undefined>> {
  const { overlay } = options
  const rows = new Map<string, Uint8Array | undefined>()
  const missing: RowLocation[] = []
  const want = (location: RowLocation): void => {
    if (rows.has(location.name)) return
    const waiting = overlay.get(location.name)
    // Keep the value here, because a batch that ends meanwhile removes it from the overlay.
    rows.set(location.name, waiting?.value)
    if (waiting === undefined) missing.push(location)
  }
  for (const step of steps) {
    if (step.type !== 'command') continue
    if (step.row !== undefined) want(step.row)
    if (step.rows !== undefined) for (const row of step.rows) want(row)
    if (step.memory !== undefined) want(step.memory)
  }
  if (missing.length === 0) return rows
  const found = await readRows(
    options,
    missing.map(({ key }) => key),
  )
  for (const [at, { key, name }] of missing.entries()) {
    const row = found[at]
    rows.set(name, row === undefined || !isRecord(key) ? row : checkRecord(key, row))
  }
  return rows
}

async function readRows(
  { level, known }: Pick<FetchOptions, 'level' | 'known'>,
  keys: readonly Buffer[],
): Promise<readonly (Uint8Array | undefined)[]> {
  if (level.lock.isFree || keys.length > known.thresholds.syncReadKeys)
    return level.lock.read(() => level.getMany([...keys]))
  return keys.map((key) => level.getSync(key))
}

/** Decodes a row whose checksum was checked, with its value. */
export function previousRecordOf(row: Uint8Array): PreviousRecord & { readonly value: Uint8Array } {
  const { value, contentType, revision, createdRevision, expires, leased } = readRecord(row)
  return { value, contentType, revision, createdRevision, expires, leased, size: value.length, row }
}

async function gather(command: Command, fetch: RecordFetch, known: ReadContext): Promise<void> {
  switch (command.type) {
    case 'deleteRange':
      await fetch.keys(command, rangeOf(command, command.token, known), {
        max: known.limits.rangeKeys,
        expiryCutoff: known.expiryCutoff,
      })
      break
    case 'collect':
      await fetch.range(command, recordsWith(command.store, new Uint8Array()), {
        keys: known.limits.collectedKeys,
        bytes: known.limits.collectedBytes,
      })
      break
    case 'expire':
      await fetch.readRecords(
        command.records.map(({ store, key }) => ({ location: rowLocation(store, key), keeps: () => false })),
      )
      break
    case 'effects':
      await gatherEffects(command, fetch, known)
      break
    case 'transaction':
      // The transaction will be refused anyway, so nothing is read for it.
      if ([command.if, command.then, command.else].some(({ length }) => length > known.limits.operations))
        break
      for (const branch of [command.then, command.else]) {
        await gatherBranch(branch, command.token, { fetch, known })
      }
      await fetch.readRecords(
        command.if.flatMap((condition) => {
          const location = locate(condition, command.token, known)
          const wanted = condition.type === 'value' ? condition.value.length : -1
          return location === undefined ? [] : [{ location, keeps: (size: number) => size === wanted }]
        }),
      )
  }
}

async function gatherBranch(
  branch: readonly Operation[],
  token: string,
  { fetch, known }: { readonly fetch: RecordFetch; readonly known: ReadContext },
): Promise<void> {
  let keys: number = known.limits.rangeKeys
  let room = known.limits.readBytes
  const wanted: RecordRequest[] = []
  for (const operation of branch) {
    if (operation.type === 'deletePrefix') {
      const { locations } = await fetch.range(operation, rangeOf(operation, token, known), { keys })
      keys -= locations.length
      continue
    }
    const location = locate(operation, token, known)
    const principal = known.tokens.get(token)?.principal
    if (location === undefined || principal === undefined || !permitsOperation(principal, operation)) continue
    wanted.push({ location, keeps: (size) => definitionOf(operation.type).needsValue(operation, size) })
  }
  const reading = new Map<string, boolean>()
  await fetch.readRecords(
    wanted.map(({ location, keeps: fits }) => ({
      location,
      keeps: (size) => {
        const isNeeded = fits(size)
        if (isNeeded !== 'within-limit') return isNeeded
        const decided = reading.get(location.name)
        if (decided !== undefined) return decided
        room -= size
        reading.set(location.name, room >= 0)
        return room >= 0
      },
    })),
  )
}

type RecordRequest = {
  readonly location: RowLocation
  /** See `needsValue` in `operations.ts`. */
  readonly keeps: (size: number) => boolean | 'within-limit'
}

async function gatherEffects(command: EffectsCommand, fetch: RecordFetch, known: ReadContext): Promise<void> {
  const { token, store, expected, steps } = command
  let max = known.limits.listedKeys
  for (const listing of expected.filter(({ type }) => type === 'listing')) {
    const bounds = rangeOf({ store, prefix: listing.key }, token, known, 'read')
    await fetch.keys(listing, bounds, { max, expiryCutoff: known.expiryCutoff })
    max -= fetch.removals.get(listing)?.keys.length ?? 0
  }
  // The expectations come first, because only they need values.
  const { readKeys } = known.thresholds
  const named = [expected, ...steps].flat()
  for (let at = 0; at < named.length; at += readKeys) {
    await fetch.readRecords(
      named.slice(at, at + readKeys).flatMap((one) => {
        const location = one.type === 'listing' ? undefined : locate({ store, key: one.key }, token, known)
        if (location === undefined || (one.type !== 'content' && fetch.records.has(location.name))) return []
        return [{ location, keeps: (size: number) => one.type === 'content' && size === one.size }]
      }),
    )
  }
}

function checked({ key }: RowLocation, row: Uint8Array | undefined): Buffer | undefined {
  return row === undefined ? undefined : checkRecord(key, row)
}

/**
 * The bounds of a range; undefined if there is no such store, or if the token has no right to it. So nothing is read for a command that
 * will be refused.
 */
function rangeOf(
  { store, prefix, start, end }: Omit<Extract<Command, { type: 'deleteRange' }>, 'type' | 'token'>,
  token: string,
  { stores, tokens }: ReadContext,
  access: 'read' | 'read-write' = 'read-write',
): RecordRange | undefined {
  const principal = tokens.get(token)?.principal
  if (principal === undefined || !permits(principal, { store, access, within: prefix })) return undefined
  const namespace = namespaceOf(principal, store)
  const open = stores.at(namespace)
  if (open === undefined) return undefined
  const within = (bound: Uint8Array | undefined) => bound && recordKey(open.number, keyIn(namespace, bound))
  return narrowed(recordsWith(open.number, keyIn(namespace, prefix)), within(start), within(end))
}

/** Reads the records that one command names or that lie in its ranges. Of each record it keeps what the command may need. */
class RecordFetch {
  readonly records = new Map<string, PreviousRecord>()
  readonly ranges = new Map<object, RangeRows>()
  readonly removals = new Map<object, RangeKeys>()
  readonly #source: Pick<FetchOptions, 'level' | 'overlay' | 'known'>
  readonly #slice: TimeSlice
  readonly #keysAtOnce: number
  readonly #keepsRow: FetchOptions['keepsRow']
  readonly #values: StoredValues
  /** The names of the records whose values the command may read. */
  readonly #readable = new Set<string>()
  /** The size of the rows in `records`. */
  #heldBytes = 0

  constructor({ level, overlay, known, keepsRow, values, time }: FetchOptions) {
    this.#values = values
    this.#keepsRow = keepsRow
    this.#source = { level, overlay, known }
    this.#slice = new TimeSlice(time)
    this.#keysAtOnce = keysPerRead(known)
  }

  /** Calls `keeps` with the size of the value, once for each place, in order. */
  async readRecords(
    wanted: readonly { readonly location: RowLocation; readonly keeps: (size: number) => boolean }[],
  ): Promise<void> {
    const { overlay } = this.#source
    for (let at = 0; at < wanted.length; at += this.#keysAtOnce) {
      const some = wanted.slice(at, at + this.#keysAtOnce)
      // Look into the overlay before LevelDB, because a batch that ends meanwhile moves rows from the overlay to LevelDB.
      const waiting = some.map(({ location }) => overlay.get(location.name))
      const missing = some.filter((_, n) => waiting[n] === undefined)
      const rows =
        missing.length === 0
          ? []
          : await readRows(
              this.#source,
              missing.map(({ location }) => location.key),
            )
      let next = 0
      for (const [n, { location, keeps: fits }] of some.entries()) {
        const newest = waiting[n]
        const row = newest === undefined ? checked(location, rows[next++]) : newest.value
        if (row !== undefined) this.#keep(location, row, fits)
      }
      if (this.#slice.over) await this.#slice.pause()
    }
  }

  /** Reads a range for `owner`, up to so many keys, or up to values of so many bytes. */
  async range(
    owner: object,
    bounds: RecordRange | undefined,
    limit: { readonly keys: number; readonly bytes?: number },
  ): Promise<RangeRows> {
    const locations: RowLocation[] = []
    let bytes = 0
    const isFull = () => locations.length >= limit.keys || bytes >= (limit.bytes ?? Number.POSITIVE_INFINITY)
    const whole = await this.#each(bounds && recordsWithin(this.#source, bounds), ({ key, value }) => {
      if (isFull()) return false
      const location = { key, name: rowName(key) }
      locations.push(location)
      bytes += this.#keep(location, value, () => false).size
      return true
    })
    const rows = { locations, whole }
    this.ranges.set(owner, rows)
    return rows
  }

  /** Reads only the keys of a range for `owner`. It stops after `max` keys, because the command is then refused. */
  async keys(
    owner: object,
    bounds: RecordRange | undefined,
    { max, expiryCutoff }: { readonly max: number; readonly expiryCutoff: number },
  ): Promise<void> {
    const expired =
      bounds === undefined ? new Set<string>() : await expiredWithin(this.#source, bounds, expiryCutoff)
    const keys: Buffer[] = []
    let count = 0
    // Earlier commands may have deleted these keys, while their rows are still being removed.
    const isGone = this.#source.overlay.covered()
    const whole = await this.#each(
      bounds && keysWithin(this.#source, bounds, this.#source.known.thresholds.pageKeys),
      (key) => {
        const name = rowName(key)
        if (isGone(name)) return true
        if (count >= max) return false
        count += 1
        if (!expired.has(name)) keys.push(key)
        return true
      },
    )
    this.removals.set(owner, { keys, whole, bounds, expired })
  }

  /** Returns whether all rows were taken. It pauses in between, so that other work can run. */
  async #each<One>(
    pages: AsyncIterable<readonly One[]> | undefined,
    take: (one: One) => boolean,
  ): Promise<boolean> {
    for await (const page of pages ?? []) {
      for (const one of page) {
        if (!take(one)) return false
        if (this.#slice.isOverAfter(0)) await this.#slice.pause()
      }
      if (this.#slice.over) await this.#slice.pause()
    }
    return true
  }

  #keep(location: RowLocation, row: Uint8Array, fits: (size: number) => boolean): PreviousRecord {
    const whole = previousRecordOf(row)
    const kept = this.records.get(location.name)
    const isKept = fits(whole.size)
    if (kept !== undefined && (!isKept || this.#readable.has(location.name))) return kept
    // Whether the value can be read must not depend on the history or the memory of this node, because every member must decide alike.
    // Whether the row stays in memory may depend on them.
    if (isKept) this.#readable.add(location.name)
    const isHeld = (isKept || this.#keepsRow(whole)) && this.#values.fits(row.length, this.#heldBytes)
    if (isHeld) this.#heldBytes += row.length
    const head = { ...whole, value: undefined, row: isHeld ? row : hashRow(location.key, row) }
    const record = !isKept ? head : isHeld ? whole : withLazyValue(head, location, this.#values)
    this.records.set(location.name, record)
    return record
  }
}

/** The value is read again at every use. So a transaction holds only the values that it returns. */
function withLazyValue(head: PreviousRecord, location: RowLocation, values: StoredValues): PreviousRecord {
  return {
    ...head,
    get value() {
      return values.value(location, head.revision)
    },
  }
}
