// Tests that an import refuses a real Redis replica that is cut off from its primary.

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

async function startRedis(keyCount: number) {
  const port = await freePorts(1)
  const args = ['--port', `${port}`, '--bind', '127.0.0.1', '--save', '']
  const child = spawn('redis-server', args, { cwd: await temporaryDirectory(), stdio: 'ignore' })
  onTestFinished(() => void child.kill('SIGKILL'))
  await once(child, 'spawn')
  await eventually(async () => expect(await isReachable(`http://127.0.0.1:${port}`)).toBe(true))
  const redis = new Redis({ host: '127.0.0.1', port })
  onTestFinished(() => redis.disconnect())
  await redis.mset(Object.fromEntries(Array.from({ length: keyCount }, (_, at) => [`k${at}`, ''])))
  const env = { TRIVET_ENDPOINTS: server.url, TRIVET_TOKEN: 'secret' }
  return {
    redis,
    cutOff: async () => redis.replicaof('127.0.0.1', await freePorts(1)),
    importAs: (user = '') => trivetHere(['import', `redis://${user}127.0.0.1:${port}`], { env }),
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
