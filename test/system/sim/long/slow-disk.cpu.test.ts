// Tests nodes with slow or hanging disks in virtual time: when the leadership moves, to which node, and when
// it stays (rule 14).

import { describe, expect, it } from 'vitest'
import { TrivetError } from '../../../../src/protocol/errors.ts'
import { History } from '../../../../src/testing/linearizability/history.ts'
import type { Machine } from '../../../../src/testing/simulator/machine.ts'
import { World } from '../../../../src/testing/simulator/world.ts'
import { Cluster } from '../cluster.ts'
import { planOf } from '../plan.ts'

type Fixture = {
  readonly cluster: Cluster
  readonly leader: Machine
  readonly second: Machine
  readonly third: Machine
  /**
   * Writes through the third machine for `ms` milliseconds. Returns the latency of the last write, or
   * infinity if it failed.
   */
  readonly write: (ms: number) => Promise<number>
  /** The nodes that have become leader since the scenario began, one for each new term. */
  readonly successors: readonly string[]
}

/** Runs a scenario on three healthy nodes with the default timeouts. */
function play(scenario: (fixture: Fixture) => Promise<void>): Promise<void> {
  const world = new World(1)
  const timing = { heartbeatMs: 100, electionMs: 1000, delay: { min: 0, max: 1 } }
  const values = { largeBytes: 128, fullBytes: 65_536 }
  // Uses large log segments, because creating a segment takes several syncs and is rare in production.
  const sizes = { values, overlayBytes: 2 ** 20, segmentBytes: 2 ** 20 }
  const plan = { ...planOf(1), ...timing, ...sizes, nodes: 3, spares: 0 }
  const cluster = new Cluster(world, plan, new History(() => world.now))
  return new Promise((resolve, reject) => {
    // `World.run` must not be called from a promise callback.
    setImmediate(() => {
      let isOver = false
      void found(cluster)
        .then(scenario)
        .then(resolve, reject)
        .finally(() => {
          isOver = true
        })
      const { observer } = cluster
      const done = () => isOver || observer.violation !== undefined
      world.run({ deadline: 200_000, done, afterEvent: () => observer.checkAll() })
      if (!isOver) reject(new Error(JSON.stringify(observer.violation ?? 'The scene does not end')))
    })
  })
}

async function found(cluster: Cluster): Promise<Fixture> {
  const { world, machines } = cluster
  await cluster.begin()
  while (machines.some(({ node }) => node?.notReadyReasons().length !== 0)) await world.sleep(100)
  const { leader } = cluster
  const [second, third] = machines.filter((machine) => machine !== leader)
  if (leader === undefined || second === undefined || third === undefined) throw new Error('No leader')
  const write = async (ms: number) => {
    let took = 0
    for (const end = world.now + ms; world.now < end; await world.sleep(200)) {
      const begun = world.now
      try {
        await cluster.change(third.id, { type: 'set', key: 'k', value: 'v'.repeat(200) }, 5000)
        took = world.now - begun
      } catch (error) {
        if (!(error instanceof TrivetError)) throw error
        took = Number.POSITIVE_INFINITY
      }
    }
    return took
  }
  await write(1000)
  const successors: string[] = []
  cluster.listenToLogs(({ id, node }, sentence) => {
    if (sentence === 'role' && node?.status?.role === 'leader') successors.push(id)
  })
  return { cluster, leader, second, third, write, successors }
}

function delay(ms: number, ...machines: readonly Machine[]): void {
  for (const machine of machines) machine.syncDelayMs = { log: ms, state: ms }
}

function alarms({ node }: Machine): string | undefined {
  return node
    ?.cluster()
    .members.find(({ self }) => self)
    ?.alarms.join()
}

