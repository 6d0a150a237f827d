// Tests the SDK's packed writes against the real API. An older node is imitated by its refusal of the field `packed`.

import * as fc from 'fast-check'
import { expect, it, onTestFinished, vi } from 'vitest'
import { TrivetError } from '../../../src/protocol/errors.ts'
import { connect, op } from '../../../src/sdk/index.ts'
import type { Operation } from '../../../src/sdk/model/operations.ts'
import { readTransaction } from '../../../src/sdk/model/results.ts'
import type { Bytes } from '../../../src/sdk/model/types.ts'
import { pack, unpack } from '../../../src/sdk/transport/codec.ts'
import { fakeStore } from '../../support/fake-cluster.ts'

const { api, server } = await fakeStore('other')

type Body = { readonly packed?: boolean; readonly then?: unknown; readonly operations?: unknown }

/** `nodes` says what answers each of the next transactions and batches. Afterwards it is a new node. */
function clientOf(...nodes: ('old' | 'new' | 'lost response')[]) {
  const bodies: Body[] = []
  const client = connect({
    endpoints: [server.url],
    token: 'secret',
    discover: false,
    timeout: '10m',
    fetch: async (url, init) => {
      if (!/\/v1\/(batch|transactions)/.test(String(url))) return fetch(url, init)
      const body = unpack(init?.body as Bytes) as Body
      bodies.push(body)
      const node = nodes.shift()
      if (node === 'old' && body.packed !== undefined) {
        const { status, code } = new TrivetError('invalid-request', '')
        return Response.json(
          { status, code, detail: 'This route has no field packed', field: 'packed' },
          { status },
        )
      }
      const response = await fetch(url, init)
      if (node !== 'lost response') return response
      await response.arrayBuffer()
      throw new TypeError('fetch failed')
    },
  })
  onTestFinished(() => client.close())
  return {
    client,
    store: client.store('default'),
    bodies,
    forms: () => bodies.map(({ packed }) => packed === true),
  }
}

const keys = ['a', 'b', 'c', 'd']
const pairs = (value: string) => keys.map((key) => [key, value] as const)

it('sends four sets or deletes packed, and three plain', async () => {
  const { store, forms } = clientOf()
  await store.setMany(pairs('v').slice(1))
  await store.setMany(pairs('v'))
  expect(await store.deleteMany(['x', ...keys])).toMatchObject({ existed: [false, true, true, true, true] })
  expect(forms()).toEqual([false, true, true])
})

it('an older node gets exactly the operations of the transaction, and both nodes give the same results', async () => {
  const key = fc.constantFrom('', 'a', 'b', '\ufeffé😀', 'k'.repeat(300))
  const value = fc.option(fc.constantFrom('', 'é', new Uint8Array(70_000)), { freq: 4 })
  const options = fc.constantFrom(
    {},
    { ttl: '1h' },
    { ttl: '2h' },
    { expires: 2 ** 42 },
    { contentType: 'a/b' },
  )
  const run = fc
    .tuple(fc.constantFrom('default', 'other'), options, fc.array(fc.tuple(key, value), { maxLength: 6 }))
    .map(([store, options, writes]) =>
      writes.map(([key, value]) =>
        value === null ? op.delete(store, key) : op.set(store, key, value, options),
      ),
    )
  const branch = fc.array(fc.oneof(run, run, fc.constant([op.increment('default', 'n', 2n ** 40n)])), {
    maxLength: 4,
  })
  const clear = ['default', 'other'].flatMap((store) =>
    ['a', 'b', 'k', 'n', '\ufeff'].map((prefix) => op.deletePrefix(store, prefix)),
  )
  const property = fc.asyncProperty(branch, async (runs) => {
    const operations: Operation[] = [
      ...clear,
      op.delete('default', ''),
      op.delete('other', ''),
      ...runs.flat(),
    ]
    const results = []
    for (const { client, bodies } of [clientOf(), clientOf('old', 'old')]) {
      const done = await client
        .transaction()
        .onSuccess(...operations)
        .commit()
      results.push(done.results.slice(clear.length + 2))
      const expected = Buffer.from(pack(operations.map(sortFields)))
      const { packed, then } = bodies.at(-1) ?? {}
      if (!packed) expect(expected.equals(pack((then as object[]).map(sortFields)))).toBe(true)
    }
    expect(results[0]).toEqual(results[1])
  })
  await fc.assert(property, { numRuns: 30 })
})

function sortFields(fields: object): unknown {
  return Object.entries(fields).sort(([one], [other]) => (one < other ? -1 : 1))
}

it.each([{ ttl: '1h' }, { expires: 2 ** 42 }, { lease: 'a'.repeat(32) }, { contentType: 'a/b' }])(
  'sets with %o share no run with other sets, in either branch',
  async (options) => {
    const { client, bodies, forms } = clientOf('old', 'old')
    const sets = [options, {}].flatMap((shared) => keys.map((key) => op.set('default', key, 'v', shared)))
    await client
      .transaction()
      .onSuccess(...keys.map((key) => op.delete('default', key)))
      .onFailure(...sets)
      .commit()
    expect(forms()).toEqual([true, false])
    expect(bodies[1]).toHaveProperty('else', sets)
  },
)

