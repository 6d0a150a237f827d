// Shows the errors that applications got in the last minute, by code.

import type { RequestCounts } from '../../protocol/request-counts.ts'
import { formatNumber } from '../format.ts'
import { Table } from '../table.tsx'

export function ErrorTable({ errors, failures }: RequestCounts) {
  if (errors.length === 0) return null
  const failureCountOf = (code: string) => failures.find(({ name }) => name === code)?.count ?? 0
  return (
    <section class="card" aria-label="Errors">
      <h2>
        Errors <small>in the last minute</small>
      </h2>
      <Table
        narrowLayout="scrolling"
        rows={errors.toSorted((one, other) => failureCountOf(other.name) - failureCountOf(one.name))}
        idOf={({ name }) => name}
        isUnhealthy={({ name }) => failureCountOf(name) > 0}
        columns={[
          { title: 'Code', renderCell: ({ name }) => name },
          { title: 'Operations', isNumber: true, renderCell: ({ count }) => formatNumber(count) },
          {
            title: 'Failures',
            tooltip: "Errors that an operator must act on, unlike a missing key or one user's own quota",
            isNumber: true,
            renderCell: ({ name }) => formatNumber(failureCountOf(name)),
          },
        ]}
      />
    </section>
  )
}
