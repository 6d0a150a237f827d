// Manages the LevelDB directories `state-<n>` of a node: lists, names, opens and removes them.

import { join } from 'node:path'
import { type DiskFile, isDiskFull } from '../../store/disk/disk.ts'
import type { DiskSpaceReserve } from '../../store/disk/reserve.ts'
import type { StateFailure } from '../../store/engine/failure.ts'
import type { StateLevel } from '../../store/engine/level.ts'
import { checkFilesReadable } from '../../store/engine/level-readable.ts'
import type { BootstrapRecord } from '../../store/model/bootstrap-record.ts'
import type { LimitsAndThresholds } from '../../store/model/limits.ts'
import { StateCorruptError } from '../../store/rows/record.ts'
import { metaKey } from '../../store/rows/row-keys.ts'
import { decodeMeta, type Meta } from '../../store/rows/rows.ts'
import type { VerifyOptions } from '../../store/snapshots/verify.ts'
import { StateMachine } from '../../store/state-machine.ts'
import { removeUnfinishedFiles } from '../../store/values/unfinished-files.ts'
import { CorruptValueError } from '../../store/values/value-level.ts'
import type { WatchLogLimits } from '../../store/watch-log/watch-log.ts'
import type { DataDirectory } from './data-directory.ts'
import {
  forgetVerification,
  recordVerification,
  type StateVerificationOptions,
  type Verification,
  verifyStateFiles,
} from './state-verification.ts'

export type StateDirectoriesOptions = DataDirectory &
  StateVerificationOptions & {
    /** Opens the LevelDB in this directory, which locks it against other processes. */
    readonly openLevel: (directory: string) => Promise<StateLevel>
    /** `watchLog`, `overlayBytes` and `sizes` let tests use smaller limits. */
    readonly watchLog?: WatchLogLimits | undefined
    readonly overlayBytes?: number | undefined
    readonly sizes?: LimitsAndThresholds | undefined
    /** Called when the state machine has failed. */
    readonly onFailure: (failure: StateFailure) => void
  }

export type IntactState = { readonly type: 'intact'; readonly name: string; readonly machine: StateMachine }

type OpenOptions = {
  /** True if the last process stopped without closing LevelDB. See `verifyStateFiles`. */
  readonly wasLeftOpen?: boolean
  /**
   * The lowest index that the state must have applied, because the Raft log begins after it. A state that
   * ends earlier counts as corrupt.
   */
  readonly minAppliedIndex?: number
  /** If given, all rows are compared with the digest. */
  readonly verify?: VerifyOptions
}

/** The result of opening a state. */
export type StateOpenResult =
  | IntactState
  | {
      readonly type: 'corrupt'
      readonly name: string
      readonly why: string
      /** Verified tables point to a corrupt value. So no further check can find all rows of the digest. */
      readonly hasLostValue?: true
    }

export class StateDirectories {
  readonly #options: StateDirectoriesOptions
  readonly #reserve: DiskSpaceReserve
  /**
   * The highest directory number so far. A process never reuses a number, even if its directory was removed.
   */
  #highestDirectoryNumber = -1
  /** The name of the directory that was opened last, and whether its rows are known to be verified. */
  #verification: { readonly name: string; readonly verification: Verification } | undefined

  constructor(options: StateDirectoriesOptions, reserve: DiskSpaceReserve) {
    this.#reserve = reserve
    this.#options = options
  }

  /** The names of the existing directories, newest first. */
  async list(): Promise<readonly string[]> {
    const names = await this.#options.disk.list(this.#options.directory)
    const directoryNumbers = names.flatMap((name) =>
      /^state-\d+$/.test(name) ? [stateDirectoryNumberOf(name)] : [],
    )
    this.#highestDirectoryNumber = Math.max(this.#highestDirectoryNumber, ...directoryNumbers)
    return directoryNumbers.sort((a, b) => b - a).map((number) => `state-${number}`)
  }

