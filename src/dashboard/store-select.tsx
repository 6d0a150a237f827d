// A drop-down list of the stores and prefixes that the token can access.

import { formatBytes } from './format.ts'
import { grantLabel } from './key-label.ts'
import type { KeyTreeRoot } from './roots.ts'
import { navigateTo, type PageName } from './route.ts'

/** Selecting an entry opens `page` with that store and prefix. `chosenRoot` is one of `roots`, if any. */
export function StoreSelect({
  page,
  roots,
  chosenRoot,
  showsSizes = false,
}: {
  readonly page: PageName
  readonly roots: readonly KeyTreeRoot[]
  readonly chosenRoot: KeyTreeRoot | undefined
  readonly showsSizes?: boolean
}) {
  return (
    <label>
      Store
      <select
        value={chosenRoot === undefined ? -1 : roots.indexOf(chosenRoot)}
        onChange={({ currentTarget }) => {
          const selectedRoot = roots[Number(currentTarget.value)]
          if (selectedRoot !== undefined) navigateTo(page, selectedRoot.store, selectedRoot.prefix)
        }}
      >
        {roots.map((candidateRoot, index) => (
          <option key={`${candidateRoot.store}/${candidateRoot.prefix}`} value={index}>
            {grantLabel(candidateRoot)}
            {showsSizes &&
              candidateRoot.storeBytes !== undefined &&
              ` (${formatBytes(candidateRoot.storeBytes)})`}
          </option>
        ))}
      </select>
    </label>
  )
}
