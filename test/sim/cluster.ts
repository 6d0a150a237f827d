// A cluster of machines in the virtual world: the requests of clients, the faults, and the restarts of its nodes.

import { createHash } from 'node:crypto'
import type { NodeAddress, NodeSettings } from '../../src/node/config/settings.ts'
import type { Node } from '../../src/node/node.ts'
import type { CommandResult } from '../../src/node/node-api.ts'
import type { Message } from '../../src/raft/types.ts'
import type { Item } from '../../src/store/model/types.ts'
import { StateDamagedError } from '../../src/store/rows/record.ts'
import type { History } from '../../src/testing/linearizability/history.ts'
import { Machine } from '../../src/testing/simulator/machine.ts'
import { MemoryNetwork } from '../../src/testing/simulator/memory-network.ts'
import type { Process } from '../../src/testing/simulator/process.ts'
import type { Random } from '../../src/testing/simulator/random.ts'
import type { World } from '../../src/testing/simulator/world.ts'
import type { Served } from '../linear/clients.ts'
import { type Change, changeThrough, readThrough } from '../support/node-calls.ts'
import { Observer } from './observer.ts'
import type { Plan } from './plan.ts'
import { Witness } from './witness.ts'

export const token = createHash('sha256').update('the secret of the simulation').digest('base64url')

export const leasedStore = { name: 'leased', maxKeys: 5, maxBytes: 200 }

export const tenantStore = 'tenants'

/** The address of a machine, and its peer id. */
export function addressOf(id: string): NodeAddress {
  return { id, peer: `peer-${id}`, http: `http://${id}`, p2p: `/dns4/${id}/tcp/1` }
}

/** Errors that no fault of a machine can explain, so the program itself is wrong. */
const defects: ReadonlySet<string> = new Set([
  'InvariantError',
  'AssertionError',
  'TypeError',
  'RangeError',
  'ReferenceError',
  'SyntaxError',
])

/** Called with each Raft message that is being sent, and the peer id of its sender. */
type Listener = (from: string, message: Message) => void

/** Called with each message that a node writes to its log. */
type Hearer = (machine: Machine, sentence: string) => void

/** Log messages whose number is counted. */
const happenings: ReadonlyMap<string, string> = new Map([
  ['installed a snapshot', 'installs'],
  [
    'recovered from the lost log: the cluster has demoted this node, which votes again once promoted',
    'logs rebuilt',
  ],
  ['the state was opened again', 'states opened again'],
  ['handing leadership over to a voter with a faster disk', 'handovers from a sick disk'],
])

export class Cluster implements Served {
  readonly world: World
  readonly network: MemoryNetwork
  readonly machines: readonly Machine[]
  readonly observer: Observer
  readonly witness: Witness
  readonly #chance: Random
  readonly #founders: readonly string[]
  readonly #build: (id: string, settings?: Partial<NodeSettings>) => Machine
  /** How often each thing happened. */
  readonly counts = new Map<string, number>()
  #isHealed = false
  /** For each damaged machine, how often it had been started, and which state directory it used at that time. */
  readonly #harmedAt = new Map<Machine, { readonly starts: number; readonly directory: object | undefined }>()
  readonly #listeners = new Set<Listener>()
  readonly #hearers = new Set<Hearer>()
  /** The shortest time without a heartbeat after which nodes elect a new leader, in milliseconds. */
  readonly electionMs: number
  /** Changes of the members that are under way. */
  changes = 0
  /** Machines whose removal was requested, as long as its outcome is unknown. */
  readonly leaving = new Set<Machine>()

