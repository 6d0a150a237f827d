// Sends small requests that ask a real node for gigabytes. The node must stay below the memory limit of
// deploy/kubernetes, and release its memory budget afterwards.

import { readFileSync } from 'node:fs'
import { Redis } from 'ioredis'
import { expect, it, onTestFinished } from 'vitest'
import { eventually } from '../../../src/testing/eventually.ts'
import { freePorts } from '../../support/ports.ts'
import { createProcessCluster } from '../../support/process-cluster.ts'

const store = '/v1/stores/default'
const value = Buffer.alloc(4_000_000, 7)

function ownMebibytes(pid: number): number {
  return Number(/RssAnon:\s*(\d+)/.exec(readFileSync(`/proc/${pid}/status`, 'latin1'))?.[1]) / 1024
}

/** Reads and discards a response body, which must have at least `min` bytes. */
async function expectBytes(response: Response, min: number): Promise<void> {
  expect(response.status).toBe(200)
  let bytes = 0
  for await (const chunk of response.body ?? []) {
    bytes += chunk.length
    if (bytes >= min) break
  }
  expect(bytes).toBeGreaterThanOrEqual(min)
}

function times<T>(count: number, make: (n: number) => Promise<T>): Promise<T[]> {
  return Promise.all(Array.from({ length: count }, (_, n) => make(n)))
}

it('a node serves many readers of large values in less than 1 GiB of memory (rule 25)', async () => {
  await using cluster = await createProcessCluster({ nodes: 1 })
  const port = await freePorts(1)
  cluster.start('n1', '--redis', `127.0.0.1:${port}`)
  await cluster.ready()
  const ask = (path: string, init: RequestInit = {}) =>
    cluster.fetch('n1', path, {
      ...init,
      signal: AbortSignal.timeout(200_000),
      headers: { 'trivet-timeout': '60s', 'content-type': 'application/json' },
    })
  const names = Array.from({ length: 34 }, (_, n) => `k${n}`)
  for (const name of names)
    expect((await ask(`${store}/keys/${name}`, { method: 'PUT', body: value })).status).toBe(201)
  const redis = new Redis({ port, password: cluster.token })
  onTestFinished(() => redis.disconnect())
  let peak = 0
  const sampler = setInterval(() => {
    if (cluster.process('n1').exitCode === null)
      peak = Math.max(peak, ownMebibytes(cluster.process('n1').pid))
  }, 10)
  using _ = { [Symbol.dispose]: () => clearInterval(sampler) }

  await times(300, async () => await expectBytes(await ask(`${store}/keys/k0`), value.length))
  await times(50, async () => await expectBytes(await ask(`${store}/keys?values=true`), value.length))
  const gets = JSON.stringify(names.slice(0, 20).map((key) => ({ op: 'get', store: 'default', key })))
  await times(6, async (n) => {
    const [path, field] = n % 2 === 0 ? ['/v1/batch', 'operations'] : ['/v1/transactions', 'then']
    await expectBytes(await ask(path, { method: 'POST', body: `{"${field}":${gets}}` }), 20 * value.length)
  })
  const watches = await times(300, () => ask(`${store}/watch?key=watched&values=true`))
  await redis.set('watched', value.subarray(0, 1_000_000))
  await Promise.all(watches.map((response) => expectBytes(response, 1_000_000)))
  await times(100, async (n) => expect((await redis.getBuffer(`k${n % 34}`))?.equals(value)).toBe(true))
  await expect(redis.mget(names)).rejects.toThrow('at most 134217728 bytes')
  // This block names all keys but uses only one value, and only used values count against the budget.
  expect(await redis.multi().strlen('k0').del(names).exec()).toEqual([
    [null, value.length],
    [null, 34],
  ])

  expect(peak).toBeLessThan(1024)
  const reserved = async () =>
    (await (await ask('/metrics')).text()).match(
      /^trivet_queue_size\{queue="(answers|bodies|watch events)".* 0$/gm,
    )
  await eventually(async () => expect(await reserved()).toHaveLength(3))
})
