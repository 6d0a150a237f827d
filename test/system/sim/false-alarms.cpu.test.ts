// Fixed schedules in which a mistake of the simulator would blame correct nodes. Each test asserts that it has
// reached its situation, because a change to Trivet may lead the schedule elsewhere.

import { assert, expect, it } from 'vitest'
import { DisputeFile } from '../../../src/node/storage/dispute-file.ts'
import type { Finding, Step } from '../../../src/protocol/diagnosis.ts'
import { History } from '../../../src/testing/linearizability/history.ts'
import type { Machine } from '../../../src/testing/simulator/machine.ts'
import { Random } from '../../../src/testing/simulator/random.ts'
import { World } from '../../../src/testing/simulator/world.ts'
import { changeThrough } from '../../support/node-calls.ts'
import { DataLossCheck } from './checks/data-loss.ts'
import { flushStates } from './checks/rows.ts'
import { Cluster, token } from './cluster.ts'
import { incidents, join, type Setting } from './faults/incidents.ts'
import { focusOf } from './mutant-run.ts'
import { Commands } from './operator/commands.ts'
import { Operator } from './operator/operator.ts'
import { isReady, isRecovered, servingMembers } from './operator/service.ts'
import { Steps } from './operator/steps.ts'
import { planOf } from './plan.ts'

/** Makes the operator ask the first node whenever it has a choice, and never act hastily. */
class FirstChoice extends Random {
  override shuffled<T>(items: readonly T[]): T[] {
    return [...items]
  }

  override happens(): boolean {
    return false
  }
}

/** Runs a schedule on a ready cluster of this many voters. Rejects if the simulator reports a violation. */
function play(nodes: number, schedule: (setting: Setting) => Promise<void>): Promise<void> {
  const world = new World(1)
  const plan = planOf(1, focusOf({ focus: { faults: [], plan: { nodes, spares: 0 } } }))
  const cluster = new Cluster(world, plan, new History(() => world.now))
  const random = new FirstChoice(1)
  const tools = {
    random,
    commands: new Commands(cluster, random),
    dataLoss: new DataLossCheck(cluster, random),
  }
  const operator = new Operator(cluster, { ...tools, gracePeriodMs: 3000 })
  const { observer } = cluster
  const settle = async () => {
    await operator.restoreService('the cluster serves')
    assert(observer.violation === undefined, JSON.stringify(observer.violation))
  }
  return new Promise((resolve, reject) => {
    // `World.run` must not be called from a promise callback.
    setImmediate(() => {
      let isOver = false
      void cluster
        .begin()
        .then(settle)
        .then(() => schedule({ ...tools, cluster, settle }))
        .catch(reject)
        .finally(() => {
          isOver = true
        })
      const done = () => isOver || observer.violation !== undefined
      world.run({ deadline: 200_000, done, afterEvent: () => observer.checkAll() })
      if (isOver && observer.violation === undefined) resolve()
      else reject(new Error(JSON.stringify(observer.violation ?? 'The schedule does not end')))
    })
  })
}

it('the operator asks a member after a cluster without a quorum has failed to add an empty node', () =>
  play(2, async ({ cluster, commands, settle }) => {
    const [empty] = cluster.machines
    assert(empty !== undefined)
    await commands.renew(empty)
    commands.start(empty)
    await cluster.world.sleep(5000)
    expect(cluster.leader).toBeUndefined()
    expect(empty.node?.diagnosis()).toMatchObject([{ problem: 'not-a-member' }])
    await settle()
    expect(servingMembers(cluster).map(({ peer }) => peer)).toContain(empty.peer)
  }))

it('a repaired voter that has come back as a read replica does not count towards the majority', () =>
  play(3, async ({ cluster, commands, settle }) => {
    const { dataFaults, observer, world } = cluster
    const [voter, , former] = cluster.machines
    assert(voter !== undefined && former !== undefined)
    await world.sleep(1000)
    expect(dataFaults.allows(voter, 'emptied')).toBe(true)
    expect(await commands.remove(former)).toBe(true)
    await commands.empty(former)
    expect(await commands.add(former, { readOnly: true })).toBe(true)
    commands.start(former)
    await settle()
    dataFaults.noteRepairs()
    expect(dataFaults.has(former)).toBe(false)
    expect(
      observer.possibleConfigurations.map(({ members, voters }) => [members.length, voters.length]),
    ).toEqual([[3, 2]])
    expect(dataFaults.allows(voter, 'emptied'), 'one of two voters may be emptied').toBe(false)
  }))

