// Bounds what a fault costs: the entries that reach a member which already has them. Each seed writes a long log,
// and then makes one member after another leave and return, while the others write and change their leader.

import { expect, it } from 'vitest'
import { entryBytes } from '../../src/raft/log.ts'
import type { MemberId } from '../../src/raft/types.ts'
import { Random } from '../../src/testing/simulator/random.ts'
import { type ClusterEvent, RaftCluster } from './raft-cluster.ts'

const firstSeed = Number(process.env['TRIVET_SEED'] ?? 1)
const seedCount = Number(process.env['TRIVET_SEEDS'] ?? 10)

const data = new Uint8Array(8)
const bytesPerEntry = entryBytes({ type: 'commands', index: 1, term: 1, data })
const entriesPer = { append: 2, window: 4, firstLog: 60 }

type Fault = 'partition' | 'lost responses' | 'freeze' | 'restart'
const faults: readonly Fault[] = ['partition', 'lost responses', 'freeze', 'restart']

class Scene {
  readonly #random: Random
  readonly #cluster: RaftCluster
  /** Each index counts once, because a leader may repeat its probe for each heartbeat response. */
  readonly #resentIndexes = new Map<MemberId, Set<number>>()

  constructor(random: Random) {
    this.#random = random
    this.#cluster = new RaftCluster({
      members: [...random.pick(['abc', 'abcde'])],
      random: random.next,
      tuning: {
        appendBytes: entriesPer.append * bytesPerEntry,
        windowBytes: entriesPer.window * bytesPerEntry,
        cacheBytes: random.pick([10, 1000]) * bytesPerEntry,
      },
      watch: (event) => this.#countResent(event),
    })
    this.#converge()
    this.#write(entriesPer.firstLog, this.#cluster.members)
    this.#converge()
    if (random.happens(0.3)) for (const id of this.#cluster.members) this.#cluster.compact(id, 10)
  }

  /** Plays a fault and its end. Returns the most entries that one member was sent although it had them. */
  play(fault: Fault): number {
    const cluster = this.#cluster
    const random = this.#random
    const absent = (random.happens(0.5) && cluster.leader()) || random.pick(cluster.members)
    const others = cluster.members.filter((id) => id !== absent)
    this.#resentIndexes.clear()
    if (fault === 'restart') cluster.crash(absent)
    if (fault === 'partition') cluster.network.isolate(absent)
    if (fault === 'lost responses') for (const id of others) cluster.network.cut(absent, id)
    if (fault === 'freeze') for (const id of others) cluster.network.slow(id, absent)
    const running = fault === 'freeze' || fault === 'restart' ? others : cluster.members
    for (let step = 0; step < 4; step++) {
      cluster.run(random.below(15), running)
      if (random.happens(0.4)) this.#write(1 + random.below(10), running)
      if (random.happens(0.3)) for (const id of others) cluster.transfer(id, random.pick(others))
      if (random.happens(0.4)) for (const id of others) cluster.disconnect(id, absent, { byUs: true })
    }
    cluster.network.healAll()
    if (fault === 'restart') cluster.restart(absent)
    this.#converge()
    return Math.max(0, ...[...this.#resentIndexes.values()].map(({ size }) => size))
  }

  #countResent(event: ClusterEvent): void {
    if (event.type !== 'delivered' || event.message.type !== 'append') return
    const { to, entries } = event.message
    const indexes = this.#resentIndexes.get(to) ?? new Set()
    this.#resentIndexes.set(to, indexes)
    const { log } = this.#cluster.raft(to)
    for (const { index, term } of entries)
      if (index <= log.base.index || log.term(index) === term) indexes.add(index)
  }

  /** A deposed leader writes too, so that the logs diverge. */
  #write(count: number, running: readonly MemberId[]): void {
    for (const id of running) for (let n = 0; n < count; n++) this.#cluster.propose(id, data)
  }

  #converge(): void {
    const cluster = this.#cluster
    for (let tick = 0; tick < 200; tick++) {
      cluster.run(2)
      const leader = cluster.leader()
      const lastIndex = leader && cluster.raft(leader).log.lastIndex
      if (cluster.members.every((id) => cluster.raft(id).log.commitIndex === lastIndex)) return
    }
    expect.fail('the members do not catch up')
  }
}

it.each(faults)('a member is sent at most one window and one probe of entries that it has: %s', (fault) => {
  for (let seed = firstSeed; seed < firstSeed + seedCount; seed++) {
    const random = new Random(seed)
    const scene = new Scene(random)
    for (const next of [fault, random.pick(faults)])
      expect(scene.play(next), `seed ${seed}, ${next}`).toBeLessThanOrEqual(
        entriesPer.window + entriesPer.append,
      )
  }
})
