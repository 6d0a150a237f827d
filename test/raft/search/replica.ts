// An immutable state of one member in the search. It caches the result of each input, so that the core
// computes each transition only once.

import { hash } from 'node:crypto'
import type { IndexedConfiguration } from '../../../src/raft/log.ts'
import type { Configuration, MemberId, RaftStatus } from '../../../src/raft/types.ts'
import type { RaftDisk } from '../raft-node.ts'
import type { Core } from './core.ts'
import type { RestartFault } from './events.ts'
import { type Envelope, Process } from './process.ts'
import type { Scenario } from './scenarios.ts'

export type Input = {
  readonly name: string
  /** Distinguishes inputs that have the same name. */
  readonly key?: string
  readonly act: (process: Process) => void
}

/** A message as an input of its receiver. */
export type Delivery = Input & Envelope

/** The core and the caches that all replicas of one search share. */
export class Replicas {
  readonly core: Core
  readonly keepsIds: boolean
  readonly #started = new Map<string, Replica>()
  readonly #byState = new Map<string, Replica>()
  readonly #deliveries = new Map<string, Delivery>()

  constructor(core: Core, { keepsIds }: Scenario) {
    this.core = core
    this.keepsIds = keepsIds === true
  }

  /** The state of a process that has just started on this disk. */
  start(id: MemberId, disk: RaftDisk): Replica {
    const make = () => new Replica(this, id, disk, [() => {}])
    return once(this.#started, JSON.stringify([id, disk, disk.stateAt(disk.lastIndex)]), make)
  }

  /** Returns the first replica that had this state, which represents all equal replicas. */
  firstWith(state: string, replica: Replica): Replica {
    return once(this.#byState, hash('sha1', replica.id + state, 'base64'), () => replica)
  }

  delivery(envelope: Envelope): Delivery {
    const name = JSON.stringify(envelope)
    return once(this.#deliveries, name, () => ({
      ...envelope,
      name: `${this.#deliveries.size}`,
      act: (process) => process.receive(envelope),
    }))
  }
}

let serial = 0

export class Replica {
  readonly serial = serial++
  readonly id: MemberId
  readonly status: RaftStatus
  readonly configuration: Configuration
  readonly configurations: readonly IndexedConfiguration[]
  readonly committedConfiguration: IndexedConfiguration
  readonly terms: Process['terms']
  readonly disk: RaftDisk
  readonly isSaving: boolean
  readonly wantsSnapshot: boolean
  /** The members that this leader knows to have all committed entries. */
  readonly caughtUp: readonly MemberId[]
  /** The messages and read results that the last input produced. */
  readonly sent: readonly Delivery[]
  readonly reads: Process['reads']
  /** The representative of all replicas with this state. */
  readonly first: Replica
  readonly #all: Replicas
  /**
   * A core cannot be copied. So the next state is computed by a new process, which starts from this disk and
   * replays all inputs.
   */
  readonly #diskAtStart: RaftDisk
  readonly #inputs: readonly Input['act'][]
  readonly #next = new Map<string, Replica>()

  constructor(all: Replicas, id: MemberId, diskAtStart: RaftDisk, inputs: readonly Input['act'][]) {
    const process = new Process(all.core, id, diskAtStart.copy())
    for (const input of inputs) process.take(input)
    const { status, log, progress = [] } = process.raft
    this.id = id
    this.status = status
    this.configuration = log.configuration.configuration
    this.configurations = log.configurations
    this.committedConfiguration = log.committedConfiguration
    this.terms = process.terms
    this.disk = process.disk
    this.isSaving = process.saving !== undefined
    this.wantsSnapshot = process.wantsSnapshot
    this.caughtUp = [...progress].flatMap(([peer, { matchIndex }]) =>
      matchIndex < log.commitIndex ? [] : peer,
    )
    this.sent = process.sent.map((envelope) => all.delivery(envelope))
    this.reads = process.reads
    this.first = all.firstWith(process.state, this)
    this.#all = all
    this.#diskAtStart = diskAtStart
    this.#inputs = inputs
  }

  after({ name, key = '', act }: Input): Replica {
    return once(
      this.#next,
      name + key,
      () => new Replica(this.#all, this.id, this.#diskAtStart, [...this.#inputs, act]),
    )
  }

  /** The state of this member after a crash, the given fault, and a restart. */
  restarted({ name, key = '', act }: RestartFault): Replica {
    return once(this.#next, name + key, () => {
      const disk = this.disk.copy()
      act(disk)
      disk.start({ keepsId: this.#all.keepsIds })
      return this.#all.start(this.id, disk)
    })
  }
}

function once<T>(known: Map<string, T>, key: string, make: () => T): T {
  const found = known.get(key)
  if (found !== undefined) return found
  const created = make()
  known.set(key, created)
  return created
}