it('the replacement of a voter may vote, although no leader listed the members when the operator began', () =>
  play(3, async (setting) => {
    const { cluster, commands, settle } = setting
    const { leader: lost, observer, world } = cluster
    const asked = cluster.machines.find((machine) => machine !== lost)
    assert(lost !== undefined && asked !== undefined)
    await cluster.lose(lost)
    expect(servingMembers(cluster)).toEqual([])
    const step: Step = { action: 'replace', members: [lost.id], newKey: true, text: 'Replace it.' }
    const finding: Finding = {
      problem: 'member-down',
      members: [lost.id],
      summary: 'A member is lost.',
      steps: [step],
    }
    expect(await new Steps(cluster, setting).take(step, { finding, asked })).toBe('done')
    commands.start(lost)
    await settle()
    while (!observer.committedConfiguration.voters.includes(lost.peer)) await world.sleep(100)
  }))

/** Adds two voters, and starts to write. */
async function addLaterMembers(setting: Setting): Promise<void> {
  const { cluster, dataLoss } = setting
  await join(setting, { readOnly: false })
  await join(setting, { readOnly: false })
  await cluster.heal()
  dataLoss.begin()
  await cluster.world.sleep(1000)
}

/**
 * Loses the other initial members, and starts this one with its first `cluster.yml`. It advises a recovery from its
 * own data, which must not pass over the later members.
 */
async function startOutdated({ cluster, dataLoss, settle }: Setting, outdated: Machine): Promise<void> {
  for (const machine of cluster.machines.slice(0, 3)) if (machine !== outdated) await cluster.lose(machine)
  // `commands.start` would bring the node's `cluster.yml` up to date.
  cluster.switchedOff.delete(outdated)
  outdated.start()
  await cluster.world.sleep(5000)
  expect(outdated.node?.diagnosis()[0]?.ifLost?.steps).toContainEqual(
    expect.objectContaining({ action: 'recover', members: [outdated.id] }),
  )
  await settle()
  await dataLoss.check()
}

it.each([
  { copy: 'declared', label: 'today' },
  { copy: 'undeclared', label: undefined },
])(
  'the operator gives the current cluster.yml to a node on a copy before a recovery from it: $copy',
  ({ label }) =>
    play(3, async (setting) => {
      const { cluster, commands } = setting
      const [, restored] = cluster.machines
      assert(restored !== undefined)
      const copy = await restored.copy()
      await addLaterMembers(setting)
      await commands.stop(restored)
      cluster.noteDataFault(restored, 'older copy')
      restored.restoredLabel = label
      await restored.putBack(copy)
      await startOutdated(setting, restored)
    }),
)

it('the operator gives the current cluster.yml to a node that has missed its removal before a recovery from it', () =>
  play(3, async (setting) => {
    const { cluster, commands } = setting
    const [, removed] = cluster.machines
    assert(removed !== undefined)
    await commands.stop(removed)
    await cluster.world.sleep(2000)
    expect(await commands.remove(removed)).toBe(true)
    await addLaterMembers(setting)
    await startOutdated(setting, removed)
    expect(isRecovered(removed)).toBe(false)
  }))

it('emptied members may bootstrap again beside a removed member that has kept its data', () =>
  play(3, async ({ cluster, commands }) => {
    const { observer, world } = cluster
    const [emptied, renewed, removed] = cluster.machines
    assert(emptied !== undefined && renewed !== undefined && removed !== undefined)
    expect(await commands.remove(removed)).toBe(true)
    await commands.stop(renewed)
    await commands.empty(emptied)
    await commands.renew(renewed)
    commands.start(emptied)
    commands.start(renewed)
    await world.sleep(5000)
    expect(cluster.machines.map((machine) => observer.isInOtherCluster(machine))).toEqual([true, true, false])
    expect(removed.node?.internals).toBeDefined()
  }))

