// A node's data directory, as every file in it needs to know it.

import type { Clock } from '../../runtime/clock.ts'
import type { Disk } from '../../store/disk/disk.ts'
import type { LogEvent } from '../model/log-events.ts'

export type DataPath = {
  readonly disk: Disk
  /** The data directory of the node. It must exist, and be locked before anything in it is changed. */
  readonly directory: string
}

export type DataDirectory = DataPath & {
  readonly clock: Clock
  /** Called with an error that the node survives. */
  readonly onNotice: (error: Error, event?: LogEvent) => void
}
