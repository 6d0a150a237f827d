// Estimates how much work a command would cause in apply, before the command enters the log. Admission
// control uses the estimate (`safety.md`, rule 22).
//
// The state may change between the measurement and apply, so no outcome may depend on a cost.

import { asBuffer } from '../runtime/bytes.ts'
import type { Clock } from '../runtime/clock.ts'
import { hasMoreSteps, TimeSlice } from '../runtime/yielding.ts'
import type { AppliedState } from './apply/apply.ts'
import { resolvePurgeTarget } from './apply/fetch.ts'
import { type KeyIndex, maxLoadedRangesPerCommand } from './apply/key-index.ts'
import { expectedRangesOf, rangesOf } from './apply/range-fetch.ts'
import { readRows, readRowsSync } from './apply/record-fetch.ts'
import { locateKey } from './apply/steps.ts'
import { commandTypeOf, hasOperation, hasRangeCondition } from './commands/commands.ts'
import type { StateLevel } from './engine/level.ts'
import type { Overlay, RowLocation } from './engine/overlay.ts'
import { pagesUnderLock } from './engine/pages.ts'
import type { SlowReadDetector } from './engine/slow-read-detector.ts'
import type { StateGuard } from './engine/state-guard.ts'
import { type Command, type CommandOf, isRangeCondition, type Operation } from './model/commands.ts'
import { changeIndexKey, successorOf } from './rows/history-keys.ts'
import type { RecordRange } from './rows/record-range.ts'
import { recordKey } from './rows/row-keys.ts'
import {
  keyRangeOf,
  nameRangeOf,
  type RowNameRange,
  rangesContain,
  subtractRanges,
  unionOfRanges,
} from './rows/tombstone.ts'
import { isPointer, pointedRowSize } from './values/value-pointer.ts'

/**
 * The scale of all costs. A command has this much work if it reads `admittedRows` rows or `admittedBytes`
 * bytes, which is the most that admission control lets one node have in the log.
 */
export const admissionWorkLimit = 1000

export type CommandCost = {
  /** The estimated work of apply, as an integer. Counting stops soon after `admissionWorkLimit`. */
  readonly work: number
  /**
   * The key ranges that the command deletes, if they have at least `admittedRows` rows. Otherwise the list is
   * empty. Members read such large ranges into their key index before the command is proposed.
   */
  readonly largeDeletedRanges: readonly RowNameRange[]
}

/** The cost that is assumed for a command that cannot be measured. */
export const unknownCost: CommandCost = { work: admissionWorkLimit, largeDeletedRanges: [] }

type CommandCostsOptions = {
  readonly database: StateLevel
  readonly overlay: Pick<Overlay, 'unflushedValueOf' | 'unflushedRowsWithin'>
  readonly appliedState: AppliedState
  readonly guard: StateGuard
  readonly slowReads: SlowReadDetector
  readonly keyIndex: KeyIndex
  readonly clock: Clock
}

type RowCount = { readonly rows: number; readonly bytes: number; readonly isComplete: boolean }

type TokenChange = CommandOf<'updateToken' | 'rotateToken' | 'revokeToken'>

const potentiallyExpensiveTypes: ReadonlySet<Command['type'] | undefined> = new Set<Command['type']>([
  'deleteRange',
  'purgeHistory',
  'revokeLease',
  'updateToken',
  'rotateToken',
  'revokeToken',
])

/** Whether the work of an encoded command can far exceed its size. */
export function mayBeExpensive(bytes: Uint8Array): boolean {
  const type = commandTypeOf(bytes)
  return type === 'transaction'
    ? hasOperation(bytes, ['get', 'touch', 'deletePrefix']) || hasRangeCondition(bytes)
    : potentiallyExpensiveTypes.has(type)
}

/**
 * A command with at most this much work counts as cheap, and is not delayed by admission control. The limit
 * is about the work of an ordinary write, such as changing the TTL of one large value.
 */
const maxWorkOfCheapCommand = admissionWorkLimit / 15

/** A command that reads more values is measured in the admission queue. */
const maxValuesOfCheapCommand = 16

/** Opening a range costs about as much as this many rows. */
const seekCostInRows = 20

/**
 * The work of a history purge for each row of the key's index, expressed in plain row reads. The index lists
 * only about one in eight changes of a key, and the purge needs a seek for each change.
 */
const purgedIndexRowCostInRows = 80

/**
 * A command that may visit the whole token table is charged by the table's size in memory. This many bytes of
 * the table cost as much as reading one row.
 */
const tokenBytesPerRowOfCost = 512

