// Builds the latest state that the files of a stopped node can give, for `trivet backup --data`.

import { join } from 'node:path'
import { shellWord } from '../../protocol/shell-word.ts'
import { StateCorruptError } from '../../store/rows/record.ts'
import { StateMachine } from '../../store/state-machine.ts'
import { readClosedLog } from '../../store/wal/wal-read.ts'
import { salvageLog } from '../../store/wal/wal-segment.ts'
import { readDisputingMembers } from './dispute-file.ts'
import { bootstrapRecordOf, findLog, type InspectionOptions, readState, withStoppedNode } from './recovery.ts'
import { hasPlan } from './recovery-plan.ts'

export type StoppedState = {
  /** A verified state with every entry of the log applied. */
  readonly machine: StateMachine
  /** How many entries only the log had. */
  readonly replayedEntries: number
  /** Why the log could not be used. Undefined if it is intact. */
  readonly whyLogIsLost: string | undefined
  /** The ids of the members in the dispute about this state; empty if there is none. */
  readonly disputingIds: readonly string[]
}

/**
 * Runs `use` while the directory is locked. Rejects with a message for the operator if the node runs, or if
 * its state is corrupt.
 *
 * All entries are applied, because the log does not say which of them were acknowledged. So `openLevel` must
 * open a copy: a node that has applied uncommitted entries cannot return to its cluster.
 */
export function withStoppedState<T>(
  data: Omit<InspectionOptions, 'self'>,
  use: (state: StoppedState) => Promise<T>,
): Promise<T> {
  const { disk, directory, openLevel, clock } = data
  const recoverCommand = `trivet recover --data ${shellWord(directory)}`
  return withStoppedNode(data, async (stateDirectoryNames) => {
    if (await hasPlan(disk, directory))
      throw new Error(
        `A recovery of ${directory} was interrupted: finish it with "${recoverCommand} --force".`,
      )
    const logFiles = { disk, directory: join(directory, 'log') }
    const header = (await salvageLog({ ...logFiles, node: undefined }))?.header
    // The peer id only has to match the log's headers, so the peer key is not needed.
    const options = { ...data, self: header?.node ?? '' }
    const state = await readState(
      options,
      header ? [header.base.directory] : stateDirectoryNames,
      header?.base,
    )
    const meta = state.type === 'readable' ? state.meta : undefined
    const log = await findLog(options, meta)
    if (state.type === 'lost' && (log.type === 'lost' || log.baseIndex > 0))
      throw new StateCorruptError(state.why)
    const bootstrapRecord = header?.base.bootstrapRecord ?? (meta && bootstrapRecordOf(meta, clock.wall()))
    if (bootstrapRecord === undefined || (log.type === 'intact' ? log.last.index : meta?.lastApplied) === 0)
      throw new StateCorruptError(`Its state is empty. ${log.type === 'lost' ? log.why : 'So is its log.'}`)
    // Without a state, the whole log is replayed into the empty copy of a directory that does not exist.
    const level = await openLevel(join(directory, state.type === 'readable' ? state.name : 'state.replayed'))
    // No failure handler is needed, because a failure also rejects the awaited calls.
    const machine = await StateMachine.open({ level, bootstrapRecord, clock, onFailure: () => {} })
    try {
      await machine.verifyRows()
      const applied = { index: machine.lastApplied, term: machine.lastAppliedTerm }
      if (log.type === 'intact') {
        for await (const entries of readClosedLog({ ...logFiles, node: options.self, applied }))
          await machine.apply(entries, () => false)
      }
      const whyLogIsLost = log.type === 'lost' ? log.why : undefined
      const disputingIds = state.type === 'readable' ? await readDisputingMembers(options, state) : []
      const replayedEntries = machine.lastApplied - applied.index
      return await use({ machine, replayedEntries, whyLogIsLost, disputingIds })
    } finally {
      await machine.close()
    }
  }).catch((cause: unknown) => {
    if (!(cause instanceof StateCorruptError)) throw cause
    throw new Error(
      `There is no intact state in ${directory} to back up: ${cause.message} Try another node. If none has an intact state, "${recoverCommand} --salvage" shows what can be read.`,
      { cause },
    )
  })
}
