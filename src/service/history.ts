// Serves the history of a store: lists its changes and its changed keys, and purges the earlier values of a
// key. The token's current grants apply.

import { jsonCost } from '../budget/costs.ts'
import type { Reservation } from '../budget/reservation.ts'
import {
  type ChangedKeysPage,
  type ChangedKeysQuery,
  type ChangesPage,
  type ChangesQuery,
  historyPageBytes,
  type KeyOwner,
  type RevisionKeysPage,
  type RevisionKeysQuery,
} from '../store/model/history.ts'
import { selfStoreName } from '../store/model/namespaces.ts'
import type { HistoryQuery, HistoryResults } from '../store/model/reads.ts'
import { type ServiceContext, ServicePart, type SubjectLookup } from './context.ts'
import { checkBounds, checkKey } from './limits.ts'
import { readHistory } from './past-state.ts'
import { type Permit, requireRole } from './permit.ts'
import { requireReadAccessToRanges } from './reads.ts'
import { invalid } from './refusals.ts'
import { Reply } from './reply.ts'

type PageOptions = {
  /**
   * A memory reservation, which the read grows to the size of the largest possible page. If it is absent, the
   * caller must reserve that memory itself.
   */
  readonly reservation?: Reservation | undefined
  /**
   * Returns the memory to reserve for a page of this many bytes. Default: the cost of encoding the page as
   * JSON.
   */
  readonly costOf?: ((bytes: number) => number) | undefined
}

/** The approximate size of one item of a page without its key and values, in bytes. */
const itemOverheadBytes = 400

/**
 * Reads and purges the history of a store. The read methods take a permit of mode `read` or `stale`. They
 * reject with the same errors as `Reads`, and with `compacted` if the history no longer reaches back far
 * enough.
 */
export class History extends ServicePart {
  readonly #tokenNameOf: SubjectLookup

  constructor(context: ServiceContext, tokenNameOf: SubjectLookup) {
    super(context)
    this.#tokenNameOf = tokenNameOf
  }

  changes(permit: Permit, query: ChangesQuery, options: PageOptions = {}): Promise<ChangesPage> {
    return this.#readPage(permit, { ...query, type: 'changes', store: permit.namespace }, options)
  }

  changedKeys(permit: Permit, query: ChangedKeysQuery, options: PageOptions = {}): Promise<ChangedKeysPage> {
    return this.#readPage(permit, { ...query, type: 'changedKeys', store: permit.namespace }, options)
  }

  /**
   * Lists the keys that some revisions have changed. It checks no grant, so the caller must not show the client
   * a key that the token may not read.
   */
  revisionKeys(permit: Permit, query: RevisionKeysQuery): Promise<RevisionKeysPage> {
    return this.node.state.readHistory(
      { ...query, type: 'revisionKeys', store: permit.namespace },
      { signal: permit.signal },
    )
  }

  /**
   * Removes the earlier values of a key from the history. That may take several commands, and the method
   * stops after half of the permit's remaining time. If values remain, the result has
   * `resumeAfterRevision`, which the caller passes as `afterRevision` to continue. Repeating a purge is
   * harmless.
   *
   * `owner` is set for a key of a Mattermost app. The permit then names no store.
   */
  async purge(
    permit: Permit,
    {
      key,
      owner,
      afterRevision = 0,
    }: {
      readonly key: Uint8Array
      readonly owner?: KeyOwner | undefined
      readonly afterRevision?: number | undefined
    },
  ): Promise<{ readonly purged: number; readonly resumeAfterRevision: number | undefined }> {
    requireRole(permit.token, 'admin')
    checkKey(key, this.limits)
    const purgeDeadline = (this.clock.monotonic() + permit.deadline) / 2
    // Remove expired keys first. An expired value moves into the history only when its key is removed, so the
    // purge would miss it otherwise.
    await this.node.clearExpired(permit)
    const command = {
      type: 'purgeHistory',
      token: permit.tokenHash,
      ...(owner === undefined ? { store: permit.store } : { store: selfStoreName, owner }),
      purgedKey: key,
    } as const
    let purgedCount = 0
    let resumeAfterRevision = afterRevision
    do {
      const result = await this.node.execute({ ...command, after: resumeAfterRevision }, permit)
      const stepOutcome = new Reply(
        result,
        'purged',
        permit,
        owner && { 'not-found': `There is no app ${owner.app}` },
      ).unwrap()
      purgedCount += stepOutcome.purged
      resumeAfterRevision = stepOutcome.revision
    } while (resumeAfterRevision !== 0 && this.clock.monotonic() < purgeDeadline)
    return {
      purged: purgedCount,
      resumeAfterRevision: resumeAfterRevision === 0 ? undefined : resumeAfterRevision,
    }
  }

  async #readPage<Query extends Extract<HistoryQuery, { type: 'changes' | 'changedKeys' }>>(
    permit: Permit,
    query: Query,
    { reservation, costOf = jsonCost }: PageOptions,
  ): Promise<HistoryResults[Query['type']]> {
    const { key, prefix, values, limit } = query
    const listedKeys = ('keys' in query && query.keys) || []
    const keysAndPrefixes = [key, prefix, ...listedKeys].filter((bytes) => bytes !== undefined)
    requireReadAccessToRanges(permit, keysAndPrefixes)
    if (key !== undefined && prefix !== undefined)
      throw invalid('key', 'key and prefix must not be given together')
    if (key !== undefined) checkKey(key, this.limits)
    checkBounds({ prefix }, this.limits)
    const subjectToken = query.by && (await this.#tokenNameOf(query.by))
    const maxItemBytes = this.limits.keyBytes + (values ? 2 * permit.maxStoredValueBytes : 0)
    const reservedBytes = costOf(
      Math.min(limit * maxItemBytes, historyPageBytes + maxItemBytes) + limit * itemOverheadBytes,
    )
    if (reservation?.tryResize(reservedBytes) === false) {
      await reservation.resize(reservedBytes, permit)
      requireReadAccessToRanges(await this.auth.reauthorize(permit), keysAndPrefixes)
    }
    const page = readHistory(this.node.state, subjectToken ? { ...query, subjectToken } : query, {
      clock: this.clock,
      signal: permit.signal,
    })
    return reservation?.keepReservedDuring(page) ?? page
  }
}
