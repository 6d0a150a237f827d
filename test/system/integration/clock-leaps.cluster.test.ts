// Tests which readings of a real node move the log time (rule 23). `false-clocks.ts` changes them.

import { expect, it } from 'vitest'
import { eventually } from '../../../src/testing/eventually.ts'
import { clientOf, createProcessCluster } from '../../support/process-cluster.ts'
import { falseClocksFlag, setFalseClocks } from './clock-control.ts'

const hours = 3_600_000

it('a leap of the uptime or of the wall clock expires nothing, but a suspension does (rule 23)', async () => {
  await using cluster = await createProcessCluster({ nodes: 1 })
  cluster.nodeFlags = [falseClocksFlag({ uptime: 0, wall: 0 })]
  cluster.start('n1')
  await cluster.ready()
  await using client = clientOf(cluster)
  const store = client.store('default')

  const keysAfter = async (ahead: { uptime: number; wall: number }) => {
    await setFalseClocks(cluster, ahead)
    // A node checks for a suspension only every 100 ms, so wait until its own time has passed that.
    await store.set('pause', '', { ttl: 300 })
    await eventually(async () => expect(await store.exists('pause')).toBe(false))
    return Array.fromAsync(store.getKeys())
  }

  await store.set('day', '', { ttl: '1d' })
  await store.set('hour', '', { ttl: '1h' })
  expect(await keysAfter({ uptime: 720 * hours, wall: 0 })).toEqual(['day', 'hour'])
  expect(await keysAfter({ uptime: 0, wall: 0 })).toEqual(['day', 'hour'])
  expect(await keysAfter({ uptime: 0, wall: 720 * hours })).toEqual(['day', 'hour'])
  expect(await keysAfter({ uptime: 0, wall: -720 * hours })).toEqual(['day', 'hour'])
  expect(await keysAfter({ uptime: 0, wall: 0 })).toEqual(['day', 'hour'])
  expect(await keysAfter({ uptime: 0, wall: -8 * hours })).toEqual(['day', 'hour'])
  // Both readings advance by eight hours. The wall clock is then right, so only the suspension can count.
  expect(await keysAfter({ uptime: 8 * hours, wall: 0 })).toEqual(['day'])
})
