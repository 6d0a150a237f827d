// An idle cluster state (a `World`), and every step to the next idle state. A step is one event, with all
// messages and saves that follow from it.
//
// Any links may be cut from the beginning of a step. Every other mishap uses up one of the scenario's faults:
// a link that breaks within the step, a late message, a save that hangs, and a fault of a disk.

import { describeMessage } from '../transcript-text.ts'
import { check, type History } from './checks.ts'
import { inputsAt, renews, restartFaultsAt, saveEnds } from './events.ts'
import type { Delivery, Input, Replica } from './replica.ts'
import type { Fault, Scenario } from './scenarios.ts'

export type World = {
  readonly replicas: readonly Replica[]
  /** Messages that may arrive at any later step, also more than once. */
  readonly late: readonly Delivery[]
  /** The member whose disk was copied, in its state at the time of the copy. */
  readonly copy: Replica | undefined
  readonly history: History
  /** How many faults may still happen. */
  readonly faults: number
  readonly trace: Trace | undefined
}

/**
 * The schedule that led to a world, last line first. A line is formatted only when it is printed, because
 * most lines never are.
 */
type Trace = { readonly before: Trace | undefined; readonly line: () => string }

/** The messages in flight within a step. Each bit of `open` and `cut` stands for one link. */
type Traffic = { readonly queue: readonly Delivery[]; readonly open: number; readonly cut: number }

const noTraffic: Traffic = { queue: [], open: 0, cut: 0 }

/**
 * Reports a violated invariant. The message names the invariant, and lists the schedule that leads to the
 * violation.
 */
export class Violation extends Error {
  override readonly name = 'Violation'

  constructor(invariant: string, world: World, options?: ErrorOptions) {
    const lines: string[] = []
    for (let trace = world.trace; trace !== undefined; trace = trace.before) lines.unshift(trace.line())
    super([invariant, ...lines, 'In the end:', ...world.replicas.map(describe)].join('\n'), options)
  }
}

export class Steps {
  readonly #scenario: Scenario
  readonly #reach: (world: World) => void

  /** `reach` is called with each world in which a step ends. */
  constructor(scenario: Scenario, reach: (world: World) => void) {
    this.#scenario = scenario
    this.#reach = reach
  }

  /** Takes every step that is possible in this world. */
  from(world: World): void {
    const mayCopy =
      world.copy === undefined && this.#scenario.faultKinds.some((kind) => kind.endsWith('copy'))
    for (const replica of world.replicas) {
      for (const input of inputsAt(replica, world, this.#scenario))
        this.#begin(world, noTraffic, replica, input)
      if (world.faults === 0) continue
      for (const restartFault of restartFaultsAt(replica, world)) {
        const faulted = this.#spendFault(world, restartFault.fault)
        if (faulted === undefined) continue
        const next = traced(faulted, () => `${replica.id} ${restartFault.name}`)
        this.#transition(next, noTraffic, replica, () => replica.restarted(restartFault), false)
      }
      if (mayCopy)
        this.#reach(traced({ ...world, copy: replica }, () => `the disk of ${replica.id} is copied`))
    }
    const arriving = traced(world, () => 'a late message arrives')
    for (const late of world.late) this.#deliver(arriving, noTraffic, late)
  }

  /** Takes one step in which nothing goes wrong. */
  withoutFaults(world: World, replica: Replica, input: Input): void {
    this.#begin({ ...world, faults: 0 }, { ...noTraffic, open: -1 }, replica, input)
  }

  #begin(world: World, traffic: Traffic, replica: Replica, input: Input): void {
    if (input === renews && world.copy === undefined && !this.#scenario.isLegacy)
      throw new Violation(`${replica.id} gives up a log that has forgotten nothing`, world)
    const next = traced(world, () => `${replica.id} ${input.name}`)
    this.#transition(
      next,
      traffic,
      replica,
      () => replica.after(input),
      replica.isSaving && input !== saveEnds,
    )
  }

  #spendFault(world: World, fault: Fault): World | undefined {
    if (world.faults === 0 || !this.#scenario.faultKinds.includes(fault)) return undefined
    return { ...world, faults: world.faults - 1 }
  }

  /**
   * Performs one transition of a replica, and checks the invariants. `isHung` is true if the replica's save
   * was already hanging and still is.
   */
  #transition(before: World, traffic: Traffic, from: Replica, happen: () => Replica, isHung: boolean): void {
    let world = before
    let replica: Replica
    try {
      replica = happen()
      const replicas = before.replicas.map((other) => (other === from ? replica : other))
      world = { ...before, replicas }
      const history = check(before.history, from, replica, replicas)
      if (history !== before.history) world = { ...world, history }
    } catch (cause) {
      throw new Violation(cause instanceof Error ? cause.message : String(cause), world, { cause })
    }
    const next =
      replica.sent.length === 0 ? traffic : { ...traffic, queue: [...traffic.queue, ...replica.sent] }
    if (!replica.isSaving || isHung) {
      this.#deliverNext(world, next)
      return
    }
    this.#transition(world, next, replica, () => replica.after(saveEnds), false)
    const slow = this.#spendFault(world, 'slow save')
    if (slow === undefined) return
    const hanging = traced(slow, () => `    the save of ${replica.id} hangs`)
    this.#deliverNext(hanging, next)
  }

