// Checks the commands that leaders append, and the incarnations and read ids with which nodes identify their
// commands and reads.

import type { Entry } from '../../../../src/raft/types.ts'
import { decodeEntryData } from '../../../../src/store/commands/entry-data.ts'
import { smallQueueBounds } from '../../../../src/testing/simulator/machine.ts'
import type { LogTimeCheck } from './log-time.ts'
import type { Core, Observed, Watched } from './observed.ts'
import { whyNotAppendable } from './unapplied-log.ts'
import type { UniqueNumbers } from './unique-numbers.ts'

export class Proposals {
  readonly #observed: Observed
  readonly #logTime: LogTimeCheck
  readonly #numbers: UniqueNumbers

  constructor(
    observed: Observed,
    { logTime, numbers }: { readonly logTime: LogTimeCheck; readonly numbers: UniqueNumbers },
  ) {
    this.#observed = observed
    this.#logTime = logTime
    this.#numbers = numbers
  }

  /** Checks an entry that a leader has just appended. */
  proposed(machine: Watched, core: Core, entry: Entry): void {
    const { log } = core
    const unapplied: Entry[] = []
    for (let index = log.appliedIndex + 1; index < entry.index; index++) {
      const known = this.#observed.known.get(`${index}/${log.term(index)}`)
      if (known !== undefined) unapplied.push(known.entry)
    }
    if (entry.type === 'commands') this.#checkCommands(machine, core, entry)
    const wrong = whyNotAppendable(entry, unapplied, { max: smallQueueBounds.unappliedBytes })
    this.#observed.must(
      wrong === undefined,
      'a leader logs no copies, and no more than can be applied soon (rule 25)',
      () => `${entry.index}/${entry.term} at ${machine.id}: ${wrong}`,
    )
  }

  #checkCommands(machine: Watched, core: Core, entry: Entry & { readonly type: 'commands' }): void {
    this.#logTime.proposed(machine, entry, core.log.configuration.configuration.members)
    const { batches } = decodeEntryData(entry.data)
    for (const { peer, incarnation } of batches) if (peer === machine.peer) this.named(peer, incarnation)
  }

  /**
   * Checks that no two starts of a node use the same incarnation. Otherwise a write could be acknowledged
   * with the outcome of another write, and never happen.
   */
  named(peer: string, incarnation: number): void {
    const starts = this.#observed.machineOf(peer)?.startCount ?? 0
    this.#observed.must(
      this.#numbers.named(peer, incarnation, starts),
      'no two processes share the name of a command (rule 16)',
      () => `${peer} has boot ${incarnation} again`,
    )
  }

  /**
   * Checks that a ReadIndex id is not reused after a restart, so that a late response cannot be mistaken for
   * the response to another request.
   */
  asked(from: string, id: number): void {
    const asking = this.#observed.machineOf(from)?.node?.internals?.replica
    this.#observed.must(
      this.#numbers.asked(from, id, asking),
      'no read id is used again after a restart (rule 19)',
      () => `${from} asks under ${id}`,
    )
  }
}