/**
 * A command that changes a token counts as cheap if it has to visit at most this many minters, or old secrets
 * of the token.
 */
const maxTokenVisitsOfCheapCommand = 64

export class CommandCosts {
  readonly #options: CommandCostsOptions

  constructor(options: CommandCostsOptions) {
    this.#options = options
  }

  /**
   * Whether the number of range tombstones is close to its limit. A large range delete normally only adds a
   * tombstone. At the limit it must remove all its rows itself, which takes long.
   */
  get isShortOfTombstones(): boolean {
    const { tombstones, limits } = this.#options.appliedState
    // The last quarter of the limit is left free, because other nodes may admit range deletes at the same
    // time.
    return tombstones.all.length > Math.floor((limits.tombstones * 3) / 4)
  }

  /**
   * Whether the command is known to be cheap, without waiting for the disk. If the result is false, `measure`
   * gives the cost.
   */
  isCheap(command: Command): boolean {
    const { appliedState, guard } = this.#options
    if (command.type === 'purgeHistory' || rangesOf(command, appliedState).length > 0) return false
    if (command.type === 'transaction' && command.if.some(isRangeCondition)) return false
    const valueLocations = this.#valuesReadBy(command)
    if (valueLocations.length > maxValuesOfCheapCommand || guard.isStopped) return false
    return (
      this.#workOnInMemoryTables(command) + this.#workOfValuesSync(valueLocations) <= maxWorkOfCheapCommand
    )
  }

