// Executes one step of a finding's advice on the simulated machines.

import { alarmsOf, hasProblem } from '../../../../src/protocol/alarms.ts'
import type { Finding, Step } from '../../../../src/protocol/diagnosis.ts'
import type { Machine } from '../../../../src/testing/simulator/machine.ts'
import type { DataLossCheck } from '../checks/data-loss.ts'
import type { Cluster } from '../cluster.ts'
import { hasWrongState } from '../faults/data-fault-tracker.ts'
import type { Commands } from './commands.ts'
import { runRecover } from './recover-command.ts'
import { inService, servingMembers, takesPart } from './service.ts'

/**
 * The result of a step. After `look again` or `refused`, the operator skips the remaining steps. A `Finding`
 * is a refusal that says what to do instead.
 */
type Outcome = 'done' | 'nothing to do' | 'refused' | 'look again' | Finding

/** The finding that a step belongs to, and the node that reported it. */
type Origin = { readonly finding: Finding; readonly asked: Machine }

type Tools = { readonly commands: Commands; readonly dataLoss: DataLossCheck }

/** A node serves again this many milliseconds after the last claim by a member of another cluster. */
const claimMs = 120_000

/** Within this many milliseconds, a majority that agrees has ended every dispute. */
const comparisonMs = 3000

function isTooFarBehind({ node }: Machine): boolean {
  const own = node?.cluster().members.find(({ self }) => self)
  return own !== undefined && alarmsOf(own).some((alarm) => hasProblem(alarm, 'disputed-and-behind'))
}

export class Steps {
  readonly #cluster: Cluster
  readonly #commands: Commands
  readonly #dataLoss: DataLossCheck

  constructor(cluster: Cluster, { commands, dataLoss }: Tools) {
    this.#cluster = cluster
    this.#commands = commands
    this.#dataLoss = dataLoss
  }

  async take(step: Step, origin: Origin): Promise<Outcome> {
    if (step.action === 'check') return this.#check(step, origin)
    if (step.action === 'restore') this.#checkHarm(origin.asked, step)
    if (step.action === 'restore') return this.#bootstrapAgain(origin)
    const { lost } = this.#cluster
    let outcome: Outcome = 'nothing to do'
    for (const id of step.members) {
      const machine = this.#machineNamed(id, origin)
      // Skips a lost machine, unless the step gives the node a new key and so needs nothing from the old
      // machine.
      if (machine === undefined || (lost.has(machine) && step.newKey !== true)) continue
      const own = await this.#takeAt(machine, step, origin)
      if (own === 'done') this.#checkHarm(machine, step)
      if (own === 'done') outcome = own
      else if (own !== 'nothing to do') return own
    }
    return outcome
  }

