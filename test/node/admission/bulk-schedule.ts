// A model of a cluster under bulk writes, in virtual time. Three real `AdmissionControl`s share one log, and each
// node applies it at its own rate. Every caller sends 1,000 keys at a time, in a loop. Node 0 leads at first.

import { setImmediate as nextTurn } from 'node:timers/promises'
import { AdmissionControl } from '../../../src/node/admission/admission-control.ts'
import type { ApplyProgress } from '../../../src/node/admission/leader-lag.ts'
import type { CommandResult, WaitOptions } from '../../../src/node/node-api.ts'
import { type CommandResults, failAll, failureOf } from '../../../src/node/writes/calls.ts'
import { TrivetError } from '../../../src/protocol/errors.ts'
import { realClock } from '../../../src/runtime/clock.ts'
import { encodeCommand } from '../../../src/store/commands/commands.ts'
import { seeded } from '../../../src/testing/simulator/storage/memory-disk.ts'
import { set } from '../../support/state-fixtures.ts'

export type Schedule = {
  readonly seed: number
  /** The rate of each node's apply. */
  readonly keysPerSecond: readonly number[]
  readonly roundTripMs?: number
  readonly callersPerNode?: number
  readonly teams?: number
  readonly statusLossChance?: number
  readonly hangUpChance?: number
  readonly leaderChangeEveryMs?: number
  /** For comparison: no node learns the leader's progress. */
  readonly ignoresLag?: boolean
}

const tickMs = 20
const keyCount = 1000
const timeoutMs = 5000
const statusIntervalMs = 500
const maxStatusAgeMs = 3000
/** 4 MiB, with about 130 bytes for a key and its value. */
const maxEntriesPerApply = 32
const commands = [encodeCommand(set('key', ''))]

export class Cluster {
  readonly schedule: Schedule
  readonly nodes: readonly Node[]
  now = 0
  leader = 0
  commitIndex = 0
  #conditions = new Set<{ isMet: () => boolean; resolve: () => void }>()

  constructor(schedule: Schedule) {
    this.schedule = schedule
    this.nodes = schedule.keysPerSecond.map((rate, id) => new Node(this, id, rate))
  }

  /** Runs the callers, and then lets their last calls end. */
  async flood(ms: number): Promise<this> {
    const { callersPerNode = 3, teams = 1 } = this.schedule
    for (const node of this.nodes)
      for (let n = 0; n < callersPerNode; n++) void node.callUntil(this.now + ms, `team-${n % teams}`)
    await this.run(ms + timeoutMs)
    return this
  }

  async run(ms: number): Promise<void> {
    for (const end = this.now + ms; this.now < end; await nextTurn()) {
      this.now += tickMs
      this.leader = Math.floor(this.now / (this.schedule.leaderChangeEveryMs ?? Infinity)) % this.nodes.length
      for (const node of this.nodes) node.tick()
      for (const condition of this.#conditions) {
        if (!condition.isMet()) continue
        this.#conditions.delete(condition)
        condition.resolve()
      }
    }
  }

  /** For each node, how many calls have ended with `ok` or with this error code. */
  count(outcome: string): number[] {
    return this.nodes.map((node) => node.outcomes.filter((one) => one === outcome).length)
  }

  until(isMet: () => boolean): Promise<void> {
    return new Promise((resolve) => this.#conditions.add({ isMet, resolve }))
  }

  sleep(ms: number): Promise<void> {
    const end = this.now + ms
    return this.until(() => this.now >= end)
  }
}

class Node {
  readonly control: AdmissionControl
  readonly outcomes: string[] = []
  openCalls = 0
  commitIndex = 0
  lastApplied = 0
  readonly #cluster: Cluster
  readonly #id: number
  readonly #msPerEntry: number
  readonly #random: () => number
  #batch: { index: number; endsAt: number } | undefined
  /** What the other nodes have last heard from this one. */
  #status: (ApplyProgress & { receivedAt: number }) | undefined

