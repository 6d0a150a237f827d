// Writes numbered keys during incidents that need an operator, and checks at the end that no acknowledged key
// was lost without a warning.

import type { DirectoryCopy, Machine } from '../../../../src/testing/simulator/machine.ts'
import type { Random } from '../../../../src/testing/simulator/random.ts'
import { changeThrough } from '../../../support/node-calls.ts'
import { type Cluster, token } from '../cluster.ts'
import { keysAfterRecovery } from '../operator/recover-command.ts'
import { inService, isReady } from '../operator/service.ts'
import { isDefect } from './node-reports.ts'

const store = 'default'

/** The pause between two writes, in milliseconds. */
const betweenWritesMs = 150
const timeoutMs = 500

/** A copy of a data directory that the operator could have recovered from. */
type Source = { readonly id: string; readonly peer: string; readonly directory: DirectoryCopy }

/**
 * The directory that a cluster was recovered from, and the other directories that were available at that
 * time.
 */
type Choice = { readonly chosen: Source; readonly others: readonly Source[] }

export class DataLossCheck {
  readonly #cluster: Cluster
  readonly #random: Random
  /** The acknowledged keys, in order. */
  readonly #keys: string[] = []
  /** The keys that a second cluster, rather than the original one, has acknowledged. */
  readonly #keysOfOtherCluster: string[] = []
  #exempted: ReadonlySet<string> = new Set()
  /** A duplicate process on a copy, and how many keys were acknowledged before the copy. */
  #duplicate: { readonly machine: Machine; readonly keysBefore: number } | undefined
  #keysBesideDuplicate: ReadonlySet<string> = new Set()
  readonly #choices: Choice[] = []
  #attempts = 0
  #writing: Promise<void> | undefined
  #isStopped = false

  constructor(cluster: Cluster, random: Random) {
    this.#cluster = cluster
    this.#random = random
  }

  /** Starts writing keys, until `pause` or `check` is called. */
  begin(): void {
    this.#isStopped = false
    this.#writing ??= this.#keepWriting()
  }

  /** Resolves when a few writes are acknowledged, or at once if none are being sent. */
  async awaitWrites(): Promise<void> {
    while (this.#writing !== undefined && this.#keys.length < 3)
      await this.#cluster.world.sleep(betweenWritesMs)
  }

  async pause(): Promise<void> {
    this.#isStopped = true
    await this.#writing
    this.#writing = undefined
  }

  /**
   * Allows the loss of all writes so far, because Trivet has warned of the loss, or because no node can know
   * of it.
   */
  exempt(): void {
    this.#exempted = new Set(this.#keys)
  }

  /**
   * Like `exempt`, but only for the writes of a second cluster. The original cluster must keep its writes.
   */
  exemptSecondClusters(): void {
    this.#exempted = new Set([...this.#exempted, ...this.#keysOfOtherCluster])
  }

  /**
   * Allows the loss of the writes from now until this duplicate process stops, also by a recovery. It
   * votes beside its original, so two quorums may share no process. Call it when the copy is made.
   */
  exemptBesideDuplicate(machine: Machine): void {
    this.#duplicate = { machine, keysBefore: this.#keys.length }
  }

  /**
   * Checks the promise that a recovery from the stopped `machine` keeps every acknowledged write. Writes that were
   * given up earlier do not count.
   */
  async checkPromise(machine: Machine): Promise<void> {
    const { id, peer } = machine
    const keys = this.#keys.filter((key) => !this.#exempted.has(key) && !this.#keysBesideDuplicate.has(key))
    const directory = await machine.copy()
    const kept = await keysAfterRecovery(this.#cluster.build(id, { peer }), { directory, store, keys })
    const lost = keys.filter((key) => !kept.has(key))
    this.#cluster.count('promises of every acknowledged write')
    if (lost.length > 0)
      this.#cluster.observer.reportViolation(
        'a recovery that promises every acknowledged write keeps them all',
        `${id} lacks ${lost.join(', ')}`,
      )
  }

  /** Records the available directories. Call it before a recovery from the stopped `machine`. */
  async noteChoice(machine: Machine): Promise<void> {
    const sourceOf = async (one: Machine): Promise<Source> => ({
      id: one.id,
      peer: one.peer,
      directory: await one.copy(),
    })
    const others = this.#cluster.intendedMembers.filter(
      (one) => one !== machine && !this.#cluster.lost.has(one),
    )
    this.#choices.push({ chosen: await sourceOf(machine), others: await Promise.all(others.map(sourceOf)) })
  }

