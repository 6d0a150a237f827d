// Merges the names of a backup's dropped stores with those that the cluster remembers.

import { visitInSteps } from '../../../runtime/yielding.ts'
import { supports } from '../../model/features.ts'
import type { BackupHeader } from '../../snapshots/backup-format.ts'
import type { OpenStore } from '../../tables/stores.ts'
import type { TokenTable } from '../../tables/tokens.ts'
import type { CommandState } from '../commit.ts'

type MergedNames = {
  /**
   * The cluster's empty stores that were dropped in the backup. An outdated `cluster.yml` creates such a store
   * again in a new cluster, and the restored grants would open it.
   */
  readonly storesToDrop: readonly OpenStore[]
  /** Changes the table of names. Run it after the backup's stores have become visible. */
  readonly updateNames: Iterable<void>
}

/** Plans the merge, and changes nothing. `mergedTokens` are the tokens after the restore. */
export function* mergeDroppedNames(
  { stores: backupStores, droppedStores = [] }: BackupHeader,
  mergedTokens: TokenTable,
  { stores, droppedNames, commandVersion }: CommandState,
): Generator<void, MergedNames> {
  if (!supports(commandVersion, 'droppedStoreNames')) return { storesToDrop: [], updateNames: [] }
  const restoredNames = new Set(backupStores.map(({ name }) => name))
  const staysDropped = (name: string) => !restoredNames.has(name) && mergedTokens.hasGrantOn(name)
  const storesToDrop = new Set<OpenStore>()
  yield* visitInSteps(droppedStores, (name) => {
    const store = stores.byNamespace(name)
    if (store !== undefined && staysDropped(name)) storesToDrop.add(store)
  })
  const updateNames = visitInSteps([...droppedNames.names(), ...droppedStores], (name) =>
    staysDropped(name) ? droppedNames.add(name) : droppedNames.forget(name),
  )
  return { storesToDrop: [...storesToDrop], updateNames }
}
