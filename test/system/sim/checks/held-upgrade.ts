// Checks held upgrades. While nodes run with `--hold-upgrade`, the cluster must keep the previous command
// version. It must switch once the last node has restarted without the flag.

import { commandVersion, previousCommandVersion } from '../../../../src/store/model/features.ts'
import type { Machine } from '../../../../src/testing/simulator/machine.ts'
import type { Cluster } from '../cluster.ts'

/** The deadline for the switch to the new command version, in milliseconds. */
const switchMs = 5000

export class HeldUpgrade {
  readonly #cluster: Cluster
  /**
   * For each machine, the number of its last start with `--hold-upgrade`. Undefined until the flag is
   * removed.
   */
  #heldStarts: ReadonlyMap<Machine, number> | undefined

  constructor(cluster: Cluster) {
    this.#cluster = cluster
  }

  /** Removes the flag from all settings. Each node keeps holding the upgrade until a fault restarts it. */
  release(): void {
    const { machines, world } = this.#cluster
    this.#expectHeld()
    world.transcript.write('the upgrade is no longer held')
    for (const machine of machines) machine.settings = { ...machine.settings, holdUpgrade: false }
    this.#heldStarts = new Map(machines.map((machine) => [machine, machine.startCount]))
  }

  /** Restarts the nodes that still run with the removed flag. */
  async restartRest(): Promise<void> {
    for (const [machine, starts] of this.#heldStarts ?? []) {
      if (machine.startCount === starts && machine.isRunning) await this.#cluster.crash(machine, 'process')
    }
  }

  /** Checks the cluster's command version. Call it once all members serve clients. */
  async check(): Promise<void> {
    const cluster = this.#cluster
    if (this.#heldStarts === undefined) return this.#expectHeld()
    const isBehind = (): boolean => cluster.intact.some(({ node }) => node?.commandVersion !== commandVersion)
    const deadline = cluster.world.now + switchMs
    while (isBehind() && cluster.world.now < deadline) await cluster.world.sleep(50)
    if (isBehind())
      cluster.observer.reportViolation('progress: an upgrade ends with its hold', 'the version stays')
    cluster.count('held upgrades finished')
  }

  #expectHeld(): void {
    const { machines, observer } = this.#cluster
    const ahead = machines.find(({ node }) => (node?.commandVersion ?? 0) > previousCommandVersion)
    if (ahead !== undefined)
      observer.reportViolation('a held upgrade keeps the way back open (rule 21)', ahead.id)
  }
}