  /**
   * A duplicate process has the name of its original. If it reports that the cluster has left it behind, its
   * steps concern its own data, and the operator takes them on the machine that it has asked.
   */
  #machineNamed(id: string, { finding, asked }: Origin): Machine | undefined {
    if (finding.problem === 'left-behind' && asked.id === id) return asked
    return this.#cluster.machines.find((one) => one.id === id)
  }

  /** Fails the run if this step costs a member its data or its vote, although harmless steps would do. */
  #checkHarm(machine: Machine, { action, restored }: Step): void {
    const { hasMishap, intendedMembers, observer } = this.#cluster
    const harmsMachine = action === 'empty' || action === 'replace' || restored === true
    const isHarmful =
      action === 'recover' || action === 'restore' || (harmsMachine && intendedMembers.includes(machine))
    if (!hasMishap || !isHarmful) return
    observer.reportViolation(
      'no harmful step is taken where a harmless one would do',
      `${action} ${machine.id}${restored ? ' --restored' : ''}`,
    )
  }

  async #takeAt(machine: Machine, step: Step, origin: Origin): Promise<Outcome> {
    switch (step.action) {
      case 'start':
        if (step.restored) this.#declareRestored(machine)
        return this.#start(machine, origin)
      case 'mount':
        return this.#mount(machine)
      case 'stop':
        if (this.#cluster.switchedOff.has(machine)) return 'nothing to do'
        await this.#commands.stop(machine)
        // The machine is discarded. Otherwise a member that has missed the removal would ask for this node,
        // which would only report again that it was removed.
        if (origin.finding.problem === 'removed') await this.#cluster.lose(machine)
        return 'done'
      case 'stop-twin':
        return this.#stopTwin(machine)
      case 'empty':
        await this.#commands.empty(machine)
        return 'done'
      case 'recover':
        return this.#recover(machine, step)
      case 'add':
      case 'replace':
        return this.#add(machine, step)
      default:
        return 'nothing to do'
    }
  }

  async #start(machine: Machine, { finding }: Origin): Promise<Outcome> {
    const { reports, switchedOff } = this.#cluster
    if (machine.isRunning) {
      // A node without data can find its cluster only through its configuration file, so it is restarted if
      // that file is outdated.
      const isLonely = machine.node !== undefined && machine.node.internals === undefined
      if (!isLonely || this.#listsIntendedMembers(machine)) return 'nothing to do'
      await this.#commands.stop(machine)
    }
    const fatal = reports.stoppedBy(machine)
    // A node that a different finding has stopped would only stop again, and the operator would read why.
    if (fatal !== undefined && fatal !== finding && !switchedOff.has(machine)) return 'nothing to do'
    if (fatal === finding) machine.restoredLabel = undefined
    this.#commands.start(machine)
    return 'done'
  }

  #declareRestored(machine: Machine): void {
    this.#cluster.noteDataFault(machine, 'older copy')
    machine.restoredLabel = `at ${this.#cluster.world.now}`
  }

  async #mount(machine: Machine): Promise<Outcome> {
    const { unmountedVolumes } = this.#cluster
    const volume = unmountedVolumes.get(machine)
    if (volume === undefined) return 'nothing to do'
    unmountedVolumes.delete(machine)
    await this.#commands.stop(machine)
    await machine.putBack(volume)
    this.#commands.start(machine)
    return 'done'
  }

  /** Stops the duplicate process, and keeps the process at the member's address. */
  async #stopTwin(machine: Machine): Promise<Outcome> {
    const { twins } = this.#cluster
    const twin = twins.find(({ id }) => id === machine.id)
    if (twin === undefined && machine.isRunning) return 'nothing to do'
    if (twin !== undefined) {
      await this.#commands.stop(twin)
      twins.splice(twins.indexOf(twin), 1)
    }
    this.#commands.start(machine)
    return 'done'
  }

  async #recover(machine: Machine, { salvage = false, settleDispute = false }: Step): Promise<Outcome> {
    const { observer, dataFaults } = this.#cluster
    if (!observer.hasStoppedChecks && dataFaults.isMinority) {
      observer.reportViolation(
        'a cluster whose majority is whole needs no recovery',
        `${machine.id} is to be recovered`,
      )
    }
    const decision = await runRecover(this.#cluster, machine, {
      salvage,
      settleDispute,
      beforeChange: () => {
        observer.stopChecks()
        return this.#dataLoss.noteChoice(machine)
      },
    })
    if (decision?.type !== 'allowed') return decision?.finding ?? 'refused'
    machine.restoredLabel = undefined
    return 'done'
  }

  async #add(machine: Machine, { action, newKey, readOnly }: Step): Promise<Outcome> {
    // The advice for an empty node is to replace it if `trivet status` lists its name, and to add it
    // otherwise.
    const listed = servingMembers(this.#cluster).find(({ id }) => id === machine.id)
    if (newKey !== true && (listed === undefined) === (action === 'replace')) return 'nothing to do'
    // No member is listed while a new leader catches up. The machine's old key then names the replaced
    // member.
    const replaces = listed?.peer ?? machine.peer
    if (newKey === true) await this.#commands.renew(machine)
    const how = action === 'replace' ? { readOnly, replaces } : { readOnly }
    return (await this.#commands.add(machine, how)) ? 'done' : 'refused'
  }

  /**
   * Restarts the nodes of the configuration file with `--found-without`. The simulator makes no backups, so
   * the new cluster stays empty.
   */
  async #bootstrapAgain({ asked, finding }: Origin): Promise<Outcome> {
    const { machines, lost } = this.#cluster
    const bootstrapWithout = finding.ifLost?.members ?? []
    for (const machine of machines) {
      if (lost.has(machine) || !asked.settings.nodes.some(({ id }) => id === machine.id)) continue
      await this.#commands.stop(machine)
      machine.settings = { ...machine.settings, bootstrapWithout }
      this.#commands.start(machine)
    }
    return 'done'
  }

  #listsIntendedMembers({ settings }: Machine): boolean {
    return this.#cluster.intendedMembers.every(({ peer }) =>
      settings.nodes.some((node) => node.peer === peer),
    )
  }

  /**
   * Executes a step that asks the operator to check something. After the faults, only an outdated
   * `cluster.yml`, a wrong state or a removed node that still runs can be found. A step's text says what to do
   * then, so the operator does nothing without these words.
   */
  async #check({ members, text }: Step, { finding, asked }: Origin): Promise<Outcome> {
    const { problem } = finding
    if (text.includes('with the current file, and with --restored')) return this.#restartIfOutdated(members)
    if (text.includes('Stop it, delete only its directory state-N')) return this.#deleteStateBehind(members)
    if (text.includes('Stop the wrong member, delete only its directory state-N'))
      return this.#deleteWrongState()
    if (text.includes('If they stop a node that was removed, start'))
      return this.#discardRemoved(members, asked)
    if (text.includes('a cluster of its own, stop it for good')) return this.#discardOutsider(members)
    if (problem === 'second-cluster' && asked.isRunning && this.#cluster.observer.isInOtherCluster(asked))
      return this.#stopLeftover(members)
    const namesFormerMember = members.some(
      (id) => !this.#cluster.intendedMembers.some((one) => one.id === id),
    )
    if (problem === 'unknown-members' && asked.isRunning && namesFormerMember) {
      await this.#commands.stop(asked)
      this.#commands.start(asked)
      return 'look again'
    }
    if (problem !== 'restore-refused' || this.#listsIntendedMembers(asked)) return 'nothing to do'
    this.#commands.start(asked)
    return 'look again'
  }

  async #restartIfOutdated(ids: readonly string[]): Promise<Outcome> {
    const { machines, dataFaults, lost } = this.#cluster
    const machine = machines.find(({ id }) => ids.includes(id))
    if (machine === undefined || lost.has(machine) || this.#listsIntendedMembers(machine))
      return 'nothing to do'
    await this.#commands.stop(machine)
    if (dataFaults.has(machine, 'older copy')) this.#declareRestored(machine)
    this.#commands.start(machine)
    return 'look again'
  }

  /** Discards those of the nodes that report their own removal, and returns to the node that they have held up. */
  async #discardRemoved(ids: readonly string[], asked: Machine): Promise<Outcome> {
    const removed = this.#cluster.running.filter(
      ({ id, node }) => ids.includes(id) && node?.diagnosis().some(({ problem }) => problem === 'removed'),
    )
    if (removed.length === 0) return 'nothing to do'
    for (const machine of removed) await this.#cluster.lose(machine)
    this.#commands.start(asked)
    return 'look again'
  }

  /** Discards a removed node that was emptied and runs a cluster of its own, so that it counts as lost. */
  async #discardOutsider(ids: readonly string[]): Promise<Outcome> {
    const known = inService(this.#cluster)
    const outsider = this.#cluster.machines.find(
      (machine) =>
        ids.includes(machine.id) && !known.includes(machine) && machine.node?.internals !== undefined,
    )
    if (outsider === undefined) return 'nothing to do'
    await this.#cluster.lose(outsider)
    return 'look again'
  }

  /** Discards a removed node of the first cluster that keeps a node of the second cluster from serving. */
  async #stopLeftover(ids: readonly string[]): Promise<Outcome> {
    const { running, intendedMembers, world } = this.#cluster
    const leftover = running.find((machine) => ids.includes(machine.id) && !intendedMembers.includes(machine))
    if (leftover === undefined) return 'nothing to do'
    await this.#cluster.lose(leftover)
    await world.sleep(claimMs)
    return 'look again'
  }

  /** The advice forbids this if every right member is too far behind. */
  async #deleteWrongState(): Promise<Outcome> {
    const { intendedMembers, lost } = this.#cluster
    const wrong = intendedMembers.filter(hasWrongState)
    const right = intendedMembers.filter((machine) => !lost.has(machine) && !wrong.includes(machine))
    if (wrong.length === 0 || this.#hasAgreeingMajority() || right.every(isTooFarBehind))
      return 'nothing to do'
    for (const machine of wrong) await this.#deleteState(machine)
    return 'look again'
  }

  /**
   * Deletes the state of a member that stays too far behind. The simulator cannot write saved values again, so the
   * run fails if that was the last right state.
   */
  async #deleteStateBehind(ids: readonly string[]): Promise<Outcome> {
    const { running, world } = this.#cluster
    const machine = running.find(({ id }) => ids.includes(id))
    if (machine === undefined) return 'nothing to do'
    await world.sleep(comparisonMs)
    return isTooFarBehind(machine) ? this.#deleteState(machine) : 'nothing to do'
  }

  async #deleteState(machine: Machine): Promise<Outcome> {
    const path = machine.liveState?.path
    if (path === undefined) return 'nothing to do'
    await this.#commands.stop(machine)
    this.#cluster.noteDataFault(machine, 'state')
    await machine.disk.removeDirectory(path)
    await machine.disk.syncDirectory('/data')
    this.#commands.start(machine)
    return 'look again'
  }

  /**
   * Whether a majority of the voters has a correct state and can vouch for it. Then the cluster must replace
   * a wrong state without the operator.
   */
  #hasAgreeingMajority(): boolean {
    const { machines, observer } = this.#cluster
    const { voters } = observer.committedConfiguration
    // A member that needs a snapshot does not count, because it gets none while the states disagree.
    const base = Math.max(...machines.map(({ node }) => node?.status?.baseIndex ?? 0))
    const agreeing = machines.filter(
      (machine) =>
        voters.includes(machine.peer) &&
        takesPart(machine) &&
        (machine.node?.status?.appliedIndex ?? 0) >= base &&
        !hasWrongState(machine) &&
        !machine.disk.hasFile('/data/copied'),
    )
    return agreeing.length * 2 > voters.length
  }
}
