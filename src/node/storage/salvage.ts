// Salvages data for `trivet recover`: finds the corrupt state that has applied the most entries, and copies
// its readable rows.

import { join } from 'node:path'
import type { BootstrapRecord } from '../../store/model/bootstrap-record.ts'
import {
  copyState,
  type SalvageLoss,
  type SalvageSurvey,
  surveyState,
} from '../../store/snapshots/salvage.ts'
import { StateMachine } from '../../store/state-machine.ts'
import { stateDirectoryNumberOf } from './state-directories.ts'
import type { StorageOptions } from './storage.ts'

type SalvageOptions = Pick<StorageOptions, 'disk' | 'directory' | 'self' | 'openLevel' | 'clock'>

/**
 * The readable part of the corrupt LevelDB in the directory `name`. `losses` lists the unreadable parts, and
 * is empty if no row is lost.
 */
export type Salvage = SalvageSurvey & { readonly name: string; readonly losses: readonly SalvageLoss[] }

/**
 * Surveys the existing state directories among `names` without changing them, and returns the one that has
 * applied the most entries. Undefined if none is readable.
 */
export async function findSalvage(
  { disk, directory, clock }: SalvageOptions,
  names: readonly string[],
): Promise<Salvage | undefined> {
  const existingNames = await disk.list(directory)
  let bestSalvage: Salvage | undefined
  for (const name of names.filter((one) => existingNames.includes(one))) {
    const losses: SalvageLoss[] = []
    const survey = await surveyState({ disk, directory: join(directory, name), clock }, (loss) =>
      losses.push(loss),
    )
    if (survey === undefined || survey.meta.lastApplied <= (bestSalvage?.meta.lastApplied ?? -1)) continue
    bestSalvage = { ...survey, name, losses: survey.isComplete ? [] : losses }
  }
  return bestSalvage
}

/**
 * Copies the readable rows of a corrupt LevelDB into a new directory, and checks that a node can open the
 * copy. Returns the directory's temporary name (`copyDirectoryName`), its final name (`finalDirectoryName`),
 * and this node's last known start number. The recovery renames the directory only after its plan is durable,
 * so that the node never serves the incomplete copy in the old cluster.
 */
export async function copySalvage(
  { disk, directory, self, openLevel, clock }: SalvageOptions,
  salvage: Salvage,
  bootstrapRecord: BootstrapRecord,
): Promise<{
  readonly copyDirectoryName: string
  readonly finalDirectoryName: string
  readonly incarnation: number
}> {
  const copyName = 'state.salvaged'
  const path = join(directory, copyName)
  await disk.removeDirectory(path)
  await disk.makeDirectory(path)
  const directoryNumbers = (await disk.list(directory))
    .filter((name) => /^state-\d+$/.test(name))
    .map(stateDirectoryNumberOf)
  const level = await openLevel(path)
  try {
    await copyState({ disk, directory: join(directory, salvage.name), clock }, salvage, level)
    // No failure handler is needed, because a failure also rejects the awaited calls.
    const machine = await StateMachine.open({ level, bootstrapRecord, clock, onFailure: () => {} })
    await machine.close()
    await disk.syncDirectory(path)
    return {
      copyDirectoryName: copyName,
      finalDirectoryName: `state-${Math.max(0, ...directoryNumbers) + 1}`,
      incarnation: machine.incarnationOf(self),
    }
  } catch (error) {
    await level.close()
    await disk.removeDirectory(path)
    throw error
  }
}