  /** `history`: what its clients do and see. */
  constructor(world: World, plan: Plan, history: History) {
    this.world = world
    this.#chance = world.random()
    this.electionMs = plan.electionMs
    this.network = new MemoryNetwork({
      seed: this.#chance.below(2 ** 31),
      scheduler: { now: () => world.now, after: (ms, run) => world.after(ms, run) },
      delay: plan.delay,
      reconnectDelay: plan.reconnectDelay,
      tap: (from, to, message) => {
        this.observer.sent(from, message)
        if (message.type === 'raft') for (const listener of this.#listeners) listener(from, message.message)
        world.transcript.detail(() => `${from} → ${to} ${JSON.stringify(message)}`)
      },
    })
    const names = Array.from({ length: plan.nodes + plan.spares }, (_, at) => `n${at + 1}`)
    const founders = names.slice(0, plan.nodes)
    const stores = [
      { name: 'default' },
      ...(plan.leases ? [leasedStore] : []),
      ...(plan.tenants ? [{ name: tenantStore, history: 2000 }, { name: 'other' }] : []),
    ]
    const tokens = [{ name: 'admin', hash: token, principal: { type: 'admin' } }] as const
    const valueBytes = 4096
    const settingsOf = (id: string): Omit<NodeSettings, 'id'> => ({
      cluster: 'simulated',
      // A node that joins later has itself in its file. The founders have never heard of it.
      nodes: [...new Set([...founders, id])].map(addressOf),
      stores,
      tokens,
      valueBytes,
      heartbeatMs: plan.heartbeatMs,
      electionMs: plan.electionMs,
      foundWithout: [],
    })
    const onEnd = (machine: Machine, error: Error) => this.#ended(machine, error)
    this.#founders = founders
    const { network } = this
    const onSentence = (machine: Machine, sentence: string) => {
      if (/ is corrupt( and |[:.])|^the log was lost/.test(sentence) && !machine.wasHarmed) {
        this.observer.accuse('damage is found only where there is some', `${machine.id}: ${sentence}`)
      }
      if (machine.hasRepaired && !machine.wasHarmed) {
        this.observer.accuse('a node repairs only what a fault has damaged', `${machine.id}: ${sentence}`)
      }
      for (const hearer of this.#hearers) hearer(machine, sentence)
      const happening = happenings.get(sentence)
      if (happening !== undefined) this.count(happening)
    }
    this.#build = (id, more) =>
      new Machine({
        world,
        network,
        id,
        settings: { ...settingsOf(id), ...more },
        settling: plan.settling,
        values: plan.values,
        watchLog: plan.watchLog,
        segmentBytes: plan.segmentBytes,
        overlayBytes: plan.overlayBytes,
        sizes: plan.sizes,
        count: (what) => this.count(what),
        onViolation: (promise, facts) => this.observer.accuse(promise, facts),
        onLog: onSentence,
        onEnd,
      })
    this.machines = names.map((id) => this.#build(id))
    const moment = () => history.events.length - 0.5
    const { transcript } = world
    this.witness = new Witness({ stores, tokens, valueBytes, moment, limits: plan.sizes.limits })
    this.observer = new Observer(this.machines, { founders, transcript, witness: this.witness })
  }

  /** The nodes that clients may turn to: those that take part, while any does. */
  get ids(): readonly string[] {
    const partaking = this.running.filter(({ node }) => node?.inside !== undefined)
    return (partaking.length > 0 ? partaking : this.machines).map(({ id }) => id)
  }

  /** The machines that are in each other's configuration files. */
  get founders(): readonly Machine[] {
    return this.machines.filter(({ id }) => this.#founders.includes(id))
  }

  get running(): readonly Machine[] {
    return this.machines.filter(({ isRunning }) => isRunning)
  }

  /** Members, by the newest configuration that is committed, that may be believed, or will be. */
  get sound(): readonly Machine[] {
    const members = new Set(this.observer.committedConfiguration.members)
    // After the last fault, everything that can be repaired must be.
    const isSound = ({ harm }: Machine) => harm === undefined || (this.#isHealed && harm !== 'lost log')
    return this.machines.filter((machine) => isSound(machine) && members.has(machine.peer))
  }

  /**
   * Whether this machine may be damaged: in every configuration that may be in effect, a majority must never have been
   * damaged. Not before all founders have taken part.
   */
  mayHarm(harmed: Machine): boolean {
    this.#noteRepairs()
    if (
      harmed.harm !== undefined ||
      harmed.wasHarmed ||
      !this.observer.haveFoundersTakenPart ||
      this.changes > 0
    )
      return false
    return this.#keepsMajority((machine) => machine !== harmed)
  }

  /** Whether undamaged machines for which `stays` returns true are a majority in every configuration that may be in effect. */
  #keepsMajority(
    stays: (machine: Machine) => boolean,
    isMember: (peer: string) => boolean = () => true,
  ): boolean {
    const isMajority = (peers: readonly string[]): boolean => {
      const counted = peers.filter(isMember)
      const sound = this.machines.filter(
        (machine) => machine.harm === undefined && stays(machine) && counted.includes(machine.peer),
      )
      return sound.length * 2 > counted.length
    }
    // A learner may be promoted before anybody notices its damage.
    return this.observer.possibleConfigurations.every(
      ({ voters, members }) => isMajority(voters) && isMajority(members),
    )
  }

  /** Whether the cluster can do without the vote of this machine, and of machines that may be leaving. */
  maySpare(machine: Machine): boolean {
    const gone = new Set([machine, ...this.leaving])
    const without = (some: ReadonlySet<Machine>) =>
      this.#keepsMajority(
        (other) => !some.has(other),
        (peer) => ![...some].some((other) => other.peer === peer),
      )
    return without(new Set([machine])) && without(gone)
  }

  /** Hears what nodes say until the returned function is called. */
  hear(hearer: Hearer): () => void {
    this.#hearers.add(hearer)
    return () => this.#hearers.delete(hearer)
  }

  /** Listens until the returned function is called. */
  listen(listener: Listener): () => void {
    this.#listeners.add(listener)
    return () => this.#listeners.delete(listener)
  }

  get leader(): Machine | undefined {
    return this.running.find(({ node }) => node?.status?.role === 'leader')
  }

  /**
   * Running machines that may be stopped. A machine is excluded while a misdirected write could not be distinguished
   * from one that was never made.
   */
  get stoppable(): readonly Machine[] {
    return this.running.filter(({ disk }) => !disk.isAstray)
  }

  /** Draws one of the machines that may be stopped. The leader is more likely than the others. */
  victim(chance: Random): Machine | undefined {
    const { stoppable, leader } = this
    if (stoppable.length === 0) return undefined
    const isOpen = leader !== undefined && !leader.disk.isAstray
    return isOpen && chance.happens(0.4) ? leader : chance.pick(stoppable)
  }

  count(what: string): void {
    this.counts.set(what, (this.counts.get(what) ?? 0) + 1)
  }

  /** Whether the fault phase has ended, and every fault that began in it. */
  get isHealed(): boolean {
    return this.#isHealed
  }

  /** Formats all disks and starts all nodes. */
  async begin(): Promise<void> {
    for (const machine of this.machines) {
      await machine.format()
      machine.start()
    }
  }

  /**
   * An operator starts a node with an empty disk and a new key, and tells it to found a cluster without all others,
   * although these run. They reject the node without an explanation. Returns whether a cluster was founded.
   */
  async foundsAnother(): Promise<boolean> {
    this.network.change({ isCurt: true })
    const outcast = this.#build('outcast', { foundWithout: this.#founders })
    await outcast.format()
    outcast.start()
    await this.world.sleep(2000)
    return outcast.node?.inside !== undefined
  }

  /** The time with which the leader would stamp an entry now. */
  get time(): number | undefined {
    return this.leader?.node?.inside?.replica.logTime()
  }

  /**
   * Sets all clocks forward or back, as their common time source could do. Returns how many milliseconds of cluster
   * time pass in the following two seconds; undefined when there was not always a leader.
   */
  async timePassed(jump: number): Promise<number | undefined> {
    const before = this.time
    for (const machine of this.machines) machine.clockOffset += jump
    await this.world.sleep(2000)
    const after = this.time
    return before === undefined || after === undefined ? undefined : after - before
  }

  /** Everything that is sound runs from now on, undisturbed. */
  async heal(): Promise<void> {
    this.#isHealed = true
    for (const machine of this.machines) {
      machine.slowness = 1
      machine.disk.heal()
      machine.disarm()
      for (const state of machine.states.values()) state.heal()
      machine.process.thaw()
    }
    this.network.heal()
    // Crashed, because undetected damage is found only after an unclean stop.
    const harmed = this.machines.filter(({ harm }) => harm === 'damaged log' || harm === 'state')
    for (const machine of harmed) if (machine.isRunning) await this.crash(machine, 'process')
    // Lets all nodes run before anything else is done to them.
    await this.world.sleep(1)
  }

  async crash(machine: Machine, how: 'process' | 'power'): Promise<void> {
    if (how === 'process') await machine.crash()
    else await machine.losePower()
    this.startLater(machine)
  }

  /**
   * Notes that durable data of this machine was damaged. `how` decides which promises its node must still keep. After a
   * damaged log: all, because it must notice the damage. After a lost log: none, because it no longer knows them. After
   * a damaged state: those of its log and vote.
   */
  harm(machine: Machine, how: 'damaged log' | 'lost log' | 'state'): void {
    machine.harm = how
    machine.wasHarmed = true
    this.#harmedAt.set(machine, { starts: machine.starts, directory: machine.liveState?.directory })
    if (how === 'lost log') this.observer.excuse(machine)
  }

  /**
   * A damaged machine counts as repaired when it serves after a later start. If only rows of its state were changed, it
   * may be closed and opened without a check. Then it counts when another state has replaced the damaged one, or when
   * an unclean stop has caused a check.
   */
  #noteRepairs(): void {
    for (const machine of this.machines) {
      const at = this.#harmedAt.get(machine)
      if (machine.harm === undefined || machine.harm === 'lost log' || at === undefined) continue
      // A write that goes astray harms when it comes, not when it was ordered.
      if (machine.disk.isAstray) this.#harmedAt.set(machine, { ...at, starts: machine.starts })
      const { node, liveState } = machine
      if (machine.disk.isAstray || node === undefined || node.unreadiness().length > 0) continue
      const isLater = machine.starts > at.starts
      const isReplaced = liveState?.directory !== at.directory
      const isWhole = machine.harm === 'state' ? isReplaced || (isLater && machine.isChecked) : isLater
      if (!isWhole) continue
      this.world.transcript.write(`${machine.id} is whole again`)
      machine.harm = undefined
    }
  }

  /** Restarts the process after at least this many milliseconds. */
  startLater(machine: Machine, min = 0): void {
    const delay = min + (this.#chance.happens(0.5) ? this.#chance.below(50) : this.#chance.below(1500))
    this.world.after(this.#isHealed ? 0 : delay, () => {
      if (!machine.mayStart) return
      this.world.transcript.write(`${machine.id} starts`)
      machine.start()
    })
  }

  /** A process ended by itself: its supervisor starts it again, unless its data may not be used any more. */
  #ended(machine: Machine, error: Error): void {
    const { id, harm, expectsDiskErrors: isTroubled } = machine
    this.world.transcript.write(`${id} ends by itself: ${error.name}: ${error.message}`)
    const isDefect = defects.has(error.name)
    const isExcused = isTroubled || harm !== undefined
    if (isDefect || !isExcused) {
      this.observer.accuse('a node ends only for a reason', `${id}: ${error.stack ?? error.message}`)
      return
    }
    this.count('ends by itself')
    // A node that has repaired itself within the last hour waits for an operator.
    const isAlarm = error.message.startsWith('ALARM')
    if (isAlarm) this.count('alarms')
    void (isAlarm ? machine.crash() : this.crash(machine, 'process'))
  }

  node(id: string): Node {
    const { node } = this.#machine(id)
    if (node === undefined) throw new Error(`${id} does not run`)
    return node
  }

  change(id: string, change: Change, deadlineMs: number): Promise<CommandResult> {
    const deadline = this.world.now + deadlineMs
    const node = this.node(id)
    return this.#asked(id, () => changeThrough(node, change, { token, store: 'default', deadline }))
  }

  read(id: string, key: string, deadlineMs: number, maxMs?: number): Promise<Item | undefined> {
    const staleness = maxMs === undefined ? undefined : { maxMs, seenIndex: 0, seenRevision: 0 }
    const deadline = this.world.now + deadlineMs
    const node = this.node(id)
    return this.#asked(id, () => readThrough(node, key, { store: 'default', deadline, staleness }))
  }

  openSession(id: string, session: string, deadlineMs: number): Promise<CommandResult> {
    const deadline = this.world.now + deadlineMs
    const node = this.node(id)
    return this.#asked(id, () => node.execute({ type: 'openSession', token, session }, { deadline }))
  }

  /** Makes a call within the process of a node. */
  within<T>(id: string, call: (node: Node, process: Process) => Promise<T>): Promise<T> {
    const node = this.node(id)
    return this.#asked(id, () => call(node, this.#machine(id).process))
  }

  /** If a damaged machine reports its damage, that counts as the end of its process. */
  #asked<T>(id: string, call: () => Promise<T>): Promise<T> {
    const machine = this.#machine(id)
    return machine.process.asked(call).catch((thrown: unknown) => {
      // A reader gets `not-ready`, which must not hide damage on a machine that had no disk fault.
      const error =
        thrown instanceof Error && thrown.cause instanceof StateDamagedError ? thrown.cause : thrown
      const isDamage = error instanceof StateDamagedError && machine.harm !== undefined
      throw isDamage ? new Error('the process has ended', { cause: error }) : error
    })
  }

  #machine(id: string): Machine {
    const machine = this.machines.find((one) => one.id === id)
    if (machine === undefined) throw new Error(`no machine ${id}`)
    return machine
  }
}
