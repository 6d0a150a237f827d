// `trivet backup --data`: reads a backup from the files of a stopped node. It writes nothing into the node's
// directory, so it needs no change of user, and also reads a full or read-only disk.

import { existsSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { type StoppedState, withStoppedState } from '../../node/storage/stopped-state.ts'
import { messageOf } from '../../protocol/errors.ts'
import { shellWord } from '../../protocol/shell-word.ts'
import { realClock } from '../../runtime/clock.ts'
import { diskBytesRead, realDisk } from '../../store/disk/real-disk.ts'
import { checkLevelFiles } from '../../store/leveldb/level-files.ts'
import { bytesText, type ProgressBar } from '../progress-bar.ts'
import { canLock, copyPrefix, withLevelCopies } from '../server/level-copies.ts'
import { nodePidPath, withPidInLockError } from '../server/pid-file.ts'

const progressIntervalMs = 500

/** Passes the backup's bytes to `save`, and says what they may lack. Adds the last entry and any dispute to the result. */
export async function backupOfFiles<Totals>(
  data: string,
  progress: ProgressBar,
  save: (chunks: AsyncIterable<Uint8Array>) => Promise<Totals>,
): Promise<Totals & { readonly term: number; readonly entry: number }> {
  if (!existsSync(data)) throw new Error(`There is no directory ${shellWord(data)}.`)
  const timer = setInterval(
    () => progress.show(`checking the files, ${bytesText(diskBytesRead())} read`, undefined),
    progressIntervalMs,
  )
  const saveState = async (state: StoppedState) => {
    clearInterval(timer)
    const { machine, disputingIds } = state
    const totals = await save(machine.copies.backup())
    for (const line of describeGaps(state)) progress.note(line)
    if (!(await canLock(join(data, 'lock'))))
      progress.note(
        `The lock of ${data} is missing or read-only. If a node runs there, stop it and repeat this.`,
      )
    const dispute = disputingIds.length > 0 ? disputingIds : undefined
    return { ...totals, term: machine.lastAppliedTerm, entry: machine.lastApplied, dispute }
  }
  const checkFiles = (directory: string) => checkLevelFiles(realDisk, directory)
  try {
    return await withPidInLockError(data, nodePidPath(data), () =>
      withLevelCopies(tmpdir(), (openLevel) =>
        withStoppedState(
          { disk: realDisk, directory: data, openLevel, checkFiles, clock: realClock },
          saveState,
        ),
      ),
    )
  } catch (cause) {
    if (messageOf(cause).includes(copyPrefix))
      progress.note(`The temporary files are in ${tmpdir()}. Set TMPDIR to use another directory.`)
    throw cause
  } finally {
    clearInterval(timer)
  }
}

function* describeGaps({ machine, replayedEntries, whyLogIsLost }: StoppedState): Generator<string> {
  yield `The backup ends with entry ${machine.lastApplied} of term ${machine.lastAppliedTerm}. Any writes acknowledged after that entry are missing.`
  if (whyLogIsLost !== undefined)
    yield `Warning: this node's log is lost, with the writes that its state did not have yet. ${whyLogIsLost}`
  if (replayedEntries > 0)
    yield `It includes ${replayedEntries} ${replayedEntries === 1 ? 'entry' : 'entries'} that only the log had, and that may not have been acknowledged.`
  if (machine.configuration.members.length > 1)
    yield 'Another member may have later writes: stop all, back up each, and keep the backup with the highest term, and then the highest entry.'
}
