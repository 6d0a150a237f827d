// Keeps commands that were taken together in order on each key (`safety.md`, rule 16).
//
// A leader that appends them to its own log at once need not wait between them, because a log only ever loses its end. In every other case
// a command could overtake one that is lost or refused. So it is sent only when the earlier commands on its key are answered.

import { asBuffer } from '../../runtime/bytes.ts'
import { decodeCommand, isKeyCommand } from '../../store/commands/commands.ts'
import type { NumberedCommand } from '../../store/model/types.ts'

/** Consecutive commands on one key whose order cannot be observed: one command, or increments without conditions. */
type Run = {
  readonly commutes: boolean
  /** The numbers of those that are not answered. */
  readonly open: Set<number>
  previous: Run | undefined
  next: Run | undefined
}

export class KeyOrder {
  readonly #unanswered: () => Iterable<NumberedCommand>
  #firstAttempt: number | undefined
  /** By the numbers of their commands. Built at the first need, which most commands of a leader never have. */
  #runs: Map<number, Run> | undefined

  /** `unanswered` returns the commands in their order. */
  constructor(unanswered: () => Iterable<NumberedCommand>) {
    this.#unanswered = unanswered
  }

  /** Whether the command may be part of this attempt. `isLocal`: the attempt goes into this node's own log. */
  maySend(number: number, attempt: number, isLocal: boolean): boolean {
    this.#firstAttempt ??= attempt
    if (isLocal && attempt === this.#firstAttempt) return true
    this.#runs ??= runsOf(this.#unanswered())
    return this.#runs.get(number)?.previous === undefined
  }

  /** Returns the numbers of the commands that waited for this one and may be sent now. */
  answered(number: number): Iterable<number> | undefined {
    const run = this.#runs?.get(number)
    run?.open.delete(number)
    if (run === undefined || run.open.size > 0) return undefined
    const { previous, next } = run
    if (next !== undefined) next.previous = previous
    if (previous === undefined) return next?.open
    previous.next = next
    return undefined
  }
}

function runsOf(commands: Iterable<NumberedCommand>): Map<number, Run> {
  const runs = new Map<number, Run>()
  const latest = new Map<string, Run>()
  for (const { number, bytes } of commands) {
    const command = isKeyCommand(bytes) ? decodeCommand(bytes) : undefined
    if (command === undefined || !('key' in command)) continue
    const name = `${command.store}/${asBuffer(command.key).toString('latin1')}`
    const commutes = command.type === 'increment' && command.conditions.length === 0
    let run = latest.get(name)
    if (run === undefined || !run.commutes || !commutes) {
      run = { commutes, open: new Set(), previous: run, next: undefined }
      if (run.previous !== undefined) run.previous.next = run
      latest.set(name, run)
    }
    run.open.add(number)
    runs.set(number, run)
  }
  return runs
}
