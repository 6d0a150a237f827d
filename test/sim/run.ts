// Runs one seed: founds a cluster, lets clients use it while faults occur, heals it, and checks all invariants.

import { logEvents } from '../../src/node/model/log-events.ts'
import type { StateMachine } from '../../src/store/state-machine.ts'
import { check } from '../../src/testing/linearizability/checker.ts'
import { callsOf, History } from '../../src/testing/linearizability/history.ts'
import { keyValue } from '../../src/testing/linearizability/key-value.ts'
import { miscount, talliesOf } from '../../src/testing/linearizability/tally.ts'
import { idsOf, type Machine } from '../../src/testing/simulator/machine.ts'
import type { Random } from '../../src/testing/simulator/random.ts'
import { forbidRealTime, World } from '../../src/testing/simulator/world.ts'
import { runClients, use } from '../linear/clients.ts'
import { runStubborn, type Stubborn } from '../linear/stubborn.ts'
import { runBoundedReads } from './bounded-reads.ts'
import { Cluster } from './cluster.ts'
import { settleDispute, wipeMost } from './directory-faults.ts'
import { type Fault, faults } from './faults.ts'
import { hasWrongState } from './harms.ts'
import { largeKeys, runLargeValues } from './large-values.ts'
import { LeaseClients } from './leases.ts'
import { Meetings, type Pairs } from './meetings.ts'
import { runPastReads } from './past-reads.ts'
import { type Focus, type Plan, planOf } from './plan.ts'
import { ProgramClients, programKeys } from './programs.ts'
import { differences } from './rows.ts'
import { TenantClients } from './tenants.ts'
import { tryOut } from './trials.ts'

export type RunOptions = {
  readonly seed: number
  /** Called with every line, including those that are too many to keep. */
  readonly trace?: ((line: string) => void) | undefined
  readonly focus?: Focus | undefined
}

export type Report = {
  readonly seed: number
  /** The broken promise; undefined when all were kept. */
  readonly violation: string | undefined
  /** Equal for all runs of this seed with this program. */
  readonly hash: string
  readonly lastLines: readonly string[]
  /** How often each fault came, and what else is counted. */
  readonly counts: ReadonlyMap<string, number>
  readonly pairs: Pairs
  readonly virtualMs: number
  readonly events: number
}

/** Within this many milliseconds every node must serve, after the cluster was founded and after it was healed. */
const recoveryMs = 30_000

/** After so many milliseconds an operator looks at a cluster that does not recover. */
const operatorMs = 5000

/** The most steps of the search through one history. Histories that need more are rare, and are not judged. */
const maxSteps = 5_000_000

/** The name of the counter for histories whose search was given up. */
export const unjudged = 'histories too hard to judge'

/** What nodes log at the moments in which a fault does the most harm. */
const turningPoints = [
  logEvents.membersChanging,
  logEvents.joined,
  logEvents.snapshotInstalled,
  logEvents.ready,
  logEvents.startRegistered,
  logEvents.logAdmitted,
]

/** No run lasts longer, in milliseconds of its world. */
const longestMs = 120_000

/** Must not be called from within a promise's continuation: see `World.run`. */
export function run({ seed, trace, focus }: RunOptions): Report {
  const world = new World(seed, { trace })
  const plan = planOf(seed, focus)
  const history = new History(() => world.now)
  const cluster = new Cluster(world, plan, history)
  const { observer } = cluster
  let over = false
  const story = new Story(world, plan, { cluster, history })
  story.tell().then(
    () => {
      over = true
    },
    (error: unknown) => observer.accuse('the scenario ends', textOf(error)),
  )
  const onRejection = (error: unknown) => observer.accuse('no rejection is left alone', textOf(error))
  process.on('unhandledRejection', onRejection)
  const restore = forbidRealTime((what) =>
    observer.accuse('nothing asks the real machine', textOf(new Error(what))),
  )
  const inTime = world.run({
    until: longestMs,
    done: () => over || observer.violation !== undefined,
    look: () => observer.look(),
  })
  restore()
  process.off('unhandledRejection', onRejection)
  if (!inTime) observer.accuse('progress', 'the scenario makes no progress')
  const { violation } = observer
  cluster.counts.set('elections', observer.elections)
  cluster.counts.set('commands logged twice', observer.repeats)
  return {
    seed,
    violation: violation === undefined ? undefined : `${violation.promise}: ${violation.facts}`,
    hash: world.transcript.hash,
    lastLines: world.transcript.last,
    counts: cluster.counts,
    pairs: story.meetings.pairs,
    virtualMs: world.now,
    events: world.events,
  }
}

