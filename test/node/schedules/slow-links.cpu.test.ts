// Tests whole nodes on thin and distant links: when the leadership moves, and when it stays (rule 14).

import { setTimeout as delay } from 'node:timers/promises'
import { describe, expect, it } from 'vitest'
import { SimulatedCluster } from '../../support/simulated-cluster.ts'
import { inVirtualTime } from '../../support/virtual-time.ts'

async function startScene(nodes: number) {
  const bootstrapRecord = { heartbeatMs: 200, valueBytes: 2 ** 20 }
  const cluster = await SimulatedCluster.start({ seed: 1, nodes, electionMs: 1000, bootstrapRecord })
  const leader = await cluster.leader()
  const others = cluster.ids.filter((id) => id !== leader)
  const term = () => Math.max(...cluster.ids.map((id) => cluster.node(id).status?.term ?? 0))
  const firstTerm = term()
  /** The directed links that begin or end at one of `ids`. */
  const linksOf = (ids: readonly string[], direction = 'both') =>
    cluster.ids
      .flatMap((from) => cluster.ids.map((to) => ({ from, to })))
      .filter(
        ({ from, to }) =>
          (direction !== 'in' && ids.includes(from)) || (direction !== 'out' && ids.includes(to)),
      )
      .map(({ from, to }) => [cluster.machine(from).peer, cluster.machine(to).peer] as const)
  return {
    cluster,
    leader,
    others,
    follower: others[0] ?? leader,
    newTerms: () => term() - firstTerm,
    findings: (at: string) =>
      cluster
        .node(at)
        .diagnosis()
        .map(({ problem, members }) => `${problem} ${members}`),
    throttle(ids: readonly string[], bytesPerSecond: number, direction?: string) {
      for (const link of linksOf(ids, direction)) cluster.network.throttle(...link, bytesPerSecond)
    },
    slowDown(ids: readonly string[], ms: number) {
      for (const link of linksOf(ids)) cluster.network.slowDown(...link, ms)
    },
    /** Writes at a steady rate. Returns when the last write began that failed or took half a second. */
    async write(ms: number, { bytes = 16_000, everyMs = 200, at = others } = {}) {
      const begun = performance.now()
      const writes: Promise<number>[] = []
      for (; performance.now() - begun < ms; await delay(everyMs)) {
        const sentAt = performance.now()
        const write = cluster.set(at[writes.length % at.length] ?? leader, 'k', 'v'.repeat(bytes), 500)
        writes.push(
          write.then(
            () => 0,
            () => sentAt - begun,
          ),
        )
      }
      return Math.max(...(await Promise.all(writes)))
    },
  }
}

function play(run: (scene: Awaited<ReturnType<typeof startScene>>) => Promise<void>, nodes = 3) {
  return inVirtualTime(async () => {
    const scene = await startScene(nodes)
    await using _ = scene.cluster
    await run(scene)
  })()
}

