import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { expect, it } from 'vitest'
import { reloadWarnings } from '../../../src/cli/server/reload-warnings.ts'
import { loadConfig } from '../../../src/node/config/config.ts'
import { temporaryDirectory } from '../../support/cli-process.ts'

it('a SIGHUP names each changed setting that needs a restart, and no other', async () => {
  const path = join(await temporaryDirectory(), 'cluster.yml')
  const load = async (settings: object) => {
    const nodes = { n1: { http: 'http://127.0.0.1:7001', p2p: '/ip4/127.0.0.1/tcp/7101', data: 'n1' } }
    await writeFile(path, JSON.stringify({ cluster: 'shop', secret: 'ab'.repeat(32), nodes, ...settings }))
    return loadConfig(path, {})
  }
  const started = await load({})
  const namesAfter = async (settings: object) =>
    reloadWarnings('n1', { started, current: await load(settings) }).map((warning) => warning.split(' ')[0])
  expect(await namesAfter({ log: { level: 'debug' }, stores: { default: { history: '1h' } } })).toEqual([])
  expect(
    await namesAfter({
      http: { cors: { origins: ['https://shop.example'] } },
      threads: 1,
      listen: { redis: '127.0.0.1:6379' },
    }),
  ).toEqual(['http.cors.origins', 'threads', 'nodes.n1.listen.redis'])
})