it('sends plain writes to an older node for a minute, and then tries packed ones again', async () => {
  const { store, forms } = clientOf('old', 'old', 'old')
  await store.setMany(pairs('1'))
  await store.setMany(pairs('2'))
  const now = performance.now.bind(performance)
  using _ = vi.spyOn(performance, 'now').mockImplementation(() => now() + 60_000)
  await store.setMany(pairs('3'))
  expect(forms()).toEqual([true, false, false, true])
})

it.each([{}, { idempotencyKey: 'once' }])(
  'a retry that moves from a new node to an older one counts once (rule 18): %o',
  async (options) => {
    const { store, forms } = clientOf('lost response', 'old', 'old')
    await api.store.set('a', 'v')
    const before = api.revision
    expect(await store.deleteMany(keys, options)).toEqual({
      revision: before + 1,
      deleted: 1,
      existed: [true, false, false, false],
    })
    expect([forms(), api.revision]).toEqual([[true, true, false], before + 1])
  },
)

it.each(['new', 'old'] as const)(
  'packed writes keep their place in a batch at a node that is %s',
  async (node) => {
    const { store, bodies, forms } = clientOf(node, node)
    await store.set('opens the session', '')
    await Promise.all([store.set('a', 'first'), store.setMany(pairs('second')), store.set('b', 'third')])
    expect([await store.getText('a'), await store.getText('b')]).toEqual(['second', 'third'])
    expect(forms()).toEqual(node === 'new' ? [true] : [true, false])
    expect(bodies.at(-1)?.operations).toHaveLength(3)
  },
)

it('setMany copies each value before it takes the next entry', async () => {
  const { store } = clientOf()
  const sizes = [0, 1, 4096, 4097, ...new Array<number>(40).fill(4000)]
  const buffer = new Uint8Array(4097)
  function* entries() {
    for (const [at, size] of sizes.entries()) {
      yield [`bytes/${at}`, buffer.fill(at).subarray(0, size)] as const
      yield [`text/${at}`, '€'.repeat(size)] as const
    }
  }
  await store.setMany(entries())
  for (const [at, size] of sizes.entries()) {
    expect(Buffer.alloc(size, at).equals((await store.get(`bytes/${at}`)) ?? Buffer.of(0))).toBe(true)
    expect(await store.getText(`text/${at}`)).toBe('€'.repeat(size))
  }
})

it('setMany does not cut off a text at the end of a shared block', async () => {
  const { store } = clientOf()
  const text = '€'.repeat(1000)
  const names = Array.from({ length: 60 }, (_, at) => `long/${at}`)
  await store.setMany(names.map((key) => [key, text]))
  expect(new Set(await Promise.all(names.map((key) => store.getText(key))))).toEqual(new Set([text]))
})

it.each([
  [{ ifRevision: 1 }, 'then.2.ifRevision'],
  [{ value: 'text' }, 'then.2.value'],
  [{ key: 5 }, 'then.2.key'],
  [{ key: 'k'.repeat(70_000) }, 'then.2.key'],
])('an invalid operation among packed ones gets its own error: %#', async (fields, field) => {
  const operations = Array.from({ length: 8 }, (_, at) => ({
    ...op.set('default', 'a', 'v'),
    ...(at === 2 && fields),
  }))
  const builder = clientOf()
    .client.transaction()
    .onSuccess(...(operations as Operation[]))
  await expect(builder.commit()).rejects.toMatchObject({ field, index: 2 })
})

it('an error in the shared fields names the first set, also behind deletes', async () => {
  const sets = keys.map((key) => op.set('default', key, 'v', { contentType: 'no media type' }))
  const builder = clientOf()
    .client.transaction()
    .onSuccess(...keys.map((key) => op.delete('default', key)), ...sets)
  await expect(builder.commit()).rejects.toMatchObject({ field: 'then.4.contentType', index: 4 })
})

it.each(['3', '344', '44', '31', '3x'])('refuses the packed results %s for a set and a delete', (packed) => {
  const request = { conditions: [], onSuccess: [op.set('a', 'a', ''), op.delete('a', 'a')], onFailure: [] }
  const read = (packed: string) =>
    readTransaction(request, { succeeded: true, revision: 1, results: [{ packed }] })
  expect(read('14').outcome.results).toEqual([
    { op: 'set', created: true, changed: false },
    { op: 'delete', deleted: true },
  ])
  expect(() => read(packed)).toThrow()
})

it.each(['k', '\ufeff'.padEnd(100, 'k')])(
  'an older node gets the conditions of transact without their expiry',
  async (key) => {
    const { client, store, bodies } = clientOf('old', 'old')
    await api.store.set(key, 'v')
    await client.transact(async (tx) => tx.set(store, 'copy', (await tx.getEntry(store, key))?.value ?? ''))
    expect(bodies.map((body) => JSON.stringify(body).includes('"expires":"none"'))).toEqual([true, false])
    expect(await store.getText('copy')).toBe('v')
  },
)
