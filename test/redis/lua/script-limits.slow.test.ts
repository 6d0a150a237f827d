// Tests that a Lua script cannot outlast its deadline, exceed its memory, bypass its grants, or see another
// token's state.

import { afterAll, beforeAll, expect, it, onTestFinished, vi } from 'vitest'
import { LuaScriptCache, maxLuaScriptBytes } from '../../../src/redis/lua/script.ts'
import { eventually } from '../../../src/testing/eventually.ts'
import { secrets } from '../../support/bootstrap.ts'
import type { FakeNode } from '../../support/fake-node.ts'
import { startNode, startTrivet, type TestServer } from '../../support/resp-client.ts'

let node: FakeNode
let server: TestServer

beforeAll(async () => {
  node = await startNode()
  server = await startTrivet(node, 2)
})

afterAll(async () => {
  await server.close()
  await node.close()
})

const script = (source: string, ...keys: string[]) => ['EVAL', source, String(keys.length), ...keys]
const endless = 'while true do pcall(function() while true do end end) end'
const own = 'tenant/\xc3\xa4'

it('aborts an endless Lua loop despite pcall, and undoes its whole transaction', async () => {
  const client = await server.open()
  const replies = await client.pipeline([
    'MULTI',
    'SET before 1',
    script(`redis.call('set', 'within', 1) ${endless}`),
    'EXEC',
  ])
  expect(replies.at(-1)).toMatch(/^-UNSUPPORTED .* must finish within 3000 ms/)
  expect(await client.send(script("return redis.call('exists', 'before', 'within')"))).toBe(':0')
})

it('lets only the token that started a script kill it', async () => {
  const client = await server.open()
  const same = await server.open()
  const other = await server.open('carts', secrets.cart)
  let reply: unknown
  // Start the script again if its deadline has stopped it before `SCRIPT KILL` did.
  const running = (async () => {
    while (!String(reply).includes('killed')) reply = await client.send(script(endless))
  })()
  expect(await other.send(script('return 1'))).toBe(':1')
  expect(await other.send('SCRIPT KILL')).toMatch(/^-NOTBUSY/)
  await eventually(async () => expect(await same.send('SCRIPT KILL')).toBe('+OK'))
  await running
})

it.each([
  ['one string', "local s = 'x' while true do s = s .. s end"],
  ['a loop around pcall', "local s = 'x' while true do pcall(function() s = s .. s end) end"],
  ['the stack of C', "cjson.decode_max_depth(1e6) pcall(cjson.decode, ('['):rep(7000))"],
  ['a table that contains itself', 'local t = {} t[1], t[2] = t, t return t'],
  [
    'one value read very often',
    "local t = {} for i = 1, 7000 do t[i] = 'large' end redis.pcall('mget', unpack(t))",
  ],
])(
  'a Lua script that runs out of memory changes nothing, and the other commands of its pipeline run once: %s',
  async (name, source) => {
    const client = await server.open()
    await client.send(['SET', 'large', 'x'.repeat(1024 * 1024)])
    const count = script("return redis.call('incr', KEYS[1])", name)
    const replies = await client.pipeline([
      count,
      script(`redis.call('incr', KEYS[1]) ${source}`, name),
      count,
    ])
    expect(replies).toEqual([':1', expect.stringMatching(/^-UNSUPPORTED .* changed nothing/), ':2'])
  },
)

it('a Lua script reads, writes and returns values of 1 MiB', async () => {
  const client = await server.open('carts', secrets.cart)
  const value = 'ab'.repeat(512 * 1024)
  await client.send([...script("redis.call('set', 'first', ARGV[1]) redis.call('incr', 'runs')"), value])
  const reply = await client.send(
    script(
      "redis.call('set', 'second', redis.call('get', 'first'):upper()) return redis.call('get', 'second')",
    ),
  )
  expect(reply === `$${value.toUpperCase()}`).toBe(true)
  expect(await client.send('GET runs')).toBe('$1')
})

it("a Lua script obeys its token's grants and the store's size limit, even for keys that it does not declare in KEYS", async () => {
  const tenant = await server.open('carts', secrets.tenant)
  const reader = await server.open('carts', secrets.reader)
  expect(await tenant.send(script("return redis.call('incr', KEYS[1])", own))).toBe(':1')
  for (const call of [
    "'get', 'other'",
    "'set', 'other', 1",
    "'keys', '*'",
    "'dbsize'",
    "'flushall'",
    "'rename', KEYS[1], 'other'",
  ])
    expect(await tenant.send(script(`return redis.call(${call})`, own)), call).toMatch(/^-NOPERM/)
  expect(await tenant.send(script('return 1', 'other'))).toMatch(/^-NOPERM/)
  expect(await reader.send(script("return redis.call('del', KEYS[1])", own))).toMatch(/^-NOPERM/)
  expect(await reader.send(script("return redis.call('get', KEYS[1])", own))).toBe('$1')
  const small = await server.open('small')
  expect(await small.send(script("redis.call('set', 'k', ('x'):rep(11))"))).toMatch(
    /^-UNSUPPORTED .* 10 bytes/,
  )
  expect(await small.send(script("redis.pcall('select', 1) redis.pcall('set', 'k', 1)"))).toMatch(
    /must stay in the database/,
  )
  expect(await small.send('DBSIZE')).toBe(':0')
})