it('the operator stops a removed member that claims a node of the new cluster', () =>
  play(3, async ({ cluster, commands, settle }) => {
    const { intendedMembers, world } = cluster
    const removed = intendedMembers.findLast((machine) => machine !== cluster.leader)
    assert(removed !== undefined)
    // A stopped node misses its removal, so it dials the members again later.
    await commands.stop(removed)
    expect(await commands.remove(removed)).toBe(true)
    const members = cluster.intendedMembers
    for (const machine of members) await commands.empty(machine)
    for (const machine of members) commands.start(machine)
    await world.sleep(2000)
    commands.start(removed)
    await world.sleep(2000)
    expect(members[0]?.node?.diagnosis()).toMatchObject([{ problem: 'second-cluster' }])
    await settle()
    expect(servingMembers(cluster)).toHaveLength(2)
  }))

it('the operator discards a removed node with a cluster of its own, if a recovery waits for that node', () =>
  play(3, async ({ cluster, commands, settle }) => {
    const { machines, world } = cluster
    const [removed, ...members] = machines
    assert(removed !== undefined)
    expect(await commands.remove(removed)).toBe(true)
    // The schedule founds a second cluster on purpose. The operator's checks go on.
    cluster.observer.stopChecks()
    await commands.empty(removed)
    removed.settings = { ...removed.settings, nodes: removed.settings.nodes.slice(0, 1) }
    for (const machine of members) await commands.stop(machine)
    // `commands.start` would bring each `cluster.yml` up to date.
    cluster.switchedOff.clear()
    removed.start()
    await world.sleep(2000)
    for (const machine of members) {
      cluster.noteDataFault(machine, 'older copy')
      machine.restoredLabel = 'today'
      machine.start()
    }
    await world.sleep(5000)
    expect(members[0]?.node?.diagnosis()[0]?.ifLost?.members).toContain(removed.id)
    await settle()
    expect(members.map(isReady)).toEqual([true, true])
  }))

it('the operator salvages nothing from removed nodes that do not know the later members', () =>
  play(3, async (setting) => {
    const { cluster, commands, settle } = setting
    const initial = [...cluster.machines]
    const [n1, n2, n3] = initial
    assert(n1 !== undefined && n2 !== undefined && n3 !== undefined)
    await commands.stop(n1)
    expect(await commands.remove(n1)).toBe(true)
    await join(setting, { readOnly: false })
    await join(setting, { readOnly: false })
    expect(await commands.remove(n2)).toBe(true)
    // Each emptied node gets the first list of members from a node that still has it.
    for (const emptied of [[n2, n3], [n1]]) {
      for (const machine of emptied) await commands.empty(machine)
      cluster.switchedOff.clear()
      for (const machine of initial) if (!machine.isRunning) machine.start()
      await cluster.world.sleep(5000)
    }
    expect(n1.node?.diagnosis()[0]?.ifLost?.steps).toContainEqual(expect.objectContaining({ salvage: true }))
    // The advice stops n3. This operator then asks only n3, so no other member can tell it to start that node.
    cluster.world.after(10_000, () => commands.start(n3))
    await settle()
    expect(isReady(n3)).toBe(true)
  }))

it('the nodes of a new cluster may use the incarnations that they had in the first cluster', () =>
  play(3, async ({ cluster, commands }) => {
    const { machines, world } = cluster
    /** Writes through each follower, and returns the followers' names with their incarnations. */
    const forwardWrites = async (): Promise<ReadonlySet<string>> => {
      const used = new Set<string>()
      for (const { node, peer, process } of machines) {
        if (node?.status?.role !== 'follower') continue
        const options = { token, store: 'default', deadline: world.now + 1000 }
        await process.runClientCall(() => changeThrough(node, { type: 'set', key: 'k', value: 'v' }, options))
        used.add(`${peer} ${node.internals?.machine?.incarnationOf(peer)}`)
      }
      return used
    }
    const first = await forwardWrites()
    for (const machine of machines) await commands.empty(machine)
    for (const machine of machines) commands.start(machine)
    await world.sleep(5000)
    expect(first.intersection(await forwardWrites()).size).toBeGreaterThan(0)
  }))