  constructor(cluster: Cluster, id: number, keysPerSecond: number) {
    this.#cluster = cluster
    this.#id = id
    this.#msPerEntry = (1000 * keyCount) / keysPerSecond
    this.#random = seeded(3 * cluster.schedule.seed + id)
    this.control = new AdmissionControl({
      leaderProgress: () => this.#leaderProgress(),
      ownAppliedIndex: () => this.lastApplied,
      applyDelayMs: () => 0,
      maxWaiting: 100,
      maxBytes: 2 ** 25,
      machine: () => undefined,
      propose: (_, wait) => this.#propose(wait),
      barrier: async ({ deadline }) => {
        await cluster.sleep(cluster.schedule.roundTripMs ?? 0)
        const index = cluster.commitIndex
        await cluster.until(() => this.lastApplied >= index || cluster.now >= deadline)
      },
      broadcastRequest: () => {},
      onEnqueue: () => {},
      clock: { ...realClock, monotonic: () => cluster.now },
    })
  }

  async callUntil(end: number, team: string): Promise<void> {
    while (this.#cluster.now < end) {
      await this.call(team)
      await this.#cluster.sleep(40 * this.#random())
    }
  }

  async call(team: string): Promise<void> {
    const { now, schedule } = this.#cluster
    const hangUp = new AbortController()
    if (this.#random() < (schedule.hangUpChance ?? 0))
      void this.#cluster.sleep(1000 * this.#random()).then(() => hangUp.abort('hung up'))
    const wait = { deadline: now + timeoutMs, signal: hangUp.signal, isOrdered: true, keyCount, team }
    this.openCalls++
    const results = this.control.execute(commands, wait)
    this.outcomes.push(await results.then(([result]) => failureOf(result)?.code ?? 'ok', String))
    this.openCalls--
  }

  tick(): void {
    const { now } = this.#cluster
    if (this.#batch !== undefined && now >= this.#batch.endsAt) {
      this.lastApplied = this.#batch.index
      this.#batch = undefined
    }
    const entries = Math.min(this.commitIndex - this.lastApplied, maxEntriesPerApply)
    if (entries > 0)
      this.#batch ??= { index: this.lastApplied + entries, endsAt: now + entries * this.#msPerEntry }
    if (now % statusIntervalMs === 0) void this.#sendStatus()
    this.control.tick(now)
  }

  get #msToLeader(): number {
    return this.#cluster.leader === this.#id ? 0 : (this.#cluster.schedule.roundTripMs ?? 0) / 2
  }

  async #sendStatus(): Promise<void> {
    const { roundTripMs = 0, statusLossChance = 0 } = this.#cluster.schedule
    if (this.#random() < statusLossChance) return
    const { commitIndex, lastApplied } = this
    await this.#cluster.sleep(roundTripMs / 2)
    this.#status = { commitIndex, lastApplied, receivedAt: this.#cluster.now }
  }

  #leaderProgress(): ApplyProgress | undefined {
    const { nodes, leader, now, schedule } = this.#cluster
    if (schedule.ignoresLag) return undefined
    if (leader === this.#id) return { commitIndex: this.commitIndex, lastApplied: this.lastApplied }
    const status = (nodes[leader] as Node).#status
    return status !== undefined && now - status.receivedAt <= maxStatusAgeMs ? status : undefined
  }

  async #propose({ deadline, signal }: WaitOptions): Promise<CommandResults> {
    const cluster = this.#cluster
    let index = Infinity
    void cluster.sleep(this.#msToLeader + (cluster.schedule.roundTripMs ?? 0)).then(() => {
      index = ++cluster.commitIndex
      for (const node of cluster.nodes) void node.#learnCommit(index)
    })
    await cluster.until(
      () => this.lastApplied >= index || cluster.now >= deadline || signal?.aborted === true,
    )
    signal?.throwIfAborted()
    if (this.lastApplied >= index) return [{ value: { outcome: { type: 'done' } } as CommandResult }]
    return failAll(commands, new TrivetError('outcome-unknown', 'The call has timed out'))
  }

  async #learnCommit(index: number): Promise<void> {
    await this.#cluster.sleep(this.#msToLeader)
    this.commitIndex = Math.max(this.commitIndex, index)
  }
}
