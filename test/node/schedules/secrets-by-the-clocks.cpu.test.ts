// A secret is refused once the clocks are past the expiry that it was given, although no node has counted that
// time (rule 23).

import { setTimeout as delay } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { createService } from '../../../src/service/service.ts'
import { hashSecret } from '../../../src/service/tokens.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { token as admin, type SimulatedCluster } from '../../support/simulated-cluster.ts'
import { set } from '../../support/state-fixtures.ts'
import { inVirtualTime } from '../../support/virtual-time.ts'
import { hasKey, hour, minute, setClocks, startAgedCluster, writeExpiring } from './clock-steps.ts'
import { soon, startNodes, unlessRefused } from './steps.ts'

const hash = hashSecret('the secret of a job')

const query = {
  token: hash,
  store: 'default',
  prefixes: [],
  keys: [],
  values: false,
  start: { type: 'now' },
} as const

async function startWithToken(): Promise<SimulatedCluster> {
  const cluster = await startAgedCluster()
  const principal = { type: 'component', grants: [{ store: 'default', access: 'read-write' }] } as const
  const minted = { name: 'job', hash, principal, ttl: hour }
  await cluster.node('n1').execute({ type: 'mintToken', token: admin, minted }, soon())
  return cluster
}

/** Whether each node accepts the token for the first linearizable read that it answers. */
function acceptsReads(cluster: SimulatedCluster, ids = cluster.ids): Promise<boolean[]> {
  return Promise.all(
    ids.map(async (id) => {
      const node = cluster.node(id)
      const read = () => unlessRefused(node.barrier(soon()).then(() => ({ token: node.state.token(hash) })))
      return (await eventually(`a read at ${id}`, read, 60, 1)).token !== undefined
    }),
  )
}

async function acceptsWrite(cluster: SimulatedCluster): Promise<boolean> {
  const { outcome } = await cluster.node('n1').execute(set('key', 'v', { token: hash }), soon())
  return outcome.type === 'set'
}

it(
  'a token is refused while most clocks are past its expiry, and works again when they are corrected (rule 23)',
  inVirtualTime(async () => {
    await using cluster = await startWithToken()
    await writeExpiring(cluster, 'lock', hour)
    setClocks(cluster, 8 * hour, ['n2'])
    await delay(3000)
    expect([await acceptsWrite(cluster), ...(await acceptsReads(cluster))]).toEqual([true, true, true, true])
    setClocks(cluster, 8 * hour)
    await delay(1100)
    expect([...(await acceptsReads(cluster)), await acceptsWrite(cluster)]).toEqual([
      false,
      false,
      false,
      false,
    ])
    expect(await hasKey(cluster, 'n1', 'lock')).toBe(true)
    await delay(10_000)
    setClocks(cluster, 0)
    await delay(1100)
    expect([...(await acceptsReads(cluster)), await acceptsWrite(cluster)]).toEqual([true, true, true, true])
  }),
)

it(
  "a new leader's first reads refuse a token that has ended in a night which nobody has counted (rule 23)",
  inVirtualTime(async () => {
    await using cluster = await startWithToken()
    // For n3 the night is a pause of its virtual machine. It has a count, so the new leader does not ask the clocks.
    await cluster.crash('n1', 'n2')
    setClocks(cluster, 8 * hour)
    await startNodes(cluster, 'n1')
    expect(await acceptsReads(cluster, ['n1', 'n3'])).toEqual([false, false])
  }),
)

it(
  'a watch ends when the clocks are past the expiry of its token (rule 23)',
  inVirtualTime(async () => {
    await using cluster = await startWithToken()
    const stream = await cluster.node('n1').watch(query)
    setClocks(cluster, 8 * hour)
    await delay(3000)
    await cluster.set('n1', 'secret', 'v')
    const events = (await Array.fromAsync(stream)).flat()
    expect(events.map(({ type }) => type).filter((type) => type !== 'progress')).toEqual(['revoked'])
  }),
)

it(
  'an idle cluster ends the stale reads and watches of a token that expires after a step of the clocks (rule 23)',
  inVirtualTime(async () => {
    await using cluster = await startWithToken()
    const node = cluster.node('n1')
    const events = Array.fromAsync(await node.watch(query))
    setClocks(cluster, hour - 10_000)
    await delay(9500)
    expect(node.state.token(hash)).toBeDefined()
    await delay(3000)
    expect(node.state.token(hash)).toBeUndefined()
    expect((await Promise.race([events, delay(1, [])])).flat().at(-1)).toEqual({ type: 'revoked' })
    const { lastApplied } = node.state
    await delay(minute / 2)
    expect(node.state.lastApplied, 'one entry is enough').toBe(lastApplied)
  }),
)

it(
  'a read refuses a token at its wall time, before the log has an entry of that time (rule 23)',
  inVirtualTime(async () => {
    await using cluster = await startWithToken()
    setClocks(cluster, hour - 10_000)
    await delay(9990)
    expect(await acceptsReads(cluster, ['n1'])).toEqual([true])
    await delay(20)
    expect(await acceptsReads(cluster, ['n1'])).toEqual([false])
  }),
)

it(
  'a login gets a new secret after half of the TTL, whatever the offset is (rule 23)',
  inVirtualTime(async () => {
    await using cluster = await startAgedCluster()
    const node = cluster.node('n1')
    const grants = [{ store: 'default', access: 'read-write' }] as const
    const minted = { name: 'web', hash, principal: { type: 'component', grants, mint: true } } as const
    await node.execute({ type: 'mintToken', token: admin, minted }, soon())
    setClocks(cluster, 8 * hour)
    const service = createService({ node, limits: { keyBytes: 4096, valueBytes: 1024 } })
    const isNewAfter = async (ms: number) => {
      await delay(ms)
      return (await service.admin.logIn({ minter: 'web', name: 'web:ann', grants, ttl: 20_000 }, soon()))
        .isNew
    }
    expect([await isNewAfter(3000), await isNewAfter(9000), await isNewAfter(2000)]).toEqual([
      true,
      false,
      true,
    ])
  }),
)

it(
  'an idle cluster ends the stale reads of a replaced secret that was given between steps of the clocks (rule 23)',
  inVirtualTime(async () => {
    await using cluster = await startWithToken()
    const node = cluster.node('n1')
    setClocks(cluster, 5 * minute)
    await delay(3000)
    const rotation = { name: 'job', hash: hashSecret('the next secret'), overlap: 20 * minute }
    await node.execute({ type: 'rotateToken', token: admin, ...rotation }, soon())
    setClocks(cluster, 15 * minute)
    await delay(3000)
    setClocks(cluster, 25 * minute - 13_000)
    await delay(9500)
    expect(node.state.token(hash)).toBeDefined()
    await delay(3000)
    expect(node.state.token(hash)).toBeUndefined()
  }),
)
