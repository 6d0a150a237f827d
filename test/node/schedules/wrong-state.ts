// A cluster in which one node's state goes wrong, with the faults around it and an operator who follows "The
// members' states differ" of `docs/troubleshooting.md` (rule 9).

import { setTimeout as delay } from 'node:timers/promises'
import type { Node } from '../../../src/node/node.ts'
import { alarmsOf, hasProblem, isDispute, type ReceivedAlarm } from '../../../src/protocol/alarms.ts'
import type { SimulatedCluster } from '../../support/simulated-cluster.ts'
import { recoverFrom, remove, soon, startScheduleCluster, unlessRefused, valueAt } from './steps.ts'

export const right = 'EUR 100'
export const wrong = 'EUR 900'

/** The log keeps 4 kB, and at most 64 kB for a member that lags. A real node's limits have the same ratio. */
export const parts = { segmentBytes: 4096, keptLogBytes: 4096, maxLogBytes: 65_536 }

export type Outcome =
  /** All members are right, and the operator only had to start or replace machines. */
  | 'healed'
  /** All members are right, after the operator has deleted the wrong states. */
  | 'mended'
  /** The right state was too far behind. The operator has deleted it, and written its value again. */
  | 'reported'
  /** The quorum was lost too. The operator has recovered the cluster from a right member. */
  | 'recovered'
  /** All members are wrong and none says so, although a voter had noticed the difference. */
  | 'silent'
  /** All members are wrong, and no voter had noticed the difference. */
  | 'unseen'
  /** The steps do not bring back a ready cluster without an alarm. */
  | 'stuck'

/** What the operator sees. The lists have the ids of members. */
type View = Readonly<Record<'right' | 'wrong' | 'unready' | 'behind', readonly string[]>> & {
  readonly hasAlarm: boolean
  readonly isCalm: boolean
}

export class WrongStateCluster implements AsyncDisposable {
  readonly cluster: SimulatedCluster
  members: readonly string[]
  /** The nodes that have ever logged a dispute of their own. */
  readonly #alarmed: ReadonlySet<string>
  readonly #replicas = new Set<string>()
  readonly #running: Set<string>
  readonly #lost = new Set<string>()

  private constructor(cluster: SimulatedCluster, alarmed: ReadonlySet<string>) {
    this.cluster = cluster
    this.members = cluster.ids
    this.#alarmed = alarmed
    this.#running = new Set(cluster.ids)
  }

  static async start({ seed = 1, voters = 3 } = {}): Promise<WrongStateCluster> {
    const alarmed = new Set<string>()
    const onLog = (id: string, message: string) => {
      if (message.startsWith("the members' states differ")) alarmed.add(id)
    }
    return new WrongStateCluster(await startScheduleCluster({ seed, nodes: voters, parts, onLog }), alarmed)
  }