  /** Explores each outcome for the oldest message: delivered, lost or late. */
  #deliverNext(world: World, { queue, open, cut }: Traffic): void {
    const delivery = queue[0]
    if (delivery === undefined) {
      this.#reach(world)
      return
    }
    const rest = queue.slice(1)
    const { message } = delivery
    const link = this.#linkOf(message.from, message.to)
    if ((cut & link) === 0) this.#deliver(world, { queue: rest, open: open | link, cut }, delivery)
    const lost = (open & ~cut & link) === 0 ? world : this.#spendFault(world, 'broken link')
    if (lost !== undefined) this.#deliverNext(lost, { queue: rest, open, cut: cut | link })
    const delayed = this.#spendFault(world, 'late message')
    if (delayed === undefined || world.late.includes(delivery)) return
    const withDelay = traced(delayed, () => `    late: ${describeMessage(message)}`)
    this.#deliverNext({ ...withDelay, late: [...world.late, delivery] }, { queue: rest, open, cut })
  }

  #deliver(world: World, traffic: Traffic, delivery: Delivery): void {
    const { message } = delivery
    const to = world.replicas[this.#scenario.members.indexOf(message.to)]
    if (to === undefined) throw new Violation(`${message.to} is no member`, world)
    const next = traced(world, () => `    ${describeMessage(message)}`)
    this.#transition(next, traffic, to, () => to.after(delivery), to.isSaving)
  }

  #linkOf(from: string, to: string): number {
    const { members } = this.#scenario
    const one = members.indexOf(from)
    const other = members.indexOf(to)
    return 1 << (Math.min(one, other) * members.length + Math.max(one, other))
  }
}

/** The world after one step in which nothing goes wrong. */
export function settle(scenario: Scenario, world: World, replica: Replica, input: Input): World {
  let end = world
  new Steps(scenario, (reached) => {
    end = reached
  }).withoutFaults(world, replica, input)
  return end
}

function traced(world: World, line: () => string): World {
  return { ...world, trace: { before: world.trace, line } }
}

function describe({ id, status, terms, configuration }: Replica): string {
  const members = configuration.members.map(({ peer, voter }) => (voter ? peer : `(${peer})`)).join('')
  const log = terms.map((term, at) => `${at + 1}/${term}`).join(' ') || 'empty'
  const role = status.isRebuilding ? 'not admitted' : status.role
  return `    ${id} is ${role} in term ${status.term}, log ${log}, committed ${status.commitIndex}, members ${members}`
}