  /**
   * Estimates a command's cost by reading a bounded number of rows. Rejects if a read fails, but returns
   * `unknownCost` if the state machine is closed or has failed.
   */
  async measure(command: Command): Promise<CommandCost> {
    const { guard } = this.#options
    try {
      return await guard.readIfUsable(() => this.#measure(command))
    } catch (error) {
      // The state machine has stopped, and the node already knows that. The command need not fail for that
      // reason, because other members can still apply it.
      if (guard.isStopped) return unknownCost
      throw error
    }
  }

  /** Returns the ranges that a command may delete, in a form that `readAhead` accepts on any member. */
  rangesOf(command: Command): readonly RowNameRange[] {
    return rangesOf(command, this.#options.appliedState).map(nameRangeOf)
  }

  /** Loads these ranges into the key index for a coming delete. Never rejects. */
  readAhead(ranges: readonly RowNameRange[]): Promise<void> {
    return this.#options.keyIndex.prefetch(ranges)
  }

  async #measure(command: Command): Promise<CommandCost> {
    if (command.type === 'purgeHistory')
      return { work: await this.#workOfPurge(command), largeDeletedRanges: [] }
    const { appliedState } = this.#options
    const deleted = await this.#measureRanges(rangesOf(command, appliedState))
    const compared = await this.#measureRanges(
      expectedRangesOf(command, appliedState).map(({ bounds }) => bounds),
    )
    const valueWork = await this.#workOfValues(this.#valuesReadBy(command))
    return {
      work: deleted.work + compared.work + valueWork + this.#workOnInMemoryTables(command),
      largeDeletedRanges: deleted.isComplete ? [] : this.rangesOf(command),
    }
  }

  /** Returns the work of scanning these ranges. `isComplete` is false if counting has stopped at `admittedRows`. */
  async #measureRanges(
    ranges: readonly RecordRange[],
  ): Promise<{ readonly work: number; readonly isComplete: boolean }> {
    const { appliedState } = this.#options
    const { admittedRows } = appliedState.thresholds
    const distinctRanges = unionOfRanges(ranges.map(nameRangeOf))
    // Rows that an earlier range delete has hidden are still on disk, so they count as work unless a scan can
    // skip them. This set ensures that each tombstone is examined only once, however many ranges overlap it.
    const visitedTombstones = new Set<object>()
    const rangesToRead = subtractRanges(
      distinctRanges,
      unionOfRanges(
        ranges.flatMap((range) => appliedState.tombstones.knownHiddenRanges(range, visitedTombstones)),
      ),
    )
    const { rows, bytes, isComplete } = await this.#countRecords(rangesToRead, admittedRows)
    // Overlapping ranges multiply the work, because apply reads a row once for each range that contains it.
    const readsPerRow = ranges.length - distinctRanges.length + 1
    const seekCount = Math.max(ranges.length, readsPerRow * rangesToRead.length)
    const work = this.#workOf({
      rows: readsPerRow * rows + seekCount * seekCostInRows,
      bytes: readsPerRow * bytes,
    })
    return { work, isComplete }
  }

  #workOf({ rows = 0, bytes = 0 }: { readonly rows?: number; readonly bytes?: number }): number {
    const { admittedRows, admittedBytes } = this.#options.appliedState.thresholds
    return Math.ceil(admissionWorkLimit * Math.max(rows / admittedRows, bytes / admittedBytes))
  }

  #workOnInMemoryTables(command: Command): number {
    const { leases, tokens } = this.#options.appliedState
    switch (command.type) {
      case 'transaction':
        return this.#workOf({
          bytes: Math.max(bytesReadFromOwnWrites(command.then), bytesReadFromOwnWrites(command.else)),
        })
      case 'revokeLease':
        return this.#workOf({ rows: leases.get(command.lease)?.keys.size ?? 0 })
      case 'updateToken':
      case 'rotateToken':
      case 'revokeToken':
        return this.#mayVisitManyTokens(command)
          ? this.#workOf({ rows: tokens.bytes / tokenBytesPerRowOfCost })
          : 0
      default:
        return 0
    }
  }

  /**
   * Whether a command that changes a token may have to visit many tokens. It may visit the minters between
   * the changed token and the sender, the tokens that the changed token has minted, and its old secrets.
   *
   * For a revocation only the minters count. The revocation removes the minted tokens and the secrets, so a
   * client cannot repeat that work to overload the node.
   */
  #mayVisitManyTokens(command: TokenChange): boolean {
    const { tokens } = this.#options.appliedState
    const sender = tokens.get(command.token)
    const targetToken = tokens.byName(command.name)
    if (targetToken !== undefined && sender?.principal.type === 'component') {
      if (hasMoreSteps(tokens.isMintedBy(targetToken, sender.name), maxTokenVisitsOfCheapCommand)) return true
    }
    if (command.type === 'revokeToken') return false
    if (hasMoreSteps(tokens.mergeRows(command.name, 1), maxTokenVisitsOfCheapCommand)) return true
    const mayRestrictMintedTokens = command.type === 'updateToken' || command.ttl !== undefined
    return mayRestrictMintedTokens && tokens.hasMintedTokens(command.name)
  }

  /**
   * Returns the locations of the records whose values a transaction may read with `get` or `touch`. Only
   * these operations can handle far more bytes than the command contains.
   */
  #valuesReadBy(command: Command): readonly RowLocation[] {
    if (command.type !== 'transaction') return []
    const locationsByName = new Map<string, RowLocation>()
    for (const operation of [...command.then, ...command.else]) {
      if (operation.type !== 'get' && operation.type !== 'touch') continue
      const location = locateKey(operation, command.token, this.#options.appliedState)
      if (location !== undefined) locationsByName.set(location.name, location)
    }
    return [...locationsByName.values()]
  }

  /**
   * Returns the work of reading the values of these records. Returns infinity if their sizes cannot be found
   * without waiting for the disk.
   */
  #workOfValuesSync(recordLocations: readonly RowLocation[]): number {
    const { database, appliedState: readContext, slowReads, guard } = this.#options
    const { unflushedBytes, flushedKeys } = this.#splitByFlushState(recordLocations)
    try {
      const rows = readRowsSync(flushedKeys, { database, readContext, slowReads }, () => false)
      if (rows.length < flushedKeys.length) return Number.POSITIVE_INFINITY
      return this.#workOf({ bytes: unflushedBytes + sizeOfRows(rows) })
    } catch (error) {
      // If the error is corruption, the guard stops the state machine. Any other error is not reported here:
      // the command counts as expensive, so `measure` repeats the read and reports the error.
      guard.handleReadError(error)
      return Number.POSITIVE_INFINITY
    }
  }

  async #workOfValues(recordLocations: readonly RowLocation[]): Promise<number> {
    const { database, appliedState: readContext, slowReads } = this.#options
    const { readKeys, admittedBytes } = readContext.thresholds
    const { unflushedBytes, flushedKeys } = this.#splitByFlushState(recordLocations)
    let bytes = unflushedBytes
    for (let at = 0; at < flushedKeys.length && bytes < admittedBytes; at += readKeys) {
      const keys = flushedKeys.slice(at, at + readKeys)
      bytes += sizeOfRows(await readRows(keys, { database, readContext, slowReads }, () => false))
    }
    return this.#workOf({ bytes })
  }

  /**
   * Returns the total size of the records that are still unflushed in the overlay, and the keys of the other
   * records.
   */
  #splitByFlushState(recordLocations: readonly RowLocation[]): {
    unflushedBytes: number
    flushedKeys: Buffer[]
  } {
    const flushedKeys: Buffer[] = []
    let unflushedBytes = 0
    for (const { key, name } of recordLocations) {
      const row = this.#options.overlay.unflushedValueOf(name)
      if (row === undefined) flushedKeys.push(key)
      else unflushedBytes += row.length
    }
    return { unflushedBytes, flushedKeys }
  }

  async #workOfPurge(command: CommandOf<'purgeHistory'>): Promise<number> {
    const { appliedState } = this.#options
    const purgeTarget = resolvePurgeTarget(command, appliedState)
    if (purgeTarget === undefined) return 0
    const rowKey = recordKey(purgeTarget.store, purgeTarget.key)
    const indexRange = {
      gte: changeIndexKey(rowKey, command.after),
      lt: changeIndexKey(successorOf(rowKey), 0),
    }
    const { rows } = await this.#countRows(
      [nameRangeOf(indexRange)],
      appliedState.thresholds.admittedRows / purgedIndexRowCostInRows,
    )
    return this.#workOf({ rows: 2 * seekCostInRows + rows * purgedIndexRowCostInRows })
  }

  /** Like `#countRows`, but through the key index, where apply then finds the records too. */
  async #countRecords(ranges: readonly RowNameRange[], maxRows: number): Promise<RowCount> {
    const { keyIndex, clock } = this.#options
    const scan = { timeSlice: new TimeSlice(clock), loadableRanges: maxLoadedRangesPerCommand }
    const unindexedRanges: RowNameRange[] = []
    let rows = 0
    let bytes = 0
    for (const [seekCount, range] of ranges.entries()) {
      if (rows + seekCount * seekCostInRows >= maxRows) return { rows, bytes, isComplete: false }
      const result = await keyIndex.visit(range, scan, ({ name, storedBytes }) => {
        bytes += name.length + storedBytes
        return ++rows < maxRows
      })
      if (result === 'stopped') return { rows, bytes, isComplete: false }
      if (result !== 'complete') unindexedRanges.push(result.unindexed)
    }
    if (unindexedRanges.length === 0) return { rows, bytes, isComplete: true }
    const indexedSeekRows = (ranges.length - unindexedRanges.length) * seekCostInRows
    const rest = await this.#countRows(unindexedRanges, maxRows - rows - indexedSeekRows)
    return { rows: rows + rest.rows, bytes: bytes + rest.bytes, isComplete: rest.isComplete }
  }

  /**
   * Counts the rows and stored bytes in sorted ranges, and stops at `maxRows`. A row that is both in the
   * overlay and in LevelDB counts twice, which is acceptable for an estimate.
   */
  async #countRows(ranges: readonly RowNameRange[], maxRows: number): Promise<RowCount> {
    const { database } = this.#options
    let rows = this.#countUnflushedRows(ranges)
    let bytes = 0
    for (const [seekCount, range] of ranges.entries()) {
      if (rows + seekCount * seekCostInRows >= maxRows) return { rows, bytes, isComplete: false }
      for await (const page of pagesUnderLock(database, keyRangeOf(range), database.stored)) {
        rows += page.length
        for (const [key, value] of page) bytes += key.length + value.length
        if (rows >= maxRows) break
      }
    }
    return { rows, bytes, isComplete: rows < maxRows }
  }

  #countUnflushedRows(ranges: readonly RowNameRange[]): number {
    const firstRange = ranges[0]
    const lastRange = ranges.at(-1)
    if (firstRange === undefined || lastRange === undefined) return 0
    let count = 0
    // The filter is used only to count the rows, and rejects them all. So the overlay builds no list of rows,
    // and has nothing to sort.
    this.#options.overlay.unflushedRowsWithin(firstRange.from, lastRange.to, (name) => {
      if (rangesContain(ranges, name)) count += 1
      return false
    })
    return count
  }
}

function sizeOfRows(rows: readonly (Uint8Array | undefined)[]): number {
  let bytes = 0
  for (const row of rows) if (row !== undefined) bytes += isPointer(row) ? pointedRowSize(row) : row.length
  return bytes
}

/**
 * Returns how many bytes a transaction's branch copies by reading or touching values that the same branch has
 * set.
 */
function bytesReadFromOwnWrites(branch: readonly Operation[]): number {
  if (!branch.some(({ type }) => type === 'get' || type === 'touch')) return 0
  const valueSizeByKey = new Map<string, number>()
  let bytes = 0
  for (const operation of branch) {
    if (!('key' in operation)) continue
    const name = `${operation.store}\n${asBuffer(operation.key).toString('latin1')}`
    if (operation.type === 'set') valueSizeByKey.set(name, operation.value.length)
    else if (operation.type === 'get' || operation.type === 'touch') bytes += valueSizeByKey.get(name) ?? 0
  }
  return bytes
}
