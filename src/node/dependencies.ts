// What a node needs from its machine.

import type { Logger } from 'pino'
import type { Clock } from '../runtime/clock.ts'
import type { Disk } from '../store/disk/disk.ts'
import type { StateLevel } from '../store/engine/level.ts'
import type { FileCheck, LevelFiles } from '../store/leveldb/level-files.ts'
import type { StateSizes } from '../store/model/limits.ts'
import type { WatchLogLimits } from '../store/watch-log/watch-log.ts'
import type { ReplicaEnvironment } from './replica/replica-environment.ts'
import type { StorageOptions } from './storage/storage.ts'
import type { Transport } from './transport.ts'

/** A simulation provides its own. */
export type NodeDependencies = {
  /** The data directory. It must exist. */
  readonly data: string
  readonly disk: Disk
  readonly openLevel: (directory: string) => Promise<StateLevel>
  /** See `StorageOptions`. */
  readonly isLocked?: boolean | undefined
  readonly restored?: StorageOptions['restored']
  readonly checkFiles?: (directory: string, how: FileCheck) => Promise<LevelFiles>
  readonly transport: Transport
  readonly environment: ReplicaEnvironment
  readonly clock: Clock
  /** See `AgreedTimeOptions`. */
  readonly settling?: number | undefined
  /** The free bytes of the disk that has the data directory. */
  readonly freeBytes: () => Promise<number>
  /** How often `freeBytes` is read, in milliseconds. By default that depends on the free space. */
  readonly spaceCheckMs?: number
  /** Draws the salts of the log's segments, and its identity. Default: the randomness of the machine. See `Wal.open`. */
  readonly drawSalt?: () => number
  /** Draws the id of a cluster that is founded here. Default: the randomness of the machine. */
  readonly drawClusterId?: () => string
  /** How much of the watch log is kept. It has a default. */
  readonly watchLog?: WatchLogLimits | undefined
  /** How many bytes of applied rows may wait for LevelDB. It has a default. */
  readonly overlayBytes?: number | undefined
  /** Only the simulator sets them. */
  readonly sizes?: StateSizes | undefined
  /**
   * In bytes: the size of a segment of the log, how much of the log is kept for members that lag, and the reserve on the disk. All have
   * defaults.
   */
  readonly segmentBytes?: number | undefined
  readonly keepBytes?: number | undefined
  readonly reserveBytes?: number
  readonly logger: Logger
  /** Called once if the node cannot continue. The process must exit and print this error's message. */
  readonly onFatal: (error: Error) => void
}

/** The part of the dependencies that the data directory needs. */
export function storageOptions(
  dependencies: NodeDependencies,
  onFailure: StorageOptions['onFailure'],
): StorageOptions {
  return {
    disk: dependencies.disk,
    directory: dependencies.data,
    self: dependencies.transport.self,
    openLevel: dependencies.openLevel,
    isLocked: dependencies.isLocked,
    restored: dependencies.restored,
    checkFiles: dependencies.checkFiles,
    clock: dependencies.clock,
    drawSalt: dependencies.drawSalt,
    onNotice: (error) => dependencies.logger.warn({ err: error }, error.message),
    watchLog: dependencies.watchLog,
    overlayBytes: dependencies.overlayBytes,
    sizes: dependencies.sizes,
    segmentBytes: dependencies.segmentBytes,
    reserveBytes: dependencies.reserveBytes,
    onFailure,
  }
}