describe('a leader with an unhealthy disk', () => {
  it.each([
    { part: 'log', log: 700, state: 700 },
    { part: 'log', log: 80, state: 0 },
    { part: 'state', log: 0, state: 400 },
  ])(
    "a leader transfers leadership when its disk is much slower than its followers' (log $log ms, state $state ms)",
    ({ part, log, state }) =>
      play(async ({ leader, second, write, successors }) => {
        leader.syncDelayMs = { log, state }
        expect(await write(14_000)).toBeLessThan(50)
        expect(successors).toHaveLength(1)
        expect(alarms(leader)).toMatch(
          new RegExp(`^its disk is slow: a write of the ${part}|not answered for a second`),
        )
        expect([leader, second].map(({ node }) => node?.metrics().isDiskSlow)).toEqual([true, false])
        expect(alarms(second)).toBe('')
        delay(0, leader)
        await write(4000)
        expect(alarms(leader)).toBe('')
        expect(successors).toHaveLength(1)
      }),
  )

  it.each(['LevelDB', 'value files'])(
    'transfers leadership when writes to its database hang, even though writes to its Raft log still work: %s (rule 14)',
    (what) =>
      play(async ({ leader, write, successors }) => {
        const release =
          what === 'LevelDB' ? leader.liveState?.state.hang() : leader.disk.hang('sync', { path: '.values' })
        await write(4500)
        expect(successors).toHaveLength(1)
        expect(alarms(leader)).toMatch(/^its disk is slow: a write of the state/)
        expect(await write(7000)).toBeLessThan(50)
        expect(leader.node?.notReadyReasons()).toEqual([
          'the disk has not answered a write of the state for 10 s',
        ])
        release?.()
        await write(1500)
        expect(leader.node?.notReadyReasons()).toEqual([])
        expect(alarms(leader)).toBe('')
      }),
  )

  it.each([
    ['is slow', (leader: Machine) => delay(300, leader)],
    ['has a hung log', (leader: Machine) => leader.disk.hang('write')],
    ['has a hung state', (leader: Machine) => leader.liveState?.state.hang()],
    ['stops', (leader: Machine) => leader.node?.stop()],
  ])(
    'never hands leadership to a follower whose database writes hang, whatever makes the leader step down: %s (rule 14)',
    (_, fault) =>
      play(async ({ leader, second, third, write, successors }) => {
        second.liveState?.state.hang()
        await write(4500)
        void fault(leader)
        await write(8000)
        expect(successors).toEqual([third.id])
      }),
  )

  it('a leader whose log writes hang transfers leadership even to a slow follower', () =>
    play(async ({ cluster, leader, write, successors }) => {
      delay(300, ...cluster.machines)
      await write(3000)
      leader.disk.hang('write')
      expect(await write(10_000)).toBeLessThan(2000)
      expect(successors).toHaveLength(1)
    }))

  it('transfers leadership when its database writes hang, even if its followers report no disk latency', () =>
    play(async ({ leader, second, third, write, successors }) => {
      second.reportsSpeed = false
      third.reportsSpeed = false
      await write(1500)
      leader.liveState?.state.hang()
      await write(8000)
      expect(successors).toEqual([])
      expect(await write(4000)).toBeLessThan(50)
      expect(successors).toHaveLength(1)
    }))
})

describe('a cluster with slow disks', () => {
  it.each([100, 700, 1500])(
    'the leader stays when all disks become equally slow and then fast again (%i ms) (rule 14)',
    (ms) =>
      play(async ({ cluster, leader, write, successors }) => {
        delay(ms, ...cluster.machines)
        await write(15_000)
        expect(cluster.leader?.id).toBe(leader.id)
        delay(0, ...cluster.machines)
        expect(await write(6000)).toBeLessThan(50)
        expect(successors).toEqual([])
      }),
  )

  it.each([
    ['all logs hang', ({ cluster }: Fixture) => cluster.machines.map(({ disk }) => disk.hang('write'))],
    [
      'all states hang',
      ({ cluster }: Fixture) => cluster.machines.map(({ liveState }) => liveState?.state.hang()),
    ],
    [
      'the logs of the followers hang',
      ({ second, third }: Fixture) => [second, third].map(({ disk }) => disk.hang('write')),
    ],
  ])('the leader keeps its leadership if no follower has a working disk to take over with: %s', (_, hang) =>
    play(async (scenario) => {
      const releases = hang(scenario)
      await scenario.write(12_000)
      for (const release of releases) release?.()
      expect(await scenario.write(3000)).toBeLessThan(50)
      expect(scenario.successors).toEqual([])
    }),
  )

  it('the leader keeps its leadership if the other disks are too slow to complete an election', () =>
    play(async ({ cluster, leader, second, write, successors }) => {
      delay(1500, leader, second)
      await write(15_000)
      expect(cluster.leader?.id).toBe(leader.id)
      expect(successors).toEqual([])
    }))

  it('the leader stays when its disk is slow for only two seconds', () =>
    play(async ({ leader, write, successors }) => {
      delay(200, leader)
      await write(2000)
      delay(0, leader)
      await write(4000)
      expect(successors).toEqual([])
    }))

  it('the leader stays when its event loop is busy but its disk is fast', () =>
    play(async ({ cluster, leader, write, successors }) => {
      cluster.listen((from, { type }) => {
        if (from !== leader.peer || type !== 'append' || leader.process.isFrozen) return
        leader.process.freeze()
        cluster.world.after(300, () => leader.process.thaw())
      })
      expect(await write(10_000)).toBeGreaterThan(300)
      expect(successors).toEqual([])
      expect(alarms(leader)).toBe('')
    }))

  it("if every node's disk turns slow as soon as that node leads, leadership stops moving after each node has led once", () =>
    play(async ({ cluster, write, successors }) => {
      for (let second = 0; second < 30; second++) {
        for (const machine of cluster.machines) delay(machine === cluster.leader ? 100 : 0, machine)
        await write(1000)
      }
      expect(successors).toHaveLength(2)
    }))
})