describe('a member with slow links (rule 14)', () => {
  it.each([
    { nodes: 3, rate: 30_000, direction: 'both', bytes: 16_000 },
    { nodes: 5, rate: 30_000, direction: 'both', bytes: 16_000 },
    { nodes: 3, rate: 8000, direction: 'both', bytes: 4000 },
    { nodes: 3, rate: 30_000, direction: 'out', bytes: 16_000 },
    { nodes: 3, rate: 20_000, direction: 'in', bytes: 16_000 },
    { nodes: 3, rate: 500_000, direction: 'both', bytes: 2 ** 20, everyMs: 1000 },
  ])('gives up the leadership, and is named: %j', ({ nodes, rate, direction, ...load }) =>
    play(async ({ cluster, leader, follower, throttle, write, newTerms, findings }) => {
      throttle([leader], rate, direction)
      expect(await write(15_000, load)).toBeLessThan(12_000)
      expect(await cluster.leader()).not.toBe(leader)
      expect(newTerms()).toBeLessThanOrEqual(2)
      // A follower sends little, so a thin way out no longer slows it.
      expect(findings(follower)).toEqual(direction === 'out' ? [] : [`links-slow ${leader}`])
    }, nodes),
  )

  it('gives up the leadership although a large entry is still arriving, if other links are much better', () =>
    play(async ({ cluster, leader, throttle, write }) => {
      throttle(cluster.ids, 1_000_000)
      throttle([leader], 40_000)
      await write(30, { bytes: 2 ** 20, everyMs: 10, at: [leader] })
      expect(await write(14_000, { bytes: 10 })).toBeLessThan(10_000)
      expect(await cluster.leader()).not.toBe(leader)
    }))

  it('is replaced by its followers if its own messages come too late for a handover', () =>
    play(async ({ cluster, leader, slowDown, write }) => {
      const writing = write(14_000, { bytes: 10 })
      // The delay grows in small steps, so that no election timeout ends.
      for (let ms = 150; ms < 15_000; ms += 150, await delay(100)) slowDown([leader], ms)
      expect(await writing).toBeLessThan(8000)
      expect(await cluster.leader()).not.toBe(leader)
    }))

  it('gives up the leadership if it alone is very distant', () =>
    play(async ({ leader, slowDown, write, newTerms }) => {
      slowDown([leader], 300)
      expect(await write(12_000, { bytes: 10 })).toBeLessThan(10_000)
      expect(newTerms()).toBe(1)
    }))

  it('hands over to the voter that an operator names, although that voter lacks entries', () =>
    play(async ({ cluster, leader, others, follower, throttle, write }) => {
      await delay(4000)
      throttle([leader], 30_000)
      await write(500, { everyMs: 20, at: [leader] })
      await cluster.node(follower).transferLeadership(others[1] ?? '', { deadline: performance.now() + 3000 })
      expect(await cluster.leader()).toBe(others[1])
    }))

  it('hands over only once if a follower is slow too', () =>
    play(async ({ leader, follower, others, throttle, write, newTerms }) => {
      throttle([leader, follower], 20_000)
      expect(await write(14_000, { at: others.slice(1) })).toBeLessThan(10_000)
      expect(newTerms()).toBe(1)
    }, 5))

  it("costs an operator's request at most one leader if all links are thin", () =>
    play(async ({ cluster, follower, throttle, write, newTerms }) => {
      throttle(cluster.ids, 60_000)
      const writing = write(22_000)
      await delay(8000)
      const transfer = cluster
        .node(follower)
        .transferLeadership(follower, { deadline: performance.now() + 14_000 })
      await Promise.allSettled([transfer, writing])
      expect(newTerms()).toBeLessThanOrEqual(3)
    }))

  it('is not followed after it has stepped down, although its entries keep arriving', () =>
    play(async ({ cluster, leader, others, throttle, write }) => {
      throttle([leader], 30_000)
      await write(600, { everyMs: 10, at: [leader] })
      for (const id of others) cluster.cutOneWay(id, leader)
      await delay(1200)
      cluster.network.heal()
      expect(await write(6000, { bytes: 10 })).toBeLessThan(4000)
      expect(await cluster.leader()).not.toBe(leader)
    }))

  it('is named as a follower until it has recovered, and a transfer to it deposes nobody', () =>
    play(async ({ cluster, leader, follower, throttle, write, newTerms, findings }) => {
      throttle([follower], 30_000)
      expect(await write(6000, { at: [leader] })).toBe(0)
      expect(findings(leader)).toEqual([`links-slow ${follower}`])
      const signs = [follower, leader].map((id) => [
        cluster.node(id).condition.isSlow,
        cluster.node(id).metrics().areLinksSlow,
      ])
      expect(signs.flat()).toEqual([true, true, false, false])
      const transfer = cluster
        .node(leader)
        .transferLeadership(follower, { deadline: performance.now() + 1500 })
      await expect(transfer).rejects.toMatchObject({ code: 'deadline-exceeded' })
      await delay(15_000)
      expect(findings(leader)).toEqual([])
      expect(newTerms()).toBe(0)
    }))
})

