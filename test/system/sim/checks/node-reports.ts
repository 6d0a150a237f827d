// Checks and counts the log events of nodes, and the errors with which nodes exit.

import { type LogEvent, logEvents } from '../../../../src/node/model/log-events.ts'
import { type Finding, FindingError } from '../../../../src/protocol/diagnosis.ts'
import { GarbledEntryError } from '../../../../src/store/wal/wal-format.ts'
import type { Machine } from '../../../../src/testing/simulator/machine.ts'
import type { Cluster } from '../cluster.ts'
import { hasWrongState } from '../faults/data-fault-tracker.ts'

/** The errors that no injected fault can explain. They indicate a bug in Trivet. */
const defects: ReadonlySet<string> = new Set([
  'InvariantError',
  'AssertionError',
  'TypeError',
  'RangeError',
  'ReferenceError',
  'SyntaxError',
])

/** The log events that the simulator counts, with the name of each counter. */
const happenings: ReadonlyMap<LogEvent | undefined, string> = new Map([
  [logEvents.snapshotInstalled, 'installs'],
  [logEvents.logAdmitted, 'logs admitted'],
  [logEvents.stateReopened, 'states opened again'],
  [logEvents.slowDiskHandover, 'handovers from a sick disk'],
  [logEvents.logOlderCopy, 'older copies noticed'],
  [logEvents.logOutOfDate, 'outdated logs noticed'],
  [logEvents.appendGarbled, 'garbled appends noticed'],
  [logEvents.logLost, 'lost logs noticed'],
  [logEvents.stateCorrupt, 'corrupt states noticed'],
  [logEvents.stateDiverged, 'outvoted states noticed'],
])

/** The events by which a node reports corruption. */
const corruptionEvents: ReadonlySet<LogEvent | undefined> = new Set([
  logEvents.stateCorrupt,
  logEvents.stateDiverged,
  logEvents.logLost,
])

/** Matches the refusal of a second repair for a local row. The keys of those rows begin with the byte 0. */
const localRowAlarm = /^ALARM: The state on this disk is corrupt: the row 00/

export function isDefect(error: unknown): boolean {
  return !(error instanceof Error) || defects.has(error.name)
}

export class NodeReports {
  readonly #cluster: Cluster
  /** For each machine, the finding that made its process exit, and the number of that start. */
  readonly #fatal = new Map<Machine, { readonly finding: Finding; readonly starts: number }>()

  constructor(cluster: Cluster) {
    this.#cluster = cluster
  }

  /** The finding that has stopped the node, unless the node was restarted since. */
  stoppedBy(machine: Machine): Finding | undefined {
    const fatal = this.#fatal.get(machine)
    return fatal?.starts === machine.startCount ? fatal.finding : undefined
  }

  logged(machine: Machine, sentence: string, event: LogEvent | undefined): void {
    const broken = this.#cluster.observer.hasStoppedChecks ? undefined : this.#brokenBy(machine, event)
    if (broken !== undefined) this.#cluster.observer.reportViolation(broken, `${machine.id}: ${sentence}`)
    const happening = happenings.get(event)
    if (happening !== undefined) this.#cluster.count(happening)
  }

  /** The invariant that a node violates by logging this event, if any. */
  #brokenBy(machine: Machine, event: LogEvent | undefined): string | undefined {
    const { dataFaults } = this.#cluster
    if (event === logEvents.stateDiverged && !hasWrongState(machine) && !dataFaults.has(machine, 'state')) {
      return 'a wrong state outvotes no right one (rule 9)'
    }
    if (corruptionEvents.has(event) && !machine.hadDataFault)
      return 'damage is found only where there is some'
    if (event === logEvents.appendGarbled && !this.#cluster.faultyMemories.has(machine))
      return 'an intact entry passes its check (rule 2)'
    const isRenewal = event === logEvents.logOlderCopy || event === logEvents.logOutOfDate
    if (isRenewal && !dataFaults.has(machine)) {
      return 'a sound log keeps its identity (rule 7)'
    }
    return machine.hasRepaired && !machine.hadDataFault
      ? 'a node repairs only what a fault has damaged'
      : undefined
  }

  /**
   * Handles a process that exited on its own. After a finding, the node waits for the operator. Otherwise its
   * supervisor restarts it.
   */
  ended(machine: Machine, error: Error): void {
    const cluster = this.#cluster
    const { world, observer, dataFaults } = cluster
    world.transcript.write(`${machine.id} ends by itself: ${error.name}: ${error.message}`)
    // A node verifies only its replicated rows, so it can find a corrupt local row after it counts as repaired.
    const isLateFinding = machine.hadDataFault && localRowAlarm.test(error.message)
    const isGarbled = error instanceof GarbledEntryError && cluster.faultyMemories.has(machine)
    const isExempt =
      machine.expectsDiskErrors ||
      dataFaults.has(machine) ||
      isLateFinding ||
      isGarbled ||
      observer.hasStoppedChecks
    // Raft's invariants assume that any two quorums share a process.
    const isCausedByClone = cluster.uncoveredFault === 'a cloned voter' && error.name === 'InvariantError'
    if ((isDefect(error) && !isCausedByClone) || !isExempt) {
      observer.reportViolation(
        'a node ends only for a reason',
        `${machine.id}: ${error.stack ?? error.message}`,
      )
      return
    }
    cluster.count('ends by itself')
    if (error instanceof FindingError) {
      this.#fatal.set(machine, { finding: error.finding, starts: machine.startCount })
      void cluster.stop(machine, 'process')
      return
    }
    // A node that has already repaired itself within the last hour asks its operator to check the disk and
    // delete the record of repairs.
    if (error.message.startsWith('ALARM')) {
      cluster.count('alarms')
      machine.forgetRepairs()
    }
    void cluster.crash(machine, 'process')
  }
}