  /**
   * Checks that the cluster accepts one more write, and still has the earlier ones. Call it once the cluster
   * serves clients.
   */
  async check(): Promise<void> {
    const { observer, world } = this.#cluster
    if (this.#attempts === 0 && !observer.hasStoppedChecks) return
    await this.pause()
    const deadline = world.now + 10_000
    let through = await this.#write()
    while (through === undefined && world.now < deadline) {
      await world.sleep(betweenWritesMs)
      through = await this.#write()
    }
    const state = through?.node?.state
    if (state === undefined)
      return observer.reportViolation('progress: the mended cluster takes a write', 'it takes none')
    const items = await state.getAll(
      store,
      this.#keys.map((key) => Buffer.from(key)),
    )
    const lost = this.#keys.filter((_, at) => items[at] === undefined)
    if (lost.length === 0) return
    const silent = lost.filter((key) => !this.#exempted.has(key) && !this.#keysBesideDuplicate.has(key))
    if (silent.length > 0)
      observer.reportViolation('no acknowledged write is lost without a warning', silent.join(', '))
    this.#cluster.count('runs that lose acknowledged writes')
    for (const choice of this.#choices) await this.#checkChoice(choice)
  }

  /**
   * Recovers a copy of each directory, and checks that none has strictly more keys than the chosen one. Two
   * directories that each have writes that the other lacks are equally good.
   */
  async #checkChoice({ chosen, others }: Choice): Promise<void> {
    const safeKeys = this.#keys.filter((key) => !this.#keysBesideDuplicate.has(key))
    const keysOf = ({ id, peer, directory }: Source): Promise<ReadonlySet<string>> =>
      keysAfterRecovery(this.#cluster.build(id, { peer }), { directory, store, keys: safeKeys })
    const kept = await keysOf(chosen)
    for (const other of others) {
      const keys = await keysOf(other)
      if (keys.size === kept.size || !keys.isSupersetOf(kept)) continue
      this.#cluster.observer.reportViolation(
        'a recovery begins at the latest data that can be reached',
        `${chosen.id} was chosen, but ${other.id} also had ${[...keys.difference(kept)].join(', ')}`,
      )
    }
  }

  async #keepWriting(): Promise<void> {
    while (!this.#isStopped) {
      await this.#write()
      await this.#cluster.world.sleep(betweenWritesMs)
    }
  }

  /**
   * Writes through any ready node, as a load balancer would. Returns the node's machine if the write was
   * acknowledged.
   */
  async #write(): Promise<Machine | undefined> {
    const { world, isHealed, running } = this.#cluster
    // During the fault phase only the original cluster gets writes, because a second cluster may be wiped
    // again before any node could warn.
    const [machine] = this.#random.shuffled((isHealed ? inService(this.#cluster) : running).filter(isReady))
    const node = machine?.node
    if (machine === undefined || node === undefined) return undefined
    this.#attempts += 1
    const key = `ledger ${this.#attempts}`
    const options = { token, store, deadline: world.now + timeoutMs }
    try {
      const { outcome } = await machine.process.runClientCall(() =>
        changeThrough(node, { type: 'set', key, value: 'x' }, options),
      )
      if (outcome.type !== 'set') return undefined
    } catch (error) {
      if (isDefect(error)) throw error
      return undefined
    }
    world.transcript.traceDetail(() => `${machine.id} acknowledges ${key}`)
    this.#keys.push(key)
    if (this.#cluster.observer.isInOtherCluster(machine)) this.#keysOfOtherCluster.push(key)
    if (this.#duplicate?.machine.isRunning)
      this.#keysBesideDuplicate = new Set(this.#keys.slice(this.#duplicate.keysBefore))
    return machine
  }
}
