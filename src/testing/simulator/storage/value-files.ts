// Runs the real value files and their garbage collector on top of a simulated LevelDB and a simulated disk.

import { join, sep } from 'node:path'
import type { Clock } from '../../../runtime/clock.ts'
import type { Disk } from '../../../store/disk/disk.ts'
import { classifyLevelError } from '../../../store/engine/failure.ts'
import type { StateLevel } from '../../../store/engine/level.ts'
import { ValueLevel, type ValueLimits } from '../../../store/values/value-level.ts'
import {
  originalKeyOfReplacedRow,
  watchLogKeyForReplacedRow,
} from '../../../store/watch-log/watch-log-rows.ts'
import type { MemoryState } from './memory-state.ts'
import { PointerCheck } from './pointer-check.ts'

type StateLocation = { readonly disk: Disk; readonly directory: string }

/** Adds value files to an open simulated LevelDB, as `openLevel` does for a real one. */
export async function withValueFiles(
  state: MemoryState,
  {
    onViolation,
    ...options
  }: StateLocation & {
    readonly clock: Clock
    readonly limits: ValueLimits | undefined
    readonly onViolation: (details: string) => void
  },
): Promise<StateLevel> {
  const { disk, directory } = options
  const checkpointsDirectory = join(directory, 'frozen')
  const pointerCheck = new PointerCheck(onViolation)
  const remove = (path: string) => {
    pointerCheck.checkFileRemoval(path)
    return disk.remove(path)
  }
  try {
    await disk.removeDirectory(checkpointsDirectory)
    await disk.makeDirectory(checkpointsDirectory)
    await disk.syncDirectory(directory)
    const level = withCheckpointDirectories(state, pointerCheck, { disk, directory: checkpointsDirectory })
    return await ValueLevel.open({
      ...options,
      database: level,
      disk: { ...disk, remove },
      watchLogKeyOf: watchLogKeyForReplacedRow,
      originalKeyOf: originalKeyOfReplacedRow,
    })
  } catch (error) {
    await state.close()
    throw classifyLevelError(error, 'read')
  }
}

/** Gives each checkpoint its own directory, into which the value files are hard-linked. */
function withCheckpointDirectories(
  state: MemoryState,
  pointerCheck: PointerCheck,
  { disk, directory: parent }: StateLocation,
): StateLevel {
  let checkpointCount = 0
  return {
    lock: state.lock,
    get status() {
      return state.status
    },
    get: (key) => state.get(key),
    getMany: (keys) => state.getMany(keys),
    getSync: (key) => state.getSync(key),
    iterator: (range = {}) => state.iterator(range),
    pinIterator: (range) => state.pinIterator(range),
    keys: (range = {}) => state.keys(range),
    write: (rows, clock) => pointerCheck.trackBatch(rows, () => state.write(rows, clock)),
    compact: () => state.compact(),
    close: () => state.close(),
    async createCheckpoint() {
      checkpointCount += 1
      const directory = join(parent, String(checkpointCount))
      const { open, close } = await state.createCheckpoint()
      await disk.makeDirectory(directory)
      return { directory, open, close: () => close().then(() => disk.removeDirectory(directory)) }
    },
  }
}

/** Whether the path is a value file of a live state. The value files of checkpoints do not count. */
export function isValueFile(path: string): boolean {
  return path.endsWith('.values') && !path.includes(`${sep}frozen${sep}`)
}
