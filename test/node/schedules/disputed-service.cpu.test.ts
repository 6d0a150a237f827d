// What a node serves while its state is disputed, and when it serves again (rule 9).
// `test/system/integration/disputed-calls.cluster.test.ts` tries each protocol on real processes.

import { setTimeout as delay } from 'node:timers/promises'
import { expect, it } from 'vitest'
import type { Node } from '../../../src/node/node.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { inVirtualTime } from '../../support/virtual-time.ts'
import { soon, unlessRefused } from './steps.ts'
import { right, WrongStateCluster, wrong } from './wrong-state.ts'

const refusal = { code: 'not-ready', detail: expect.stringContaining('serves only stale reads') }

/** n2 is wrong, and n3 is down. `kB` of writes come first. */
async function startInDispute({ kB = 0, seed = 1 } = {}): Promise<WrongStateCluster> {
  const nodes = await WrongStateCluster.start({ seed })
  await nodes.down('n3')
  if (kB > 0) await nodes.fill(kB)
  await nodes.garble('n2')
  await delay(4000)
  return nodes
}

/** Whether the node offers its wrong value to linearizable calls. */
async function servesWrongValue(nodes: WrongStateCluster, id: string): Promise<boolean> {
  return !nodes.cluster.node(id).condition.isDisputed && (await nodes.valueAt(id)) === wrong
}

it(
  'both sides of a dispute refuse writes, logins and watches without effect, until the third voter decides',
  inVirtualTime(async () => {
    await using nodes = await startInDispute()
    const { cluster } = nodes
    const login = { minter: 'login', name: 'user' } as Parameters<Node['logIn']>[0]
    const query = { store: 'default' } as Parameters<Node['watch']>[0]
    for (const id of ['n1', 'n2']) {
      const node = cluster.node(id)
      await expect(cluster.set(id, 'balance', 'refused')).rejects.toMatchObject(refusal)
      await expect(node.logIn(login, soon())).rejects.toMatchObject(refusal)
      // Redis's notifications authorize their watch as a stale read, so only the node can refuse it.
      expect(() => node.watch(query)).toThrow('serves only stale reads')
      expect(node.notReadyReport()?.finding).toMatchObject({ problem: 'states-differ', members: [id] })
      expect(node.diagnosis().map(({ summary }) => summary)).toContain('n3 is down or cut off.')
    }
    await nodes.up('n3')
    await cluster.ready()
    for (const id of cluster.ids) expect(await cluster.get(id, 'balance')).toBe(right)
  }),
)

it(
  'a write that waits while a dispute begins has an unknown outcome',
  inVirtualTime(async () => {
    await using nodes = await WrongStateCluster.start()
    const { cluster } = nodes
    await nodes.down('n3')
    await nodes.lead('n1')
    await nodes.garble('n2')
    const machine = cluster.node('n2').internals?.machine
    if (machine === undefined) throw new Error('n2 has no state')
    const apply = machine.apply.bind(machine)
    machine.apply = async (...parameters) => {
      await eventually('the dispute', () => cluster.node('n2').condition.isDisputed)
      return apply(...parameters)
    }
    // The digests of the garbled entry need 200 ms to be written.
    await delay(250)
    await expect(cluster.set('n2', 'balance', 'late', 10_000)).rejects.toMatchObject({
      code: 'outcome-unknown',
    })
    expect(await nodes.valueAt('n1')).toBe('late')
  }),
)

it(
  'a disputed leader declines the scripts of other nodes, even one that it has evaluated',
  inVirtualTime(async () => {
    await using nodes = await startInDispute()
    await nodes.lead('n2')
    const leader = nodes.cluster.node('n2')
    const script = { token: '', store: 'default' }
    const reply = new Uint8Array()
    leader.addEvaluator(
      ({ id }) =>
        void leader.finishEvaluation(id, [{ ...script, type: 'writeSet', expected: [], steps: [], reply }]),
    )
    // The replica sends the script as a node does that knows of no dispute.
    const result = await nodes.cluster
      .node('n1')
      .internals?.replica.execute(
        { ...script, type: 'evaluate', keys: [], holdMs: 100, isExclusive: false, request: reply },
        soon(),
      )
    expect(result?.outcome).toEqual({ type: 'done' })
  }),
)

