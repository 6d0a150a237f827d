// Refuses a range delete of more keys than the setting `limits.atomicKeys` allows. The keys are counted
// before the command enters the log.
//
// The state machine cannot enforce this setting: nodes may be configured differently, and their states would
// then diverge. It enforces only the fixed limit of the log format. The count here is approximate, because it
// misses keys that are written meanwhile, and keys that this node has not applied yet.

import type { Budget } from '../budget/budget.ts'
import { memoryWaitOptionsForWrite } from '../budget/costs.ts'
import { listedItemOverheadBytes } from '../budget/reserved-page.ts'
import { TrivetError } from '../protocol/errors.ts'
import type { Operation } from '../store/model/commands.ts'
import { formatLimits } from '../store/model/limits.ts'
import { namespaceOf } from '../store/model/namespaces.ts'
import { type ServiceContext, ServicePart } from './context.ts'
import type { KeyRangeBounds } from './limits.ts'
import type { Permit } from './permit.ts'
import { scanPageLimits } from './reads.ts'

type StoreRange = KeyRangeBounds & { readonly store: string }

/** The memory to reserve for one page of keys, in bytes. */
const pageMemoryBytes = scanPageLimits.maxBytes + scanPageLimits.limit * listedItemOverheadBytes

/**
 * Checks range deletes against the key limit. The caller must have authorized the deletes. `checkRange` and
 * `checkBranch` reject with `range-too-large`, with `overloaded`, or with the errors of `NodeApi.barrier`.
 */
export class RangeDeleteLimit extends ServicePart {
  readonly #budget: Budget
  readonly #maxKeys: number

  constructor(context: ServiceContext, budget: Budget) {
    super(context)
    this.#budget = budget
    this.#maxKeys = context.limits.atomicKeys ?? formatLimits.rangeKeys
  }

  /**
   * Whether the setting `limits.atomicKeys` is stricter than the fixed limit of the log format. Callers need
   * these checks only then, because the state machine enforces the fixed limit itself.
   */
  get isStricterThanLogFormat(): boolean {
    return this.#maxKeys < formatLimits.rangeKeys
  }

  /** Rejects if a range of the permit's store has more keys than the limit. */
  checkRange(permit: Permit, bounds: KeyRangeBounds): Promise<void> {
    return this.#checkRanges(permit, [{ ...bounds, store: permit.store }])
  }

  /**
   * Rejects if the prefixes that one branch of a transaction deletes have more keys together than the limit.
   */
  checkBranch(permit: Permit, branch: readonly Operation[]): Promise<void> {
    return this.#checkRanges(permit, deletedPrefixes(branch))
  }

  async #checkRanges(permit: Permit, ranges: readonly StoreRange[]): Promise<void> {
    if (ranges.length === 0 || !(await this.#exceedsKeyLimit(permit, ranges))) return
    // The count may be too high, because this node may not have applied an earlier delete yet. So catch up
    // with the leader and count again before refusing. Only a delete that seems too large pays for this round
    // trip.
    await this.node.barrier({ deadline: permit.deadline, signal: permit.signal })
    if (!(await this.#exceedsKeyLimit(permit, ranges))) return
    const limit = this.#maxKeys
    throw new TrivetError(
      'range-too-large',
      `One request can delete at most ${limit} keys, because of limits.atomicKeys: delete smaller ranges, or raise that setting`,
      { limit },
    )
  }

  /**
   * Whether the ranges have more keys together than the limit. It reads at most one key more than the limit.
   */
  async #exceedsKeyLimit(permit: Permit, ranges: readonly StoreRange[]): Promise<boolean> {
    const reservation = this.#budget.answers.reservation(permit.tokenHash)
    try {
      await reservation.resize(pageMemoryBytes, memoryWaitOptionsForWrite(permit))
      let keyCount = 0
      for (const range of ranges) {
        keyCount += await this.#countKeys(permit, range, this.#maxKeys + 1 - keyCount)
        if (keyCount > this.#maxKeys) return true
      }
      return false
    } finally {
      reservation.close()
    }
  }

  /** Counts the keys of a range, and stops at `stopAtCount`. */
  async #countKeys({ token, signal }: Permit, range: StoreRange, stopAtCount: number): Promise<number> {
    const { state } = this.node
    const { prefix, start, end } = range
    const store = namespaceOf(token.principal, range.store)
    // In an embedded node, a transaction may name an unknown store. That store counts as empty here, and the
    // state machine refuses the delete.
    if (state.store(store) === undefined) return 0
    const query = { store, prefix, start, end, maxBytes: scanPageLimits.maxBytes, valueBytes: 0 }
    let keyCount = 0
    let lastKey: Uint8Array | undefined
    do {
      const limit = Math.min(scanPageLimits.limit, stopAtCount - keyCount)
      const { items, more } = await state.list({ ...query, after: lastKey, limit }, { signal })
      keyCount += items.length
      lastKey = more ? items.at(-1)?.key : undefined
    } while (lastKey !== undefined && keyCount < stopAtCount)
    return keyCount
  }
}

/**
 * Returns the prefixes that a branch deletes. A prefix within another prefix is left out, so that no key
 * counts twice.
 */
function deletedPrefixes(branch: readonly Operation[]): readonly StoreRange[] {
  const prefixDeletes = branch.filter((operation) => operation.type === 'deletePrefix')
  const ranges: StoreRange[] = []
  for (const [store, storeDeletes] of Map.groupBy(prefixDeletes, (operation) => operation.store)) {
    let enclosingPrefix: Uint8Array | undefined
    for (const prefix of storeDeletes.map((operation) => operation.prefix).sort(Buffer.compare)) {
      if (
        enclosingPrefix !== undefined &&
        Buffer.compare(enclosingPrefix, prefix.subarray(0, enclosingPrefix.length)) === 0
      )
        continue
      enclosingPrefix = prefix
      ranges.push({ store, prefix })
    }
  }
  return ranges
}
