// Tests that KEYS and DBSIZE read one revision, and the slot that such a read takes.

import { expect, it, onTestFinished } from 'vitest'
import { Budget } from '../../../src/budget/budget.ts'
import { RedisServer } from '../../../src/redis/server.ts'
import { createService } from '../../../src/service/service.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { secrets } from '../../support/bootstrap.ts'
import { hashOf } from '../../support/fake-node.ts'
import { listeningLogger } from '../../support/http-client.ts'
import { RespClient, startNode, startTrivet } from '../../support/resp-client.ts'

const MiB = 2 ** 20
const fill = (count: number) => ['MSET', ...Array.from({ length: count }, (_, n) => [`m${n}`, '']).flat()]

it.each([
  { prefixes: [''], keyCount: 5000 },
  { prefixes: ['a', 'm', 'z'], keyCount: 5000 },
  { prefixes: ['a', 'm', 'z'], keyCount: 5 },
])(
  'KEYS and DBSIZE find a key exactly once while another client renames it: %j',
  async ({ prefixes, keyCount }) => {
    const node = await startNode()
    const server = await startTrivet(node, 2)
    onTestFinished(async () => {
      await server.close()
      await node.close()
    })
    const secret = 'a-secret-for-some-prefixes-0123456789'
    const grants = prefixes.map(
      (prefix) => ({ store: 'default', access: 'read', ...(prefix && { prefix }) }) as const,
    )
    const minted = { name: 'lister', hash: hashOf(secret), principal: { type: 'component', grants } } as const
    await node.apply({ type: 'mintToken', token: hashOf(secrets.admin), minted })
    const [renamer, lister] = [await server.open(), await server.open('default', secret)]
    await renamer.pipeline([fill(keyCount), 'SET a 1'])
    let isListing = true
    const renaming = (async () => {
      while (isListing)
        for (const line of ['RENAME a z', 'RENAME z a']) expect(await renamer.send(line)).toBe('+OK')
    })()
    const counts = new Set<string>()
    for (let round = 0; round < 30; round++) {
      const [keys = [], size] = await lister.pipeline(['KEYS ?', 'DBSIZE'])
      counts.add(`${keys.length - 1} of ${size}`)
    }
    isListing = false
    await renaming
    expect([...counts]).toEqual([`1 of :${keyCount + 1}`])
  },
)

it('only a KEYS of more than one page waits for a slot, which it frees even if its client hangs up', async () => {
  const node = await startNode()
  const budget = new Budget({
    limits: {
      keyStreams: { capacity: 1, share: 1 },
      answers: { capacity: 16 * MiB, share: 16 * MiB, overdraft: 0 },
    },
  })
  const service = createService({ node, budget, limits: { keyBytes: 4096, valueBytes: 4096 } })
  const server = await RedisServer.create({ service, logger: listeningLogger() })
  await server.listen({ host: '127.0.0.1', port: 0 })
  onTestFinished(async () => {
    await server.close()
    await node.close()
  })
  const [client, waiting, leaving] = [
    new RespClient(server.port),
    new RespClient(server.port),
    new RespClient(server.port),
  ]
  for (const one of [client, waiting, leaving]) await one.send(`AUTH ${secrets.admin}`)
  const slot = budget.keyStreams.reservation(hashOf(secrets.admin))
  slot.forceResize(1)
  await client.send(fill(1200))
  expect(await client.send('KEYS *')).toHaveLength(1201)
  await client.send(fill(1201))
  const listing = waiting.send('KEYS *')
  // The scans begin later and take longer, but need no slot.
  expect(
    await Promise.race([listing, client.pipeline(Array(10).fill('SCAN 0 COUNT 5000')).then(() => 'waits')]),
  ).toBe('waits')
  slot.forceResize(0)
  expect(await listing).toHaveLength(1202)

  await client.send(fill(50_000))
  // This leaves too little memory for the reply, so the listing stops halfway.
  budget.answers.reservation('').forceResize(12 * MiB)
  void leaving.send('KEYS *')
  await eventually(() => expect(budget.keyStreams.queueLevel.size).toBe(1))
  leaving.socket.resetAndDestroy()
  await eventually(() =>
    expect([budget.keyStreams.queueLevel.size, budget.answers.queueLevel.size]).toEqual([0, 12 * MiB]),
  )
})
