// Chooses one of the stores, or parts of stores, that the token may open.

import { formatBytes } from './format.ts'
import { grantLabel } from './key-label.ts'
import type { Root } from './roots.ts'
import { go, type PageName } from './route.ts'

/** A choice opens `page` with that store and its prefix. `chosen` is one of `roots`. */
export function StoreSelect({
  page,
  roots,
  chosen,
  showsSizes = false,
}: {
  readonly page: PageName
  readonly roots: readonly Root[]
  readonly chosen: Root
  readonly showsSizes?: boolean
}) {
  return (
    <label>
      Store
      <select
        value={roots.indexOf(chosen)}
        onChange={({ currentTarget }) => {
          const next = roots[Number(currentTarget.value)] ?? chosen
          go(page, next.store, next.prefix)
        }}
      >
        {roots.map((one, at) => (
          <option key={`${one.store}/${one.prefix}`} value={at}>
            {grantLabel(one)}
            {showsSizes && one.bytes !== undefined && ` (${formatBytes(one.bytes)})`}
          </option>
        ))}
      </select>
    </label>
  )
}
