// A table with a filter and pagination, for lists of any length.

import { useState } from 'preact/hooks'
import { formatCount, formatNumber } from './format.ts'
import { createNameMatcher } from './pattern.ts'
import { Table, type TableProps } from './table.tsx'

const pageSize = 25

export function PagedTable<Row>({
  rows,
  rowNoun,
  searchableTextsOf,
  ...tableProps
}: TableProps<Row> & {
  /** The singular noun for a row, such as "token", for labels and counts. */
  readonly rowNoun: string
  /** Returns the texts of a row that the filter searches. */
  readonly searchableTextsOf: (row: Row) => readonly string[]
}) {
  const [filter, setFilter] = useState('')
  const [requestedPage, setRequestedPage] = useState(0)
  const matches = createNameMatcher(filter.trim())
  const matchingRows = filter === '' ? rows : rows.filter((row) => searchableTextsOf(row).some(matches))
  const lastPage = Math.max(0, Math.ceil(matchingRows.length / pageSize) - 1)
  const page = Math.min(requestedPage, lastPage)
  const pageRows = matchingRows.slice(page * pageSize, (page + 1) * pageSize)
  const rowRangeText = `${formatNumber(page * pageSize + 1)}–${formatNumber(page * pageSize + pageRows.length)} of `
  return (
    <section class="card">
      <div class="bar">
        <input
          type="search"
          aria-label={`Filter ${rowNoun}s`}
          placeholder={`Filter ${rowNoun}s`}
          value={filter}
          onInput={({ currentTarget }) => {
            setFilter(currentTarget.value)
            setRequestedPage(0)
          }}
        />
        <Pager
          label={`${lastPage === 0 ? '' : rowRangeText}${formatCount(matchingRows.length, rowNoun)}`}
          onPrevious={page === 0 ? undefined : () => setRequestedPage(page - 1)}
          onNext={page === lastPage ? undefined : () => setRequestedPage(page + 1)}
        />
      </div>
      {pageRows.length === 0 ? (
        <p class="empty">
          {filter === '' ? `There are no ${rowNoun}s.` : `No ${rowNoun} matches the filter.`}
        </p>
      ) : (
        <Table {...tableProps} rows={pageRows} />
      )}
    </section>
  )
}

/**
 * The Previous and Next buttons of a table. `onPrevious` or `onNext` is undefined if there is no such page.
 */
export function Pager({
  label,
  onPrevious,
  onNext,
}: {
  readonly label: string
  readonly onPrevious: (() => void) | undefined
  readonly onNext: (() => void) | undefined
}) {
  return (
    <span class="pager">
      <span class="quiet" role="status">
        {label}
      </span>
      {(onPrevious ?? onNext) !== undefined && (
        <>
          <button type="button" disabled={onPrevious === undefined} onClick={onPrevious}>
            Previous
          </button>
          <button type="button" disabled={onNext === undefined} onClick={onNext}>
            Next
          </button>
        </>
      )}
    </span>
  )
}
