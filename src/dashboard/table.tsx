// A generic table, with optional action buttons in each row.

import type { ComponentChildren } from 'preact'

type Column<Row> = {
  readonly title: string
  readonly renderCell: (row: Row, index: number) => ComponentChildren
  /** Whether the column has numbers, which are aligned to the right. */
  readonly isNumber?: boolean
  /** Whether the column has long text, which may wrap. */
  readonly isLong?: boolean
  /** Whether a scrolling table hides the column on a narrow screen, so that the rest fits. */
  readonly isHiddenWhenNarrow?: boolean
  /** A tooltip that explains the column's title. */
  readonly tooltip?: string
}

function classOf<Row>({ isNumber = false, isLong = false, isHiddenWhenNarrow = false }: Column<Row>): string {
  return [isNumber ? 'number' : '', isLong ? 'wide' : '', isHiddenWhenNarrow ? 'spare' : ''].join(' ').trim()
}

export type TableProps<Row> = {
  readonly rows: readonly Row[]
  readonly idOf: (row: Row) => string
  /** The columns. The first column is the row's header. */
  readonly columns: readonly [Column<Row>, ...Column<Row>[]]
  /** Whether a row has a problem. Such rows are red. */
  readonly isUnhealthy?: (row: Row) => boolean
  /** Renders the action buttons of a row. */
  readonly renderActions?: (row: Row) => ComponentChildren
  /** The layout on a narrow screen: either each row stacks its cells, or the table scrolls sideways. */
  readonly narrowLayout?: 'stacked' | 'scrolling'
}

export function Table<Row>({
  rows,
  idOf,
  columns: [headerColumn, ...otherColumns],
  isUnhealthy,
  renderActions,
  narrowLayout = 'stacked',
}: TableProps<Row>) {
  return (
    <div class="scroller">
      <table class={narrowLayout}>
        <thead>
          <tr>
            {[headerColumn, ...otherColumns].map((column) => (
              <th key={column.title} class={classOf(column)} title={column.tooltip}>
                {column.title}
              </th>
            ))}
            {renderActions !== undefined && (
              <th>
                <span class="unseen">Actions</span>
              </th>
            )}
          </tr>
        </thead>
        <tbody>
          {rows.map((row, index) => (
            <tr key={idOf(row)} class={isUnhealthy?.(row) === true ? 'ill' : ''}>
              <th scope="row">{headerColumn.renderCell(row, index)}</th>
              {otherColumns.map((column) => (
                <td key={column.title} class={classOf(column)} data-label={column.title}>
                  {column.renderCell(row, index)}
                </td>
              ))}
              {renderActions !== undefined && <td class="acts">{renderActions(row)}</td>}
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  )
}
