// The actions of the simulated operator: stopping, starting and emptying a node, and the `trivet member`
// commands.

import type { Node } from '../../../../src/node/node.ts'
import type { Machine } from '../../../../src/testing/simulator/machine.ts'
import type { Random } from '../../../../src/testing/simulator/random.ts'
import { isDefect } from '../checks/node-reports.ts'
import { addressOf, type Cluster } from '../cluster.ts'
import { inService, isRecovered, takesPart } from './service.ts'

/** A command waits this many milliseconds for a ready node, and then as long for its response. */
const timeoutMs = 5000

export class Commands {
  readonly #cluster: Cluster
  readonly #random: Random
  #keys = 0

  constructor(cluster: Cluster, random: Random) {
    this.#cluster = cluster
    this.#random = random
  }

  /** Stops the node as a service manager does, so that it is not restarted automatically. */
  async stop(machine: Machine): Promise<void> {
    const { switchedOff, world } = this.#cluster
    switchedOff.add(machine)
    const { node, process } = machine
    if (node !== undefined) {
      const stopped = process.runClientCall(() => node.stop()).catch(() => 'the process ends anyway')
      await Promise.race([stopped, world.sleep(timeoutMs)])
    }
    if (machine.isRunning) await machine.crash()
  }

  /**
   * Starts the node with a `cluster.yml` that lists all intended members. The file also lists the nodes of a
   * recovered cluster, because the advice asks for that, and a recovery may begin at a removed node.
   */
  start(machine: Machine): void {
    const { switchedOff, world, intendedMembers, machines } = this.#cluster
    switchedOff.delete(machine)
    if (!machine.mayStart) return
    const listed = machines.filter((one) => intendedMembers.includes(one) || isRecovered(one))
    const others = listed.filter(({ id }) => id !== machine.id)
    const nodes = (listed.includes(machine) ? listed : [...others, machine]).map(addressOf)
    machine.settings = { ...machine.settings, nodes }
    world.transcript.write(`${machine.id} starts`)
    machine.start()
  }

  /** Stops the node, and deletes all its data except the peer key. */
  async empty(machine: Machine): Promise<void> {
    await this.stop(machine)
    this.#cluster.noteDataFault(machine, 'emptied')
    machine.restoredLabel = undefined
    await machine.format()
  }

  /**
   * Gives the node an empty directory and a new key. For a lost machine, this simulates a new machine with
   * the same name.
   */
  async renew(machine: Machine): Promise<void> {
    const { dataFaults, lost } = this.#cluster
    await this.stop(machine)
    machine.restoredLabel = undefined
    await machine.format()
    this.#keys += 1
    machine.peer = `peer-${machine.id}-${this.#keys}`
    dataFaults.forget(machine)
    lost.delete(machine)
  }

  /**
   * `trivet member add`, or `trivet member replace` for the member with this peer id. Returns whether the
   * change was made.
   */
  add(
    machine: Machine,
    { readOnly, replaces }: { readonly readOnly?: boolean | undefined; readonly replaces?: string },
  ): Promise<boolean> {
    const { intendedVoters } = this.#cluster.observer
    const isVoter = replaces === undefined ? readOnly !== true : intendedVoters.has(replaces)
    if (isVoter) intendedVoters.add(machine.peer)
    const newMember = { ...addressOf(machine), ...(readOnly === true && { readOnly }) }
    const replaced = replaces === undefined ? undefined : machine.id
    return this.#ask((node, deadline) => node.addMember(newMember, { deadline, replaces: replaced }))
  }

  /** `trivet member remove`. Returns whether the change was made. */
  remove({ id }: Machine): Promise<boolean> {
    return this.#ask((node, deadline) => node.removeMember(id, { deadline }))
  }

  async #ask(request: (node: Node, deadline: number) => Promise<void>): Promise<boolean> {
    const { world, observer } = this.#cluster
    const ready = (): readonly Machine[] => inService(this.#cluster).filter(takesPart)
    const deadline = world.now + timeoutMs
    while (ready().length === 0 && world.now < deadline) await world.sleep(20)
    const [through] = this.#random.shuffled(ready())
    const node = through?.node
    if (through === undefined || node === undefined) return false
    try {
      await through.process.runClientCall(() => request(node, world.now + timeoutMs))
      return true
    } catch (error) {
      if (isDefect(error)) observer.reportViolation('a change of members is refused in words', String(error))
      world.transcript.write(`${through.id} answers the operator: ${String(error)}`)
      return false
    }
  }
}
