// Reads the pages of a batch. Together they may be as large as one page alone, and each has a share in proportion to
// its limit. A page is either the page that its own request would get, or is refused, so that a batch never shortens it.

import { jsonCost } from '../budget/costs.ts'
import type { Reservation } from '../budget/reservation.ts'
import { assumedItemBytes, listedItemOverheadBytes } from '../budget/reserved-page.ts'
import { TrivetError } from '../protocol/errors.ts'
import { pageLimits } from '../protocol/rest.ts'
import { type ItemOrMetadata, valueSize } from '../store/model/items.ts'
import { cursorQueryOf, decodeCursor, encodeCursor } from './cursor.ts'
import { type InputDialect, InputReader } from './input/input.ts'
import { boundsOf, checkLimit } from './limits.ts'
import type { Permit } from './permit.ts'
import { invalid, requireTrivetError } from './refusals.ts'
import type { Service } from './service.ts'

/** An empty bound restricts nothing. */
export type PageRequest = {
  readonly type: 'list'
  readonly store: string
  readonly prefix: string
  readonly start: string
  readonly end: string
  readonly reverse: boolean
  readonly limit: number
  readonly cursor: string | undefined
  readonly values: boolean
}

export type PageResponse = {
  readonly items: readonly ItemOrMetadata[]
  readonly values: boolean
  readonly cursor: string | undefined
  readonly revision: number
}

export type PageRead = { readonly position: number; readonly permit: Permit; readonly operation: PageRequest }

const pageFields = new Set(['op', 'store', 'prefix', 'start', 'end', 'reverse', 'limit', 'cursor', 'values'])

export function parsePageRequest(raw: Readonly<Record<string, unknown>>, dialect: InputDialect): PageRequest {
  const input = new InputReader(raw, dialect)
  input.allowOnly(pageFields)
  const bound = (name: string) => (input.has(name) ? input.text(name) : '')
  const flag = (name: string) => input.has(name) && input.boolean(name)
  const limit = input.has('limit') ? input.integer('limit', 1) : pageLimits.defaultKeys
  checkLimit(limit, pageLimits.keys)
  return {
    type: 'list',
    store: input.string('store'),
    prefix: bound('prefix'),
    start: bound('start'),
    end: bound('end'),
    reverse: flag('reverse'),
    limit,
    cursor: input.has('cursor') ? input.string('cursor') : undefined,
    values: flag('values'),
  }
}

export class BatchPages {
  readonly #service: Service
  readonly #reservation: Reservation
  /** The share of each key that a page's limit allows. */
  readonly #maxBytesPerKey: number
  /** The memory of the pages that have been read. */
  #keptBytes = 0

  /** `requests` are all pages of the batch. Throws `invalid-request` if their limits are too high together. */
  constructor(service: Service, requests: readonly PageRequest[], reservation: Reservation) {
    const actual = requests.reduce((sum, { limit }) => sum + limit, 0)
    const limit = pageLimits.keys
    if (actual > limit) {
      const message = `The limits of a batch's pages must add up to at most ${limit}: give each a lower limit`
      throw invalid('operations', message, { limit, actual })
    }
    this.#service = service
    this.#reservation = reservation
    this.#maxBytesPerKey = Math.floor(pageLimits.bytes / actual)
  }

  /**
   * Reads the pages of one step in parallel, and calls `onResponse` once for each. It never waits for memory, because
   * the batch may have reserved memory for other results, so two batches could wait for each other.
   */
  async read(
    reads: readonly PageRead[],
    onResponse: (position: number, response: PageResponse | TrivetError) => void,
  ): Promise<void> {
    let unread = reads
    let refusal = pageTooLargeError
    // Most pages are small, so the first round reserves little.
    for (const bytesPerKey of new Set([
      Math.min(assumedItemBytes, this.#maxBytesPerKey),
      this.#maxBytesPerKey,
    ])) {
      const keyCount = unread.reduce((sum, { operation }) => sum + operation.limit, 0)
      const maxBytes = this.#keptBytes + keyCount * (bytesPerKey + listedItemOverheadBytes)
      if (!this.#reservation.tryResize(jsonCost(maxBytes))) {
        refusal = noMemoryError
        break
      }
      const responses = await this.#reservation.keepReservedDuring(
        Promise.allSettled(unread.map((read) => this.#readWithin(read, bytesPerKey))),
      )
      unread = unread.filter(({ position }, at) => {
        const settled = responses[at]
        const response = settled?.status === 'rejected' ? requireTrivetError(settled.reason) : settled?.value
        if (response !== undefined) onResponse(position, response)
        return response === undefined
      })
      this.#reservation.forceResize(jsonCost(this.#keptBytes))
      if (unread.length === 0) return
    }
    for (const { position } of unread) onResponse(position, refusal)
  }

  /** Returns undefined if the page is larger than its share. */
  async #readWithin({ permit, operation }: PageRead, bytesPerKey: number): Promise<PageResponse | undefined> {
    const { reads, status } = this.#service
    const { reverse, limit, cursor, values } = operation
    const cursorQuery = cursorQueryOf(status.clusterId, permit, operation)
    const after = cursor === undefined ? undefined : decodeCursor(cursorQuery, cursor)
    const query = { ...boundsOf(operation), after, reverse, limit, maxBytes: limit * bytesPerKey }
    const page = await reads.listWithoutReserving(permit, query, { values })
    if (page === undefined) return undefined
    const { items, more, revision } = page
    for (const item of items)
      this.#keptBytes += listedItemOverheadBytes + item.key.length + (values ? valueSize(item) : 0)
    const lastItem = more ? items.at(-1) : undefined
    return { items, values, cursor: lastItem && encodeCursor(cursorQuery, lastItem.key), revision }
  }
}

const pageTooLargeError = new TrivetError(
  'result-too-large',
  `The pages of a batch share ${pageLimits.bytes} bytes, and this one exceeds its share: request it alone`,
  { limit: pageLimits.bytes },
)

const noMemoryError = new TrivetError(
  'overloaded',
  'The node has no memory for the pages of this batch now: request this page alone, or try again',
)
