// Tests the package `trivet-sdk` in each supported environment: Node 22, Bun, Deno, Jest, TypeScript with
// CommonJS, and Cloudflare's workerd.

import { globSync } from 'node:fs'
import { readdir, readFile, stat } from 'node:fs/promises'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { rolldown } from 'rolldown'
import { afterAll, beforeAll, beforeEach, describe, expect, it } from 'vitest'
import { connect } from '../../../src/sdk/index.ts'
import { secrets } from '../../support/bootstrap.ts'
import { FaultProxy } from '../../support/fault-proxy.ts'
import { freePorts } from '../../support/ports.ts'
import { startProcessCluster } from '../../support/process-cluster.ts'
import { caOf, nodeWith } from '../../support/tls-node.ts'
import { install, installNode, root, run, sdkUser, serve, writeFiles } from './sdk-user.ts'

const cwd = await sdkUser()
const cluster = await startProcessCluster({ nodes: 1, threads: 2, seconds: 120 })
afterAll(() => cluster[Symbol.asyncDispose]())
const connection = { endpoints: cluster.urls, token: cluster.token, timeout: '1m' }
const store = connect(connection).store('default')
beforeEach(async () => {
  await store.deleteRange({ all: true })
})

/** Source code that makes every kind of SDK call, on keys that begin with `id`. */
const exercise = `async function exercise(client, id) {
  const store = client.store('default')
  const changes = store.watch({ key: id + '/text' })
  await Promise.all([store.set(id + '/text', 'hello'), store.increment('visits')])
  let event
  for await (event of changes) if (event.type === 'set') break
  await store.set(id + '/large', await new Response('x'.repeat(2 ** 20)).arrayBuffer(), { expires: new Date(4e12) })
  const keys = []
  for await (const key of store.getKeys({ prefix: id + '/' })) keys.push(key)
  const sizes = (await store.getMany(keys)).map((value) => value.length)
  const refusal = await store.set(id + '/text', '', { ifAbsent: true }).catch((error) => error.code)
  const lock = await store.lock('job', { ttl: '10m' })
  await store.setJson('turns', ((await store.getJson('turns')) ?? 0) + 1)
  return [event.value.length, sizes, refusal, await lock.release()].join(' ')
}`
const exercised = '5 1048576,5 condition-failed true'

/** Source code that loads and uses every adapter. */
const adapters = `async function adapters(client, load) {
  const store = client.store('default')
  await new (await load('trivet-sdk/keyv')).KeyvTrivet(store).set('a/keyv', '')
  await (await load('trivet-sdk/unstorage')).trivetDriver({ store, base: '' }).setItemRaw('a/unstorage', Buffer.of(1))
  await new (await load('trivet-sdk/level')).TrivetLevel({ client, prefix: 'a/' }).put('level', 'v')
  const sessions = (await load('trivet-sdk/session')).fastifySessions({ store, prefix: 'a/' })
  await new Promise((done) => sessions.set('session', {}, done))
  await new (await load('trivet-sdk/rate-limiter')).RateLimiterTrivet({ storeClient: store, points: 1, duration: 600, keyPrefix: 'a/' }).consume('limiter')
  const pages = new ((await load('trivet-sdk/next')).pageCache({ store, prefix: 'a/', timeout: '1m' }))()
  await pages.set('next', null)
  await pages.get('next')
  const spin = await (await load('trivet-sdk/spin')).keyValue(client)['spin:key-value/key-value'].Store.open('default')
  let count = 0
  for await (const key of (await spin.getKeys())[0]) if (key.startsWith('a/')) count += 1
  return count + ' ' + (await load('trivet-sdk/mattermost')).AppClient.name
}`

const program = (load: string) => `${exercise}\n${adapters}
async function main() {
  const client = (await (${load})('trivet-sdk')).connect(${JSON.stringify(connection)})
  try {
    return [...(await Promise.all([exercise(client, 1), exercise(client, 2)])), await adapters(client, ${load})].join()
  } finally {
    await client.close()
  }
}\n`
const printed = `${exercised},${exercised},6 AppClient`

