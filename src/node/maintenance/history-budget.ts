// Runs on the leader. It tells the log how much deletes may add to the histories, so that no delete fills a disk (`safety.md`, rule 27).

import type { Logger } from 'pino'
import { TrivetError } from '../../protocol/errors.ts'
import type { Clock } from '../../runtime/clock.ts'
import { supports } from '../../store/model/features.ts'
import type { Command } from '../../store/model/types.ts'
import type { Upkeep } from '../../store/upkeep.ts'
import { spaceThresholds } from '../monitoring/free-space.ts'
import type { WaitOptions } from '../node-api.ts'

type HistoryBudgetOptions = {
  readonly replica: {
    readonly raft: { readonly role: string }
    readonly machine:
      | {
          readonly commandVersion: number
          readonly upkeep: { readonly histories: Pick<Upkeep['histories'], 'isEmpty' | 'room'> }
        }
      | undefined
    execute(command: Command, options: WaitOptions): Promise<unknown>
  }
  /** The free bytes that a quorum of voters has; undefined while that is not known. */
  readonly freeBytes: () => number | undefined
  readonly clock: Clock
  readonly logger: Logger
}

const MiB = 1024 * 1024

/** Histories leave so much free, because compactions need 128 MiB. */
const keptBytes = 160 * MiB

/** The share of the other free bytes that histories get. LevelDB writes a row twice, to its log and to a table, and a report may be old. */
const share = 1 / 3

/** So a few deletes and expiries never end a history. Trims free more than that meanwhile. */
const minRoom = 4 * MiB

/** Used budget is refilled after so many milliseconds. By then the reports of free space show what it took. */
const refillMs = 10_000

/** A budget within this share of the target is kept, so that an idle cluster logs nothing. */
const tolerance = 1 / 4

const timeoutMs = 10_000

export class HistoryBudget {
  readonly #options: HistoryBudgetOptions
  #isProposing = false
  #refillAt = 0

  constructor(options: HistoryBudgetOptions) {
    this.#options = options
  }

  /** Call this about every second. Never rejects. */
  async tick(): Promise<void> {
    const { replica, freeBytes, clock, logger } = this.#options
    const { machine } = replica
    if (this.#isProposing || replica.raft.role !== 'leader' || machine === undefined) return
    const free = freeBytes()
    if (
      free === undefined ||
      machine.upkeep.histories.isEmpty ||
      !supports(machine.commandVersion, 'historyLimit')
    )
      return
    const room = roomFor(free, machine.upkeep.histories.room)
    if (!this.#isDue(room, machine.upkeep.histories.room)) return
    this.#isProposing = true
    try {
      await replica.execute({ type: 'limitHistory', room }, { deadline: clock.monotonic() + timeoutMs })
    } catch (err) {
      logger[err instanceof TrivetError ? 'debug' : 'warn']({ err }, 'could not limit the history')
    }
    this.#refillAt = clock.monotonic() + refillMs
    this.#isProposing = false
  }

  #isDue(wanted: number | undefined, present: number | undefined): boolean {
    if (wanted === undefined || present === undefined) return wanted !== present
    if (present > wanted * (1 + tolerance)) return true
    return present < wanted * (1 - tolerance) && this.#options.clock.monotonic() >= this.#refillAt
  }
}

function roomFor(freeBytes: number, present: number | undefined): number | undefined {
  const limitedBelow = spaceThresholds.ample * (present === undefined ? 1 : 1 + tolerance)
  return freeBytes < limitedBelow ? Math.max(minRoom, Math.floor((freeBytes - keptBytes) * share)) : undefined
}
