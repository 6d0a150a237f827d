// Faults for a `SimulatedCluster` that is in use: links that are cut or stalled, delays and losses, broken connections, changes of
// leader, crashes and power failures.

import { setTimeout as delay } from 'node:timers/promises'
import { TrivetError } from '../../src/protocol/errors.ts'
import { Random } from '../../src/testing/simulator/random.ts'
import type { SimulatedCluster } from '../support/simulated-cluster.ts'

type Conditions = {
  readonly delay: { readonly min: number; readonly max: number }
  readonly loss: number
  readonly duplication: number
}

const calm: Conditions = { delay: { min: 0, max: 1 }, loss: 0, duplication: 0 }

/** Causes faults. One seed decides which, in which order, and how long it waits in between. */
export class FaultInjector {
  readonly #cluster: SimulatedCluster
  readonly #chance: Random
  readonly #down = new Set<string>()
  #conditions: Conditions = calm
  /** The faults that have occurred, in words. */
  readonly faults: string[] = []

  constructor(cluster: SimulatedCluster, seed: number) {
    this.#cluster = cluster
    this.#chance = new Random(seed)
  }

  async run(faults: number): Promise<void> {
    for (let turn = 0; turn < faults; turn++) {
      await this.#inject()
      // Now and then long enough for a leader to be elected and used.
      await delay(this.#chance.happens(0.25) ? 250 : 5 + this.#chance.below(60))
    }
  }

  /** Heals all links, ends delays and losses, starts the nodes that are down, and resolves when all are ready. */
  async end(): Promise<void> {
    this.#cluster.network.heal()
    this.#cluster.network.change(calm)
    for (const id of [...this.#down]) await this.#start(id)
    await this.#cluster.ready()
  }

  async #inject(): Promise<void> {
    const draw = this.#chance.next()
    if (draw < 0.1) this.#cut()
    else if (draw < 0.22) await this.#depose()
    else if (draw < 0.32) this.#heal()
    else if (draw < 0.42) this.#changeConditions()
    else if (draw < 0.47) await this.#stall()
    else if (draw < 0.53) this.#breakConnection()
    else if (draw < 0.63) this.#transfer()
    else if (draw < 0.66) await this.#loseAllPower()
    else if (this.#down.size > 0 && draw < 0.84) await this.#start(this.#chance.pick([...this.#down]))
    else await this.#lose()
  }

  #cut(): void {
    const [from, to, ...rest] = this.#shuffled()
    if (from === undefined || to === undefined) return
    if (this.#chance.happens(0.4)) {
      this.#cluster.cutOneWay(from, to)
      this.#note(`cut ${from} to ${to}`)
    } else {
      const others = [to, ...rest]
      this.#cluster.partition([from], others)
      this.#note(`cut ${from} off`)
    }
  }

  /** Cuts off the leader. The others notice at once and elect a new one, while the old leader still believes that it leads. */
  async #depose(): Promise<void> {
    const leader = this.#leader()
    if (leader === undefined) return
    const others = this.#cluster.ids.filter((id) => id !== leader)
    this.#note(`depose ${leader}`)
    this.#cluster.partition([leader], others)
    for (const other of others) this.#cluster.breakConnection(leader, other)
    await delay(this.#chance.below(200))
    if (this.#chance.happens(0.5)) this.#heal()
  }

  /** Delays everything that is sent within these milliseconds, and everything after it on the same stream. */
  async #stall(): Promise<void> {
    this.#note('stall')
    this.#cluster.network.change({ ...this.#conditions, delay: { min: 0, max: 400 } })
    await delay(8)
    this.#cluster.network.change(this.#conditions)
  }

  #heal(): void {
    this.#cluster.network.heal()
    this.#note('heal')
  }

  #changeConditions(): void {
    const bad = {
      delay: { min: 0, max: this.#chance.pick([1, 5, 20]) },
      loss: this.#chance.pick([0, 0.05, 0.2]),
      duplication: this.#chance.pick([0, 0.1, 0.3]),
    }
    const conditions: Conditions = this.#chance.happens(0.3) ? calm : bad
    this.#conditions = conditions
    this.#cluster.network.change(conditions)
    this.#note(`network ${JSON.stringify(conditions)}`)
  }

  #breakConnection(): void {
    const [one, other] = this.#shuffled()
    if (one === undefined || other === undefined) return
    this.#cluster.breakConnection(one, other)
    this.#note(`break ${one} from ${other}`)
  }

  #transfer(): void {
    const [through, to] = this.#shuffled()
    if (through === undefined || to === undefined || this.#down.has(through)) return
    this.#note(`transfer to ${to} through ${through}`)
    const transfer = async () => {
      await this.#cluster.node(through).transferLeadership(to, { deadline: performance.now() + 100 })
    }
    // The transfer may be impossible at the moment.
    transfer().catch((error: unknown) => {
      if (!(error instanceof TrivetError)) throw error
    })
  }

  async #loseAllPower(): Promise<void> {
    const running = this.#cluster.ids.filter((id) => !this.#down.has(id))
    this.#note('power lost everywhere')
    await this.#cluster.losePower(...running)
    for (const id of this.#cluster.ids) {
      this.#down.add(id)
      await this.#start(id)
    }
  }

  /** Stops one more node, if a majority remains. */
  async #lose(): Promise<void> {
    const { ids } = this.#cluster
    if ((this.#down.size + 1) * 2 >= ids.length) return
    const running = ids.filter((id) => !this.#down.has(id))
    const leader = this.#leader()
    const id = leader !== undefined && this.#chance.happens(0.5) ? leader : this.#chance.pick(running)
    this.#down.add(id)
    if (this.#chance.happens(0.5)) {
      this.#note(`crash ${id}`)
      await this.#cluster.crash(id)
    } else {
      this.#note(`power lost at ${id}`)
      await this.#cluster.losePower(id)
    }
  }

  async #start(id: string): Promise<void> {
    this.#note(`start ${id}`)
    await this.#cluster.start(id)
    this.#down.delete(id)
  }

  #leader(): string | undefined {
    const { ids } = this.#cluster
    return ids.find((id) => !this.#down.has(id) && this.#cluster.node(id).status?.role === 'leader')
  }

  #shuffled(): string[] {
    const left = [...this.#cluster.ids]
    return this.#cluster.ids.map(() => left.splice(this.#chance.below(left.length), 1)[0] ?? '')
  }

  #note(fault: string): void {
    this.faults.push(fault)
  }
}