it('a cached Lua script is available on every thread, but only to the token that loaded it', async () => {
  const pool = await Promise.all(Array.from({ length: 12 }, () => server.open()))
  const loader = await server.open()
  const other = await server.open('carts', secrets.cart)
  const sha = (
    await loader.send(['SCRIPT', 'LOAD', 'cjson.encode_number_precision(2) return cjson.encode(1.234)'])
  ).slice(1)
  expect(await other.pipeline([`SCRIPT EXISTS ${sha}`, 'SCRIPT FLUSH'])).toEqual([['*', ':0'], '+OK'])
  for (const client of pool) expect(await client.send(`EVALSHA ${sha} 0`)).toBe('$1.2')
  expect(await other.send(script('return cjson.encode(1.234)'))).toBe('$1.234')
  await loader.send('SCRIPT FLUSH')
  for (const client of pool) expect(await client.send(`EVALSHA ${sha} 0`)).toMatch(/^-NOSCRIPT/)
})

it('a Lua script that builds a key name with math.random creates a different key in each run', async () => {
  const client = await server.open()
  const create = script("return redis.call('setnx', math.random(1e9) .. ':' .. math.random(1e9), 1)")
  expect([await client.send(create), ...(await client.pipeline([create, create]))]).toEqual([
    ':1',
    ':1',
    ':1',
  ])
})

it('a Lua script has no access to the operating system, and cannot load bytecode', async () => {
  const source =
    'local names = {} for name in pairs(os) do names[#names + 1] = name end return {names, (loadstring(string.dump(function() end))) == nil}'
  expect(await (await server.open()).send(script(source))).toEqual(['*', ['*', '$clock'], ':1'])
})

it('a Lua script sums, scans and deletes thousands of keys', async () => {
  const client = await server.open('pages')
  await client.send([
    'MSET',
    ...Array.from({ length: 2500 }, (_, n) => [`page:${n}`, '1']).flat(),
    'kept',
    '1',
  ])
  const sum =
    "local sum = 0 for _, key in ipairs(redis.call('keys', 'page:*')) do sum = sum + redis.call('get', key) end return sum"
  expect(await client.send(script(sum))).toBe(':2500')
  const source = `local cursor, count = '0', 0
    repeat
      local page = redis.call('scan', cursor, 'match', 'page:*')
      cursor = page[1]
      count = count + redis.call('del', unpack(page[2]))
    until cursor == '0'
    return count`
  expect(await client.pipeline([script(source), 'KEYS *'])).toEqual([':2500', ['*', '$kept']])
})

it('a full script cache evicts the scripts of the token that uses the most memory', () => {
  const cache = new LuaScriptCache()
  const modest = cache.add('modest', Buffer.from('return 1'))
  const shas = Array.from({ length: 20 }, (_, n) => cache.add('greedy', Buffer.alloc(maxLuaScriptBytes, n)))
  expect(shas.filter((sha) => cache.get('greedy', sha))).toEqual(shas.slice(5))
  expect(cache.get('modest', modest)).toBeDefined()
  expect(() => cache.add('greedy', Buffer.alloc(maxLuaScriptBytes + 1))).toThrow('at most')
})

it('a full script cache drops the scripts of idle tokens first, so that old secrets leave room for a new one', () => {
  const clock = vi.spyOn(performance, 'now').mockReturnValue(0)
  onTestFinished(() => clock.mockRestore())
  const cache = new LuaScriptCache()
  const load = (token: string, n = 0) => cache.add(token, Buffer.alloc(maxLuaScriptBytes, n))
  const steady = load('steady')
  clock.mockReturnValue(3_600_000)
  for (let n = 0; n < 14; n++) load(`old ${n}`)
  clock.mockReturnValue(7_200_000)
  expect(cache.get('steady', steady)).toBeDefined()
  const shas = [1, 2, 3, 4, 5].map((n) => load('new', n))
  expect(shas.filter((sha) => cache.get('new', sha))).toEqual(shas)
  expect(cache.get('steady', steady)).toBeDefined()
})

it('a token that runs its script once a day keeps it, although other tokens fill the cache', () => {
  const clock = vi.spyOn(performance, 'now').mockReturnValue(0)
  onTestFinished(() => clock.mockRestore())
  const cache = new LuaScriptCache()
  const daily = cache.add('daily', Buffer.from('return 1'))
  clock.mockReturnValue(86_400_000)
  for (let n = 0; n < 20; n++) cache.add(`greedy ${n % 3}`, Buffer.alloc(maxLuaScriptBytes, n))
  expect(cache.get('daily', daily)).toBeDefined()
})