  async up(...ids: readonly string[]): Promise<void> {
    for (const id of ids) {
      if (this.#running.has(id) || this.#lost.has(id)) continue
      this.cluster.machine(id).forgetRepairs()
      await this.cluster.start(id)
      this.#running.add(id)
    }
  }

  async down(id: string, how: 'stop' | 'crash' | 'losePower' = 'crash'): Promise<void> {
    if (!this.#running.has(id)) return
    const hasFailed = this.#node(id) === undefined
    this.#running.delete(id)
    await this.cluster[hasFailed ? 'crash' : how](id)
  }

  async lose(id: string): Promise<void> {
    await this.down(id)
    this.#lost.add(id)
  }

  isolate(id: string): void {
    this.cluster.partition(
      [id],
      this.cluster.ids.filter((other) => other !== id),
    )
  }

  /** Writes about this many kB if there is a quorum, and gives the nodes time to compact their logs. */
  async fill(kB: number): Promise<void> {
    const writeFiller = () =>
      this.#atLeader(({ id }) => this.cluster.appendToLog(id, 'filler', 'x'.repeat(2000), 1000))
    for (let count = 0; count < kB / 2; count++) if (!(await writeFiller())) return
    for (let count = 0; count < 3; count++) {
      await delay(1100)
      await writeFiller()
    }
  }

  async lead(id: string): Promise<void> {
    await this.#atLeader(async (leader) => leader.id === id || leader.transferLeadership(id, soon()), 4)
  }

  /** Adds a member without starting it. Returns its id, or undefined if the cluster refuses. */
  async add({ replaces, readOnly = false }: { replaces?: string; readOnly?: boolean }) {
    const { cluster } = this
    const id = `n${cluster.ids.length + 1}`
    await cluster.build(id)
    const member = { ...cluster.address(id), readOnly }
    if (!(await this.#atLeader((leader) => leader.addMember(member, { ...soon(), replaces }))))
      return undefined
    if (readOnly) this.#replicas.add(id)
    this.members = [...this.members.filter((other) => other !== replaces), id]
    for (const each of cluster.ids) cluster.list(each, [...new Set([...this.members, each])])
    return id
  }

  /** The node applies one write wrongly, as after a memory error. Its log is right, and its state matches its digest. */
  async garble(id: string): Promise<void> {
    const machine = this.#node(id)?.internals?.machine
    if (machine === undefined) throw new Error(`${id} has no state`)
    const apply = machine.apply.bind(machine)
    const altered = (data: Uint8Array) =>
      Buffer.from(Buffer.from(data).toString('latin1').replace(right, wrong), 'latin1')
    machine.apply = (entries, ...rest) =>
      apply(
        entries.map((entry) => (entry.type === 'commands' ? { ...entry, data: altered(entry.data) } : entry)),
        ...rest,
      )
    if (!(await this.#set('balance', right))) throw new Error('The write has failed')
    for (let tries = 0; tries < 100 && (await this.valueAt(id)) !== wrong; tries++) await delay(20)
    machine.apply = apply
  }

  /** Reads the garbled key from the node's own state. */
  async valueAt(id: string): Promise<string | undefined> {
    return this.#node(id) && valueAt(this.cluster, id, 'balance')
  }

  alarmsOf(id: string): readonly string[] {
    return this.#alarms(id).map(({ text }) => text)
  }

  #alarms(id: string): readonly ReceivedAlarm[] {
    const members = this.#node(id)?.internals === undefined ? [] : this.cluster.node(id).cluster().members
    return members.filter(({ self }) => self).flatMap(alarmsOf)
  }

  async deleteStates(...ids: readonly string[]): Promise<void> {
    for (const id of ids) await this.down(id, 'stop')
    for (const id of ids) await remove(this.cluster, id, /^state-/)
    await this.up(...ids)
  }

  /** Ends the faults, and follows the manual. */
  async operate(): Promise<Outcome> {
    let outcome: Outcome = 'healed'
    this.cluster.network.heal()
    await this.up(...this.members)
    for (let round = 0; round < 4; round++) {
      const view = await this.#settle()
      const wasNoticed = this.#alarmed.difference(this.#replicas).size > 0
      if (view.isCalm) return view.wrong.length === 0 ? outcome : wasNoticed ? 'silent' : 'unseen'
      const lost = this.members.find((id) => this.#lost.has(id))
      const hasCurrentRight = view.right.some((id) => !view.behind.includes(id))
      if (view.hasAlarm && view.wrong.length > 0 && hasCurrentRight) {
        if (outcome === 'healed') outcome = 'mended'
        await this.deleteStates(...view.wrong)
      } else if (view.behind.length > 0) {
        await this.deleteStates(...view.behind)
        if (hasCurrentRight) continue
        outcome = 'reported'
        await delay(5000)
        await this.#set('balance', right, 140)
      } else if (lost !== undefined && this.#leader === undefined) {
        await this.#recoverFrom(view.right[0] ?? view.wrong[0] ?? lost)
        outcome = 'recovered'
      } else if (lost !== undefined) {
        const id = await this.add({ replaces: lost })
        if (id !== undefined) await this.up(id)
      }
    }
    return 'stuck'
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const id of [...this.#running]) await this.down(id)
  }

  async #recoverFrom(id: string): Promise<void> {
    for (const member of this.members) await this.down(member, 'stop')
    await recoverFrom(this.cluster, id)
    this.members = [id]
    await this.up(id)
    await this.cluster.ready([id])
    await this.up((await this.add({})) ?? id)
  }

  /** Waits until nothing is amiss, or until the operator has had something to do for eight seconds. At most 75 s. */
  async #settle(): Promise<View> {
    let view = await this.#look()
    for (let seconds = 0, steady = 0; seconds < 75 && steady < (view.isCalm ? 4 : 8); seconds++) {
      const before = JSON.stringify(view)
      await delay(1000)
      view = await this.#look()
      const isDecided =
        view.unready.length === 0 || (view.hasAlarm && view.right.length > 0 && view.wrong.length > 0)
      steady = isDecided && JSON.stringify(view) === before ? steady + 1 : 0
    }
    return view
  }

  async #look(): Promise<View> {
    const ids = this.members.filter((id) => !this.#lost.has(id))
    const values = await Promise.all(ids.map((id) => this.valueAt(id)))
    const lists = {
      right: ids.filter((_, at) => values[at] === right),
      wrong: ids.filter((_, at) => values[at] === wrong),
      unready: ids.filter((id) => this.#node(id)?.notReadyReasons().length !== 0),
      behind: ids.filter((id) => this.#alarms(id).some((alarm) => hasProblem(alarm, 'disputed-and-behind'))),
    }
    const hasAlarm = ids.some((id) => this.#alarms(id).some(isDispute))
    const areEqual = [lists.right.length, lists.wrong.length].includes(ids.length)
    return { ...lists, hasAlarm, isCalm: !hasAlarm && lists.unready.length === 0 && areEqual }
  }

  get #leader(): Node | undefined {
    return [...this.#running]
      .flatMap((id) => this.#node(id) ?? [])
      .filter(({ status }) => status?.role === 'leader')
      .sort((one, other) => (other.status?.term ?? 0) - (one.status?.term ?? 0))[0]
  }

  #node(id: string): Node | undefined {
    return this.#running.has(id) && this.cluster.failure(id) === undefined ? this.cluster.node(id) : undefined
  }

  #set(key: string, value: string, tries?: number): Promise<boolean> {
    return this.#atLeader(({ id }) => this.cluster.set(id, key, value, 1000), tries)
  }

  /** Returns whether the call has succeeded at the leader within this many tries. */
  async #atLeader(call: (leader: Node) => Promise<unknown>, tries = 8): Promise<boolean> {
    for (let left = tries; left > 0; left--) {
      const leader = this.#leader
      if (leader !== undefined && (await unlessRefused(call(leader).then(() => true)))) return true
      await delay(500)
    }
    return false
  }
}
