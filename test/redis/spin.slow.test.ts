// Tests the commands of Spin's Redis store, on a connection whose user name ends in `+spin`.

import { afterAll, beforeAll, beforeEach, expect, it, onTestFinished, vi } from 'vitest'
import { secrets } from '../support/bootstrap.ts'
import type { FakeNode } from '../support/fake-node.ts'
import { textOf } from '../support/manual-blocks.ts'
import { type RespClient, startNode, startTrivet, type TestServer } from '../support/resp-client.ts'

let node: FakeNode
let server: TestServer
let spin: RespClient
let other: RespClient

beforeAll(async () => {
  node = await startNode()
  server = await startTrivet(node, 0)
})

afterAll(async () => {
  await server.close()
  await node.close()
})

beforeEach(async () => {
  spin = await server.open('default+spin')
  other = await server.open('default')
  await other.pipeline(['FLUSHDB', 'MSET m1 one m2 two'])
})

it('for a client of the Spin framework, KEYS acts as a multi-get, and only KEYS * lists the keys', async () => {
  expect(await spin.pipeline(['KEYS m1', 'KEYS none', 'KEYS m?', 'KEYS * m2', 'KEYS *'])).toEqual([
    ['*', '$m1', '$one'],
    ['*', '$none', 'null$'],
    ['*', '$m?', 'null$'],
    ['*', '$*', 'null$', '$m2', '$two'],
    ['*', '$m1', '$m2'],
  ])
  expect(await other.send('KEYS m?')).toEqual(['*', '$m1', '$m2'])
})

it('SCAN returns all keys in one page to a client of the Spin framework, but paginates for other clients', async () => {
  const keys = Array.from({ length: 1300 }, (_, n) => `k${n}`).sort()
  await other.send(['MSET', ...keys.flatMap((key) => [key, 'v'])])
  const all = [...keys, 'm1', 'm2'].map((key) => `$${key}`)
  expect(await spin.send('SCAN 0')).toEqual(['*', '$0', ['*', ...all]])
  expect((await other.send('SCAN 0'))[1]).not.toBe('$0')
})

it('SCAN fails with an error, instead of truncating, if the keys for a client of the Spin framework exceed 64 MiB', async () => {
  const keys = Array.from({ length: 250 }, (_, n) => String(n).padEnd(4096, '.'))
  await other.send(['MSET', ...keys.flatMap((key) => [key, 'v'])])
  // The mock repeats the first page forever, because 64 MiB of real keys would take seconds to write.
  const page = await node.state.list({ store: 'default', limit: 1000, maxBytes: 2 ** 22 })
  await other.send(['MSET', ...Array.from({ length: 1200 }, (_, n) => [`k${n}`, 'v']).flat()])
  const endless = vi.spyOn(node.state, 'openRead').mockResolvedValue({
    revision: page.revision,
    async *pages() {
      for (;;) yield [...page.items]
    },
    close: async () => {},
  })
  onTestFinished(() => endless.mockRestore())
  expect(await spin.send('SCAN 0')).toMatch(
    /^-UNSUPPORTED A listing for Spin must take at most 67108864 bytes/,
  )
})

it("the Spin framework's variant of KEYS stays active after SELECT, and ends after an AUTH whose user name lacks +spin", async () => {
  await spin.send('SELECT 1')
  expect(await spin.send('KEYS m1')).toEqual(['*', '$m1', 'null$'])
  await spin.pipeline(['SELECT 0', `AUTH default ${secrets.admin}`])
  expect(await spin.send('KEYS m1')).toEqual(['*', '$m1'])
})

it.each(['none+spin', 'default+spin+spin', 'default+other'])(
  'AUTH refuses a user name with an unknown store or an invalid suffix: %s',
  async (user) => {
    await expect(server.open(user)).rejects.toThrow('WRONGPASS')
  },
)

it('a WATCH/MULTI/EXEC from a client of the Spin framework may wait over ten seconds to commit, but other writes may not', async () => {
  const execute = vi.spyOn(node, 'execute')
  onTestFinished(() => execute.mockRestore())
  async function waitsLong(client: RespClient, requests: readonly string[]): Promise<boolean> {
    execute.mockClear()
    await client.pipeline(requests)
    const deadline = execute.mock.lastCall?.[1].deadline
    expect(deadline).toBeDefined()
    return Number(deadline) > performance.now() + 10_000
  }
  const swap = ['WATCH m1', 'MULTI', 'SET m1 new', 'EXEC']
  expect(await waitsLong(spin, swap)).toBe(true)
  expect(await waitsLong(spin, ['MSET m1 a m2 b'])).toBe(false)
  expect(await waitsLong(other, swap)).toBe(false)
})

it.each(['before', 'after'])(
  "the manual's retry after cas-failed applies a change once, if the swap in doubt arrives %s another writer's",
  async (order) => {
    const start = textOf(
      'docs/spin-and-mattermost.md',
      'A swap reports `cas-failed`, but was written',
      'json',
    )
    await other.send(['SET', 'account', start])
    const read = async (client: RespClient) => JSON.parse(String(await client.send('GET account')).slice(1))
    /** Follows the manual up to the swap's EXEC. Returns false if the change is applied already. */
    async function prepareSwap(client: RespClient, id: string): Promise<boolean> {
      await client.send('WATCH account')
      const { balance, applied } = await read(client)
      if (applied.includes(id)) return false
      await client.send('MULTI')
      await client.send([
        'SET',
        'account',
        JSON.stringify({ balance: balance + 5, applied: [...applied, id] }),
      ])
      return true
    }
    /** Ignores the reply to each swap, as if Spin had reported `cas-failed`. */
    async function pay(id: string): Promise<void> {
      const client = await server.open('default+spin')
      while (await prepareSwap(client, id)) await client.send('EXEC')
    }
    await prepareSwap(spin, 'first')
    if (order === 'before') await spin.send('EXEC')
    await pay('second')
    await Promise.all(['first', 'third', 'fourth'].map(pay))
    if (order === 'after') await spin.send('EXEC')
    expect((await read(other)).balance).toBe(JSON.parse(start).balance + 20)
  },
)
