// The finding for a member whose files were deleted, moved or replaced while it runs.

import type { Alarm } from '../../protocol/alarms.ts'
import { shellWord } from '../../protocol/shell-word.ts'
import type { NodeFacts } from './facts.ts'
import type { SafeFinding } from './safe-finding.ts'
import { checkStep } from './steps.ts'

export const dataGoneAlarm: Alarm = {
  problem: 'data-gone',
  text: 'its files are gone: do not stop it before its data is saved',
}

export function dataGoneFinding({ id, http }: NodeFacts): SafeFinding {
  return {
    problem: 'data-gone',
    members: [id],
    summary: `The files of ${id} were deleted or moved while it runs, so it acknowledges nothing more.`,
    dataAtRisk: `The deleted files are lost when ${id} stops, and they may be the last copy.`,
    steps: [
      checkStep(
        [id],
        `Do not stop ${id} yet. Save its data on another disk.`,
        `trivet backup ${id}.backup --consistency stale --endpoint ${shellWord(http)}`,
      ),
      checkStep(
        [id],
        `If its data directory, or a folder in it, was only moved within its file system, move it back, and then restart ${id}.`,
      ),
      checkStep(
        [id],
        `A copy, or a move to another file system, can lack the last writes. It counts as a deletion.`,
      ),
    ],
    ifLost: {
      members: [id],
      condition: `the files of ${id} are deleted, and you have the backup or the other members serve`,
      steps: [
        checkStep(
          [id],
          `Restart ${id}, and follow its status. If it starts on a copy while the other members serve, pass --restored. If no member has its files, start them all empty, delete the mark that their status names, and run trivet restore with the backup of the highest revision.`,
        ),
      ],
    },
  }
}