it.each([1, 2, 3, 4, 5, 6])(
  'a wrong state is never served between its dispute and its repair: seed %i',
  (seed) =>
    inVirtualTime(async () => {
      await using nodes = await startInDispute({ seed })
      await nodes.down('n2')
      await nodes.up('n3')
      await nodes.fill(4)
      // n2 hears of the majority before it has applied as far, so it cannot compare yet.
      nodes.cluster.network.change({ delay: { min: 200, max: 400 } })
      await nodes.up('n2')
      for (let step = 0; step < 500; step++) {
        expect(await servesWrongValue(nodes, 'n2')).toBe(false)
        await delay(20)
      }
      expect(await nodes.valueAt('n2')).toBe(right)
    })(),
)

it(
  'a copy of a disputed state is never served, even after a restart without its source',
  inVirtualTime(async () => {
    await using nodes = await startInDispute({ kB: 90 })
    await nodes.down('n1')
    await nodes.up('n3')
    for (let step = 0; step < 1400; step++) {
      expect(await servesWrongValue(nodes, 'n3')).toBe(false)
      await delay(50)
    }
    await nodes.down('n2')
    await nodes.down('n3')
    await nodes.up('n3')
    await eventually('its state', async () => (await nodes.valueAt('n3')) === wrong)
    expect(await servesWrongValue(nodes, 'n3')).toBe(false)
  }),
)

it.each([1, 2, 3, 4, 5, 6])('the right voters serve without a pause beside a wrong one: seed %i', (seed) =>
  inVirtualTime(async () => {
    await using nodes = await WrongStateCluster.start({ seed })
    const { cluster } = nodes
    await nodes.lead('n1')
    // After its restart, n3 sends its digests at other moments than n2.
    await nodes.down('n3')
    await delay(seed * 150)
    await nodes.up('n3')
    await cluster.ready()
    await nodes.garble('n2')
    for (let step = 0; step < 30; step++) {
      for (const id of ['n1', 'n3'])
        expect(await unlessRefused(cluster.set(id, 'key', 'v')), id).toBeDefined()
      await delay(250)
    }
    expect(await nodes.valueAt('n2')).toBe(right)
  })(),
)

it(
  'a dispute waits only three seconds for a running voter that does not decide it',
  inVirtualTime(async () => {
    await using nodes = await WrongStateCluster.start()
    const { cluster } = nodes
    await nodes.lead('n1')
    const machine = cluster.node('n3').internals?.machine
    if (machine === undefined) throw new Error('n3 has no state')
    const apply = machine.apply.bind(machine)
    const release = Promise.withResolvers<void>()
    machine.apply = (...parameters) => release.promise.then(() => apply(...parameters))
    await nodes.garble('n2')
    await eventually('the alarm', () => nodes.alarmsOf('n2').length > 0)
    expect(await servesWrongValue(nodes, 'n2')).toBe(true)
    await delay(3000)
    expect(await servesWrongValue(nodes, 'n2')).toBe(false)
    release.resolve()
    await cluster.ready()
    expect(await cluster.get('n2', 'balance')).toBe(right)
  }),
)

it(
  'a state that a majority contradicts is not served while its repair waits for a leader',
  inVirtualTime(async () => {
    await using nodes = await WrongStateCluster.start({ voters: 5 })
    await nodes.lead('n1')
    await nodes.garble('n2')
    await nodes.down('n2', 'stop')
    nodes.cluster.partition(['n1'], ['n2'])
    await delay(2000)
    await nodes.up('n2')
    await delay(4000)
    expect([await nodes.valueAt('n2'), nodes.alarmsOf('n2')]).toEqual([wrong, []])
    await expect(nodes.cluster.set('n2', 'key', 'v')).rejects.toMatchObject(refusal)
  }),
)
