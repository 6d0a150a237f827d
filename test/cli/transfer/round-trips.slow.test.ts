// Tests that random store contents survive an export, a backup and a revert. The commands run in this
// process.

import { writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { expect, it, onTestFinished, vi } from 'vitest'
import { run } from '../../../src/cli/program.ts'
import { connect } from '../../../src/sdk/index.ts'
import { maxExpiryTime } from '../../../src/store/model/bounds.ts'
import type { Operation } from '../../../src/store/model/commands.ts'
import { asWallTime } from '../../../src/store/model/times.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { Random } from '../../../src/testing/simulator/random.ts'
import { temporaryDirectory } from '../../support/cli-process.ts'
import { hashOf } from '../../support/fake-node.ts'
import { startRestCluster } from '../../support/rest-cluster.ts'

const token = 'admin-secret-of-the-tests-0123456789'
const valueBytes = 70_000

/**
 * Starts an empty cluster. `trivet` runs a command and resolves with its errors, and `printed` collects the
 * output of all commands.
 */
async function setUp(seed: number) {
  const tokens = [{ name: 'admin', hash: hashOf(token), principal: { type: 'admin' } as const }]
  const bootstrapRecord = { stores: [{ name: 'default' }], tokens, valueBytes }
  const cluster = await startRestCluster({ seed, nodes: 1, bootstrapRecord, api: { threads: 0 } })
  const client = connect({ endpoints: [cluster.next()], token, timeout: '60s' })
  const printed: string[] = []
  vi.stubEnv('TRIVET_TOKEN', token)
  for (const stream of [process.stdout, process.stderr]) {
    vi.spyOn(stream, 'write').mockImplementation((text: unknown, done?: unknown) => {
      if (typeof done === 'function') done()
      return printed.push(String(text)) > 0
    })
  }
  onTestFinished(async () => {
    vi.restoreAllMocks()
    vi.unstubAllEnvs()
    await client.close()
    await cluster[Symbol.asyncDispose]()
  })
  const trivet = async (...args: string[]) => {
    const errors: string[] = []
    const status = await run([...args, '--endpoint', cluster.next(), '--timeout', '60s'], (error) =>
      errors.push(error),
    )
    return status === 0 ? [] : [`status ${status}`, ...errors]
  }
  const contents = (store: string) =>
    Array.fromAsync(client.store(store).entries(), ({ revision: _, value, ...entry }) => ({
      ...entry,
      value: Buffer.from(value).toString('base64'),
    }))
  /**
   * Writes directly to the node, bypassing every protocol's checks, because each protocol accepts something
   * that the others refuse.
   */
  const write = async (then: Operation[]) => {
    const node = cluster.cluster.node(cluster.cluster.ids[0] ?? '')
    const command = { type: 'transaction', token: hashOf(token), if: [], then, else: [] } as const
    const { outcome } = await node.execute(command, { deadline: performance.now() + 60_000 })
    expect(outcome.type).toBe('transaction')
  }
  return { client, trivet, contents, write, printed, directory: await temporaryDirectory() }
}

const keyParts = [
  '',
  'a',
  '/',
  '.',
  '..',
  '\0',
  '\n',
  '\r',
  ' ',
  '%2F',
  '+',
  '"',
  '\\',
  '\ufeff',
  '\ufffd',
  '\u2028',
  '\u{10ffff}',
  '__proto__',
]
const texts = ['', 'true', '0012', '{"a":1e400}', '{', '\ufeff', '\r\n']
const contentTypes = [
  'application/json',
  'text/plain',
  'TEXT/plain;a="\\""',
  'json',
  ' ',
  ' a/b ',
  'x'.repeat(255),
]
const expiries = [
  Date.UTC(2100, 0),
  Date.UTC(10_000, 0) - 1,
  Date.UTC(10_000, 0),
  maxExpiryTime,
  Number.MAX_SAFE_INTEGER,
]

function drawSets(random: Random, store: string): Operation[] {
  return Array.from({ length: 60 }, () => {
    const name = Array.from({ length: random.below(4) }, () => random.pick(keyParts)).join('')
    const filler = random.happens(0.1) ? random.pick(['k', '\0']) : ''
    const key = Buffer.from(name + filler.repeat(4096 - Buffer.byteLength(name)))
    const pattern = Buffer.of(random.below(256), 255, random.below(256))
    const value = random.happens(0.5)
      ? Buffer.from(random.pick(texts))
      : Buffer.alloc(random.pick([1, 3, 3, 600, 3000, valueBytes]), pattern)
    const ttl = random.happens(0.5) ? 'none' : { until: asWallTime(random.pick(expiries)) }
    return { type: 'set', store, key, value, contentType: random.pick(contentTypes), ttl }
  })
}

it('a dropped store keeps its grants if it is restored under its own name, or created with --keep-grants', async () => {
  const { client, trivet, directory } = await setUp(1)
  const backup = join(directory, 'backup')
  for (const name of ['shop', 'other']) await client.createStore({ name })
  await client.mintToken({ name: 'customer', stores: ['shop', 'other'] })
  await client.store('shop').set('key', 'value')
  expect(await trivet('backup', backup)).toEqual([])
  for (const name of ['shop', 'other']) await client.dropStore(name)

  const restore = ['restore', backup, '--store', 'shop']
  expect(String(await trivet(...restore, '--into', 'other'))).toContain('choose another name for --into')
  expect(await trivet(...restore)).toEqual([])
  expect(await client.store('shop').getText('key')).toBe('value')
  expect(String(await trivet('store', 'create', 'other'))).toContain('The grants of customer')
  expect(await trivet('store', 'create', 'other', '--keep-grants')).toEqual([])
  expect((await client.audit({ limit: 1 })).entries).toMatchObject([
    { store: 'other', details: { keepGrants: true } },
  ])
})

it.each([1, 2])(
  'random keys stay identical through an export and import, a backup and restore, and a revert: seed %i',
  async (seed) => {
    const random = new Random(seed)
    const { client, trivet, contents, write, directory } = await setUp(seed)
    // The stores have a default TTL, which must not be applied to the keys that have no TTL.
    for (const name of ['source', 'imported', 'restored'])
      await client.createStore({ name, ttl: '1d', history: '1h' })
    await write(drawSets(random, 'source'))
    const state = await contents('source')
    const exported = join(directory, 'export')
    const backup = join(directory, 'backup')

    expect(await trivet('export', exported, '--store', 'source')).toEqual([])
    expect(await trivet('import', exported, '--store', 'imported', '--dry-run')).toEqual([])
    expect(await trivet('import', exported, '--store', 'imported')).toEqual([])
    expect(await contents('imported')).toEqual(state)

    expect(await trivet('backup', backup)).toEqual([])
    expect(await trivet('restore', backup, '--store', 'source', '--into', 'restored')).toEqual([])
    expect(await contents('restored')).toEqual(state)

    const { revision: to } = await client.store('source').delete('absent')
    const altered = state.map(({ key }): Operation => {
      const target = { store: 'source', key: Buffer.from(key) }
      return random.happens(0.5)
        ? { type: 'delete', ...target }
        : { type: 'touch', ...target, ttl: random.pick([1, 60_000]) }
    })
    await write([...altered, ...drawSets(random, 'source')])
    // Retry the revert, because a key that expires during it would count as changed.
    await eventually(async () =>
      expect(await trivet('revert', '--store', 'source', '--all', '--to', `${to}`, '--yes')).toEqual([]),
    )
    expect(await contents('source')).toEqual(state)

    const empty = await setUp(seed)
    expect(await empty.trivet('restore', backup)).toEqual([])
    expect(await empty.contents('source')).toEqual(state)
  },
)

it('trivet import skips the CSV columns that --ignore-column names', async () => {
  const { client, trivet, directory } = await setUp(3)
  const file = join(directory, 'table')
  await writeFile(file, 'note,key,value,ttl\nold,a,1,never\n')
  expect(await trivet('import', file, '--ignore-column', 'ttl')).toContainEqual(
    expect.stringContaining('"note"'),
  )
  expect(await trivet('import', file, '--ignore-column', 'ttl', '--ignore-column', 'Note')).toEqual([])
  expect(await client.store('default').getText('a')).toBe('1')
})

it('trivet history lists the whole history if --from reaches back before its start', async () => {
  const { client, trivet, printed } = await setUp(4)
  await client.store('default').set('earlier', '')
  await client.createStore({ name: 'young' })
  await client.updateStore('young', { history: '1h' })
  await client.store('young').set('cart/7', 'pear')
  expect(await trivet('history', '--store', 'young', '--from', '30m')).toEqual([])
  expect(printed.join('')).toMatch(/begins later than --from.*cart\/7/s)

  const turnOff = (answer: string) => {
    const terminal = Object.assign(Readable.from([answer]), { isTTY: true })
    vi.spyOn(process, 'stdin', 'get').mockReturnValue(terminal as unknown as typeof process.stdin)
    return trivet('store', 'update', 'young', '--history', 'none')
  }
  expect(await turnOff('\n')).toContainEqual(expect.stringContaining('Nothing was changed'))
  expect(await trivet('history', '--store', 'young')).toEqual([])
  expect(await turnOff('y\n')).toEqual([])
  expect(await trivet('history', '--store', 'young', '--from', '30m')).toContainEqual(
    expect.stringContaining('compacted'),
  )
})
