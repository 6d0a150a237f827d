// Offers a whole node more writes than it can apply, from callers that do not wait for their answers (rule 22).
// Virtual time has no limit of its own, so apply gets a fixed time for each key.

import { expect, it, vi } from 'vitest'
import { connect, type TrivetError } from '../../../src/sdk/index.ts'
import { StateMachine } from '../../../src/store/state-machine.ts'
import { type Cluster, simulate } from '../../../src/testing/index.ts'

type Outcome = 'done' | 'refused' | 'unknown'

function sleep(ms: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, ms))
}

async function withCapacity(
  keysPerSecond: number,
  test: (cluster: Cluster, stallApply: (ms: number) => void) => Promise<void>,
): Promise<void> {
  let stall: Promise<void> | undefined
  const { apply } = StateMachine.prototype
  using _slowApply = vi.spyOn(StateMachine.prototype, 'apply').mockImplementation(async function (
    this: StateMachine,
    entries,
    isAwaited,
  ) {
    await stall
    const allCommands = []
    for (const entry of entries) {
      const commands = await apply.call(this, [entry], isAwaited)
      const keys = commands.reduce(
        (sum, { outcome }) => sum + ('results' in outcome ? outcome.results.length : 1),
        0,
      )
      await sleep((1000 * keys) / keysPerSecond)
      allCommands.push(...commands)
    }
    return allCommands
  })
  const tokens = [{ name: 'other', stores: ['default'] }]
  await simulate({ seed: 1, nodes: 1, tokens, timeout: '10m' }, (cluster) =>
    test(cluster, (ms) => {
      stall = sleep(ms)
    }),
  )
}

function put(
  { endpoints, token }: Cluster,
  key: string,
  secret = token,
  signal: AbortSignal | null = null,
): Promise<Response> {
  const request = { method: 'PUT', body: 'v', headers: { authorization: `Bearer ${secret}` }, signal }
  return fetch(`${endpoints[0]}/v1/stores/default/keys/${key}`, request)
}

async function outcomeOf(response: Response): Promise<Outcome> {
  await response.text()
  return response.ok ? 'done' : response.status === 429 ? 'refused' : 'unknown'
}

async function offer(
  { perSecond, seconds }: { perSecond: number; seconds: number },
  call: (n: number) => Promise<Outcome>,
): Promise<Outcome[]> {
  const calls: Promise<Outcome>[] = []
  for (let ms = 100; ms <= 1000 * seconds; ms += 100) {
    while (calls.length < (perSecond * ms) / 1000) calls.push(call(calls.length))
    await sleep(100)
  }
  return Promise.all(calls)
}

function shareInSecondHalf(outcomes: readonly Outcome[], outcome: Outcome): number {
  const half = outcomes.slice(outcomes.length / 2)
  return half.filter((one) => one === outcome).length / half.length
}

it('at twice the capacity, only the excess of plain writes fails, and it has no effect', () =>
  withCapacity(150, async (cluster) => {
    const [flood, others] = await Promise.all([
      offer({ perSecond: 300, seconds: 10 }, (n) => put(cluster, `flood/${n}`).then(outcomeOf)),
      offer({ perSecond: 2, seconds: 10 }, () => put(cluster, 'k', cluster.tokens['other']).then(outcomeOf)),
    ])
    expect(new Set(others)).toEqual(new Set(['done']))
    expect(flood).not.toContain('unknown')
    expect(shareInSecondHalf(flood, 'done')).toBeGreaterThan(0.4)
    const keys = await Array.fromAsync(cluster.client().store('default').getKeys({ prefix: 'flood/' }))
    expect(keys).toEqual(flood.flatMap((outcome, n) => (outcome === 'done' ? `flood/${n}` : [])).sort())
  }))

it('a burst of plain writes that fits into their timeout succeeds', () =>
  withCapacity(150, async (cluster) => {
    const burst = await offer({ perSecond: 300, seconds: 3 }, (n) => put(cluster, `${n}`).then(outcomeOf))
    expect(new Set(burst)).toEqual(new Set(['done']))
  }))

it('bursts with retries do not keep a team limited after its flood', () =>
  withCapacity(150, async (cluster) => {
    await offer({ perSecond: 300, seconds: 7 }, (n) => put(cluster, `flood/${n}`).then(outcomeOf))
    const refusedBursts = new Set<number>()
    for (const burst of [0, 1, 2, 3]) {
      const writes = Array.from({ length: 450 }, async (_, n) => {
        for (let attempt = 0; attempt < 3; attempt++) {
          if ((await put(cluster, `${n}`).then(outcomeOf)) === 'done') return
          refusedBursts.add(burst)
          await sleep(1000)
        }
      })
      await Promise.all([sleep(4500), ...writes])
    }
    expect([...refusedBursts].filter((burst) => burst > 0)).toEqual([])
  }))

it('stalls of apply that fit into the timeout fail no plain write', () =>
  withCapacity(1000, async (cluster, stallApply) => {
    for (const stallMs of [3000, 4000]) {
      stallApply(stallMs)
      const writes = await offer({ perSecond: 100, seconds: 5 }, (n) => put(cluster, `${n}`).then(outcomeOf))
      expect(new Set(writes)).toEqual(new Set(['done']))
    }
  }))

it('a client that hangs up during a stall makes no other write fail', () =>
  withCapacity(1000, async (cluster, stallApply) => {
    stallApply(3500)
    const hangUp = new AbortController()
    setTimeout(() => hangUp.abort(), 1000)
    const [writes] = await Promise.all([
      offer({ perSecond: 100, seconds: 5 }, (n) => put(cluster, `${n}`).then(outcomeOf)),
      expect(put(cluster, 'impatient', cluster.token, hangUp.signal)).rejects.toThrow(),
    ])
    expect(new Set(writes)).toEqual(new Set(['done']))
  }))

it('at twice the capacity, clients of the SDK get most of it, and few outcomes are unknown', () =>
  withCapacity(3000, async ({ endpoints, token }) => {
    await using client = connect({ endpoints, token })
    const outcomes = await offer({ perSecond: 12, seconds: 16 }, (n) =>
      client
        .store('default')
        .setMany(Array.from({ length: 500 }, (_, key) => [`${n}/${key}`, 'v'] as const))
        .then(
          () => 'done',
          ({ outcome }: TrivetError) => (outcome === 'none' ? 'refused' : 'unknown'),
        ),
    )
    expect(shareInSecondHalf(outcomes, 'done')).toBeGreaterThan(0.35)
    expect(shareInSecondHalf(outcomes, 'unknown')).toBeLessThan(0.05)
  }))

it('`Server-Timing` counts the wait behind an earlier write once, as `apply`', () =>
  withCapacity(50, async (cluster) => {
    const earlier = cluster
      .client()
      .store('default')
      .setMany(Array.from({ length: 100 }, (_, key) => [`${key}`, 'v'] as const))
    await sleep(400)
    const timing = (await put(cluster, 'k')).headers.get('server-timing') ?? ''
    await earlier
    expect([...timing.matchAll(/(\w+);dur=\d{3}/g)].map(([, phase]) => phase)).toEqual(['apply'])
  }))