it('the SDK package has no dependencies, is under 2 MiB, includes types, and talks to a cluster', async () => {
  const modules = join(cwd, 'node_modules')
  expect((await readdir(modules)).filter((name) => !name.startsWith('.'))).toEqual(['trivet-sdk'])
  const files = await readdir(modules, { recursive: true, withFileTypes: true })
  const sizes = files.filter((file) => file.isFile()).map((file) => stat(join(file.parentPath, file.name)))
  const bytes = (await Promise.all(sizes)).reduce((sum, { size }) => sum + size, 0)
  process.stdout.write(`The installed SDK has ${bytes} bytes.\n`)
  // The bound is far above the size. It catches an accident, such as a packed server.
  expect(bytes).toBeLessThan(2 * 2 ** 20)
  expect(await readFile(join(modules, 'trivet-sdk/README.md'), 'utf8')).toContain("from 'trivet-sdk'")
  await writeFiles(cwd, {
    'typed.mts': `import { connect, type Store, type TrivetError } from 'trivet-sdk'
      export const open = (token: string): Promise<Store> => connect({ endpoints: ['http://n1'], token }).open('default')
      // @ts-expect-error: a wrong name is noticed, so the types are there.
      export const wrong = (error: TrivetError) => error.nothing`,
    'plain.mjs': `import { connect } from 'trivet-sdk'\n${exercise}
      await using client = connect(${JSON.stringify(connection)})
      console.log(await exercise(client, 1))`,
  })
  const flags = '--noEmit --strict --module nodenext --target esnext --lib esnext,dom'.split(' ')
  await run(join(root, 'node_modules/.bin/tsc'), [...flags, '--types', '', 'typed.mts'], { cwd })
  expect(await run(process.execPath, ['plain.mjs'], { cwd })).toBe(`${exercised}\n`)
})

