// Tests that an import from a real Redis server refuses to leave out keys, and refuses a replica that is cut off.

import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { Redis } from 'ioredis'
import { expect, it, onTestFinished } from 'vitest'
import { isReachable } from '../../../src/cli/server/ports.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { trivetHere } from '../../support/cli-in-process.ts'
import { temporaryDirectory } from '../../support/cli-process.ts'
import { fakeStore } from '../../support/fake-cluster.ts'
import { freePorts } from '../../support/ports.ts'

const { server, client } = await fakeStore()
const failed = (text: string) => ({ status: 1, stderr: expect.stringContaining(text) })

async function startRedis(keyCount: number, settings: readonly string[] = []) {
  const port = await freePorts(1)
  const args = ['--port', `${port}`, '--bind', '127.0.0.1', '--save', '', ...settings]
  const child = spawn('redis-server', args, { cwd: await temporaryDirectory(), stdio: 'ignore' })
  onTestFinished(() => void child.kill('SIGKILL'))
  await once(child, 'spawn')
  await eventually(async () => expect(await isReachable(`http://127.0.0.1:${port}`)).toBe(true))
  const redis = new Redis({ host: '127.0.0.1', port })
  onTestFinished(() => redis.disconnect())
  if (keyCount > 0)
    await redis.mset(Object.fromEntries(Array.from({ length: keyCount }, (_, at) => [`k${at}`, ''])))
  const env = { TRIVET_ENDPOINTS: server.url, TRIVET_TOKEN: 'secret' }
  return {
    redis,
    cutOff: async () => redis.replicaof('127.0.0.1', await freePorts(1)),
    importAs: (user = '', tail = '/0') =>
      trivetHere(`import redis://${user}127.0.0.1:${port}${tail}`.split(' '), { env }),
  }
}

it('refuses a replica that is cut off, and names a way on that works', async () => {
  const { redis, cutOff, importAs } = await startRedis(1)
  await redis.call('ACL', 'SETUSER', 'reader', 'on', '>word', '~*', '+@read')
  await cutOff()
  expect(await importAs()).toMatchObject(failed('send REPLICAOF NO ONE'))
  expect(await importAs('reader:word@')).toMatchObject(failed('Allow INFO'))
  await redis.config('SET', 'replica-serve-stale-data', 'no')
  expect(await importAs()).toMatchObject(failed('send REPLICAOF NO ONE'))
  expect(await client.store('default').exists('k0')).toBe(false)
  await redis.replicaof('NO', 'ONE')
  for (const user of ['', 'reader:word@'])
    expect(await importAs(user)).toMatchObject({ status: 0, stdout: 'set 1 key in default\n' })
})

it('writes nothing if it would leave out a key, and names all that --allow-loss then accepts', async () => {
  const { redis, importAs } = await startRedis(2500)
  await client.store('default').deleteRange({ all: true })
  await redis.multi().hset('h', 'a', 1).select(3).set('other', 1).exec()
  const loss = '1 key of the type hash, 1 key in database 3 ('
  for (const tail of ['', ' --dry-run']) expect(await importAs('', tail)).toMatchObject(failed(loss))
  expect(await importAs()).toMatchObject(failed('1 key of the type hash: pass --allow-loss'))
  expect((await client.store('default').count()).count).toBe(0)
  expect(await importAs('', '/3')).toMatchObject({ status: 0, stderr: '' })
  expect(await importAs('', ' --allow-loss')).toEqual({
    status: 0,
    stdout: 'set 2500 keys in default; skipped: 1 hash\n',
    stderr: expect.stringContaining(loss),
  })
})

it('needs a database in the URL only if others have keys, or Redis does not tell', async () => {
  const { redis, importAs } = await startRedis(1)
  await redis.call('ACL', 'SETUSER', 'reader', 'on', '>word', '~*', '+@read')
  expect(await importAs('', '')).toMatchObject({ status: 0, stderr: '' })
  expect(await importAs('reader:word@', '')).toMatchObject(failed('such as /0'))
})

it('needs --allow-loss for a Redis Cluster only if it has other primaries, or Redis does not tell', async () => {
  const startPrimary = async () => {
    const busPort = `${await freePorts(1)}`
    return { busPort, ...(await startRedis(0, ['--cluster-enabled', 'yes', '--cluster-port', busPort])) }
  }
  const { redis, importAs } = await startPrimary()
  await redis.call('ACL', 'SETUSER', 'reader', 'on', '>word', '~*', '+@read')
  expect(await importAs()).toMatchObject({ status: 0, stderr: '' })
  expect(await importAs('reader:word@')).toMatchObject(failed('the other primaries'))
  const other = await startPrimary()
  await redis.call('CLUSTER', 'MEET', '127.0.0.1', `${other.redis.options.port}`, other.busPort)
  for (const node of [redis, other.redis])
    await eventually(async () => expect(String(await node.cluster('NODES')).match(/master/g)).toHaveLength(2))
  expect(await importAs()).toMatchObject(failed('the other primaries'))
  expect(await importAs('', ' --allow-loss')).toMatchObject({ status: 0 })
  await other.redis.call('CLUSTER', 'REPLICATE', await redis.cluster('MYID'))
  await eventually(async () => expect(await redis.cluster('NODES')).toContain('slave'), { seconds: 30 })
  expect(await importAs()).toMatchObject({ status: 0, stderr: '' })
})

it('fails if the replica is cut off during the import', async () => {
  const { cutOff, importAs } = await startRedis(1500)
  const { promise: until, resolve } = Promise.withResolvers<void>()
  server.faults.push({ type: 'stalled', until, on: ({ path }) => path === '/v1/batch' })
  const imported = importAs()
  await eventually(() => expect(server.faults).toEqual([]), { seconds: 30 })
  await cutOff()
  resolve()
  expect(await imported).toMatchObject(failed('cut off'))
})
