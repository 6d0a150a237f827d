// A table with a row for each thing, and with buttons for what can be done to it.

import type { ComponentChildren } from 'preact'

type Column<Row> = {
  readonly title: string
  readonly cell: (row: Row, at: number) => ComponentChildren
  /** Numbers are aligned to the right. */
  readonly isNumber?: boolean
  /** Long text, which may have several lines. */
  readonly isLong?: boolean
  /** Not shown on a narrow screen when the table scrolls, so that it need not scroll. */
  readonly isSpare?: boolean
  /** Explains the title. */
  readonly hint?: string
}

function classOf<Row>({ isNumber = false, isLong = false, isSpare = false }: Column<Row>): string {
  return [isNumber ? 'number' : '', isLong ? 'wide' : '', isSpare ? 'spare' : ''].join(' ').trim()
}

export type TableProps<Row> = {
  readonly rows: readonly Row[]
  readonly idOf: (row: Row) => string
  /** The first column names the row. */
  readonly columns: readonly [Column<Row>, ...Column<Row>[]]
  /** Rows with a problem are red. */
  readonly isUnhealthy?: (row: Row) => boolean
  /** The buttons of a row. */
  readonly actions?: (row: Row) => ComponentChildren
  /** On a narrow screen each row is a stack of lines, or the table scrolls. */
  readonly narrow?: 'stacked' | 'scrolling'
}

export function Table<Row>({
  rows,
  idOf,
  columns: [first, ...others],
  isUnhealthy,
  actions,
  narrow = 'stacked',
}: TableProps<Row>) {
  return (
    <div class="scroller">
      <table class={narrow}>
        <thead>
          <tr>
            {[first, ...others].map((column) => (
              <th key={column.title} class={classOf(column)} title={column.hint}>
                {column.title}
              </th>
            ))}
            {actions !== undefined && (
              <th>
                <span class="unseen">Actions</span>
              </th>
            )}
          </tr>
        </thead>
        <tbody>
          {rows.map((row, at) => (
            <tr key={idOf(row)} class={isUnhealthy?.(row) === true ? 'ill' : ''}>
              <th scope="row">{first.cell(row, at)}</th>
              {others.map((column) => (
                <td key={column.title} class={classOf(column)} data-label={column.title}>
                  {column.cell(row, at)}
                </td>
              ))}
              {actions !== undefined && <td class="acts">{actions(row)}</td>}
            </tr>
          ))}
        </tbody>
      </table>
    </div>
  )
}