describe('inside its hosts', () => {
  let node22: string
  beforeAll(async () => {
    await install(cwd, 'hosts')
    node22 = join(await installNode('22.12.0', join(cwd, 'node22')), 'node')
  }, 900_000)

  it.each(['(name) => import(name)', 'require'])(
    'the SDK package runs on Node 22, loaded by %s',
    async (load) => {
      await writeFiles(cwd, { 'program.js': `${program(load)}main().then(console.log)` })
      expect(await run(node22, ['--no-experimental-require-module', 'program.js'], { cwd })).toBe(
        `${printed}\n`,
      )
    },
  )

  it.each([
    { name: 'Bun', binary: '@oven/*/bin/bun', flags: ['--no-install'] },
    {
      name: 'Deno',
      binary: '@deno/*/deno',
      flags: ['run', '--allow-net=127.0.0.1', '--allow-read', '--allow-env'],
    },
  ])(
    'the SDK package runs on $name, even with lost responses and a private CA',
    async ({ binary, flags }) => {
      const proxy = await FaultProxy.start({ url: cluster.url('n1') })
      await using _proxy = { [Symbol.asyncDispose]: () => proxy.stop() }
      proxy.faults.push({ type: 'cutAfter' }, { type: 'cutBody' }, { type: 'cutBefore' })
      const secure = { endpoints: [await nodeWith('first')], token: secrets.admin, timeout: '1m' }
      const source = `${program('(name) => import(name)').replace(cluster.url('n1'), proxy.url)}console.log(await main())
      for (const ca of ${JSON.stringify([await caOf('first'), await caOf('second')])}) {
        const client = (await import('trivet-sdk')).connect({ ...${JSON.stringify(secure)}, ca })
        console.log(await client.store('default').increment('n').then(String, (error) => error.name))
        await client.close()
      }`
      await writeFiles(cwd, { 'program.mjs': source })
      const [file = binary] = globSync(join(cwd, 'node_modules', binary))
      const env = { DENO_DIR: join(cwd, 'cache'), DENO_NO_UPDATE_CHECK: '1', DO_NOT_TRACK: '1' }
      expect(await run(file, [...flags, 'program.mjs'], { cwd, env })).toBe(`${printed}\n1\nTrivetError\n`)
      expect([proxy.faults, await store.getJson('visits')]).toEqual([[], 2])
    },
  )

  it('the SDK package runs under Jest without any configuration', async () => {
    await writeFiles(cwd, {
      'sdk.test.js': `${program('require')}test('sdk', async () => expect(await main()).toBe('${printed}'), 200_000)`,
    })
    const report = await run(
      process.execPath,
      ['node_modules/jest/bin/jest.js', '--json', '--cacheDirectory', 'cache'],
      { cwd },
    )
    expect(JSON.parse(report)).toMatchObject({ success: true, numPassedTests: 1 })
  })

  it.each([
    { name: 'jest', args: ['node_modules/jest/bin/jest.js', '--json', '--cacheDirectory', 'cache'] },
    {
      name: 'vi',
      args: [join(root, 'node_modules/vitest/vitest.mjs'), 'run', '--globals', '--reporter=json'],
    },
  ])('the SDK package works under fake timers, and after them: $name', async ({ name, args }) => {
    await writeFiles(cwd, {
      'timers.test.js': `${exercise}
      const client = require('trivet-sdk').connect(${JSON.stringify(connection)})
      afterAll(() => client.close())
      test.each(['useFakeTimers', 'useRealTimers'])('%s', async (use) => {
        ${name}[use]()
        expect(await Promise.all([1, 2].map((id) => exercise(client, use + id)))).toEqual(Array(2).fill('${exercised}'))
      }, 60_000)`,
    })
    await run(process.execPath, [...args, `--outputFile=${name}.json`, 'timers.test.js'], { cwd })
    expect(JSON.parse(await readFile(join(cwd, `${name}.json`), 'utf8'))).toMatchObject({
      numPassedTests: 2,
    })
  })

  it.each(['commonjs', 'node16'])(
    'the SDK package compiles with TypeScript 5 and "module": "%s"',
    async (module) => {
      const names = ['keyv', 'unstorage', 'level', 'session', 'rate-limiter', 'next', 'spin', 'mattermost']
      await writeFiles(cwd, {
        'common.ts': `import { connect } from 'trivet-sdk'
        ${names.map((name, index) => `export * as adapter${index} from 'trivet-sdk/${name}'`).join('\n')}
        const store = connect(${JSON.stringify(connection)}).store('default')
        // @ts-expect-error: a wrong name is noticed, so the types are there.
        store.nothing
        store.increment('n').then((sum: bigint) => console.log(String(sum)))`,
      })
      const flags = `--strict --target es2016 --module ${module} --types node --skipDefaultLibCheck`.split(
        ' ',
      )
      await run(process.execPath, ['node_modules/typescript/bin/tsc', ...flags, 'common.ts'], { cwd })
      expect(await run(process.execPath, ['common.js'], { cwd })).toBe('1\n')
    },
  )

  it.each([
    { created: 'at the top of the module', date: '2026-06-01' },
    { created: 'in the first request', date: '2024-11-11' },
  ])(
    "one SDK client serves concurrent requests in Cloudflare's workerd: compatibility date $date, client created $created",
    async ({ created, date }) => {
      const proxy = await FaultProxy.start({ url: cluster.url('n1') })
      await using _proxy = { [Symbol.asyncDispose]: () => proxy.stop() }
      const { get, output } = await startWorker(
        date,
        `import { connect } from 'trivet-sdk'\n${exercise}
      const open = () => connect(${JSON.stringify({ ...connection, endpoints: [proxy.url], discover: date > '2026' })})
      let client = ${created.includes('module') ? 'open()' : 'undefined'}
      export default {
        async fetch(request) {
          const id = new URL(request.url).pathname.slice(1)
          if (id === '') return new Response()
          client ??= open()
          if (id !== 'abandon') return new Response(await exercise(client, id).catch((error) => error.stack))
          for (let n = 0; n < 600; n += 1) client.store('default').set('abandoned', '')
          return new Response()
        },
      }`,
      )
      for (const round of [0, 1]) {
        // These requests end with writes in flight: first while the session is opening, and then with all its
        // sequence numbers in use.
        for (const _ of [0, 1]) await get('abandon')
        proxy.faults.push({ type: 'cutAfter' }, { type: 'cutBody' }, { type: 'cutBefore' })
        const responses = await Promise.all(
          Array.from({ length: 20 }, (_, index) => get(`${round}-${index}`)),
        )
        expect(new Set(responses), output()).toEqual(new Set([exercised]))
      }
      expect([await store.getJson('visits'), await store.getJson('turns')]).toEqual([40, 40])
      expect(output()).not.toMatch(/different request/)
    },
  )
})

async function startWorker(date: string, source: string) {
  await writeFiles(cwd, { 'worker.mjs': source })
  const bundle = await rolldown({ input: join(cwd, 'worker.mjs'), platform: 'browser' })
  const address = `127.0.0.1:${await freePorts(1)}`
  await writeFiles(cwd, {
    'bundled.mjs': (await bundle.generate()).output[0].code,
    'worker.capnp': `using Workerd = import "/workerd/workerd.capnp";
      const main :Workerd.Worker = (modules = [(name = "main", esModule = embed "bundled.mjs")], compatibilityDate = "${date}", globalOutbound = "loopback");
      const config :Workerd.Config = (
        services = [(name = "main", worker = .main), (name = "loopback", network = (allow = ["127.0.0.1/32"]))],
        sockets = [(name = "http", address = "${address}", service = "main")],
      );`,
  })
  const workerd: string = createRequire(join(cwd, 'package.json'))('workerd').default
  const { output } = await serve(workerd, ['serve', '--verbose', 'worker.capnp'], {
    cwd,
    url: `http://${address}`,
  })
  return { output, get: async (path: string) => (await fetch(`http://${address}/${path}`)).text() }
}