it('the operator lists a removed node in cluster.yml after a recovery from that node', () =>
  play(3, async ({ cluster, commands, settle }) => {
    const removed = cluster.machines.findLast((machine) => machine !== cluster.leader)
    assert(removed !== undefined)
    await commands.stop(removed)
    expect(await commands.remove(removed)).toBe(true)
    for (const machine of cluster.intendedMembers) await commands.empty(machine)
    // All nodes start with their first `cluster.yml`, so the emptied nodes find the removed node.
    cluster.switchedOff.clear()
    for (const machine of cluster.machines) machine.start()
    await settle()
    expect(isRecovered(removed)).toBe(true)
    expect(cluster.machines.map(isReady)).toEqual([true, true, true])
  }))

it('an outsider asks the current members, after all initial members are gone', () =>
  play(1, async (setting) => {
    const { cluster, commands, settle } = setting
    const [initial] = cluster.machines
    assert(initial !== undefined)
    await join(setting, { readOnly: false })
    expect(await commands.remove(initial)).toBe(true)
    await cluster.lose(initial)
    await settle()
    expect(await cluster.bootstrapsAnother()).toBe(false)
  }))

it('a duplicate process on a copy may acknowledge writes that its original lacks', () =>
  play(3, async (setting) => {
    const { cluster, commands, dataLoss } = setting
    const id = await incidents.get('a twin on a copy')?.(setting)
    const original = cluster.machines.find((machine) => machine.id === id)
    const [withOriginal, withTwin] = cluster.machines.filter((machine) => machine !== original)
    const [twin] = cluster.twins
    assert(original && withOriginal && twin && withTwin)
    // The two quorums take turns here. In a run, they form while the two processes displace each other.
    for (const machine of [original, withOriginal]) await commands.stop(machine)
    dataLoss.begin()
    await cluster.world.sleep(3000)
    await dataLoss.pause()
    for (const machine of [twin, withTwin]) await commands.stop(machine)
    // A recovery may also pass over those writes.
    await dataLoss.noteChoice(original)
    for (const machine of [original, withOriginal]) commands.start(machine)
    await dataLoss.check()
    expect(cluster.counts.get('runs that lose acknowledged writes')).toBe(1)
  }))

it('the operator empties a duplicate process that a recovery has left behind, and not its original', () =>
  play(3, async (setting) => {
    const { cluster, commands, settle } = setting
    const { machines, twins, world } = cluster
    const id = await incidents.get('a twin on a copy')?.(setting)
    const original = machines.find((machine) => machine.id === id)
    const [survivor, lost] = machines.filter((machine) => machine !== original)
    const [twin] = twins
    assert(original && survivor && lost && twin)
    // The duplicate misses the recovery, so it keeps the data of the first cluster.
    await commands.stop(twin)
    twins.length = 0
    await cluster.lose(lost)
    await commands.empty(original)
    commands.start(original)
    await settle()
    expect(isRecovered(survivor)).toBe(true)
    twins.push(twin)
    commands.start(twin)
    await world.sleep(6000)
    const [finding] = twin.node?.diagnosis() ?? []
    assert(finding?.problem === 'left-behind' && finding.ifLost !== undefined, JSON.stringify(finding))
    const { startCount } = original
    const steps = new Steps(cluster, setting)
    for (const step of finding.ifLost.steps) await steps.take(step, { finding, asked: twin })
    expect(original.startCount).toBe(startCount)
    await world.sleep(500)
    expect(isRecovered(twin)).toBe(true)
  }))

