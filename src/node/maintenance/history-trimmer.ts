// Runs on the leader. It proposes the removal of changes that exceed the history limits of their stores (`safety.md`, rule 32).

import type { Logger } from 'pino'
import { TrivetError } from '../../protocol/errors.ts'
import type { StateMachine } from '../../store/state-machine.ts'
import type { Command } from '../../store/types.ts'
import type { WaitOptions } from '../node-api.ts'

type TrimmerOptions = {
  readonly replica: {
    readonly raft: { readonly role: string }
    readonly machine: Pick<StateMachine, 'dueTrims' | 'largestHistoryBytes'> | undefined
    logTime(): number
    execute(command: Command, options: WaitOptions): Promise<unknown>
  }
  /** Whether writes are refused because no quorum has disk space. */
  readonly isFull: () => boolean
  readonly now: () => number
  readonly logger: Logger
}

/**
 * While writes are refused, the largest history shrinks by so many bytes at a time, down to that same size. Otherwise deletes would free no
 * space (rule 27). The pause lets the space of one step come back before the next.
 */
const fullDiskStep = { bytes: 64 * 1024 * 1024, pauseMs: 5000 } as const

const timeoutMs = 10_000

export class HistoryTrimmer {
  readonly #options: TrimmerOptions
  #round: Promise<void> | undefined
  #isStopped = false
  #nextStepAt = 0

  constructor(options: TrimmerOptions) {
    this.#options = options
  }

  /** Call this about every second. Resolves when nothing is due, or when a trim has failed. Never rejects. */
  async tick(): Promise<void> {
    if (this.#round !== undefined) return
    this.#round = this.#trim().catch((err: unknown) => {
      this.#options.logger[err instanceof TrivetError ? 'debug' : 'warn'](
        { err },
        'could not trim the history',
      )
    })
    await this.#round
    this.#round = undefined
  }

  /** The replica must be stopped before. */
  async stop(): Promise<void> {
    this.#isStopped = true
    await this.#round
  }

  async #trim(): Promise<void> {
    const { replica, now } = this.#options
    const begunAt = now()
    if (!this.#leads) return
    // One time for the round, because under steady writes something would always be due.
    const time = replica.logTime()
    const maxBytes = this.#takeMaxBytes()
    while (this.#leads && now() - begunAt < timeoutMs) {
      const stores = replica.machine?.dueTrims(time, maxBytes) ?? []
      if (stores.length === 0) return
      for (const store of stores) {
        if (!this.#leads) return
        await replica.execute({ type: 'trimHistory', store, maxBytes }, { deadline: now() + timeoutMs })
      }
    }
  }

  get #leads(): boolean {
    return !this.#isStopped && this.#options.replica.raft.role === 'leader'
  }

  /** The size above which this round trims a history, whatever its store allows. */
  #takeMaxBytes(): number {
    const { replica, isFull, now } = this.#options
    if (!isFull() || now() < this.#nextStepAt) return Number.MAX_SAFE_INTEGER
    const { bytes, pauseMs } = fullDiskStep
    this.#nextStepAt = now() + pauseMs
    return Math.max(bytes, (replica.machine?.largestHistoryBytes ?? 0) - bytes)
  }
}