describe('the leader stays (rule 14)', () => {
  it.each([
    { others: 30_000, own: 30_000, bytes: 16_000 },
    { others: 200_000, own: 100_000, bytes: 40_000 },
    { others: 140_000, own: 140_000, bytes: 2 ** 20, everyMs: 6100 },
    { others: 500_000, own: 500_000, bytes: 2 ** 20, everyMs: 1500 },
  ])('if the other links are about as thin: %j', ({ others, own, ...load }) =>
    play(async ({ cluster, leader, throttle, write, newTerms, findings }) => {
      throttle(cluster.ids, others)
      throttle([leader], own)
      expect(await write(20_000, load)).toBeGreaterThan(18_000)
      expect([newTerms(), findings(leader)]).toEqual([0, []])
    }),
  )

  it('if a large entry is still arriving at only one follower', () =>
    play(async ({ cluster, leader, follower, throttle, write, newTerms }) => {
      throttle(cluster.ids, 140_000)
      throttle([follower], 20_000)
      await write(18_000, { bytes: 2 ** 20, everyMs: 9000, at: [leader] })
      expect(newTerms()).toBe(0)
    }))

  it('while its heartbeats wait behind large entries, but not when nothing arrives any more', () =>
    play(async ({ cluster, leader, others, throttle, write, newTerms }) => {
      await delay(4000)
      throttle(cluster.ids, 400_000)
      await write(30, { bytes: 2 ** 20, everyMs: 10, at: [leader] })
      for (const id of others)
        cluster.network.slowDown(cluster.machine(leader).peer, cluster.machine(id).peer, 3000, 'control')
      await delay(5000)
      expect([newTerms(), cluster.node(leader).status?.role]).toEqual([0, 'leader'])
      await delay(6000)
      for (const id of others) cluster.cutOneWay(leader, id)
      await delay(5000)
      expect(cluster.node(leader).status?.role).not.toBe('leader')
    }))

  it('if two of four followers have thin links', () =>
    play(async ({ leader, others, throttle, write, newTerms, findings }) => {
      const slow = others.slice(0, 2)
      throttle(slow, 30_000)
      expect(await write(10_000, { at: [leader] })).toBe(0)
      expect([newTerms(), findings(leader)]).toEqual([0, slow.map((id) => `links-slow ${id}`)])
    }, 5))

  it('if all members are equally distant', () =>
    play(async ({ cluster, leader, slowDown, write, newTerms, findings }) => {
      slowDown(cluster.ids, 230)
      await write(15_000, { bytes: 10 })
      expect([newTerms(), findings(leader)]).toEqual([0, []])
    }))

  it('if its links are slow for only two seconds', () =>
    play(async ({ cluster, leader, slowDown, write, newTerms }) => {
      slowDown([leader], 300)
      await write(2000, { bytes: 10 })
      cluster.network.heal()
      await write(6000, { bytes: 10 })
      expect(newTerms()).toBe(0)
    }))

  it('if its event loop is busy', () =>
    play(async ({ cluster, leader, slowDown, write, newTerms, findings }) => {
      slowDown(cluster.ids, 20)
      const writing = write(15_000, { bytes: 10 })
      for (let turn = 0; turn < 25; turn++, await delay(15)) {
        cluster.machine(leader).process.freeze()
        await delay(600)
        cluster.machine(leader).process.thaw()
      }
      await writing
      expect([newTerms(), findings(leader)]).toEqual([0, []])
    }))

  it('ever longer, if every member turns slow when it leads', () =>
    play(async ({ cluster, slowDown, write, newTerms }) => {
      for (let turn = 0; turn < 58; turn++) {
        slowDown(cluster.ids, 0)
        slowDown([await cluster.leader()], 350)
        await write(1, { bytes: 10, everyMs: 3000 })
      }
      expect(newTerms()).toBe(3)
    }))
})

it.each([0, 500])('statuses do not keep a leader whom nobody hears (cut after %i ms)', (ms) =>
  play(async ({ cluster, leader, others }) => {
    await delay(3000 + ms)
    // Otherwise a new term would depose the leader.
    cluster.partition(others.slice(0, 1), others.slice(1))
    for (const id of others) cluster.cutOneWay(leader, id)
    await delay(1100)
    expect(cluster.node(leader).status?.role).not.toBe('leader')
  }),
)

it('a cluster sends probes only while it is written to', () =>
  play(async ({ cluster, leader, slowDown, write }) => {
    await delay(3000)
    const probed = new Set<string>()
    cluster.network.change({ tap: (_, to, { type }) => type === 'linkProbe' && probed.add(to) })
    await delay(3000)
    expect(probed.size).toBe(0)
    slowDown([leader], 300)
    await write(6000, { bytes: 10 })
    expect(probed.size).toBe(3)
  }))
