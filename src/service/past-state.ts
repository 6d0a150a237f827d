// Reads a store as it was at a past revision or time, through the same interface as the current state. So
// every kind of read works with `at`.

import { TrivetError } from '../protocol/errors.ts'
import type { Clock } from '../runtime/clock.ts'
import type { HistoryPoint } from '../store/model/history.ts'
import { latestTimeOf } from '../store/model/history.ts'
import type { Item, ItemOrMetadata, ItemTypeForQuery, ValueBudget } from '../store/model/items.ts'
import type { Namespace } from '../store/model/namespaces.ts'
import type {
  ConsistentRead,
  HistoryQuery,
  HistoryResults,
  KeyRange,
  KeyReader,
  ListPage,
  ListQuery,
  PageSize,
  StateReader,
} from '../store/model/reads.ts'

/**
 * How far a read's requested time may lie in the future, in milliseconds. Such a read waits for that time
 * instead of failing. One second is for a client's clock that is ahead, and one for the cluster's time, which
 * may be that far behind the voters' clocks (safety rule 23).
 */
const maxClockSkewMs = 2000

/**
 * The most keys in one read of the history. LevelDB's writes wait while such a read runs, so the limit keeps
 * each read short.
 */
const keysPerRead = 128

type ReadOptions = { readonly clock: Clock; readonly signal: AbortSignal | undefined }

/**
 * Like `StateReader.readHistory`. If the query names a time that is slightly in the future, this function
 * waits for that time and tries again, instead of failing.
 */
export async function readHistory<Query extends HistoryQuery>(
  state: StateReader,
  query: Query,
  { clock, signal }: ReadOptions,
): Promise<HistoryResults[Query['type']]> {
  try {
    return await state.readHistory(query, { signal })
  } catch (error) {
    const requestedTime = latestTimeOf(query)
    if (!(error instanceof TrivetError) || requestedTime === undefined || error.actual !== requestedTime)
      throw error
    const aheadMs = requestedTime - (error.limit ?? 0)
    if (aheadMs > maxClockSkewMs) throw error
    // The log must pass the requested time, and a timer may fire a millisecond early.
    await clock.sleep(aheadMs + 2)
    return state.readHistory(query, { signal })
  }
}

/**
 * A view of a store at a past revision or time. A read may take several steps, and is still consistent
 * because the past does not change.
 */
export class PastState implements KeyReader {
  readonly #state: StateReader
  readonly #historyPoint: HistoryPoint
  readonly #options: ReadOptions

  constructor(state: StateReader, at: HistoryPoint, options: ReadOptions) {
    this.#state = state
    this.#historyPoint = at
    this.#options = options
  }

  async get(store: Namespace, key: Uint8Array): Promise<Item | undefined> {
    return (await this.getAll(store, [key]))[0] as Item | undefined
  }

  async getAll(
    store: Namespace,
    keys: readonly Uint8Array[],
    budget: ValueBudget = {},
  ): Promise<(ItemOrMetadata | undefined)[]> {
    let { maxBytes = Number.POSITIVE_INFINITY } = budget
    const items: (ItemOrMetadata | undefined)[] = []
    while (items.length < keys.length) {
      const keysOfThisRead = keys.slice(items.length, items.length + keysPerRead)
      const valueCount = (budget.valueCount ?? keys.length) - items.length
      const query = {
        type: 'get',
        store,
        at: this.#historyPoint,
        keys: keysOfThisRead,
        maxBytes,
        valueCount,
      } as const
      for (const item of (await readHistory(this.#state, query, this.#options)).items) {
        items.push(item)
        maxBytes -= item?.value?.length ?? 0
      }
    }
    return items
  }

  async list<Query extends ListQuery>(query: Query): Promise<ListPage<ItemTypeForQuery<Query>>> {
    const listQuery: ListQuery = query
    const page = await readHistory(
      this.#state,
      { ...listQuery, type: 'list', at: this.#historyPoint },
      this.#options,
    )
    return page as ListPage<ItemTypeForQuery<Query>>
  }

  async openRead<Size extends PageSize>(
    ranges: readonly KeyRange[],
    size: Size,
  ): Promise<ConsistentRead<ItemTypeForQuery<Size>>> {
    const [firstRange] = ranges
    if (firstRange === undefined) throw new TypeError('A read must have a range')
    const emptyKey = new Uint8Array()
    const { revision } = await this.list({ store: firstRange.store, end: emptyKey, limit: 1, maxBytes: 1 })
    return { revision, pages: () => this.#pages(ranges, size), close: () => Promise.resolve() }
  }

  async *#pages<Size extends PageSize>(
    ranges: readonly KeyRange[],
    size: Size,
  ): AsyncGenerator<ItemTypeForQuery<Size>[], void> {
    for (const range of ranges) {
      let lastKey: Uint8Array | undefined
      for (let hasMore = true; hasMore;) {
        const page: ListPage<ItemOrMetadata> = await this.list({ ...range, ...size, after: lastKey })
        lastKey = page.items.at(-1)?.key
        hasMore = page.more
        if (page.items.length > 0) yield page.items as ItemTypeForQuery<Size>[]
      }
    }
  }
}
