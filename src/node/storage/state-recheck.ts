// Decides whether a suspect state is really corrupt, by reading it again from its files (`safety.md`, rule
// 9).
//
// A state is intact if the rows that can be read from its files match its digest. If LevelDB can use the
// files as they are, the state stays in its directory. Otherwise its rows are copied into a new directory.
// This module never removes the suspect directory.

import { join } from 'node:path'
import type { StateLevel } from '../../store/engine/level.ts'
import { copyState, surveyState } from '../../store/snapshots/salvage.ts'
import type { LogBase } from '../../store/wal/wal.ts'
import { logEvents } from '../model/log-events.ts'
import type { DataDirectory } from './data-directory.ts'
import type { IntactState, StateDirectories, StateOpenResult } from './state-directories.ts'

export type RecheckOptions = {
  readonly signal?: AbortSignal | undefined
  /**
   * The reason why the files are already known to be unusable. If it is given, only a copy of the rows is
   * tried.
   */
  readonly knownCorruption?: string | undefined
  /**
   * True if no member can send a snapshot. A LevelDB whose rows are complete is then accepted even if one of
   * its index or filter blocks is corrupt. A snapshot is preferred otherwise: a corrupt index may have made
   * an earlier command miss a row, and so write a wrong result.
   */
  readonly hasNoSnapshotSource?: boolean
}

type RecheckTarget = DataDirectory & {
  readonly stateDirectories: StateDirectories
  /** The header of the Raft log, which names the LevelDB directory to check. That LevelDB must be closed. */
  readonly base: LogBase
}

/**
 * Checks suspect data again from its files. If the data is intact, the result may be a copy in another
 * directory. Rejects after a disk error, because that does not prove corruption.
 */
export async function recheckState(
  target: RecheckTarget,
  options: RecheckOptions = {},
): Promise<StateOpenResult> {
  const { stateDirectories, base, onNotice } = target
  const { signal, knownCorruption } = options
  const reopenedState: StateOpenResult =
    knownCorruption === undefined
      ? await stateDirectories.open(base.directory, base.bootstrapRecord, {
          minAppliedIndex: base.index,
          verify: { signal },
        })
      : { type: 'corrupt', name: base.directory, why: knownCorruption }
  if (reopenedState.type === 'intact') return reopenedState
  try {
    const copy = await copyRowsIfComplete(target, options)
    if (copy === undefined) return reopenedState
    onNotice(
      new Error(
        `${reopenedState.why} No key is affected, so the rows were copied to ${copy.name}. Check the disk.`,
      ),
      logEvents.stateCorrupt,
    )
    return copy
  } catch (cause) {
    signal?.throwIfAborted()
    onNotice(new Error(`The rows of ${base.directory} could not be copied to a new directory.`, { cause }))
    return reopenedState
  }
}

async function copyRowsIfComplete(
  { disk, directory, clock, stateDirectories, base }: RecheckTarget,
  { signal, hasNoSnapshotSource = false }: RecheckOptions,
): Promise<IntactState | undefined> {
  const source = { disk, directory: join(directory, base.directory), clock, signal }
  let corruptionMayHaveHiddenRows = false
  const survey = await surveyState(source, (loss) => {
    if (loss.type === 'range' && loss.affectsLookups === true) corruptionMayHaveHiddenRows = true
  })
  if (survey?.isComplete !== true || survey.meta.lastApplied < base.index) return undefined
  if (corruptionMayHaveHiddenRows && !hasNoSnapshotSource) return undefined
  const name = await stateDirectories.nextUnusedName(base.directory)
  let level: StateLevel | undefined
  try {
    level = await stateDirectories.openLevel(name)
    await copyState(source, survey, level)
    return await stateDirectories.openLoadedState(name, level, base.bootstrapRecord)
  } catch (error) {
    await level?.close()
    await disk.removeDirectory(join(directory, name))
    throw error
  }
}
