// Records the repairs of this node in `repairs.json`. A second repair within an hour stops the node, because
// its disk is unreliable (rule 9).

import { join } from 'node:path'
import { readSmallFile, writeSmallFile } from '../../store/disk/small-file.ts'
import type { DataDirectory } from './data-directory.ts'

/**
 * One repair of this node's data, at the time `at` in ISO 8601. `what` names the repaired part: the Raft log,
 * LevelDB (`state`), or files with large values that were deleted and written again (`values`).
 */
export type Repair = { readonly at: string; readonly what: 'log' | 'state' | 'values'; readonly why: string }

const hourMs = 3_600_000

/** The number of repairs that are kept. */
const maxRecordedRepairs = 20

export class Repairs {
  readonly #options: DataDirectory
  readonly #path: string
  #repairs: readonly Repair[]
  #recentRepairs: readonly Repair[] = []

  private constructor(options: DataDirectory, repairs: readonly Repair[]) {
    this.#options = options
    this.#path = join(options.directory, 'repairs.json')
    this.#repairs = repairs
  }

  static async open(options: DataDirectory): Promise<Repairs> {
    const fileContent = await readSmallFile(options.disk, join(options.directory, 'repairs.json'))
    if (fileContent === 'corrupt') {
      options.onNotice(
        new Error(`The record of repairs in ${options.directory} was corrupt and has been reset.`),
      )
    }
    return new Repairs(options, isRecord(fileContent) ? fileContent.repairs : [])
  }

  get all(): readonly Repair[] {
    return this.#repairs
  }

  /** The repairs since this process started. */
  get sinceStart(): readonly Repair[] {
    return this.#recentRepairs
  }

  /**
   * Starts a repair: calls `writeMarker` to write its marker file, and then adds the repair to the record. If
   * the last repair was less than an hour ago, this does neither and rejects.
   */
  async begin(repair: Omit<Repair, 'at'>, writeMarker: () => Promise<void>): Promise<void> {
    this.#refuseSecondRepair(repair.why)
    await writeMarker()
    await this.add(repair)
  }

  /** The last repair of the log or the state, if it was less than an hour ago by the wall clock. */
  get lastRepairWithinHour(): Repair | undefined {
    const lastRepair = this.#repairs.findLast(({ what }) => what !== 'values')
    if (
      lastRepair === undefined ||
      Math.abs(this.#options.clock.wall() - Date.parse(lastRepair.at)) >= hourMs
    )
      return undefined
    return lastRepair
  }

  /** Throws the error that stops the node if the last repair was less than an hour ago. */
  #refuseSecondRepair(why: string): void {
    const lastRepair = this.lastRepairWithinHour
    if (lastRepair === undefined) return
    throw new Error(
      `ALARM: ${why} The last repair of this node was at ${lastRepair.at} (${lastRepair.why}), less than an hour ago, so its disk is ` +
        `not to be trusted and the node stops. Check the disk; then remove ${this.#path} and start the node, or replace it as ` +
        `a member. It tries again by itself when it is started an hour after that repair. Data directory: ${this.#options.directory}.`,
    )
  }

  /**
   * Durably removes the repairs with this reason, because the suspected corruption was a false alarm. They no
   * longer count towards the limit of one repair an hour.
   */
  async removeFalseAlarm(why: string): Promise<void> {
    this.#repairs = this.#repairs.filter((repair) => repair.why !== why)
    await writeSmallFile(this.#options.disk, this.#path, { repairs: this.#repairs })
  }

  /** Adds a repair to the record, durably. */
  async add(repair: Omit<Repair, 'at'>): Promise<void> {
    const newRepair = { at: new Date(this.#options.clock.wall()).toISOString(), ...repair }
    this.#repairs = [...this.#repairs, newRepair].slice(-maxRecordedRepairs)
    this.#recentRepairs = [...this.#recentRepairs, newRepair]
    await writeSmallFile(this.#options.disk, this.#path, { repairs: this.#repairs })
  }
}

function isRecord(fileContent: object | string): fileContent is { readonly repairs: readonly Repair[] } {
  return typeof fileContent === 'object' && 'repairs' in fileContent && Array.isArray(fileContent.repairs)
}