  /**
   * Returns a directory name that has never been used. `directoryInLog` is the LevelDB directory that the
   * Raft log refers to, which may no longer exist.
   */
  async nextUnusedName(directoryInLog?: string): Promise<string> {
    await this.list()
    if (directoryInLog !== undefined)
      this.#highestDirectoryNumber = Math.max(
        this.#highestDirectoryNumber,
        stateDirectoryNumberOf(directoryInLog),
      )
    this.#highestDirectoryNumber += 1
    return `state-${this.#highestDirectoryNumber}`
  }

  /**
   * Opens or creates LevelDB in the directory `name`. Its rows count as unverified from now on. Rejects like
   * the option `openLevel`.
   */
  async openLevel(name: string): Promise<StateLevel> {
    const { disk, directory } = this.#options
    await forgetVerification(disk, directory, name)
    await this.#makeDirectory(name)
    // Downloaded snapshot files get the same check as the files at a start.
    if ((await disk.list(join(directory, name))).length > 0) await verifyStateFiles(this.#options, name)
    return this.#openLevel(name)
  }

  /**
   * Creates a file in the directory with this name, before LevelDB is opened in it. Creates the directory if
   * it does not exist.
   */
  async createFile(name: string, file: string): Promise<DiskFile> {
    const { disk, directory } = this.#options
    await disk.makeDirectory(join(directory, name))
    return disk.open(join(directory, name, file), { access: 'create' })
  }

  async #makeDirectory(name: string): Promise<void> {
    const { disk, directory } = this.#options
    await disk.makeDirectory(join(directory, name))
    await disk.syncDirectory(directory)
  }

  async #openLevel(name: string): Promise<StateLevel> {
    const { disk, directory, openLevel } = this.#options
    const path = join(directory, name)
    try {
      return await openLevel(path).catch(blameMissingFile(path))
    } catch (error) {
      if (
        !isFullDisk(error) ||
        !((await removeUnfinishedFiles(disk, path)) || (await this.#reserve.release()))
      )
        throw error
      return openLevel(path)
    }
  }

  /**
   * Opens the state in the directory `name`, or creates the initial state from the bootstrap record if there
   * is none. Corruption is returned as a result, and any other error rejects.
   */
  async open(
    name: string,
    bootstrapRecord: BootstrapRecord,
    { wasLeftOpen = false, minAppliedIndex = 0, verify }: OpenOptions = {},
  ): Promise<StateOpenResult> {
    let machine: StateMachine | undefined
    let isOpeningFinished = false
    try {
      await this.#makeDirectory(name)
      this.#verification = {
        name,
        verification: await verifyStateFiles(this.#options, name, { wasLeftOpen }),
      }
      machine = await this.#openMachine(await this.#openLevel(name), bootstrapRecord, () => isOpeningFinished)
      if (machine.lastApplied < minAppliedIndex) {
        const shortfallText = `it ends with entry ${machine.lastApplied}, and the log begins after entry ${minAppliedIndex}`
        throw new StateCorruptError(
          `The state in ${join(this.#options.directory, name)} is corrupt: ${shortfallText}.`,
        )
      }
      if (verify !== undefined) await machine.verifyRows(verify)
      isOpeningFinished = true
      return { type: 'intact', name, machine }
    } catch (error) {
      await machine?.close()
      if (!(error instanceof StateCorruptError)) throw error
      const hasLostValue = error instanceof CorruptValueError && this.verification(name).type === 'verified'
      return { type: 'corrupt', name, why: error.message, ...(hasLostValue && { hasLostValue }) }
    }
  }

  /**
   * Opens a state that was loaded into the directory `name`, with the same checks as at a start. If the state
   * is corrupt, this closes `level` and rejects.
   */
  async openLoadedState(
    name: string,
    level: StateLevel,
    bootstrapRecord: BootstrapRecord,
  ): Promise<IntactState> {
    const { disk, directory } = this.#options
    // LevelDB syncs the contents of its files, but not all their directory entries.
    await disk.syncDirectory(join(directory, name))
    let isOpeningFinished = false
    const machine = await this.#openMachine(level, bootstrapRecord, () => isOpeningFinished)
    isOpeningFinished = true
    return { type: 'intact', name, machine }
  }

  /**
   * Opens the state machine. While it is being opened, a failure only rejects this call. Failures go to the
   * node's `onFailure` only once `isOpeningFinished` returns true. Otherwise the node would take the failure
   * for one of the previous state machine, which it is still using.
   */
  #openMachine(
    level: StateLevel,
    bootstrapRecord: BootstrapRecord,
    isOpeningFinished: () => boolean,
  ): Promise<StateMachine> {
    const { clock, watchLog, overlayBytes, sizes, onNotice } = this.#options
    const onFailure = (failure: StateFailure) => {
      if (isOpeningFinished()) this.#options.onFailure(failure)
    }
    return StateMachine.open({
      ...sizes,
      level,
      bootstrapRecord,
      clock,
      watchLog,
      overlayBytes,
      onNotice,
      onFailure,
    })
  }

  /** Returns whether the rows of the state in this directory were known to be verified when it was opened. */
  verification(name: string): Verification {
    if (this.#verification?.name === name) return this.#verification.verification
    return { type: 'unverified', why: 'it was not opened from its files' }
  }

  /**
   * Records durably that all rows of this state have been read and are intact. If that fails, the next start
   * verifies them again.
   */
  async recordRowsVerified(name: string): Promise<void> {
    const { disk, directory, checkFiles, clock, onNotice } = this.#options
    if (checkFiles === undefined) return
    try {
      await recordVerification(disk, directory, { directory: name, readAt: clock.wall() })
    } catch (cause) {
      onNotice(new Error('Could not record that the state was verified.', { cause }))
    }
  }

  /** Reads the metadata row of the newest readable state, for a node that has lost its log. */
  async readNewestMeta(): Promise<{ readonly name: string; readonly meta: Meta } | undefined> {
    const { disk, directory } = this.#options
    for (const name of await this.list()) {
      try {
        await checkFilesReadable(disk, join(directory, name))
        const level = await this.openLevel(name)
        try {
          const row = await level.get(metaKey)
          if (row !== undefined) return { name, meta: decodeMeta(row) }
        } finally {
          await level.close()
        }
      } catch (error) {
        if (!(error instanceof StateCorruptError)) throw error
      }
    }
    return undefined
  }

  /**
   * Removes the state directories for which `isNeeded` is false, and reports those that cannot be removed.
   */
  async removeUnneeded(isNeeded: (name: string) => boolean): Promise<void> {
    const { disk, directory, onNotice } = this.#options
    for (const name of await this.list()) {
      if (isNeeded(name)) continue
      try {
        await disk.removeDirectory(join(directory, name))
        await disk.syncDirectory(directory)
      } catch (cause) {
        onNotice(new Error(`The old state in ${join(directory, name)} could not be removed.`, { cause }))
      }
    }
  }
}

export function stateDirectoryNumberOf(name: string): number {
  return Number(name.slice('state-'.length))
}

/** A `catch` handler for opening the LevelDB in `path`. LevelDB reports a missing file as a disk error. */
export function blameMissingFile(path: string): (cause: unknown) => never {
  return (cause) => {
    if (!messageMatches(cause, /No such file or directory/)) throw cause
    throw new StateCorruptError(`The state in ${path} is corrupt: a file of it is missing.`, { cause })
  }
}

export function isFullDisk(error: unknown): boolean {
  return isDiskFull(error) || messageMatches(error, /No space left on device|quota exceeded/i)
}

/** Tests the messages of an error and its causes, because LevelDB's errors differ only in their text. */
function messageMatches(error: unknown, pattern: RegExp): boolean {
  return error instanceof Error && (pattern.test(error.message) || messageMatches(error.cause, pattern))
}