function textOf(error: unknown): string {
  return error instanceof Error ? (error.stack ?? error.message) : String(error)
}

class Story {
  readonly meetings = new Meetings()
  readonly #world: World
  readonly #plan: Plan
  readonly #cluster: Cluster
  readonly #chance: Random
  readonly #history: History
  #faulty = true

  constructor(
    world: World,
    plan: Plan,
    { cluster, history }: { readonly cluster: Cluster; readonly history: History },
  ) {
    this.#world = world
    this.#plan = plan
    this.#cluster = cluster
    this.#chance = world.random()
    this.#history = history
  }

  async tell(): Promise<void> {
    const { seed, transcript } = this.#world
    const { nodes, electionMs, clients, roughStart, faultyMs, upgradeAfter } = this.#plan
    transcript.write(`seed ${seed}: ${nodes} nodes, elections after ${electionMs} ms, ${clients} clients`)
    await this.#found()
    if (!roughStart) await this.#allReady('a cluster that nothing disturbs is founded')
    if (!roughStart) this.#lookAtTime()
    const used = this.#haveClients()
    const faulty = this.#haveFaults()
    if (upgradeAfter !== undefined) this.#world.after(upgradeAfter * faultyMs, () => this.#upgrade())
    await this.#world.sleep(faultyMs)
    this.#faulty = false
    await faulty
    if (this.#plan.isDoomed && nodes > 2) return this.#tellOfDoom(used)
    await this.#heal()
    while (this.#cluster.changes > 0) await this.#world.sleep(50)
    if (!(await this.#recovers('a healed majority serves again'))) return this.#tellOfWaiting(used)
    await this.#straysStop()
    await this.#clientsGoOn()
    await used.stop()
    // Busy members seldom report their digests at the same entry.
    const wrong = (machine: Machine) => (hasWrongState(machine) ? ['its state is wrong'] : [])
    if (!(await this.#recovers('a wrong state is replaced', wrong))) return this.#tellOfWaiting(used)
    await this.#try()
    await this.#readEverywhere()
    await this.#compare()
    this.#judge()
    await this.#setClocks()
    if (await this.#cluster.foundsAnother())
      this.#cluster.observer.accuse('no cluster is founded beside one that lives', 'by an empty node')
  }

  async #found(): Promise<void> {
    const [founder] = this.#cluster.machines
    // Not with two nodes, because nobody could know which of the two clocks is right.
    if (founder !== undefined && this.#plan.nodes > 2) founder.clockOffset = this.#plan.founderAhead
    await this.#cluster.begin()
  }

  #upgrade(): void {
    this.#world.transcript.write('all nodes are upgraded')
    this.#cluster.count('upgrades')
    this.#cluster.network.change({ commandVersion: undefined })
  }

  /** One wrong clock must have no effect, not even that of the founder. */
  #lookAtTime(): void {
    const { time } = this.#cluster
    const off = time === undefined ? 0 : time - this.#world.wallClock
    if (Math.abs(off) > 1000)
      this.#cluster.observer.accuse('a cluster begins at the time of most clocks', `it is ${off} ms ahead`)
  }

  /** Keys must last exactly as long as they should, whatever happens to the clocks. */
  async #setClocks(): Promise<void> {
    if (this.#plan.settling > 1000) return
    await this.#world.sleep(this.#plan.settling)
    const passed = await this.#cluster.timePassed(this.#chance.pick([-86_400_000, 86_400_000]))
    if (passed !== undefined && (passed < 1700 || passed > 2300))
      this.#cluster.observer.accuse(
        'time neither jumps nor stops when clocks are set',
        `${passed} ms in 2000`,
      )
  }

  #haveClients(): { readonly stop: () => Promise<void> } {
    const { keys, counters, ttls, transactions, patience, thinkingMs, clients, stubborn, appetite } =
      this.#plan
    const place = { cluster: this.#cluster, history: this.#history }
    const sleep = (ms: number) => this.#world.sleep(ms)
    const seed = this.#chance.below(2 ** 31)
    const habits = { seed, keys, counters, ttls, patience, thinkingMs, sleep, withHistory: this.#plan.past }
    const plain = runClients(place, { ...habits, clients })
    const clocksJump = appetite('clock jump') + appetite('pause under clocks set back') > 0
    // Transactions only for clients that repeat them until the outcome is known, because histories with many
    // transactions of unknown outcome are too hard to judge.
    const repeated = { ...habits, transactions, tries: this.#plan.tries }
    const inSession = runStubborn(place, { ...repeated, clients: stubborn.session, by: 'session' })
    // The cluster forgets an idempotency key by log time. A write that is repeated after that is a new write, which a
    // history cannot show. So there are no such clients when clocks jump.
    const byKey = runStubborn(place, { ...repeated, clients: clocksJump ? 0 : stubborn.key, by: 'key' })
    const large = runLargeValues(this.#cluster, this.#history, this.#plan.past)
    const programs = this.#plan.programs ? new ProgramClients(this.#cluster, this.#history) : undefined
    const bounded = runBoundedReads(this.#cluster, this.#history, this.#plan)
    const leases = this.#plan.leases ? new LeaseClients(this.#cluster) : undefined
    const tenants = this.#plan.tenants ? new TenantClients(this.#cluster) : undefined
    const past = this.#plan.past ? runPastReads(this.#cluster, [...keys, ...largeKeys]) : undefined
    const stop = async () => {
      await Promise.all([
        plain.stop(),
        inSession.stop(),
        byKey.stop(),
        large.stop(),
        past?.stop(),
        bounded.stop(),
        programs?.stop(),
        leases?.stop(),
        tenants?.stop(),
      ])
      this.#lookAtSessions(inSession, clocksJump)
      this.#cluster.counts.set('answered from memory: by session', inSession.replays())
      this.#cluster.counts.set('writes given up', inSession.givenUp() + byKey.givenUp())
      this.#cluster.counts.set('answered from memory: by key', byKey.replays())
    }
    return { stop }
  }

  /** No run lasts as long as a session, unless the clocks say otherwise. */
  #lookAtSessions({ ended }: Stubborn, clocksJump: boolean): void {
    this.#cluster.counts.set('sessions ended', ended())
    if (ended() > 0 && !clocksJump) {
      this.#cluster.observer.accuse('a session ends only by log time', `${ended()} ended before`)
    }
  }

  /** The founded cluster is lost. Clients may get no more responses, but must get no wrong ones. */
  async #tellOfDoom(used: { readonly stop: () => Promise<void> }): Promise<void> {
    await this.#heal()
    await this.#have({ name: 'most disks wiped', weight: 0, act: wipeMost })
    await this.#tellOfWaiting(used)
  }

  /** Half of the voters or more have harmed data. The cluster may wait for an operator, but must give no wrong response. */
  async #tellOfWaiting(used: { readonly stop: () => Promise<void> }): Promise<void> {
    this.#cluster.count('runs that end without a whole majority')
    await this.#world.sleep(3000)
    await used.stop()
    // Only quiet members are sure to compare their states.
    await this.#world.sleep(3000)
    this.#judge()
  }

  /** An emptied member that has founded another cluster must stop serving, because the members of the first one reach it now. */
  async #straysStop(): Promise<void> {
    const { machines, observer } = this.#cluster
    const serves = (machine: Machine) =>
      observer.isStray(machine) &&
      observer.committedConfiguration.members.includes(machine.peer) &&
      machine.node?.unreadiness().length === 0
    const deadline = this.#world.now + 5000
    while (machines.some(serves) && this.#world.now < deadline) await this.#world.sleep(50)
    const serving = machines.filter(serves)
    if (serving.length > 0)
      observer.accuse('no second cluster serves beside the first (rule 10)', idsOf(serving))
  }

  /** Causes one fault after another until the fault phase ends. */
  async #haveFaults(): Promise<void> {
    const { appetite, betweenFaultsMs, isHasty } = this.#plan
    const wanted = faults.map((fault) => ({ fault, weight: fault.weight * appetite(fault.name) }))
    const total = wanted.reduce((sum, { weight }) => sum + weight, 0)
    while (this.#faulty && total > 0) {
      const ms = this.#chance.next() * 2 * betweenFaultsMs
      await (isHasty ? this.#cluster.sleepUntil(ms, turningPoints) : this.#world.sleep(ms))
      if (!this.#faulty) return
      let left = this.#chance.next() * total
      const drawn = wanted.find(({ weight }) => {
        left -= weight
        return left < 0
      })
      if (drawn !== undefined) await this.#have(drawn.fault)
    }
  }

  async #have(fault: Fault): Promise<void> {
    const { name, act } = fault
    const { circumstances } = this.#cluster
    this.#world.transcript.detail(() => `tries ${name}`)
    const what = await act(this.#cluster, this.#chance)
    if (what === undefined) return
    this.#cluster.count(name)
    this.meetings.note(fault, this.#world.now, circumstances)
    this.#world.transcript.write(`${name}: ${what}`)
  }

  async #heal(): Promise<void> {
    this.#world.transcript.write('all is healed')
    this.#cluster.network.change({ delay: { min: 0, max: 1 }, loss: 0, duplication: 0 })
    await this.#cluster.heal()
  }

  /** Causes one more fault in the healed cluster, and waits until it is over. */
  async #try(): Promise<void> {
    const { trial } = this.#plan
    if (trial === undefined) return
    const wrong = await tryOut(trial, this.#cluster, this.#chance)
    if (wrong !== undefined) this.#cluster.observer.accuse(`progress: ${trial}`, wrong)
  }

  /** Every node that may be believed serves, in time. */
  async #allReady(promise: string): Promise<void> {
    if (!(await this.#recovers(promise)))
      this.#cluster.observer.accuse(`progress: ${promise}`, 'no majority is whole')
  }

  /** Waits until every member serves, and has no `flaws`. Returns false if the cluster may wait for ever instead. */
  async #recovers(promise: string, flaws = (_: Machine): readonly string[] => []): Promise<boolean> {
    const deadline = this.#world.now + recoveryMs
    for (
      let operatorAt = this.#world.now + operatorMs;
      this.#cluster.harms.isMinority;
      await this.#world.sleep(10)
    ) {
      // Asked again each time, because the last change of members decides which nodes must be ready.
      const waiting = this.#cluster.sound.flatMap((machine) => {
        const { id, node } = machine
        const reasons = node === undefined ? ['it does not run'] : [...node.unreadiness(), ...flaws(machine)]
        return reasons.length === 0 ? [] : [`${id}: ${reasons.join(', ')}`]
      })
      if (waiting.length === 0) return true
      if (this.#world.now > deadline) {
        this.#cluster.observer.accuse(`progress: ${promise}`, waiting.join('; '))
        return true
      }
      if (this.#world.now < operatorAt) continue
      operatorAt += operatorMs
      if (!(await settleDispute(this.#cluster))) return false
    }
    return false
  }

  /** An empty history would be linearizable too. */
  async #clientsGoOn(): Promise<void> {
    const { keys, answersAfterHealing } = this.#plan
    if (answersAfterHealing === 0) return
    const answered = () =>
      callsOf(this.#history.events).filter(
        ({ operation, result }) => result !== undefined && 'key' in operation && keys.includes(operation.key),
      ).length
    const wanted = answered() + answersAfterHealing
    const deadline = this.#world.now + 20_000
    while (answered() < wanted && this.#world.now < deadline) await this.#world.sleep(50)
    if (answered() < wanted)
      this.#cluster.observer.accuse('progress: clients go on', `${wanted - answered()} answers are missing`)
  }

  /** A last read of every key at every node: what was written late shows, and every node answers. */
  async #readEverywhere(): Promise<void> {
    const place = { cluster: this.#cluster, history: this.#history }
    const { observer } = this.#cluster
    const tallies = talliesOf(this.#history.events)
    for (const { id } of this.#cluster.sound) {
      // An earlier change of members may have been made after its caller gave up. The new member then needs a moment.
      await this.#allReady('every node that may be believed is ready to be read')
      for (const key of [
        ...this.#plan.keys,
        ...this.#plan.counters,
        ...largeKeys,
        ...(this.#plan.programs ? programKeys : []),
      ]) {
        const operation = { type: 'get', key } as const
        const result = await use(place, { client: 'last', node: id, operation }, recoveryMs)
        if (result === undefined) observer.accuse('progress: every node answers a read', id)
        const tally = tallies.get(key)
        if (tally === undefined) continue
        const wrong = miscount(tally, result?.type === 'found' ? result.value : undefined)
        if (wrong !== undefined) observer.accuse('counters count every increment once', `${key} ${wrong}`)
      }
    }
    const counted = [...tallies.values()].reduce((sum, { acknowledged }) => sum + acknowledged, 0)
    this.#cluster.counts.set('increments', counted)
  }

  /** All replicas must get the same data, in every replicated row. */
  async #compare(): Promise<void> {
    const deadline = this.#world.now + recoveryMs
    const applied = () => this.#cluster.sound.map(({ node }) => node?.inside?.machine?.lastApplied ?? -1)
    let found: string | undefined
    for (let before: string | undefined; before !== applied().join(', '); ) {
      while (new Set(applied()).size > 1) {
        if (this.#world.now > deadline) {
          this.#cluster.observer.accuse('progress: all replicas apply all entries', applied().join(', '))
          return
        }
        await this.#world.sleep(10)
      }
      // A member may be promoted meanwhile: then they are looked at again.
      before = applied().join(', ')
      for (const machine of this.#machines) await machine.flush()
      const levels = this.#cluster.sound.flatMap(({ id, liveState }) => {
        return liveState === undefined ? [] : [{ id, level: liveState.level }]
      })
      found = await differences(levels)
    }
    if (found !== undefined) this.#cluster.observer.accuse('all replicas hold the same', found)
    const [first] = this.#machines
    if (first === undefined) return
    const { items } = await first.reads.list({ store: 'default', limit: 1000, maxBytes: 2 ** 20 })
    const wrong =
      this.#cluster.witness.difference(items) ??
      this.#cluster.witness.tableDifference(first) ??
      this.#cluster.witness.auditDifference(first.catalog.audit({ limit: 100 }).entries)
    if (wrong !== undefined) this.#cluster.observer.accuse('the log leads every state to what it says', wrong)
  }

  get #machines(): readonly StateMachine[] {
    return this.#cluster.sound.flatMap(({ node }) => node?.inside?.machine ?? [])
  }

  #judge(): void {
    const { expiries } = this.#cluster.witness
    const calls = [...callsOf(this.#history.events), ...expiries]
    this.#cluster.counts.set('expired keys', expiries.length)
    this.#cluster.counts.set('operations', calls.length)
    this.#cluster.counts.set('unknown outcomes', calls.filter(({ result }) => result === undefined).length)
    const several = calls.filter(({ operation }) => operation.type === 'transaction')
    this.#cluster.counts.set('transactions', several.length)
    const verdict = check(keyValue, calls, { maxSteps })
    if (verdict.type === 'violation')
      this.#cluster.observer.accuse('every history is linearizable', verdict.text)
    // An undecided search proves nothing. It is counted, because many of them would make the simulation useless.
    if (verdict.type === 'undecided') this.#cluster.count(unjudged)
  }
}
