// Enforces the setting `limits.atomicKeys` for range deletes. A command carries the limit as `maxKeys`, and the
// state machine refuses it.
//
// Until an upgrade to the feature `guardedRangeDeletes` has finished, the keys are counted here instead, before
// the command enters the log. That count misses keys that are written meanwhile.

import type { Budget } from '../budget/budget.ts'
import { memoryWaitOptionsForWrite } from '../budget/costs.ts'
import { listedItemOverheadBytes } from '../budget/reserved-page.ts'
import type { Operation } from '../store/model/commands.ts'
import { supports } from '../store/model/features.ts'
import { formatLimits } from '../store/model/limits.ts'
import { namespaceOf } from '../store/model/namespaces.ts'
import { type ServiceContext, ServicePart } from './context.ts'
import type { KeyRangeBounds } from './limits.ts'
import type { Permit } from './permit.ts'
import { scanPageLimits } from './reads.ts'
import { atomicKeysError } from './refusals.ts'

type StoreRange = KeyRangeBounds & { readonly store: string }

/** The memory to reserve for one page of keys, in bytes. */
const pageMemoryBytes = scanPageLimits.maxBytes + scanPageLimits.limit * listedItemOverheadBytes

type LimitField = { readonly maxKeys?: number }

/**
 * Returns the field by which a command gets the limit. The caller must have authorized the deletes. During an
 * upgrade the methods reject with `range-too-large`, with `overloaded`, or with the errors of `NodeApi.barrier`.
 */
export class RangeDeleteLimit extends ServicePart {
  readonly #budget: Budget
  readonly #maxKeys: number

  constructor(context: ServiceContext, budget: Budget) {
    super(context)
    this.#budget = budget
    this.#maxKeys = context.limits.atomicKeys ?? formatLimits.rangeKeys
  }

  /** Whether the setting is stricter than the fixed limit of the log format. Only then is a limit needed. */
  get isStricterThanLogFormat(): boolean {
    return this.#maxKeys < formatLimits.rangeKeys
  }

  /** Limits the delete of a range of the permit's store. */
  limitRange(permit: Permit, bounds: KeyRangeBounds): Promise<LimitField> {
    return this.#limit(permit, [[{ ...bounds, store: permit.store }]])
  }

  /** Limits the keys that the prefixes of each branch of a transaction have together. */
  limitBranches(permit: Permit, branches: readonly (readonly Operation[])[]): Promise<LimitField> {
    return this.#limit(permit, branches.map(deletedPrefixes))
  }

  async #limit(permit: Permit, rangesByBranch: readonly (readonly StoreRange[])[]): Promise<LimitField> {
    if (rangesByBranch.every((ranges) => ranges.length === 0)) return {}
    if (supports(this.node.state.versionInForce, 'guardedRangeDeletes')) return { maxKeys: this.#maxKeys }
    // All branches are checked, because only the state machine knows which is taken.
    for (const ranges of rangesByBranch) await this.#checkRanges(permit, ranges)
    return {}
  }

  async #checkRanges(permit: Permit, ranges: readonly StoreRange[]): Promise<void> {
    if (ranges.length === 0 || !(await this.#exceedsKeyLimit(permit, ranges))) return
    // The count may be too high, because this node may not have applied an earlier delete yet. So catch up
    // with the leader and count again before refusing. Only a delete that seems too large pays for this round
    // trip.
    await this.node.barrier({ deadline: permit.deadline, signal: permit.signal })
    if (!(await this.#exceedsKeyLimit(permit, ranges))) return
    throw atomicKeysError(this.#maxKeys)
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