it('the operator repeats a recovery that was refused because of a removed node', () =>
  play(3, async ({ cluster, commands, settle }) => {
    const { leader, machines, network, world } = cluster
    const [survivor, removed] = machines.filter((machine) => machine !== leader)
    assert(leader !== undefined && survivor !== undefined && removed !== undefined)
    // Only the removed node hears that its removal is committed, so it seems to have later writes.
    const commitIndexOf = ({ node }: typeof leader) => node?.status?.commitIndex ?? 0
    const before = commitIndexOf(leader)
    void commands.remove(removed)
    while (commitIndexOf(leader) === before) await world.sleep(0.01)
    network.partition([leader.peer], [survivor.peer])
    await world.sleep(50)
    await cluster.lose(leader)
    expect(commitIndexOf(removed)).toBeGreaterThan(commitIndexOf(survivor))
    await settle()
    expect(isRecovered(survivor)).toBe(true)
  }))

it('the operator deletes the state of a restored copy that is in an old dispute, and too far behind', () =>
  play(3, async (setting) => {
    const { cluster, commands, dataLoss, settle } = setting
    const [n1, n2, restored] = cluster.machines
    const internals = restored?.node?.internals
    assert(n1 !== undefined && n2 !== undefined && restored !== undefined && internals?.machine !== undefined)
    const { disk, clock } = restored.offlineDependencies()
    const file = new DisputeFile({
      disk,
      clock,
      directory: '/data',
      self: restored.peer,
      onNotice: assert.fail,
    })
    await file.set(internals.wal.base.directory, { index: internals.machine.lastApplied, peers: [n1.peer] })
    const copy = await restored.copy()
    dataLoss.begin()
    while (cluster.running.some(({ node }) => (node?.status?.baseIndex ?? 0) < 20))
      await cluster.world.sleep(1000)
    // The new members are copies, so they are no majority that could end the dispute.
    await join(setting, { readOnly: false })
    await join(setting, { readOnly: false })
    for (const machine of [n1, n2]) if (await commands.remove(machine)) await cluster.lose(machine)
    await commands.stop(restored)
    cluster.noteDataFault(restored, 'older copy')
    restored.restoredLabel = 'today'
    await restored.putBack(copy)
    commands.start(restored)
    await cluster.world.sleep(2500)
    expect(restored.node?.diagnosis()[0]?.summary).toContain('this member is too far behind')
    await settle()
    expect(isReady(restored)).toBe(true)
  }))

it('a write that hung during the healing may still meet its injected disk error', () =>
  play(3, async ({ cluster, dataLoss, settle }) => {
    const machine = cluster.machines.find((one) => one !== cluster.leader)
    const [state, stateMachine] = [machine?.liveState?.state, machine?.node?.internals?.machine]
    assert(machine !== undefined && state !== undefined && stateMachine !== undefined)
    machine.expectsDiskErrors = true
    cluster.world.after(3000, state.hang())
    state.failWrite(1, 'ENOSPC')
    dataLoss.begin()
    await dataLoss.awaitWrites()
    await dataLoss.pause()
    expect(await flushStates([stateMachine])).toBe(false)
    await settle()
  }))

it.each([
  { row: 'local', key: '0084', isAllowed: true },
  { row: 'replicated', key: '0184', isAllowed: false },
])('a verified node may still stop for a corrupt $row row: $isAllowed', async ({ key, isAllowed }) => {
  const run = play(3, async ({ cluster }) => {
    const [machine] = cluster.machines
    assert(machine !== undefined)
    machine.hadDataFault = true
    const message = `ALARM: The state on this disk is corrupt: the row ${key} fails its checksum.`
    cluster.reports.ended(machine, new Error(message))
  })
  await (isAllowed ? expect(run).resolves.toBeUndefined() : expect(run).rejects.toThrow('only for a reason'))
})

it.each([
  { voters: 3, isAllowed: true },
  { voters: 2, isAllowed: false },
])(
  'a clone of one of $voters voters excuses a broken invariant: $isAllowed',
  async ({ voters, isAllowed }) => {
    const run = play(voters, async (setting) => {
      const { machines, reports } = setting.cluster
      await incidents.get('a twin on a copy')?.(setting)
      assert(machines[0] !== undefined)
      reports.ended(
        machines[0],
        Object.assign(new Error('a term has one leader'), { name: 'InvariantError' }),
      )
    })
    await (isAllowed
      ? expect(run).resolves.toBeUndefined()
      : expect(run).rejects.toThrow('only for a reason'))
  },
)
