// Every interface of a real node takes and shows wall times, after its clock has been corrected (rule 23).

import { setTimeout as delay } from 'node:timers/promises'
import { Redis } from 'ioredis'
import { expect, it } from 'vitest'
import { clientOf, createProcessCluster } from '../../support/process-cluster.ts'
import { falseClocksFlag, setFalseClocks } from './clock-control.ts'

const hour = 3_600_000

it.each([
  { startedAheadMs: 24 * hour, threads: 2 },
  { startedAheadMs: -24 * hour, threads: 0 },
])(
  'a node that has started $startedAheadMs ms ahead shows right times: $threads threads (rule 23)',
  async ({ startedAheadMs, threads }) => {
    await using cluster = await createProcessCluster({ nodes: 1, threads })
    cluster.nodeFlags = [falseClocksFlag({ uptime: 0, wall: startedAheadMs })]
    cluster.start('n1', '--redis', `127.0.0.1:${cluster.node('n1').redisPort}`)
    await cluster.ready()
    await using client = clientOf(cluster)
    await client.updateStore('default', { history: '30d' })
    const store = client.store('default')
    await store.set('first', 'v')
    await setFalseClocks(cluster, { uptime: 0, wall: 0 })
    const redis = new Redis({
      host: '127.0.0.1',
      port: cluster.node('n1').redisPort,
      password: cluster.token,
    })
    using _ = { [Symbol.dispose]: () => redis.disconnect() }
    const call = async (path: string, body?: object) =>
      (
        await cluster.fetch(
          'n1',
          path,
          body && {
            method: 'POST',
            headers: { 'content-type': 'application/json' },
            body: JSON.stringify(body),
          },
        )
      ).text()

    const soon = new Date(Date.now() + hour)
    await store.set('fixed', 'old', { expires: soon })
    await redis.set('by-redis', 'v', 'PXAT', soon.getTime())
    const exactTimes = [
      (await store.getEntry('fixed'))?.expires,
      (await store.getEntry('by-redis'))?.expires,
      new Date(await redis.pexpiretime('fixed')),
    ]
    expect(exactTimes).toEqual([soon, soon, soon])

    const restored = { key: 'restored', value: '', contentType: 'text/plain', expires: soon }
    await call('/v1/stores/default/restore', { keys: [restored] })
    expect((await store.getEntry('restored'))?.expires).toEqual(soon)

    await delay(1100)
    const between = new Date()
    await delay(1100)
    expect(await store.getText('fixed', { at: between })).toBe('old')
    await store.set('fixed', 'new')
    await store.revert({ key: 'fixed', to: between })
    expect([await store.getText('fixed'), (await store.getEntry('fixed'))?.expires]).toEqual(['old', soon])

    const events = store.watch({ prefix: 'first' })
    await store.delete('first')
    let watch = ''
    for await (const event of events) {
      watch = JSON.stringify(event)
      if (event.type === 'delete') break
    }
    const { lease } = JSON.parse(await call('/v1/leases', { ttl: '1h' }))
    const responses = {
      watch,
      listing: await call('/v1/stores/default/keys'),
      transaction: await call('/v1/transactions', {
        // biome-ignore lint/suspicious/noThenProperty: it is the name of a transaction's branch
        then: [{ op: 'touch', store: 'default', key: 'fixed', ttl: '1h' }],
      }),
      history: await call('/v1/stores/default/history?prefix=fixed'),
      future: await call(`/v1/stores/default/keys/fixed?at=2100-01-01T00:00:00Z`),
      mint: await call('/v1/tokens', {
        name: 'job',
        ttl: '1h',
        stores: [{ store: 'default', access: 'read' }],
      }),
      rotation: await call('/v1/tokens/job/rotate', { overlap: '1h' }),
      tokens: await call('/v1/tokens'),
      audit: await call('/v1/audit?since=1m&action=token-rotate'),
      auditLines: cluster
        .output('n1')
        .split('\n')
        .filter((line) => line.includes('token-rotate'))
        .join(),
      lease: await call(`/v1/leases/${lease}`),
      renewal: await call(`/v1/leases/${lease}/renew`, {}),
      me: await call('/v1/me'),
      redisTime: new Date(1000 * Number((await redis.time())[0])).toISOString(),
      luaTime: new Date(1000 * Number(await redis.eval("return redis.call('TIME')[1]", 0))).toISOString(),
      pttl: new Date(Date.now() + (await redis.pttl('fixed'))).toISOString(),
    }
    for (const [name, text] of Object.entries(responses)) {
      const times = text.match(/\d{4}-\d\d-\d\dT[\d:.]+Z/g) ?? []
      expect(times, `${name}: ${text}`).not.toEqual([])
      for (const time of times)
        expect(Math.abs(Date.parse(time) - Date.now()), `${name}: ${text}`).toBeLessThan(2 * hour)
    }
  },
)
